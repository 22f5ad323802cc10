//! What the plan says about a Kafka that has lost data.

use client::text::plural;
use mirror::problem::escape;
use wording::text::{some_of, thousands};

use super::short_list;
use crate::failback::FailbackPlan;
use crate::failback::access::MissingAccess;
use crate::failback::blocker::Blocker;
use crate::failback::creation::{Creation, Durability};
use crate::failback::options::FailbackOptions;
use crate::failback::rebinding::Rebinding;

/// Says how the mirror's source changes.
pub fn rebinding_lines(rebinding: &Rebinding) -> Vec<String> {
    let Rebinding { old_cluster_id, cluster_id, old_address, address, .. } = rebinding;
    let mut lines = Vec::new();
    if rebinding.is_new_cluster() {
        lines.push(format!(
            "Kafka is a new cluster with the id {}. The standby has copied the cluster {} so far, \
             and will follow only the new one.",
            escape(cluster_id),
            escape(old_cluster_id)
        ));
    }
    if rebinding.is_old_cluster_alive {
        lines.push(format!(
            "Warning: the old cluster still responds at {old_address}. Check that --from names \
             the right Kafka."
        ));
    }
    lines.extend(address.iter().map(|address| {
        format!(
            "The standby will reach Kafka at {address} instead of {old_address}. It keeps its own \
             login."
        )
    }));
    lines
}

/// Says what happens to the topics that Kafka has lost, and what that costs.
pub fn topic_lines(plan: &FailbackPlan) -> Vec<String> {
    let FailbackPlan { creation, lost_topics, preview, .. } = plan;
    let mut lines = Vec::new();
    let mut missing =
        creation.missing.iter().filter(|topic| lost_topics.contains(&topic.name)).peekable();
    if missing.peek().is_some() {
        lines.push(format!(
            "- Kafka lacks these topics: {}. They will be created with the standby's partitions \
             and settings.",
            short_list(missing.map(|topic| &topic.name))
        ));
        if creation.is_timestamp_type_unknown {
            lines.push(
                "- The mirror has not copied message.timestamp.type, so Kafka's default applies, \
                 unless you have set it on the standby's topic."
                    .to_owned(),
            );
        }
    }
    if !creation.existing.is_empty() {
        lines.push(format!(
            "- These topics exist on Kafka, and will be filled from the standby: {}.",
            some_of(&creation.existing)
        ));
    }
    if lost_topics.is_empty() {
        return lines;
    }
    lines.extend(durability_lines(creation));
    let space = plan.space_needed.filter(|bytes| *bytes > 0).map(|bytes| {
        format!(
            " Meanwhile each broker of the standby needs up to {} more disk space.",
            size(bytes)
        )
    });
    lines.push(format!(
        "- The copy has {}.{}",
        size(u64::try_from(preview.bytes()).unwrap_or(u64::MAX)),
        space.unwrap_or_default()
    ));
    if preview.shifted_topics().is_empty() {
        lines.push("- The records keep their offsets.".to_owned());
    }
    // One request only stands in for the control record of the failover.
    let filled =
        preview.partitions.iter().filter(|partition| partition.totals.filler_requests > 1);
    let mut filled: Vec<_> = filled.map(|partition| partition.id.topic.to_string()).collect();
    filled.dedup();
    if !filled.is_empty() {
        lines.push(format!(
            "- Transactions or compaction have left unused offsets in {}, which get markers with \
             the current time. A consumer that seeks by time may therefore start too early. If \
             that matters more than equal offsets, add --shift-offsets.",
            some_of(&filled)
        ));
    }
    lines
}

fn durability_lines(creation: &Creation) -> Vec<String> {
    let mut lines = Vec::new();
    for (&Durability { replicas, min_isr }, topics) in &creation.durability {
        let min_isr = min_isr.map(|count| format!(" and min.insync.replicas={count}"));
        lines.push(format!(
            "- These topics will have {}{}: {}. The standby does not know what they had before.",
            plural(replicas, "replica"),
            min_isr.unwrap_or_default(),
            some_of(topics)
        ));
    }
    let fragile = creation.topics_with_few_replicas();
    if !fragile.is_empty() {
        lines.push(format!(
            "- Warning: these topics will have fewer than the usual {}: {}. To avoid that, first \
             start all of Kafka's brokers, and delete any empty topic that a client has created.",
            plural(creation.usual_replicas, "replica"),
            some_of(&fragile)
        ));
    }
    lines
}

/// Says which ACLs and quotas come back, and which users do not.
pub fn access_lines(access: &MissingAccess, options: &FailbackOptions) -> Vec<String> {
    let quotas = access.quotas.values().map(std::collections::BTreeMap::len).sum();
    let counts = [(access.acls_to_create(options).len(), "ACL"), (quotas, "quota")];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, noun)| plural(count, noun)).collect::<Vec<_>>().join(" and ");
    let mut lines = Vec::new();
    if !counts.is_empty() {
        lines.push(format!("- Kafka gets back {counts} that the standby has copied from it."));
    }
    lines.extend(users_reminder(access).map(|reminder| format!("- {reminder}")));
    lines
}

/// Names all users whom the operator must create.
pub fn users_reminder(access: &MissingAccess) -> Option<String> {
    let action = match access.users.as_deref() {
        Some([]) => return None,
        Some(users) => format!(
            "create these users on Kafka, unless only the standby needs them: {}",
            escape(&users.join(", "))
        ),
        None => "check that their users exist on Kafka".to_owned(),
    };
    Some(format!("Passwords cannot be copied. Before you start your applications, {action}."))
}

/// The question with which a person can overrule one of the plan's refusals.
pub fn question(blocker: &Blocker) -> &'static str {
    if matches!(blocker, Blocker::NewCluster { .. }) {
        "Is this the Kafka that you have rebuilt?"
    } else if *blocker == Blocker::AclsDiffer {
        "Give both clusters all of these ACLs?"
    } else {
        "Add the lost records after the newer ones?"
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        0..1_000_000 => format!("{} kB", bytes.div_ceil(1_000)),
        _ => format!("{} MB", thousands(bytes.div_ceil(1_000_000))),
    }
}
