//! Leaves out the topics of tools that watch or balance a Kafka cluster. Those tools never move to
//! a standby, so their writes would hold up automatic failover, switchovers and failbacks.

use std::collections::BTreeSet;

use config::Properties;
use config::schema::split_list;
use mirror::patterns::{Error, TopicPatterns};
use operations::request::TopicSelector;
use operations::rows::PartitionRow;
use operations::stop::INCLUDE;

use crate::settings::{EXCLUDE, StoredSettings, exact_pattern};

/// How the names of such topics begin. Those with two underscores, as Cruise Control has by
/// default, are excluded anyway.
const PREFIXES: [&str; 11] = [
    "strimzi.cruisecontrol.",
    "_confluent-metrics",
    "_confluent-telemetry-metrics",
    "_confluent_balancer_",
    "_confluent-controlcenter",
    "_confluent-link-metadata",
    "_confluent-tier-state",
    "confluent-audit-log-events",
    "_redpanda.",
    "kminion-end-to-end",
    "xinfra-monitor-topic",
];

/// Adds exclusions to the requested `settings` for the tools' topics that would otherwise be
/// copied, and returns those topics. A topic that is named, or is mirrored already, is kept.
pub(super) fn exclude(
    settings: &mut Properties,
    stored: &StoredSettings,
    selector: Option<&TopicSelector>,
    available: &[String],
    rows: &[PartitionRow],
) -> Result<BTreeSet<String>, Error> {
    let is_kept = |name: &String| {
        selector.is_some_and(|selector| selector.literals.contains(name))
            || rows.iter().any(|row| row.topic == *name)
    };
    let included = match selector {
        Some(selector) => selector.patterns.clone(),
        None if rows.is_empty() => vec![".*".to_owned()],
        None => stored.list(INCLUDE),
    };
    let mut exclusions =
        settings.get(EXCLUDE).map_or_else(|| stored.exclusions(), |list| split_list(list));
    let mut left_out = BTreeSet::new();
    for prefix in PREFIXES {
        let of_tool = available.iter().filter(|name| name.starts_with(prefix));
        let (kept, mut others): (Vec<_>, Vec<_>) = of_tool.cloned().partition(is_kept);
        if others.is_empty() {
            continue;
        }
        let copied = TopicPatterns::new(&included, &exclusions)?;
        others.retain(|name| copied.matches(name));
        if kept.is_empty() && !others.is_empty() {
            exclusions.push(format!("{}.*", exact_pattern(prefix)));
        } else {
            exclusions.extend(others.iter().map(|name| exact_pattern(name)));
        }
        left_out.extend(others);
    }
    if !left_out.is_empty() {
        settings.insert(EXCLUDE.to_owned(), exclusions.join(","));
    }
    Ok(left_out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_of_a_tool_is_excluded_only_if_a_pattern_would_copy_it() {
        let available = ["orders", "_redpanda.a", "_redpanda.b"].map(str::to_owned);
        for (topics, exclusions) in [
            (".*", Some(r"__.*,_redpanda\..*")),
            (".*,_redpanda.a", Some(r"__.*,_redpanda\.b")),
            ("ord.*", None),
        ] {
            let mut settings = Properties::new();
            let stored = StoredSettings::default();
            let selector = TopicSelector::parse(topics);
            exclude(&mut settings, &stored, Some(&selector), &available, &[]).unwrap();
            assert_eq!(settings.get(EXCLUDE).map(String::as_str), exclusions, "{topics}");
        }
    }
}
