//! Compares the denials of reading that the standby applies from Kafka with Kafka's ACLs. They are
//! not among the standby's ACLs, and the standby drops those that Kafka lacks once it follows it.

use std::collections::BTreeSet;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl, AclOperation, DENY};
use operations::admin::MirrorAdmin;
use protocol::error_code::ErrorCode;

const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = AclOperation::Read as i8;

/// The denials that the standby applies to the topics of a mirror, each for one topic.
pub(super) async fn of_mirror(admin: &MirrorAdmin, mirror: &str) -> Result<BTreeSet<Acl>> {
    let mut denials = admin.patient().source_denials(None).await?;
    if !denials.is_empty() {
        let rows = admin.describe(Some(mirror)).await?;
        let topics: BTreeSet<_> = rows.into_iter().map(|row| row.topic).collect();
        denials.retain(|denial| topics.contains(&denial.name));
    }
    Ok(denials)
}

/// Whether the standby applies a denial to any of these topics. A restore of deleted topics needs
/// no permission to list ACLs, so a login without it gets `false` too.
pub(super) async fn exist_on(admin: &MirrorAdmin, topics: &[String]) -> Result<bool> {
    let unlisted = [ErrorCode::SecurityDisabled, ErrorCode::ClusterAuthorizationFailed];
    match admin.patient().source_denials(None).await {
        Err(error) if error.code().is_some_and(|code| unlisted.contains(&code)) => Ok(false),
        denials => Ok(denials?.iter().any(|denial| topics.contains(&denial.name))),
    }
}

/// Those of the standby's `denials` that the source would not enforce.
pub(super) async fn lacking_at(source: &Admin, denials: BTreeSet<Acl>) -> Result<Vec<Acl>> {
    if denials.is_empty() {
        return Ok(Vec::new());
    }
    let at_source = source.acls(TOPIC, None, ANY).await?;
    let at_source = denying_reads(&at_source);
    Ok(denials.into_iter().filter(|denial| !is_implied(denial, &at_source)).collect())
}

/// Kafka's denials of reading some of the `topics`, by whether the standby enforces them on all.
#[derive(Debug, Default)]
pub(super) struct SourceDenials {
    /// These deny nothing else, so they are no difference.
    pub enforced: Vec<Acl>,
    /// These need a choice even if the mirror copies no ACLs: they would lock out a user who can
    /// read on the standby.
    pub unenforced: Vec<Acl>,
}

pub(super) fn compare(
    denials: &BTreeSet<Acl>,
    on_standby: &BTreeSet<Acl>,
    at_source: &BTreeSet<Acl>,
    topics: &[String],
) -> SourceDenials {
    let mut found = SourceDenials::default();
    let own = denying_reads(on_standby);
    for acl in denying_reads(at_source) {
        let mut affected = topics.iter().filter(|topic| acl.applies_to(topic)).peekable();
        if affected.peek().is_none() {
            continue;
        }
        let is_enforced = affected.all(|topic| {
            let name = topic.clone();
            let denial = Acl { name, pattern_type: LITERAL, operation: READ, ..acl.clone() };
            denials.contains(&denial) || is_implied(&denial, &own)
        });

        if !is_enforced {
            found.unenforced.push(acl.clone());
        } else if acl.operation == READ {
            found.enforced.push(acl.clone());
        }
    }
    found
}

fn denying_reads(acls: &BTreeSet<Acl>) -> Vec<&Acl> {
    let denies_reading = |acl: &&Acl| {
        (acl.resource_type, acl.permission) == (TOPIC, DENY)
            && [READ, AclOperation::All as i8].contains(&acl.operation)
    };
    acls.iter().filter(denies_reading).collect()
}

/// Whether one of some denials of reading covers a `denial` for a single topic.
fn is_implied(denial: &Acl, others: &[&Acl]) -> bool {
    others.iter().any(|acl| {
        acl.applies_to(&denial.name)
            && (acl.principal == denial.principal || acl.principal == "User:*")
            && (acl.host == denial.host || acl.host == "*")
    })
}

#[cfg(test)]
mod tests {
    use client::admin::acls::PREFIXED;

    use super::*;

    fn denial(name: &str, pattern_type: i8) -> Acl {
        Acl {
            resource_type: TOPIC,
            name: name.to_owned(),
            pattern_type,
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: READ,
            permission: DENY,
        }
    }

    #[test]
    fn denial_of_kafka_needs_a_choice_unless_the_standby_enforces_it_on_every_topic() {
        let at_source = BTreeSet::from([denial("orders", PREFIXED)]);
        let topics = ["orders", "orders-eu", "wages"].map(str::to_owned);
        let counts = |kept: &[&str]| {
            let denials: BTreeSet<_> = kept.iter().map(|name| denial(name, LITERAL)).collect();
            let found = compare(&denials, &BTreeSet::new(), &at_source, &topics);
            (found.enforced.len(), found.unenforced.len())
        };

        assert_eq!(counts(&["orders", "orders-eu"]), (1, 0));
        assert_eq!(counts(&["orders"]), (0, 1));
    }
}
