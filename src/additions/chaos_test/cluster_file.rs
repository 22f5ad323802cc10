//! Turns the file of `--file` into a cluster on which the scenarios work, and on which a correct
//! application loses nothing.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use config::Properties;
use embedded::file::{ClusterFile, DeclaredTopic};
use embedded::topics::NewTopic;

use crate::launcher::REGISTRY_PLACEHOLDER;
use crate::plan::TestPlan;

const NODES: usize = 3;

const SETTINGS: [(&str, &str); 5] = [
    // Otherwise a correct producer would lose records too.
    ("min.insync.replicas", "2"),
    // A busy machine must not cause faults of its own.
    ("broker.session.timeout.ms", "2000"),
    ("controller.quorum.election.timeout.ms", "600"),
    ("replica.lag.time.max.ms", "10000"),
    ("log.cleaner.enable", "false"),
];

/// Parts of the names of the settings with which the cluster itself could lose records.
const RISKY_SETTINGS: [&str; 4] =
    ["replication.factor", "min.isr", "retention.", "unclean.leader.election"];

/// Returns the test's cluster, and a warning if that leaves out parts of the user's file.
pub fn read(plan: &TestPlan) -> Result<(ClusterFile, Option<String>)> {
    let mut file = plan.file.as_deref().map(ClusterFile::read).transpose()?.unwrap_or_default();
    check(plan, &file)?;
    let mut unused = BTreeSet::new();
    if file.nodes.replace(NODES).is_some_and(|nodes| nodes != NODES) {
        unused.insert("the number of nodes".to_owned());
    }
    // A new cluster has no ACLs, and so would refuse every user but the first.
    if std::mem::take(&mut file.security.acls) {
        unused.insert("acls".to_owned());
    }
    file.node_settings.retain(|id, _| {
        let exists = usize::try_from(id.0).is_ok_and(|id| id <= NODES);
        unused.extend((!exists).then(|| format!("the settings of node {id}")));
        exists
    });
    for settings in file.node_settings.values_mut().chain([&mut file.settings]) {
        remove_risks(settings, &mut unused);
    }
    file.settings.extend(SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    file.settings.entry("num.partitions".to_owned()).or_insert(plan.partitions().to_string());
    for name in plan.topics() {
        file.add_topic(NewTopic { name: name.to_owned(), ..NewTopic::default() });
    }
    for DeclaredTopic { topic, records, .. } in &mut file.topics {
        remove_risks(&mut topic.settings, &mut unused);
        if topic.replicas.take().is_some_and(|replicas| replicas != NODES) {
            unused.insert("the numbers of replicas".to_owned());
        }
        // They have no ids, and `--verify` would find results that `{records}` does not count.
        if !records.is_empty() && plan.topics().any(|name| name == topic.name) {
            records.clear();
            unused.insert(format!("the records of {}", topic.name));
        }
    }
    let warning = (!unused.is_empty()).then(|| {
        format!(
            "The test needs three nodes that lose nothing, and writes its own input. It does not \
             use these parts of --file: {}.",
            unused.into_iter().collect::<Vec<_>>().join(", ")
        )
    });
    Ok((file, warning))
}

fn check(plan: &TestPlan, file: &ClusterFile) -> Result<()> {
    let is_open = !file.security.tls && file.security.users.is_empty();
    ensure!(
        is_open || crate::scenarios::failover(plan).is_none(),
        "a failover is rehearsed without TLS and logins: give --file a copy of your file without \
         'users', 'tls' and 'acls'"
    );
    ensure!(
        !plan.has_containers() || !file.security.tls,
        "containers are tested without TLS: give --file a copy of your file without 'tls'"
    );
    let values = plan.environment.iter().map(|(_, value)| value);
    let mut words = plan.command.iter().chain(plan.shell_commands()).chain(values);
    ensure!(
        file.schema_registry
            || plan.has_containers()
            || !words.any(|word| word.contains(REGISTRY_PLACEHOLDER)),
        "{REGISTRY_PLACEHOLDER} needs a schema registry: give --file a kafka.yaml with schemas, \
         or with 'schema_registry: true'"
    );
    Ok(())
}

/// Moves the settings that the test must choose itself to `unused`.
fn remove_risks(settings: &mut Properties, unused: &mut BTreeSet<String>) {
    settings.retain(|key, value| {
        let is_risky = RISKY_SETTINGS.iter().any(|part| key.contains(part))
            || SETTINGS.iter().any(|(name, needed)| name == key && needed != value);
        unused.extend(is_risky.then(|| key.clone()));
        !is_risky
    });
}
