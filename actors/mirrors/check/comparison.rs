//! Finds what applications would miss after a failover, by comparing this cluster with the source.
//! It only reads, with the mirror's own login, and any broker can run it. How much each difference
//! matters is for `mirror::verdict` to say.

mod forwarding;
pub(crate) mod security;

use std::collections::{BTreeMap, BTreeSet};

use config::schema::split_list;
use config::{CHECK_EXCLUDE, MirrorConfig};
use mirror::SourceError;
use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::{Item, List, Problem, Subject};
use mirror::verdict::comparison::{Comparison, not_compared};
use mirror::verdict::finding::Finding;
use net::Dialect;
use protocol::ids::TopicName;
use raft::{ExplicitSettings, Listing, MetadataImage, ResourceKind};
use tokio::time::{Instant, timeout_at};

use crate::mirrors::error::Error;
use crate::mirrors::offsets::groups;
use crate::mirrors::source::scan::TopicListing;
use crate::mirrors::source::{self, SourceSettings};
use crate::mirrors::sync::group_settings::SourceGroupSettings;
use crate::mirrors::sync::write_rules::{OLD_TIMESTAMP_LIMIT, refuses_more};
use crate::mirrors::sync::{
    SOURCE_TIMEOUT, SyncContext, group_settings, join_errors, list_source, settings,
};

/// The findings on one subject, or why the source did not show it.
type Findings = Result<Vec<Finding>, Error>;

/// This setting is not compared. It affects only files that are already deleted, and `dev` and
/// `drill` lower it.
const DELETE_DELAY: &str = "file.delete.delay.ms";

/// What every part of a comparison works with.
struct Comparer<'a> {
    context: &'a SyncContext,
    image: &'a MetadataImage,
    config: MirrorConfig,
    /// The names that the operator has excluded from the check.
    ignored: PatternSet,
}

/// The last comparison that the controller has stored.
pub fn stored(image: &MetadataImage, mirror: &str) -> Option<Comparison> {
    serde_json::from_slice(image.mirrors.get(mirror)?.comparison.as_ref()?).ok()
}

/// The patterns of one of a mirror's settings, if it is set. The controller has validated them.
pub fn patterns(image: &MetadataImage, mirror: &str, key: &str) -> PatternSet {
    let list = image.configs.get(ResourceKind::Mirror, mirror, key).map(split_list);
    list.and_then(|list| PatternSet::new(&list).ok()).unwrap_or_default()
}

/// Compares the clusters now.
///
/// # Errors
/// The source does not respond, or is another cluster.
pub async fn run(context: &SyncContext, until: Instant) -> Result<Comparison, Error> {
    let time_ms = context.host.clock.wall_time().0;
    let time_left = || until.saturating_duration_since(Instant::now());
    context.client.refresh(time_left()).await?;
    let listing = timeout_at(until, list_source(context));
    let (config, scan) = listing.await.map_err(|_| Problem::SourceTimedOut)??;
    let dialect = context.client.dialect(time_left()).await?;
    let source_can_mirror = [Dialect::Heliograph, Dialect::Kip1279].contains(&dialect);
    let image = &context.host.image();
    let ignored = patterns(image, context.mirror(), CHECK_EXCLUDE);
    let comparer = Comparer { context, image, config, ignored };
    let listing = scan.listing();
    let parts: [Vec<Finding>; 8] = tokio::join!(
        comparer.part(Subject::Topics, until, Box::pin(comparer.topics(&listing))),
        comparer.part(Subject::Writes, until, Box::pin(comparer.writes())),
        comparer.part(Subject::Groups, until, Box::pin(comparer.groups())),
        comparer.part(Subject::Settings, until, Box::pin(comparer.settings())),
        comparer.part(Subject::Logins, until, Box::pin(comparer.users())),
        comparer.part(Subject::Acls, until, Box::pin(comparer.acls())),
        comparer.part(Subject::Quotas, until, Box::pin(comparer.quotas())),
        comparer.part(Subject::Transactions, until, Box::pin(comparer.transactions())),
    )
    .into();
    Ok(Comparison { time_ms, source_can_mirror, findings: parts.concat() })
}

/// Returns the faults that were found, or `all_clear` if there are none.
fn or_ok(faults: impl IntoIterator<Item = Option<Finding>>, all_clear: Problem) -> Vec<Finding> {
    let faults = Vec::from_iter(faults.into_iter().flatten());
    if faults.is_empty() { vec![all_clear.into()] } else { faults }
}

impl Comparer<'_> {
    /// Compares one subject, or reports why that is not possible.
    async fn part(
        &self,
        subject: Subject,
        until: Instant,
        compare: impl Future<Output = Findings>,
    ) -> Vec<Finding> {
        let found =
            timeout_at(until, compare).await.unwrap_or(Err(Problem::SourceTimedOut.into()));
        found.unwrap_or_else(|error| {
            not_compared(subject, error.problem(), stored(self.image, self.context.mirror()))
        })
    }

    async fn topics(&self, listing: &TopicListing) -> Findings {
        let excluded = PatternSet::new(&self.config.topics_exclude)?;
        let mirrored = self.image.mirror_topics(self.context.mirror());
        let partition_counts: BTreeMap<_, _> =
            mirrored.map(|topic| (&topic.name, topic.partition_count())).collect();
        let included = PatternSet::new(&self.config.topics_include)?;
        let mut left_out = Vec::new();
        let mut missing = Vec::new();
        let mut too_few_partitions = Vec::new();
        for (name, listed) in &listing.topics {
            if listed.internal || self.ignored.matches(name) {
                continue;
            }
            if let Some(count) = partition_counts.get(name) {
                if *count < listed.partitions {
                    too_few_partitions.push(name.as_str());
                }
                continue;
            }
            if excluded.matches(name) {
                continue;
            }
            let is_excluded =
                self.image.mirrors.listing(self.context.mirror(), name) == Some(Listing::Excluded);
            // If both topics have the same id, another mirror has copied one from the other.
            let has_same_id = self.image.topics.id_of(name) == Some(listed.topic_id);
            if included.matches(name) && !is_excluded && !has_same_id {
                missing.push(name);
            } else {
                left_out.push(name.as_str());
            }
        }
        let faults = [
            Finding::about_topics(Problem::TopicsLeftOut, left_out),
            Finding::about_topics(Problem::PartitionsMissing, too_few_partitions),
        ];
        let faults = self.missing_topics(missing).await.into_iter().chain(faults);
        Ok(or_ok(faults, Problem::TopicsComplete))
    }

    /// Explains why topics that match the mirror's patterns are not copied.
    async fn missing_topics(&self, missing: Vec<&TopicName>) -> [Option<Finding>; 3] {
        let (taken, absent): (Vec<TopicName>, Vec<TopicName>) = missing
            .into_iter()
            .cloned()
            .partition(|name| self.image.topics.by_name(name).is_some());
        // A mirror starts a topic only if it may read the topic's settings.
        let settings = if absent.is_empty() {
            BTreeMap::new()
        } else {
            let client = self.context.client.clone();
            source::topic_configs(client, absent.clone(), SOURCE_TIMEOUT).await.unwrap_or_default()
        };
        let (denied, others): (Vec<TopicName>, Vec<TopicName>) =
            absent.into_iter().partition(|name| {
                matches!(settings.get(name), Some(Err(SourceError::NotAuthorized { .. })))
            });
        [
            Finding::about_topics(Problem::TopicsDenied, denied),
            Finding::about_topics(Problem::TopicNamesTaken, taken),
            Finding::about_topics(Problem::TopicsNotCopied, others),
        ]
    }

    async fn groups(&self) -> Findings {
        let config = &self.config;
        let copied = TopicPatterns::new(&config.groups_include, &config.groups_exclude)?;
        let all = MirrorConfig {
            groups_include: vec![".*".to_owned()],
            groups_exclude: Vec::new(),
            ..config.clone()
        };
        let topics = self.image.mirror_topics(self.context.mirror());
        let topics: BTreeMap<_, _> = topics.map(|topic| (topic.name.as_str(), topic.id)).collect();
        let at_source = match groups::read(&self.context.client, &all, &topics, None).await {
            Err(Error::Problem(Problem::GroupsHidden)) if !copied.include.is_empty() => {
                return Ok(vec![Problem::GroupsHidden.into()]);
            }
            result => result?,
        };
        // The errors may name groups, which not every caller may see.
        if at_source.errors.len() > at_source.denied.len() {
            return Err(Problem::SourceOffsetsIncomplete.into());
        }
        let is_checked = |name: &&String| !self.ignored.matches(name);
        let readers: BTreeSet<_> =
            at_source.offsets.keys().chain(&at_source.share_readers).collect();
        let shares: Vec<_> = at_source.share_readers.iter().filter(is_checked).cloned().collect();
        let mut differing = Vec::new();
        let mut unreadable = Vec::new();
        for SourceGroupSettings { group, settings } in
            group_settings::read(self.context, &shares).await?
        {
            let Ok(settings) = settings else {
                unreadable.push(group);
                continue;
            };
            if !group_settings::differences(self.context, &group, &settings, false).is_empty() {
                differing.push(group);
            }
        }
        let left_out =
            readers.into_iter().filter(is_checked).filter(|group| !copied.matches(group));
        let denied =
            at_source.denied.iter().filter(is_checked).filter(|group| copied.matches(group));
        let faults = [
            Finding::about(Problem::GroupsLeftOut, left_out.map(Item::group)),
            Finding::about(Problem::ShareGroupsDiffer, differing.iter().map(Item::group)),
            Finding::about(Problem::ShareGroupSettingsDenied, unreadable.iter().map(Item::group)),
            Finding::about(Problem::GroupsDenied, denied.map(Item::group)),
        ];
        Ok(or_ok(faults, Problem::GroupsComplete))
    }

    async fn settings(&self) -> Findings {
        let SyncContext { host, client, .. } = self.context;
        let names =
            self.image.mirror_topics(self.context.mirror()).map(|topic| topic.name.clone());
        let names = names.filter(|name| !self.ignored.matches(name)).collect();
        let found = source::topic_configs(client.clone(), names, SOURCE_TIMEOUT).await?;
        let mut refusing = Vec::new();
        let mut differing = Vec::new();
        let mut errors = Vec::new();
        // Most topics have the same explicit settings, so the values in force are cached.
        let mut effective_cache = BTreeMap::new();
        for (name, result) in found {
            let at_source = match result {
                Ok(at_source) => at_source,
                Err(error) => {
                    errors.push(error.into());
                    continue;
                }
            };
            let explicit = self.image.configs.topic_settings(&name);
            let local = effective_cache
                .entry(explicit)
                .or_insert_with(|| settings::effective(explicit, host.settings().broker()));
            let SettingDifferences { stricter, others } =
                self.compare_topic(&name, local, &at_source);
            let item = |settings| Item::TopicSettings { topic: name.to_string(), settings };
            refusing.extend(List::complete(stricter).non_empty().map(item));
            differing.extend(List::complete(others).non_empty().map(item));
        }
        join_errors(errors)?;
        let faults = [
            Finding::about(Problem::SettingsStricter, refusing),
            Finding::about(Problem::SettingsDiffer, differing),
        ];
        Ok(or_ok(faults, Problem::SettingsEqual))
    }

    /// Compares one topic's settings. `local` holds all values in force on this cluster.
    fn compare_topic(
        &self,
        name: &str,
        local: &ExplicitSettings,
        at_source: &SourceSettings,
    ) -> SettingDifferences {
        let is_checked = |key: &str| {
            key != DELETE_DELAY && !config::is_never_mirrored(key) && !self.ignored.matches(key)
        };
        // A stricter setting is no blocker after a failover, because producers already write here.
        let is_copy = self.image.topics.by_name(name).is_some_and(|topic| topic.is_read_only());
        let compared = at_source.effective.clone().into_iter().filter(|(key, _)| is_checked(key));
        let (stricter, others): (ExplicitSettings, ExplicitSettings) = compared
            .partition(|(key, _)| is_copy && refuses_more(key, local, &at_source.effective));
        let mut others = settings::differences(local, &others, false);
        for (key, value) in &at_source.explicit {
            if !local.contains_key(key) && key != OLD_TIMESTAMP_LIMIT && is_checked(key) {
                others.push(Item::UnsupportedSetting { key: key.clone(), value: value.clone() });
            }
        }
        SettingDifferences { stricter: settings::differences(local, &stricter, false), others }
    }
}

/// How a topic's settings differ from the source's, as one item for each setting.
struct SettingDifferences {
    /// The settings that would make this cluster refuse writes that the source accepts.
    stricter: Vec<Item>,
    others: Vec<Item>,
}
