//! Says whether two clusters have the same topic settings, ACLs and quotas, and offsets for the
//! same groups. Whoever has read something of both clusters describes it, and [`compare`] returns
//! the differences. A drain, a switchover and a failback end only when none
//! [counts](Difference::counts), or when the operator has chosen. What only one cluster has is a
//! difference too. [`Exemption`] lists what does not count.
//!
//! Logs are not described here. [`crate::overlap`] compares their records, and [`crate::key_fate`]
//! their keys. A drain and a failback each check topics, partitions and log starts themselves.

pub mod acls;

use std::collections::BTreeMap;
use std::fmt;

use protocol::offset_origin::OffsetOrigin;

use crate::deletion::CLEANUP_POLICY;
use crate::patterns::{PatternSet, TopicPatterns};

/// This setting affects only files that are already deleted, and `dev` and `drill` lower it.
const DELETE_DELAY: &str = "file.delete.delay.ms";

/// What a pattern must match to select the quota of a default entity.
pub const DEFAULT_ENTITY: &str = "<default>";

/// Where the clients go, named from the mirror's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// A drain or a switchover.
    ToDestination,
    /// A failback.
    ToSource,
}

/// What one cluster has of one subject.
pub type Description<N> = BTreeMap<N, Entry<<N as Name>::Value>>;

/// A value, and how its cluster has come by it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Entry<V> {
    pub value: V,
    pub origin: Origin,
}

impl<V> Entry<V> {
    /// A value about whose origin nothing is known.
    pub fn new(value: V) -> Entry<V> {
        Entry { value, origin: Origin::Unknown }
    }
}

/// How a cluster has come by a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Nobody has set it.
    Default,
    /// The mirror has copied it, and no client has changed it since.
    Copy,
    /// A client of the destination has set it there.
    Own,
    /// For example, it is from the time when the destination was the source.
    Unknown,
}

impl From<OffsetOrigin> for Origin {
    fn from(origin: OffsetOrigin) -> Origin {
        if origin.is_copy() {
            Origin::Copy
        } else if origin.has_run_here() {
            Origin::Own
        } else {
            Origin::Unknown
        }
    }
}

/// One thing in which two clusters differ. A value is `None` if its cluster lacks the thing.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference<N, V> {
    pub name: N,
    pub at_source: Option<V>,
    pub at_destination: Option<V>,
    pub exemption: Option<Exemption>,
}

impl<N, V> Difference<N, V> {
    /// Whether a planned move must end it, or have the operator's choice.
    pub fn counts(&self) -> bool {
        self.exemption.is_none()
    }
}

/// Why a difference does not hold up a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exemption {
    /// The mirror's settings leave it out.
    Excluded,
    /// It concerns only topics that do not move.
    Elsewhere,
    /// Both values are their clusters' defaults, which no mirror copies.
    Defaults,
    /// One cluster does not know the setting, or the destination refuses the value.
    Unsupported,
    /// It belongs to the destination.
    Own,
    /// Only the source has changed it, and the clients are returning there.
    Outdated,
    /// The move itself copies or deletes it.
    Pending,
}

/// The name of something that clients can notice. Each subject has its own type.
pub trait Name: Clone + Ord {
    type Value: Copy;
    /// The mirror's settings that say which names it copies.
    type Selection;

    fn is_same(at_source: Self::Value, at_destination: Self::Value) -> bool;

    /// Why a difference under this name does not count.
    fn exemption(&self, selection: &Self::Selection, pair: Pair<Self::Value>)
    -> Option<Exemption>;
}

/// What the two clusters have under one name.
#[derive(Clone, Copy, Debug)]
pub struct Pair<V> {
    direction: Direction,
    source: Option<Entry<V>>,
    destination: Option<Entry<V>>,
}

impl<V: Copy> Pair<V> {
    /// The exemptions that follow from the origin of the destination's value.
    fn exemption(self) -> Option<Exemption> {
        match (self.destination?.origin, self.direction) {
            (Origin::Own, Direction::ToDestination) => Some(Exemption::Own),
            (Origin::Own, Direction::ToSource) => self.source.is_none().then_some(Exemption::Own),
            (Origin::Copy, Direction::ToSource) => Some(Exemption::Outdated),
            (Origin::Copy, Direction::ToDestination) | (Origin::Default | Origin::Unknown, _) => {
                None
            }
        }
    }
}

/// All differences between two descriptions, in the order of their names.
pub fn compare<N: Name>(
    direction: Direction,
    selection: &N::Selection,
    source: &Description<N>,
    destination: &Description<N>,
) -> Vec<Difference<N, N::Value>> {
    let only_at_destination = destination.keys().filter(|name| !source.contains_key(*name));
    let mut differences = Vec::new();
    for name in source.keys().chain(only_at_destination) {
        let source = source.get(name).copied();
        let destination = destination.get(name).copied();
        let at_source = source.map(|entry| entry.value);
        let at_destination = destination.map(|entry| entry.value);
        if at_source.zip(at_destination).is_some_and(|(one, other)| N::is_same(one, other)) {
            continue;
        }

        let pair = Pair { direction, source, destination };
        let exemption = name.exemption(selection, pair);
        differences.push(Difference { name: name.clone(), at_source, at_destination, exemption });
    }
    differences.sort_by(|one, other| one.name.cmp(&other.name));
    differences
}

/// The key of a topic's setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SettingName<'a>(pub &'a str);

/// Describes a topic by each key, its value in force, and whether the topic sets that itself.
/// Leaves out the settings that no client can notice.
pub fn describe_settings<'a>(
    settings: impl IntoIterator<Item = (&'a str, &'a str, bool)>,
) -> Description<SettingName<'a>> {
    let is_noticeable = |key: &str| key != DELETE_DELAY && !config::is_never_mirrored(key);
    let noticeable = settings.into_iter().filter(|(key, ..)| is_noticeable(key));
    let entries = noticeable.map(|(key, value, is_explicit)| {
        let origin = if is_explicit { Origin::Unknown } else { Origin::Default };
        (SettingName(key), Entry { value, origin })
    });
    entries.collect()
}

impl<'a> Name for SettingName<'a> {
    type Value = &'a str;
    /// The keys that the mirror excludes.
    type Selection = PatternSet;

    fn is_same(at_source: &'a str, at_destination: &'a str) -> bool {
        is_same_setting(at_source, at_destination)
    }

    fn exemption(&self, excluded: &PatternSet, pair: Pair<&'a str>) -> Option<Exemption> {
        let key = self.0;
        let is_excluded = excluded.matches(key);
        let both = pair.source.zip(pair.destination);
        let are_defaults_copied =
            both.is_some() && !is_excluded && config::DECISIVE_TOPIC_KEYS.contains(&key);
        let mut entries = pair.source.iter().chain(&pair.destination);
        if !are_defaults_copied && entries.all(|entry| entry.origin == Origin::Default) {
            return Some(Exemption::Defaults);
        }
        if is_excluded {
            return Some(Exemption::Excluded);
        }

        let supported =
            both.filter(|(source, _)| config::check_topic_setting(key, source.value).is_ok());
        let Some((_, destination)) = supported else { return Some(Exemption::Unsupported) };
        // A copy has no policy while a change at the source waits for the deletion delay.
        let is_waiting = key == CLEANUP_POLICY && destination.value.is_empty();
        (is_waiting && pair.direction == Direction::ToSource).then_some(Exemption::Outdated)
    }
}

/// Whether two values of a setting mean the same, although brokers may spell them differently.
#[must_use]
pub fn is_same_setting(one: &str, other: &str) -> bool {
    let items = |value: &str| {
        // Only fractions are parsed, because a large integer would be rounded.
        let item = |item: &str| match item.parse::<f64>() {
            Ok(number) if item.contains('.') => number.to_string(),
            Ok(_) | Err(_) => item.to_ascii_lowercase(),
        };
        let mut items: Vec<_> = value.split(',').map(str::trim).map(item).collect();
        items.sort_unstable();
        items.dedup();
        items
    };
    one == other || items(one) == items(other)
}

/// A group, and the place in which it has an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetName<'a, P> {
    pub group: &'a str,
    pub place: P,
}

impl<P: Clone + Ord> Name for OffsetName<'_, P> {
    type Value = i64;
    /// The groups that the mirror copies.
    type Selection = TopicPatterns;

    /// A move replaces an offset that both clusters have, so only a missing one differs.
    fn is_same(_: i64, _: i64) -> bool {
        true
    }

    fn exemption(&self, copied: &TopicPatterns, pair: Pair<i64>) -> Option<Exemption> {
        let left = match pair.direction {
            Direction::ToDestination => pair.source,
            Direction::ToSource => pair.destination,
        };
        if copied.matches(self.group) {
            left.map(|_| Exemption::Pending).or_else(|| pair.exemption())
        } else {
            Some(Exemption::Excluded)
        }
    }
}

/// One quota of an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaName<'a> {
    /// The name of each part of the entity by its type, or `None` for the default.
    pub entity: &'a BTreeMap<String, Option<String>>,
    pub key: &'a str,
}

impl Name for QuotaName<'_> {
    type Value = f64;
    /// The patterns of `mirror.quotas.include`.
    type Selection = PatternSet;

    fn is_same(at_source: f64, at_destination: f64) -> bool {
        at_source.total_cmp(&at_destination).is_eq()
    }

    fn exemption(&self, included: &PatternSet, pair: Pair<f64>) -> Option<Exemption> {
        let follows_source = pair.destination.is_none_or(|entry| entry.origin == Origin::Copy);
        if !selects_quota(included, self.entity.values().map(Option::as_deref)) {
            Some(Exemption::Excluded)
        } else if follows_source && pair.direction == Direction::ToDestination {
            Some(Exemption::Pending)
        } else {
            pair.exemption()
        }
    }
}

impl fmt::Display for QuotaName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of", self.key)?;
        for (kind, name) in self.entity {
            write!(f, " {kind} {}", name.as_deref().unwrap_or(DEFAULT_ENTITY))?;
        }
        Ok(())
    }
}

/// Whether a mirror copies the quotas of the entity whose parts have these names.
pub fn selects_quota<'a>(
    included: &PatternSet,
    names: impl IntoIterator<Item = Option<&'a str>>,
) -> bool {
    names.into_iter().any(|name| included.matches(name.unwrap_or(DEFAULT_ENTITY)))
}

#[cfg(test)]
mod tests;
