//! Finds what applications would miss after a failover, by comparing this cluster with the source.
//! It only reads, with the mirror's own login, and any broker can run it. How much each difference
//! matters is for `mirror::verdict` to say.

mod hidden_topics;
mod idle_patterns;
pub(crate) mod security;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use config::CHECK_EXCLUDE;
use config::MirrorConfig;
use config::schema::split_list;
use mirror::SourceError;
use mirror::deletion::CLEANUP_POLICY;
use mirror::likeness::{self, Difference, Direction, Exemption};
use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::{Item, Problem, Subject};
use mirror::verdict::comparison::{Comparison, not_compared};
use mirror::verdict::differences::{
    Differences, GroupFacts, MissingTopic, TopicFacts, TopicSettings,
};
use mirror::verdict::finding::Finding;
use mirror::verdict::waivers;
use net::Dialect;
use protocol::ids::TopicName;
use raft::{ExplicitSettings, Listing, MetadataImage, ResourceKind, Site};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::certificates;
use super::settings_cache::Freshness;
use super::watch::check_interval;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::guard::list_source;
use crate::mirrors::offsets::group_settings::{self, Compare, SourceGroupSettings};
use crate::mirrors::offsets::{coverage, groups};
use crate::mirrors::settings;
use crate::mirrors::settings::write_rules::{OLD_TIMESTAMP_LIMIT, refuses_more};
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::source::{self, SOURCE_TIMEOUT, SourceSettings};
use crate::mirrors::sync::acls::AclSelection;

/// The differences in one subject, or why the source did not show it.
type Compared = Result<Differences, Error>;

/// The context shared by all parts of a comparison.
struct Comparer<'a> {
    context: &'a MirrorContext,
    image: &'a MetadataImage,
    config: MirrorConfig,
    /// The names that the operator has excluded from the check.
    ignored: PatternSet,
    /// All ACLs of the source, which several parts need.
    source_acls: OnceCell<Result<AclSelection, Error>>,
}

/// The last comparison that the controller has stored.
pub fn stored(image: &MetadataImage, mirror: &str) -> Option<Comparison> {
    serde_json::from_slice(image.mirrors.get(mirror)?.comparison.as_ref()?)
        .inspect_err(|error| tracing::warn!(mirror, %error, "cannot read the stored comparison"))
        .ok()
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
pub async fn run(
    context: &MirrorContext,
    freshness: Freshness,
    until: Instant,
) -> Result<Comparison, Error> {
    let time_ms = context.host.clock.wall_time().0;
    let time_left = || until.saturating_duration_since(Instant::now());
    context.client.refresh(time_left()).await?;
    let listing = timeout_at(until, list_source(context));
    let (config, scan) = listing.await.map_err(|_| Problem::SourceTimedOut)??;
    let versions = context.client.versions(time_left()).await?;
    let dialect = versions.dialect();
    let source_can_mirror = [Dialect::Heliograph, Dialect::Kip1279].contains(&dialect);
    let image = &context.host.image();
    let ignored = patterns(image, context.mirror(), CHECK_EXCLUDE);
    let comparer = Comparer { context, image, config, ignored, source_acls: OnceCell::new() };
    if image.has_lost_data(context.mirror())
        && let Some(earlier) = stored(image, context.mirror())
    {
        let revocations = timeout_at(until, Box::pin(comparer.revocations())).await;
        let findings = earlier.after_loss(revocations.ok().and_then(Result::ok));
        return Ok(Comparison { time_ms, source_can_mirror, findings });
    }
    let parts: [Vec<Finding>; 8] = tokio::join!(
        comparer.part(Subject::Topics, until, Box::pin(comparer.topics(&scan))),
        comparer.part(Subject::Writes, until, Box::pin(comparer.writes(&scan))),
        comparer.part(Subject::Groups, until, Box::pin(comparer.groups())),
        comparer.part(Subject::Settings, until, Box::pin(comparer.settings(freshness))),
        comparer.part(Subject::Logins, until, Box::pin(comparer.users())),
        comparer.part(Subject::Acls, until, Box::pin(comparer.acls())),
        comparer.part(Subject::Quotas, until, Box::pin(comparer.quotas())),
        comparer.part(Subject::Transactions, until, Box::pin(comparer.transactions())),
    )
    .into();
    let mut findings = parts.concat();
    let host = &context.host;
    let tls = comparer.config.security.tls.clone();
    findings.extend(Box::pin(certificates::of_source(host, &context.client, tls, until)).await);
    findings.extend(versions.accepts_older_clients().then(|| Problem::OlderClientsRefused.into()));

    if let Some(confinement) = host.peers.neighbours().confinement_of(context.mirror()) {
        for finding in &mut findings {
            finding.hide_items(&|permission| confinement.shows(image, permission));
        }
    }
    Ok(Comparison { time_ms, source_can_mirror, findings })
}

impl Comparer<'_> {
    /// Compares one subject, or reports why that is not possible.
    async fn part(
        &self,
        subject: Subject,
        until: Instant,
        compare: impl Future<Output = Compared>,
    ) -> Vec<Finding> {
        let found =
            timeout_at(until, compare).await.unwrap_or(Err(Problem::SourceTimedOut.into()));
        match found {
            Ok(differences) => differences.findings(),
            Err(error) => {
                // The earlier faults of a waived check could never be seen to end.
                let is_waived = waivers::name_of(subject).is_some_and(|name| self.is_waived(name));
                let earlier = stored(self.image, self.context.mirror()).filter(|_| !is_waived);
                not_compared(subject, error.problem(), earlier)
            }
        }
    }

    fn is_waived(&self, check: &str) -> bool {
        waivers::is_waived(&self.config.check_exclude, check)
    }

    async fn transactions(&self) -> Compared {
        match self.image.mirror_policy(self.context.mirror()).transactions {
            Site::Here => self.unforwarded_transactions().await,
            Site::Source => self.forwarded_transactions().await,
        }
    }

    async fn topics(&self, scan: &MetadataScan) -> Compared {
        let excluded = PatternSet::new(&self.config.topics_exclude)?;
        scan.check_complete(|name| !excluded.matches(name) && !self.ignored.matches(name))?;
        let listing = scan.listing();
        let mirrored = self.image.mirror_topics(self.context.mirror());
        let mirrored: BTreeMap<_, _> = mirrored.map(|topic| (&topic.name, topic)).collect();

        let included = PatternSet::new(&self.config.topics_include)?;
        let mut left_out = Vec::new();
        let mut missing = Vec::new();
        let mut too_few_partitions = Vec::new();
        let mut selected_but_excluded = Vec::new();

        for (name, listed) in &listing.topics {
            if listed.internal || self.ignored.matches(name) {
                continue;
            }
            if let Some(topic) = mirrored.get(name) {
                let has_moved = !topic.is_running() && excluded.matches(name);
                if topic.partition_count() < listed.partitions && !has_moved {
                    too_few_partitions.push(Item::topic(name));
                }
                continue;
            }
            if excluded.matches(name) {
                selected_but_excluded.extend(included.matches(name).then_some(name.as_str()));
                continue;
            }
            let is_excluded =
                self.image.mirrors.listing(self.context.mirror(), name) == Some(Listing::Excluded);
            // If both topics have the same id, another mirror has copied one from the other.
            let has_same_id = self.image.topics.id_of(name) == Some(listed.topic_id);
            if included.matches(name) && !is_excluded && !has_same_id {
                missing.push(name);
            } else {
                left_out.push(Item::topic(name));
            }
        }

        let missing = self.missing_topics(missing).await;
        let hidden = Box::pin(self.hidden_topics(&listing)).await?;
        Ok(Differences::Topics(TopicFacts {
            left_out,
            too_few_partitions,
            missing,
            hidden,
            impossible_patterns: idle_patterns::impossible(&self.config),
            unmatched_exclusions: idle_patterns::exclusions(&self.config, &listing, self.image),
            excluded_by_dots: idle_patterns::excluded_by_dots(&self.config, selected_but_excluded),
        }))
    }

    /// Explains why topics that match the mirror's patterns are not copied.
    async fn missing_topics(&self, missing: Vec<&TopicName>) -> Vec<MissingTopic> {
        let is_taken = |name: &TopicName| self.image.topics.by_name(name).is_some();
        let absent: Vec<_> =
            missing.iter().copied().filter(|name| !is_taken(name)).cloned().collect();
        // A mirror starts a topic only if it may read the topic's settings.
        let settings = if absent.is_empty() {
            BTreeMap::new()
        } else {
            self.source_settings(absent).await.unwrap_or_default()
        };
        let topics = missing.into_iter().map(|name| MissingTopic {
            name: name.to_string(),
            is_name_taken: is_taken(name),
            is_denied: matches!(settings.get(name), Some(Err(SourceError::NotAuthorized { .. }))),
        });
        topics.collect()
    }

    async fn groups(&self) -> Compared {
        let config = &self.config;
        let copied = TopicPatterns::new(&config.groups_include, &config.groups_exclude)?;
        let all = MirrorConfig {
            groups_include: vec![".*".to_owned()],
            groups_exclude: Vec::new(),
            ..config.clone()
        };
        let topics = self.image.unmoved_topics(self.context.mirror());
        let topics: BTreeMap<_, _> = topics.map(|topic| (topic.name.as_str(), topic.id)).collect();
        let at_source = match groups::read(
            self.context,
            self.image,
            &all,
            &topics,
            groups::ReadPurpose::Comparison,
        )
        .await
        {
            Err(Error::Problem(Problem::GroupsHidden)) if !copied.include.is_empty() => {
                return Ok(Differences::Groups(None));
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
            if !group_settings::differences(self.context, &group, &settings, Compare::BeforeCopy)
                .is_empty()
            {
                differing.push(group);
            }
        }

        let commits_denied = Box::pin(self.denied_commits(&at_source, &copied)).await?;
        let left_out =
            readers.into_iter().filter(is_checked).filter(|group| !copied.matches(group));
        let denied =
            at_source.denied.iter().filter(is_checked).filter(|group| copied.matches(group));
        Ok(Differences::Groups(Some(GroupFacts {
            left_out: left_out.map(Item::group).collect(),
            unmatched_patterns: idle_patterns::of_groups(config, &at_source.listed),
            settings_differ: differing.iter().map(Item::group).collect(),
            settings_denied: unreadable.iter().map(Item::group).collect(),
            offsets_denied: denied.map(Item::group).collect(),
            commits_denied,
            are_coordinators_hidden: at_source.is_unconfirmed
                && coverage::named_groups(config).is_none(),
        })))
    }

    async fn settings(&self, freshness: Freshness) -> Compared {
        let topics = self.image.unmoved_topics(self.context.mirror());
        let names = topics.map(|topic| topic.name.clone());
        let names: Vec<_> = names.filter(|name| !self.ignored.matches(name)).collect();
        if freshness == Freshness::Recent
            && let Some(differences) = self.unchanged_settings(&names)
        {
            return Ok(differences);
        }
        let mut found = self.source_settings(names).await?;
        // The source may delete or hide a topic that has been stopped here.
        found.retain(|name, result| {
            result.is_ok()
                || self.image.topics.by_name(name).is_some_and(|topic| topic.is_running())
        });
        let errors = found.values().filter_map(|result| result.as_ref().err());
        join_errors(errors.map(|error| error.clone().into()).collect())?;
        let topics = found.iter().filter_map(|(name, result)| Some((name, result.as_ref().ok()?)));
        Ok(self.compare_topics(topics))
    }

    async fn source_settings(
        &self,
        topics: Vec<TopicName>,
    ) -> Result<source::TopicSettings, Error> {
        let client = self.context.client.clone();
        let mirror = self.context.mirror();
        Ok(source::mirrored_configs(client, self.image, mirror, topics, SOURCE_TIMEOUT).await?)
    }

    /// Compares the settings that the last sync has read. Returns the result only if it confirms
    /// the stored comparison, which may be newer.
    fn unchanged_settings(&self, names: &[TopicName]) -> Option<Differences> {
        let host = &self.context.host;
        let mirror = self.context.mirror();
        // The interval of syncs has some jitter.
        let age_max = check_interval(host).saturating_mul(3) / 2;
        let cached: Vec<_> = {
            let cache = self.context.shared.syncs.settings_cache.lock();
            let found =
                names.iter().map(|name| cache.get(self.image.topics.id_of(name)?, age_max));
            found.collect::<Option<_>>()?
        };
        let differences = self.compare_topics(names.iter().zip(cached.iter().map(AsRef::as_ref)));
        let mut earlier = stored(self.image, mirror)?.findings;
        earlier.retain(|finding| {
            finding.subject == Subject::Settings || finding.problem == Problem::MinIsrLower
        });
        (differences.clone().findings() == earlier).then_some(differences)
    }

    fn compare_topics<'t>(
        &self,
        topics: impl Iterator<Item = (&'t TopicName, &'t SourceSettings)>,
    ) -> Differences {
        let host = &self.context.host;
        // Most topics have the same explicit settings, so the values in force are cached.
        let mut effective_cache = BTreeMap::new();
        let compared = topics.map(|(name, at_source)| {
            let explicit = self.image.configs.topic_settings(name);
            let local = effective_cache
                .entry(explicit)
                .or_insert_with(|| settings::effective(explicit, host.settings().broker()));
            self.compare_topic(name, local, at_source)
        });
        Differences::Settings(compared.collect())
    }

    /// Compares one topic's settings. `local` holds all values in force on this cluster.
    fn compare_topic(
        &self,
        name: &str,
        local: &ExplicitSettings,
        at_source: &SourceSettings,
    ) -> TopicSettings {
        let theirs = settings::describe(&at_source.effective, &at_source.explicit);
        let ours = settings::describe(local, self.image.configs.topic_settings(name));
        // Applications also notice the settings that the mirror leaves out.
        let found =
            likeness::compare(Direction::ToDestination, &PatternSet::default(), &theirs, &ours);

        let topic = self.image.topics.by_name(name);
        let was_writable = topic.is_some_and(|topic| topic.was_writable());
        let mut stricter = Vec::new();
        let mut others = Vec::new();
        let mut unsupported = Vec::new();
        for Difference { name, at_source: original, at_destination, exemption } in found {
            let is_checked = name.0 != settings::MIN_ISR && !self.ignored.matches(name.0);
            let Some(original) = original.filter(|_| is_checked) else { continue };
            let key = name.0.to_owned();
            let original = original.to_owned();
            if let Some(value) = at_destination {
                // Copying what may be a placeholder would erase the topic's real policy.
                let may_be_placeholder =
                    was_writable && key == CLEANUP_POLICY && original.is_empty();
                let is_stricter =
                    !may_be_placeholder && refuses_more(&key, local, &at_source.effective);
                let list = if is_stricter { &mut stricter } else { &mut others };
                list.push(Item::DifferentSetting { key, local: value.to_owned(), original });
            } else if exemption != Some(Exemption::Defaults) && key != OLD_TIMESTAMP_LIMIT {
                unsupported.push(Item::UnsupportedSetting { key, value: original });
            }
        }
        others.append(&mut unsupported);

        let is_read_only = topic.is_some_and(|topic| topic.is_read_only());
        TopicSettings {
            has_lower_min_isr: min_isr(local) < min_isr(&at_source.effective),
            is_unknown: at_source.is_unknown(),
            topic: name.to_owned(),
            is_read_only,
            stricter,
            others,
        }
    }
}

fn min_isr(effective: &ExplicitSettings) -> Option<i32> {
    effective.get(settings::MIN_ISR)?.parse().ok()
}
