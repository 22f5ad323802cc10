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

impl ClusterFile {
    /// Keeps the earlier value of each default that the file would make stricter, and returns a
    /// warning for it. An option is obeyed, and so is the file for a node without data.
    pub(super) fn keep_retention(&self, dir: &Path, spec: &mut DevSpec) -> Result<Vec<String>> {
        let path = dir.join(FILE);
        let failed = || format!("cannot use {}", path.display());
        let earlier = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Properties::new(),
            text => config::parse_properties(&text.with_context(failed)?).with_context(failed)?,
        };
        let (mut current, mut warnings) = (Properties::new(), Vec::new());
        for key in config::topic_keys().iter().filter(|key| SETTINGS.contains(&key.name)) {
            let (default, name) = (key.default.unwrap_or_default(), key.synonyms[0]);
            for node in spec.node_ids() {
                let entry = format!("{node}.{name}");
                let old = earlier.get(&entry).map_or(default, String::as_str);
                let given = key.synonyms.iter().find_map(|name| self.setting_of(node, name));
                let (mut new, is_from_file) =
                    given.unwrap_or((default.to_owned(), self.sources.is_some()));
                let has_data = || dir.join(format!("node-{node}")).exists();
                if is_from_file && may_delete_records(key.name, old, &new) && has_data() {
                    warnings.push(format!(
                        "the brokers keep {name}={old}, because {new} could delete records: to \
                         apply it, start once with --override {name}={new}"
                    ));
                    old.clone_into(&mut new);
                    spec.node_overrides.entry(node).or_default().insert(name.into(), old.into());
                }
                current.extend((new != default).then_some((entry, new)));
            }
        }
        if current != earlier {
            let text =
                String::from_iter(current.iter().map(|(key, new)| format!("{key}={new}\n")));
            Disk::os().write_atomically(&path, text.as_bytes()).with_context(failed)?;
        }
        warnings.dedup();
        Ok(warnings)
    }

    /// A node's setting in the units of the topics' setting, and whether the file gives it.
    fn setting_of(&self, node: NodeId, name: &str) -> Option<(String, bool)> {
        let own = self.node_settings.get(&node).and_then(|settings| settings.get(name));
        let value = config::in_topic_units(name, own.or(self.settings.get(name))?);
        let is_from_file = self.setting_places.contains_key(&(own.map(|_| node), name.to_owned()));
        Some((value, is_from_file))
    }
}

/// Whether a topic setting's new value lets the brokers delete records that the old one keeps.
pub(crate) fn may_delete_records(key: &str, old: &str, new: &str) -> bool {
    // A negative limit is no limit.
    let limit = |value: &str| value.trim().parse().unwrap_or(u64::MAX);
    match key {
        "cleanup.policy" => new.split(',').any(|policy| !old.contains(policy.trim())),
        _ => SETTINGS.contains(&key) && limit(new) < limit(old),
    }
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
            ("retention.bytes", "1000", "999", true),
            ("max.message.bytes", "1000", "999", false),
        ] {
            assert_eq!(may_delete_records(key, old, new), expected, "{key}: {old} to {new}");
        }
    }
}
