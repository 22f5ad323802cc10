//! Gives a running cluster the topics, schemas and records that were declared for it, at its start
//! and after each reset. It only adds: a difference that would cost data becomes a warning.

mod differences;
mod ledger;
mod seeding;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use actors::process::chaos::test_client::TestClient;
use actors::process::chaos::{Chaos, InitialState};
use anyhow::Context;
use chaos::ErrorKind;
use futures_util::future::BoxFuture;
use protocol::messages::create_topics_request::CreatableTopic;
use registry::{NewSchema, Registry, Version};

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::file::{ClusterFile, DeclaredTopic, Subject};
use crate::topics;

/// In a kept directory, this file says which records have been seeded.
const LEDGER_FILE: &str = "seeded.json";

#[derive(Debug)]
struct Contents {
    topics: Vec<DeclaredTopic>,
    subjects: Vec<Subject>,
    registry: Option<Registry>,
    /// `None` if the data does not outlive the process.
    ledger: Option<PathBuf>,
}

impl Cluster {
    /// A sentence for each broker setting that a value stored by an earlier run overrides.
    #[doc(hidden)]
    pub fn overridden_warnings(&self) -> Vec<String> {
        let brokers = self.nodes.brokers();
        let settings = brokers.values().map(|broker| broker.host.settings());
        let mut warnings: Vec<String> =
            settings.flat_map(|settings| settings.broker().overridden_warnings()).collect();
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Adds what the cluster lacks of `file`, and makes that the state after a reset. Returns a
    /// sentence for each difference that remains.
    #[doc(hidden)]
    pub fn fill(&self, file: ClusterFile) -> BoxFuture<'_, Result<Vec<String>>> {
        let is_kept = self.directory.temporary().is_none();
        let contents = Contents {
            topics: file.topics,
            subjects: file.subjects,
            registry: self.registry().cloned(),
            ledger: is_kept.then(|| self.dir().join(LEDGER_FILE)),
        };
        // Boxed, or each crate that awaits it would compile it again.
        Box::pin(async move {
            let client = TestClient::new(self.nodes.handle());
            let (image, mut missing, mut warnings) = (client.image()?, Vec::new(), Vec::new());
            for declared in &contents.topics {
                match image.topics.by_name(&declared.topic.name) {
                    Some(existing) => {
                        let remaining = differences::apply(&client, declared, existing).await;
                        warnings.extend(remaining.map_err(Error::start)?);
                    }
                    None => missing.push(declared.topic.clone()),
                }
            }
            let brokers = Vec::from_iter(self.nodes.brokers().values().cloned());
            if let Some(broker) = brokers.first().filter(|_| !missing.is_empty()) {
                topics::create(&broker.host, &missing).await?;
            }
            if !contents.topics.is_empty() {
                actors::node::readiness::wait_for_partitions(&brokers).await;
            }
            warnings.extend(contents.register_and_seed(&client).await.map_err(Error::start)?);
            self.nodes.chaos().set_initial_state(Arc::new(contents));
            Ok(warnings)
        })
    }
}

impl Contents {
    async fn register_and_seed(&self, client: &TestClient) -> anyhow::Result<Vec<String>> {
        let (mut registered, mut warnings) = (BTreeMap::new(), Vec::new());
        for subject @ Subject { name, place, .. } in &self.subjects {
            let registry = self.registry.as_ref().context("schemas need the schema registry")?;
            let why = match subject.new_schema(&registered) {
                Err(missing) => format!("it refers to '{missing}'"),
                Ok(schema) => match register(registry, subject, schema).await {
                    Ok(version) => {
                        registered.insert(name.clone(), version);
                        continue;
                    }
                    Err(refusal) if refusal.status() < 500 => refusal.message,
                    Err(failure) => return Err(failure.into()),
                },
            };
            warnings.push(format!("{place}: the schema of '{name}' was not registered: {why}"));
        }
        let seeding = seeding::seed(client, &self.topics, &registered, self.ledger.as_deref());
        warnings.extend(Box::pin(seeding).await?);
        Ok(warnings)
    }
}

async fn register(
    registry: &Registry,
    subject: &Subject,
    schema: NewSchema,
) -> Result<Version, registry::Error> {
    if let Some(level) = subject.compatibility.clone() {
        let name = subject.name.clone();
        registry.change(move |state| state.decide_compatibility(Some(&name), &level)).await?;
    }
    let name = subject.name.clone();
    registry.change(move |state| state.decide_register(&name, &schema)).await
}

impl InitialState for Contents {
    fn topics(&self) -> Vec<CreatableTopic> {
        self.topics.iter().map(|declared| declared.topic.creatable()).collect()
    }

    fn kept_topic(&self) -> Option<&'static str> {
        self.registry.as_ref().map(|_| registry::TOPIC)
    }

    fn refill<'a>(&'a self, chaos: &'a Chaos) -> BoxFuture<'a, Result<(), chaos::Error>> {
        Box::pin(async move {
            if let Some(registry) = &self.registry {
                let emptied = registry.change(|state| Ok(state.decide_reset())).await;
                emptied.map_err(|error| ErrorKind::Failed.because(error.message))?;
            }
            // A difference remains only if a client has interfered.
            let why = match self.register_and_seed(&TestClient::new(chaos.cluster())).await {
                Ok(differences) if differences.is_empty() => return Ok(()),
                Ok(differences) => differences.join("; "),
                Err(error) => format!("{error:#}"),
            };
            Err(ErrorKind::Failed.because(why))
        })
    }
}
