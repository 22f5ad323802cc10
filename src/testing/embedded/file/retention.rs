//! Keeps an edit of the file from deleting the records of an earlier run through retention.
//!
//! Brokers apply their defaults as soon as they start, so the directory remembers the last ones.

use std::io::ErrorKind;
use std::path::Path;

use actors::process::dev::DevSpec;
use anyhow::{Context, Result};
use config::Properties;
use protocol::ids::NodeId;
use storage::disk::Disk;

use super::ClusterFile;

/// Has a line `NODE.SETTING=VALUE` for each value that is not Kafka's default.
const FILE: &str = "retention.properties";

/// The topic settings that decide which records are deleted.
const SETTINGS: [&str; 5] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
];

/// The broker settings that delete data and that topics do not have, with their defaults.
const BROKER_SETTINGS: [(&[&str], &str); 2] =
    [(&["offsets.retention.minutes"], "10080"), (&["log.cleaner.enable"], "true")];

impl ClusterFile {
    /// Keeps the earlier value of each default that would become stricter, and returns a warning
    /// for it. An option is obeyed, and so is the file for a node or a topic without data.
    pub(super) fn keep_retention(
        &mut self,
        dir: &Path,
        spec: &mut DevSpec,
    ) -> Result<Vec<String>> {
        let path = dir.join(FILE);
        let failed = || format!("cannot use {}", path.display());
        let earlier = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Properties::new(),
            text => config::parse_properties(&text.with_context(failed)?).with_context(failed)?,
        };
        let mut current = Properties::new();
        let mut warnings = Vec::new();
        let of_topics = config::topic_keys().iter().filter(|key| SETTINGS.contains(&key.name));
        let of_topics = of_topics.map(|key| (key.name, key.synonyms, key.default.unwrap_or("")));
        let of_brokers = BROKER_SETTINGS.map(|(names, default)| (names[0], names, default));
        for (key, broker_names, default) in of_topics.chain(of_brokers) {
            let name = broker_names[0];
            for node in spec.node_ids() {
                let entry = format!("{node}.{name}");
                let old = earlier.get(&entry).map_or(default, String::as_str);
                let given = self.setting_of(node, broker_names);
                let (mut new, is_option) = given.unwrap_or((default.to_owned(), false));
                let has_data = || dir.join(format!("node-{node}")).exists();
                if !is_option && may_delete_records(key, old, &new) && has_data() {
                    warnings.push(format!(
                        "the brokers keep {name}={old}, because {new} could delete records: to \
                         apply it, start once with --override {name}={new}"
                    ));
                    if SETTINGS.contains(&key) {
                        for declared in &mut self.topics {
                            declared.topic.settings.entry(key.to_owned()).or_insert(new.clone());
                        }
                    }
                    old.clone_into(&mut new);
                    spec.node_overrides.entry(node).or_default().insert(name.into(), old.into());
                }
                if new != default {
                    current.insert(entry, new);
                }
            }
        }
        if current != earlier {
            let text: String = current.iter().map(|(key, new)| format!("{key}={new}\n")).collect();
            Disk::os().write_atomically(&path, text.as_bytes()).with_context(failed)?;
        }
        warnings.dedup();
        Ok(warnings)
    }

    /// A node's value under any of its `names`, in the units of the first, and whether an option
    /// gives it.
    fn setting_of(&self, node: NodeId, names: &[&str]) -> Option<(String, bool)> {
        names.iter().find_map(|&name| {
            let own = self.node_settings.get(&node).and_then(|settings| settings.get(name));
            let raw = own.or(self.settings.get(name))?;
            let value =
                if name == names[0] { raw.clone() } else { config::in_topic_units(name, raw) };
            Some((value, !self.setting_places.contains_key(&(own.map(|_| node), name.to_owned()))))
        })
    }
}

/// Whether a setting's new value lets the brokers delete records that the old one keeps.
pub(crate) fn may_delete_records(key: &str, old: &str, new: &str) -> bool {
    match key {
        "cleanup.policy" => new.split(',').any(|policy| !old.contains(policy.trim())),
        "log.cleaner.enable" => !old.eq_ignore_ascii_case(new) && new.eq_ignore_ascii_case("true"),
        "offsets.retention.minutes" => parse_limit(new) < parse_limit(old),
        _ => SETTINGS.contains(&key) && parse_limit(new) < parse_limit(old),
    }
}

/// A negative limit is no limit, but brokers read "-0" as zero.
fn parse_limit(value: &str) -> i64 {
    value.trim().parse::<i64>().ok().filter(|limit| *limit >= 0).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_policy_or_a_lower_limit_may_delete_records() {
        for (key, old, new, expected) in [
            ("cleanup.policy", "delete", "compact", true),
            ("cleanup.policy", "compact", "compact,delete", true),
            ("cleanup.policy", "compact,delete", "compact", false),
            ("retention.ms", "-1", "1000", true),
            ("retention.ms", "1000", "-1", false),
            ("retention.ms", "1000", "-0", true),
            ("retention.ms", "-0", "1000", false),
            ("retention.bytes", "1000", "999", true),
            ("log.cleaner.enable", "false", "true", true),
            ("log.cleaner.enable", "true", "false", false),
            ("offsets.retention.minutes", "10080", "1", true),
            ("max.message.bytes", "1000", "999", false),
        ] {
            assert_eq!(may_delete_records(key, old, new), expected, "{key}: {old} to {new}");
        }
    }
}
