//! A node's identity, its directories, and how it keeps its place in the cluster.

use std::path::PathBuf;

use super::timing::Timing;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Boolean, Int, List, Long, String};
use crate::schema::{SettingKey, Valid};
use crate::syntax::properties::Properties;

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "broker.heartbeat.interval.ms",
        Int,
        Some("2000"),
        "Time between two heartbeats of this broker to the controller.",
    )
    .at_least(1),
    SettingKey::new("broker.id", Int, Some("-1"), "The older name of node.id."),
    SettingKey::new("broker.rack", String, None, "The rack of this broker, reported to clients."),
    SettingKey::new(
        "broker.session.timeout.ms",
        Int,
        Some("9000"),
        "A broker that sends no heartbeat for this long is fenced.",
    )
    .at_least(1),
    SettingKey::new(
        "config.providers",
        List,
        Some(""),
        "Providers that resolve placeholders in the settings when the server starts.",
    ),
    SettingKey::new(
        "controlled.shutdown.enable",
        Boolean,
        Some("true"),
        "Whether a broker hands over its leaderships before it stops.",
    ),
    SettingKey::new(
        "controller.quorum.election.timeout.ms",
        Int,
        Some("1000"),
        "A controller that hears nothing from the leader for one to two times this long starts an \
         election.",
    )
    .at_least(10),
    SettingKey::new(
        "log.dir",
        List,
        Some("/tmp/kafka-logs"),
        "The directory of partition logs, if log.dirs is unset.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        "log.dirs",
        List,
        None,
        "The directory of partition logs. Only one directory is supported.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        "memory.limit.bytes",
        Long,
        Some("-1"),
        "The memory limit of the whole process, from which all buffers are sized. With -1, the \
         container's (cgroup) limit is used. If both limits are set, the smaller applies.",
    )
    .at_least(-1),
    SettingKey::new(
        "metadata.log.dir",
        String,
        None,
        "The directory of the metadata log; by default that of the partition logs.",
    ),
    SettingKey::new("node.id", Int, None, "The id of this node, unique in its cluster.")
        .at_least(0),
];

/// Lets `broker.id` and `node.id` stand for each other. A `broker.id` of -1 is unset.
pub(super) fn unify_ids(settings: &mut Properties, faults: &mut Vec<ConfigFault>) {
    let id = |name: &str| settings.get(name).map(|raw| raw.trim().to_owned());
    match (id("node.id"), id("broker.id").filter(|id| id != "-1")) {
        (Some(node), Some(broker)) if node != broker => faults.push(ConfigFault::conflict(format!(
            "'node.id' is {node} but 'broker.id', its older name, is {broker}: remove one of them"
        ))),
        (Some(id), _) | (None, Some(id)) => {
            settings.extend(["node.id", "broker.id"].map(|name| (name.to_owned(), id.clone())));
        }
        (None, None) => {}
    }
}

pub(super) fn log_dir(values: &Resolved, faults: &mut Vec<ConfigFault>) -> PathBuf {
    let name = if values.list("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
    let directories = values.entries(name);
    if directories.len() > 1 {
        let reason = "several log directories are not built yet, so name one";
        faults.push(ConfigFault::invalid(name, &directories.join(","), reason));
    }
    directories.first().map(PathBuf::from).unwrap_or_default()
}

pub(super) fn timing(values: &Resolved) -> Timing {
    Timing {
        broker_heartbeat: values.millis("broker.heartbeat.interval.ms"),
        broker_session: values.millis("broker.session.timeout.ms"),
        replica_lag_time_max: values.millis("replica.lag.time.max.ms"),
        ..Timing::server()
    }
    .with_election_timeout(values.millis("controller.quorum.election.timeout.ms"))
}
