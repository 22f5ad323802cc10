//! A mirror's lists of regular expressions: how they match, and how a Start or Stop changes them.

use std::collections::BTreeSet;

use config::STOPPED_PATTERNS;
use config::schema::{Valid, split_list};
use mirror::patterns::{PatternSet, ends_discovery};
use protocol::reader::STRING_BYTES_MAX;

use crate::metadata::acl::{ACL_INCLUDE, AclRules};
use crate::metadata::error::Error;
use crate::metadata::image::{ExplicitSettings, MetadataImage};

const INCLUDE: &str = "mirror.topics.include";
const EXCLUDE: &str = "mirror.topics.exclude";

/// A list of patterns; a name matches if one of them matches it completely. An empty list matches
/// nothing.
#[derive(Debug)]
pub(super) struct Patterns(PatternSet);

impl Patterns {
    /// # Errors
    /// A pattern is not a regular expression, or has a comma, which separates list entries; or the
    /// patterns are too expensive (40).
    pub(super) fn new<S: AsRef<str>>(patterns: &[S]) -> Result<Self, Error> {
        let invalid = |reason: String| Error::InvalidConfig { reason };
        let is_split = |text: &&str| text.contains(',') && split_list(text) != [text.trim()];
        if let Some(pattern) = patterns.iter().map(AsRef::as_ref).find(is_split) {
            return Err(invalid(format!(
                "The pattern '{pattern}' has a comma: use two patterns."
            )));
        }
        PatternSet::new(patterns).map(Self).map_err(|error| invalid(error.to_string()))
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.0.matches(name)
    }
}

/// Checks that a request's patterns fit into a mirror's list, before the controller parses each of
/// them.
pub(super) fn check_length(patterns: &[String]) -> Result<(), Error> {
    let bytes = patterns.iter().map(|pattern| pattern.len() + 1).sum::<usize>();
    if bytes <= STRING_BYTES_MAX {
        return Ok(());
    }
    let reason = format!("The patterns have {bytes} bytes; a list holds {STRING_BYTES_MAX}.");
    Err(Error::InvalidConfig { reason })
}

/// Checks that brokers can use the patterns of a mirror's setting, which they compile as one.
///
/// # Errors
/// They are invalid or too expensive (40).
pub(crate) fn check_setting(name: &str, value: &str) -> Result<(), Error> {
    if name == ACL_INCLUDE {
        return AclRules::parse(&split_list(value)).map(|_| ());
    }
    if !config::mirror_keys().iter().any(|key| key.name == name && key.valid == Valid::Regex) {
        return Ok(());
    }
    Patterns::new(&split_list(value)).map(|_| ())
}

/// A mirror's settings after a Stop of these patterns, which then discover no more topics. They
/// are kept in another setting, so that a failback from any machine can restore them.
pub(super) fn without_included(before: &ExplicitSettings, stopped: &[String]) -> ExplicitSettings {
    let included = before.get(INCLUDE).map(|list| split_list(list)).unwrap_or_default();
    let (removed, kept): (Vec<String>, Vec<String>) =
        included.into_iter().partition(|pattern| ends_discovery(stopped, pattern));
    let mut after = before.clone();
    if !removed.is_empty() {
        after.insert(INCLUDE.to_owned(), kept.join(","));
        let earlier =
            before.get(STOPPED_PATTERNS).map(|list| split_list(list)).unwrap_or_default();
        let mut stopped = removed.clone();
        stopped.extend(earlier.into_iter().filter(|pattern| !removed.contains(pattern)));
        // A stop must not fail, so a list that has become too long forgets the earlier stops.
        let stopped = if check_length(&stopped).is_ok() { stopped } else { removed };
        after.insert(STOPPED_PATTERNS.to_owned(), stopped.join(","));
    }
    after
}

impl MetadataImage {
    /// The mirror's settings with the patterns of a Start merged in: include patterns are added to
    /// the include list and removed from the exclude list, and vice versa. The default exclude
    /// list applies until a request changes it.
    pub fn with_patterns(
        &self,
        mirror: &str,
        include: &[String],
        exclude: &[String],
    ) -> ExplicitSettings {
        let mut settings =
            self.configs.mirror(mirror).map_or_else(ExplicitSettings::new, |s| (**s).clone());
        let default = |name: &str| {
            let keys = config::mirror_keys().iter();
            keys.filter(|key| key.name == name).find_map(|key| key.default).unwrap_or_default()
        };
        for (name, added, removed) in [
            (INCLUDE, include, exclude),
            (EXCLUDE, exclude, include),
            (STOPPED_PATTERNS, &[][..], include),
        ] {
            let stored = settings.get(name).map_or_else(|| default(name), String::as_str);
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
