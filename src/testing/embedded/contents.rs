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
use chaos_api::ErrorKind;
use futures_util::future::BoxFuture;
use net::task::spawn_blocking;
use protocol::messages::create_topics_request::CreatableTopic;

use self::ledger::Ledger;
use crate::additions::registry::{self, Registry, Subject};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::file::{ClusterFile, DeclaredTopic, Sources};
use crate::topics;

/// In a kept directory, this file says which records have been seeded.
const LEDGER_FILE: &str = "seeded.json";

/// Marks a kept directory whose `_schemas` has ids of our registry, even in a run without it.
const REGISTRY_MARKER: &str = "had-schema-registry";

#[derive(Debug)]
struct Contents {
    topics: Vec<DeclaredTopic>,
    subjects: Vec<Subject>,
    sources: Option<Sources>,
    registry: Option<Registry>,
    has_schema_ids: bool,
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
        let marker = self.dir().join(REGISTRY_MARKER);
        let mut contents = Contents {
            sources: file.sources,
            has_schema_ids: self.registry().is_some(),
            topics: file.topics,
            subjects: file.subjects,
            registry: self.registry().cloned(),
            ledger: is_kept.then(|| self.dir().join(LEDGER_FILE)),
        };
        // Boxed, or each crate that awaits it would compile it again.
        Box::pin(async move {
            if is_kept {
                let has_registry = contents.has_schema_ids;
                let remember = move || {
                    if has_registry {
                        std::fs::write(marker, "").map(|()| true)
                    } else {
                        marker.try_exists()
                    }
                };
                let had_registry = spawn_blocking(remember).await.map_err(Error::start)?;
                contents.has_schema_ids = had_registry.map_err(Error::start)?;
            }
            let client = TestClient::new(self.nodes.handle());
            let image = client.image()?;
            let mut missing = Vec::new();
            let mut warnings = Vec::new();
            for declared in &contents.topics {
                match image.topics.by_name(&declared.topic.name) {
                    Some(existing) => {
                        let remaining = differences::apply(&client, declared, existing).await;
                        warnings.extend(remaining.map_err(Error::start)?);
                    }
                    None => missing.push(declared.topic.clone()),
                }
            }
            let brokers: Vec<_> = self.nodes.brokers().values().cloned().collect();
            if let Some(broker) = brokers.first().filter(|_| !missing.is_empty()) {
                topics::create(&broker.host, &missing).await?;
            }
            if !contents.topics.is_empty() {
                actors::node::readiness::wait_for_partitions(&brokers).await;
            }
            warnings
                .extend(contents.add_schemas_and_records(&client).await.map_err(Error::start)?);
            self.nodes.chaos().set_initial_state(Arc::new(contents));
            Ok(warnings)
        })
    }
}

impl Contents {
    /// Returns the differences that remain.
    async fn add_schemas_and_records(&self, client: &TestClient) -> anyhow::Result<Vec<String>> {
        if self.sources.is_none() {
            Box::pin(Ledger::settle(client, self.ledger.as_deref())).await?;
            return Ok(Vec::new());
        }
        let (schema_ids, mut differences) = match &self.registry {
            Some(registry) => Box::pin(registry::register(registry, &self.subjects)).await?,
            None => (BTreeMap::new(), Vec::new()),
        };
        let seeding = seeding::seed(client, &self.topics, &schema_ids, self.ledger.as_deref());
        differences.extend(Box::pin(seeding).await?);
        Ok(differences)
    }

    async fn restore(&self, chaos: &Chaos) -> anyhow::Result<Vec<String>> {
        // A client must neither find its subject missing, nor register its version first.
        let mut _hold = None;
        if let Some(registry) = &self.registry {
            _hold = Some(registry::reset(registry).await?);
        }
        let differences = self.add_schemas_and_records(&TestClient::new(chaos.cluster())).await?;
        anyhow::ensure!(differences.is_empty(), "{}", differences.join("; "));
        let Some(sources) = self.sources.clone() else { return Ok(Vec::new()) };
        Ok(spawn_blocking(move || sources.edit_warnings()).await?)
    }
}

impl InitialState for Contents {
    fn topics(&self) -> Vec<CreatableTopic> {
        let topics = self.topics.iter().map(|declared| declared.topic.creatable());
        topics.filter(|topic| Some(topic.name.as_str()) != self.kept_topic()).collect()
    }

    fn kept_topic(&self) -> Option<&'static str> {
        self.has_schema_ids.then_some(registry::TOPIC)
    }

    fn refill<'a>(
        &'a self,
        chaos: &'a Chaos,
    ) -> BoxFuture<'a, Result<Vec<String>, chaos_api::Error>> {
        Box::pin(async move {
            self.restore(chaos)
                .await
                .map_err(|error| ErrorKind::Failed.because(format!("{error:#}")))
        })
    }
}
