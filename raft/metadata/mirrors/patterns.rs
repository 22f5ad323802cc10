//! A mirror's lists of regular expressions: how they match, and how a Start or Stop changes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::schema::{Valid, split_list};
use mirror::acl_rules::AclRules;
use mirror::patterns::{PatternSet, TopicPatterns, check_possible, ends_discovery};

use crate::metadata::acl::ACL_INCLUDE;
use crate::metadata::configs::config_changes;
use crate::metadata::error::Error;
use crate::metadata::features::{MIRROR_OWNERSHIP_FORMATS, MIRROR_PROTECTION_FORMATS};
use crate::metadata::image::{ExplicitSettings, MetadataImage, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{Listing, MetadataRecord, MirrorStoppedPatterns, ResourceKind};

const INCLUDE: &str = "mirror.topics.include";
const EXCLUDE: &str = "mirror.topics.exclude";

/// The default of `mirror.offset.topics` in the release that has level 2 of `heliograph.version`.
const EARLIER_OFFSET_TOPICS: &str = ".*connect-offsets.*";

/// Compiles a list of patterns. A name matches if one of them matches it completely. An empty list
/// matches nothing.
///
/// # Errors
/// A pattern is not a regular expression, or has a comma, which separates list entries; or the
/// patterns are too expensive (40).
pub(crate) fn compile<S: AsRef<str>>(patterns: &[S]) -> Result<PatternSet, Error> {
    let invalid = |reason: String| Error::InvalidConfig { reason };
    let is_split = |text: &&str| text.contains(',') && split_list(text) != [text.trim()];
    if let Some(pattern) = patterns.iter().map(AsRef::as_ref).find(is_split) {
        return Err(invalid(format!("The pattern '{pattern}' has a comma: use two patterns.")));
    }
    PatternSet::new(patterns).map_err(|error| invalid(error.to_string()))
}

/// Checks that a request's patterns fit into a mirror's list, before the controller parses each of
/// them.
pub(super) fn check_length(patterns: &[String]) -> Result<(), Error> {
    mirror::patterns::check_length(patterns)
        .map_err(|error| Error::InvalidConfig { reason: error.to_string() })
}

/// Checks that brokers can use the patterns of a mirror's setting, which they compile as one.
///
/// # Errors
/// They are invalid or too expensive (40).
pub(crate) fn check_setting(name: &str, value: &str) -> Result<(), Error> {
    if name == ACL_INCLUDE {
        let parsed = AclRules::parse(&split_list(value)).map(|_| ());
        return parsed.map_err(|error| Error::InvalidConfig { reason: error.to_string() });
    }
    if !config::mirror_keys().iter().any(|key| key.name == name && key.valid == Valid::Regex) {
        return Ok(());
    }
    compile(&split_list(value)).map(|_| ())
}

/// Checks that the patterns of topics in `after` can match a topic. Those in `before` and
/// `stopped` pass, so that a mirror which has such a pattern can still be changed and failed back.
///
/// # Errors
/// A pattern needs a character that no topic's name can have (40).
pub(crate) fn check_new_topic_patterns(
    before: &ExplicitSettings,
    stopped: &[String],
    after: &ExplicitSettings,
) -> Result<(), Error> {
    let topic_patterns = |settings: &ExplicitSettings| -> BTreeSet<String> {
        let lists = [INCLUDE, EXCLUDE, config::OFFSET_TOPICS].map(|name| settings.get(name));
        lists.into_iter().flatten().flat_map(|list| split_list(list)).collect()
    };
    let mut stored = topic_patterns(before);
    stored.extend(stopped.iter().cloned());

    topic_patterns(after)
        .difference(&stored)
        .try_for_each(|pattern| check_possible(pattern))
        .map_err(|error| Error::InvalidConfig { reason: error.to_string() })
}

/// The default of a mirror's setting; empty if it has none.
fn default_value(name: &str) -> &'static str {
    let keys = config::mirror_keys().iter();
    keys.filter(|key| key.name == name).find_map(|key| key.default).unwrap_or_default()
}

impl MetadataImage {
    /// The topics that a mirror discovers; `None` if it does not exist or has invalid settings.
    #[must_use]
    pub fn topic_patterns(&self, mirror: &str) -> Option<TopicPatterns> {
        let config = self.mirror_config(mirror).ok()?;
        TopicPatterns::new(&config.topics_include, &config.topics_exclude).ok()
    }

    /// The protected topics of a mirror that have not moved here for good, as one has that is both
    /// stopped and excluded. What the source does with such a topic no longer matters.
    pub fn unmoved_topics<'a>(
        &'a self,
        mirror: &'a str,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> + 'a {
        let excluded = self.topic_patterns(mirror).map(|patterns| patterns.exclude);
        let excluded = excluded.unwrap_or_default();
        self.protected_topics(mirror)
            .filter(move |topic| topic.is_running() || !excluded.matches(&topic.name))
    }

    /// The topics that were deleted here while the source still had them, unless the mirror
    /// excludes them, or their names are in use again.
    pub fn names_of_deleted_copies(&self, mirror: &str) -> Vec<String> {
        let listings = self.mirrors.get(mirror).into_iter().flat_map(|mirror| &mirror.listings);
        let deleted = listings.filter(|(name, listing)| {
            **listing == Listing::Excluded && self.topics.by_name(name).is_none()
        });
        let mut names: Vec<_> = deleted.map(|(name, _)| name.to_string()).collect();
        if !names.is_empty()
            && let Some(patterns) = self.topic_patterns(mirror)
        {
            names.retain(|name| !patterns.exclude.matches(name));
        }
        names
    }

    /// Whether the `exclusions` keep a topic from being copied. They do not if it was started by
    /// name.
    pub fn excludes(&self, mirror: &str, exclusions: &PatternSet, topic: &str) -> bool {
        exclusions.matches(topic) && self.mirrors.listing(mirror, topic) != Some(Listing::Explicit)
    }

    /// The groups whose offsets a mirror copies; `None` as for [`Self::topic_patterns`].
    #[must_use]
    pub fn group_patterns(&self, mirror: &str) -> Option<TopicPatterns> {
        let config = self.mirror_config(mirror).ok()?;
        TopicPatterns::new(&config.groups_include, &config.groups_exclude).ok()
    }

    /// The patterns of the topics that a mirror copies only after the other topics' records.
    #[must_use]
    pub fn offset_topics(&self, mirror: &str) -> Vec<String> {
        let settings = self.configs.settings(ResourceKind::Mirror, mirror);
        let mut patterns = config::offset_topics(settings);
        // The mirror's coordinator releases these topics. One of an earlier release would leave
        // those waiting that its own default lacks.
        if !settings.contains_key(config::OFFSET_TOPICS) {
            if self.has_broker_below(MIRROR_PROTECTION_FORMATS) {
                patterns.clear();
            } else if self.has_broker_below(MIRROR_OWNERSHIP_FORMATS) {
                patterns.retain(|pattern| pattern == EARLIER_OFFSET_TOPICS);
            }
        }
        patterns
    }

    /// Writes out the default that a list of offset topics relies on, as long as a node may run
    /// the first release. Such a node would find the settings invalid, and stop copying.
    pub(crate) fn complete_offset_settings(&self, settings: &mut ExplicitSettings) {
        let listed = settings.get(config::OFFSET_TOPICS).map(|list| split_list(list));
        if listed.is_some_and(|list| !list.is_empty()) && !self.has_mirror_protection_formats() {
            settings.entry(config::AFTER_RECORDS.to_owned()).or_insert_with(|| "true".to_owned());
        }
    }

    /// The records for a Stop of these patterns, which then discover no more topics.
    pub(super) fn stop_patterns(
        &self,
        mirror: &MirrorName,
        patterns: &[String],
    ) -> Vec<MetadataRecord> {
        let before = self.configs.settings(ResourceKind::Mirror, mirror);
        let included = before.get(INCLUDE).map(|list| split_list(list)).unwrap_or_default();
        let (removed, kept): (Vec<String>, Vec<String>) =
            included.into_iter().partition(|pattern| ends_discovery(patterns, pattern));
        if removed.is_empty() {
            return Vec::new();
        }
        let mut after = before.clone();
        after.insert(INCLUDE.to_owned(), kept.join(","));
        let mut records = config_changes(ResourceKind::Mirror, mirror, before, &after);

        let mut stopped = removed.clone();
        stopped.extend(self.stopped_patterns_except(mirror, &removed));
        // A stop must not fail, so if the list gets too long for a start to restore, the patterns
        // of earlier stops are dropped.
        let stopped = if check_length(&stopped).is_ok() { stopped } else { removed };
        records.extend(self.stopped_patterns_change(mirror, stopped));
        records
    }

    /// The record for a Start of these patterns, if one of them was stopped.
    pub(super) fn restart_patterns(
        &self,
        mirror: &MirrorName,
        patterns: &[String],
    ) -> Option<MetadataRecord> {
        self.stopped_patterns_change(mirror, self.stopped_patterns_except(mirror, patterns))
    }

    /// The stopped patterns that a failback starts again. The topics of a pattern that the
    /// operator has excluded since have moved for good.
    #[must_use]
    pub fn restartable_patterns(&self, mirror: &str) -> Vec<String> {
        let excluded = self.configs.get(ResourceKind::Mirror, mirror, EXCLUDE);
        self.stopped_patterns_except(mirror, &excluded.map(split_list).unwrap_or_default())
    }

    fn stopped_patterns_except(&self, mirror: &str, omitted: &[String]) -> Vec<String> {
        let omitted: BTreeSet<_> = omitted.iter().collect();
        let stopped = self.mirrors.stopped_patterns(mirror).iter();
        stopped.filter(|pattern| !omitted.contains(pattern)).cloned().collect()
    }

    fn stopped_patterns_change(
        &self,
        mirror: &MirrorName,
        patterns: Vec<String>,
    ) -> Option<MetadataRecord> {
        let is_change = self.mirrors.stopped_patterns(mirror) != patterns;
        let record = MirrorStoppedPatterns { mirror: mirror.clone(), patterns };
        is_change.then_some(MetadataRecord::MirrorStoppedPatterns(record))
    }

    /// The mirror's settings with the patterns of a Start merged in: include patterns are added to
    /// the include list and removed from the exclude list, and vice versa. The default exclude
    /// list applies until a request changes it.
    pub fn with_patterns(
        &self,
        mirror: &str,
        include: &[String],
        exclude: &[String],
    ) -> ExplicitSettings {
        let mut settings = self
            .configs
            .mirror(mirror)
            .map_or_else(ExplicitSettings::new, |stored| (**stored).clone());
        for (name, added, removed) in [(INCLUDE, include, exclude), (EXCLUDE, exclude, include)] {
            let stored = settings.get(name).map_or_else(|| default_value(name), String::as_str);
            let before = split_list(stored);
            let removed: BTreeSet<&String> = removed.iter().collect();
            let mut after = before.clone();
            after.retain(|pattern| !removed.contains(pattern));
            let mut known: BTreeSet<String> = after.iter().cloned().collect();
            after.extend(added.iter().filter(|pattern| known.insert((*pattern).clone())).cloned());
            if after != before {
                settings.insert(name.to_owned(), after.join(","));
            }
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{BrokerEpoch, NodeId};
    use uuid::Uuid;

    use super::*;
    use crate::metadata::rebuild::RebuildArgs;

    #[test]
    fn impossible_pattern_is_refused_unless_it_is_stored() {
        let with = |name: &str, list: &str| -> ExplicitSettings {
            [(name.to_owned(), list.to_owned())].into_iter().collect()
        };
        let stored = with(EXCLUDE, "pii;audit");
        let check = |after| check_new_topic_patterns(&stored, &["a b".to_owned()], &after);

        assert!(check(with(EXCLUDE, "pii;audit,tmp")).is_ok());
        assert!(check(with(INCLUDE, "a b")).is_ok());
        assert!(check(with("mirror.groups.include", "my group")).is_ok());
        for name in [INCLUDE, EXCLUDE, config::OFFSET_TOPICS] {
            assert!(check(with(name, "tmp,pii # old")).is_err(), "{name}");
        }
    }

    #[test]
    fn stopped_pattern_that_is_excluded_is_not_started_again() {
        let set = |image: &mut MetadataImage, key: &str, list: &str| {
            let settings: ExplicitSettings =
                [(key.to_owned(), list.to_owned())].into_iter().collect();
            let none = ExplicitSettings::new();
            image
                .replay_batch(&config_changes(ResourceKind::Mirror, "m", &none, &settings))
                .unwrap();
        };
        let mut image = MetadataImage::default();
        set(&mut image, INCLUDE, "orders.*,pay.*");
        let patterns = ["orders.*", "pay.*"].map(str::to_owned);
        let stop = image.stop_patterns(&MirrorName::from("m"), &patterns);
        image.replay_batch(&stop).unwrap();
        assert_eq!(image.restartable_patterns("m"), patterns);
        set(&mut image, EXCLUDE, "pay.*");
        assert_eq!(image.restartable_patterns("m"), ["orders.*"]);
    }

    #[test]
    fn stopped_patterns_survive_a_rebuild_and_a_snapshot_but_not_their_mirror() {
        let mut image = MetadataImage::default();
        let none = ExplicitSettings::new();
        let settings: ExplicitSettings =
            [(INCLUDE.to_owned(), "a.*,b.*".to_owned())].into_iter().collect();
        image.replay_batch(&config_changes(ResourceKind::Mirror, "m", &none, &settings)).unwrap();
        let stop = image.stop_patterns(&MirrorName::from("m"), &["a.*".to_owned()]);
        image.replay_batch(&stop).unwrap();
        let rebuild = image.decide_rebuild(&RebuildArgs {
            survivor: NodeId(1),
            logs: BTreeSet::new(),
            lost_voters: BTreeSet::new(),
            instance_id: Uuid::from_u128(1),
            broker_epoch: BrokerEpoch(1),
        });
        image.replay_batch(&rebuild.records).unwrap();
        let mut image = MetadataImage::try_from(image.to_records()).unwrap();
        assert_eq!(image.mirrors.stopped_patterns("m"), ["a.*"]);

        image.replay_batch(&config_changes(ResourceKind::Mirror, "m", &settings, &none)).unwrap();
        assert!(image.mirrors.stopped_patterns("m").is_empty());
    }
}
