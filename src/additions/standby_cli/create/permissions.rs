//! Lists the permissions that the standby's login lacks on Kafka, as commands to paste.

use std::collections::BTreeMap;

use serde_json::json;
use standby::create::permissions::{MissingPermissions, Resource};
use standby::wording::remedy::{RemedyCommand, grant, is_usable};

use crate::connection::{Kafka, StandbyConnection};
use crate::dialog::Dialog;
use crate::paste::Paste;

const LOCKOUT_WARNING: &str = "\
If Kafka sets allow.everyone.if.no.acl.found=true, first give your other clients and Kafka's \
brokers ACLs of their own. The new ACLs would otherwise lock them out.";

/// The commands with their headings. It also adds the permissions to the result of `--json`.
pub(super) fn lines(
    dialog: &Dialog,
    connection: &StandbyConnection,
    kafka: &Kafka,
    missing: &MissingPermissions,
) -> Vec<String> {
    let json = missing.operations.iter();
    let json = json.map(|(resource, denied)| json!({"resource": resource, "operations": denied}));
    dialog.set("missingPermissions", json.collect::<Vec<_>>());
    let is_kafka_secured = kafka.security.has_login() || kafka.security.tls.is_some();
    let anonymous = (!kafka.security.has_login()).then(|| "User:ANONYMOUS".to_owned());
    let principal = kafka.principal().or(anonymous);
    let commands = commands(principal.as_deref(), missing);
    let mut lines = Paste { connection, is_kafka_secured }.lines_at(&kafka.servers, &commands);
    if principal.is_none() {
        lines.push("Replace MIRROR_USER with the name that Kafka gives this login.".to_owned());
    }
    lines.push(LOCKOUT_WARNING.to_owned());
    lines
}

/// Resources that need the same operations share a command.
fn commands(principal: Option<&str>, missing: &MissingPermissions) -> Vec<RemedyCommand> {
    let mut shared: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
    for (resource, operations) in &missing.operations {
        if !matches!(resource, Resource::Topic(name) | Resource::Group(name) if !is_usable(name)) {
            let is_prefixed = matches!(resource, Resource::TopicPrefix(_));
            shared.entry((operations, is_prefixed)).or_default().push(resource);
        }
    }
    let commands = shared.into_iter().map(|((operations, is_prefixed), resources)| {
        let names: Vec<_> = operations.iter().map(|operation| format!("{operation:?}")).collect();
        let start = grant(principal, &names.iter().map(String::as_str).collect::<Vec<_>>());
        let command = resources.into_iter().fold(start, with_resource);
        if is_prefixed { command.with("--resource-pattern-type", "prefixed") } else { command }
    });
    commands.collect()
}

fn with_resource(mut command: RemedyCommand, resource: &Resource) -> RemedyCommand {
    match resource {
        Resource::AllTopics => command.with("--topic", "*"),
        Resource::Topic(name) | Resource::TopicPrefix(name) => command.with("--topic", name),
        Resource::AllGroups => command.with("--group", "*"),
        Resource::Group(name) => command.with("--group", name),
        Resource::AllTransactionalIds => command.with("--transactional-id", "*"),
        Resource::AllMirrors => command.with("--cluster-mirror", "*"),
        Resource::Cluster => {
            command.words.push("--cluster".to_owned());
            command
        }
    }
}
