//! Finds what applications would miss after a failover, by comparing this cluster with the source.
//! It only reads, with the mirror's own login, and any broker can run it.

pub(crate) mod security;

use std::collections::{BTreeMap, BTreeSet};

use config::schema::split_list;
use config::{CHECK_EXCLUDE, MirrorConfig};
use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::readiness::Severity::{self, Blocker, Unknown, Warning};
use mirror::readiness::{Comparison, Finding, Subject};
use net::Dialect;
use raft::{ExplicitSettings, Listing, MetadataImage, ResourceKind};
use tokio::time::{Instant, timeout_at};

use super::write_rights::{self, NEEDS_WRITE};
use super::write_rules::{OLD_TIMESTAMP_LIMIT, refuses_more};
use super::{
    SOURCE_DEADLINE, SyncContext, explain, group_settings, groups, join_errors, list_source,
    settings,
};
use crate::mirrors::source;
use crate::mirrors::source::survey::TopicListing;

/// The findings on one subject, or why the source did not show it.
type Findings = Result<Vec<Finding>, String>;

const LATE: &str = "the source did not answer in time";

/// Not compared: it concerns only files that are deleted already, and `dev` and `drill` lower it.
const DELETE_DELAY: &str = "file.delete.delay.ms";

/// What every part of a comparison works with.
struct Comparer<'a> {
    context: &'a SyncContext,
    image: &'a MetadataImage,
    config: MirrorConfig,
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
pub async fn run(context: &SyncContext, until: Instant) -> Result<Comparison, String> {
    let time_ms = context.host.clock.wall_time().0;
    let left = || until.saturating_duration_since(Instant::now());
    context.client.refresh(left()).await.map_err(|error| error.to_string())?;
    let (config, survey) = timeout_at(until, list_source(context)).await.map_err(|_| LATE)??;
    let dialect = context.client.dialect(left()).await.map_err(|error| error.to_string())?;
    let source_can_mirror = [Dialect::Heliograph, Dialect::Kip1279].contains(&dialect);
    let image = &context.host.image();
    let ignored = patterns(image, context.mirror(), CHECK_EXCLUDE);
    let it = Comparer { context, image, config, ignored };
    let parts: [Vec<Finding>; 8] = tokio::join!(
        it.part(Subject::Topics, until, async { it.topics(&survey.listing()) }),
        it.part(Subject::Writes, until, Box::pin(it.writes())),
        it.part(Subject::Groups, until, Box::pin(it.groups())),
        it.part(Subject::Settings, until, Box::pin(it.settings())),
        it.part(Subject::Logins, until, Box::pin(it.users())),
        it.part(Subject::Acls, until, Box::pin(it.acls())),
        it.part(Subject::Quotas, until, Box::pin(it.quotas())),
        it.part(Subject::Transactions, until, Box::pin(it.transactions())),
    )
    .into();
    Ok(Comparison { time_ms, source_can_mirror, findings: parts.concat() })
}

/// The faults that were found, or else a finding that says what is in order.
fn or_ok(
    subject: Subject,
    faults: impl IntoIterator<Item = Option<Finding>>,
    text: &str,
) -> Vec<Finding> {
    let faults = Vec::from_iter(faults.into_iter().flatten());
    if faults.is_empty() { vec![subject.finding(Severity::Ok, text)] } else { faults }
}

impl Comparer<'_> {
    /// A subject that cannot be read keeps its earlier faults: the source may be failing right
    /// now, and that is when they are needed.
    async fn part(
        &self,
        subject: Subject,
        until: Instant,
        compare: impl Future<Output = Findings>,
    ) -> Vec<Finding> {
        let found = timeout_at(until, compare).await.unwrap_or_else(|_| Err(LATE.to_owned()));
        found.unwrap_or_else(|error| {
            let earlier = stored(self.image, self.context.mirror());
            let mut findings = earlier.map(|it| it.findings).unwrap_or_default();
            findings
                .retain(|it| it.subject == subject && [Blocker, Warning].contains(&it.severity));
            let again = if findings.is_empty() { "" } else { " again" };
            let text = format!("{} could not be compared{again}: {error}", subject.title());
            findings.push(subject.finding(Unknown, text));
            findings
        })
    }

    fn topics(&self, listing: &TopicListing) -> Findings {
        let excluded =
            PatternSet::new(&self.config.topics_exclude).map_err(|it| it.to_string())?;
        let ours = self.image.mirror_topics(self.context.mirror());
        let ours = BTreeMap::from_iter(ours.map(|topic| (&topic.name, topic.partition_count())));
        let included =
            PatternSet::new(&self.config.topics_include).map_err(|it| it.to_string())?;
        let (mut left_out, mut missing, mut short) = (Vec::new(), Vec::new(), Vec::new());
        for (name, theirs) in &listing.topics {
            // With the same id, one is a copy of the other, by another mirror.
            let is_wanted = || {
                included.matches(name)
                    && self.image.mirrors.listing(self.context.mirror(), name)
                        != Some(Listing::Excluded)
                    && self.image.topics.by_name(name).is_none_or(|it| it.id != theirs.topic_id)
            };
            match ours.get(name) {
                _ if theirs.internal || self.ignored.matches(name) => {}
                None if excluded.matches(name) => {}
                None if is_wanted() => missing.push(name.as_str()),
                None => left_out.push(name.as_str()),
                Some(count) if *count < theirs.partitions => short.push(name.as_str()),
                Some(_) => {}
            }
        }
        let of = Subject::Topics;
        let faults = [
            of.finding(Warning, "topics of the source are not in this mirror")
                .advise("Start them, or add them to mirror.topics.exclude.")
                .about(left_out),
            of.finding(Blocker, "topics match the mirror's patterns, but are not copied")
                .advise("Unless they are new, kafka-mirrors --describe says why.")
                .about(missing),
            of.finding(Blocker, "topics have more partitions at the source").about(short),
        ];
        Ok(or_ok(of, faults, "all that the mirror can see are mirrored or excluded"))
    }

    async fn writes(&self) -> Findings {
        let mut topics = self.image.mirror_topics(self.context.mirror());
        if !topics.any(|topic| self.image.forwards_writes(topic.id)) {
            return Ok(Vec::new());
        }
        let denied = write_rights::denied(self.context).await?;
        let fault = Subject::Writes.finding(Blocker, NEEDS_WRITE).about(denied);
        Ok(or_ok(Subject::Writes, [fault], "the mirror's user may forward them to the source"))
    }

    async fn groups(&self) -> Findings {
        let (config, of) = (&self.config, Subject::Groups);
        let copied = TopicPatterns::new(&config.groups_include, &config.groups_exclude)
            .map_err(|error| error.to_string())?;
        let (groups_include, groups_exclude) = (vec![".*".to_owned()], Vec::new());
        let all = MirrorConfig { groups_include, groups_exclude, ..config.clone() };
        let topics = self.image.mirror_topics(self.context.mirror());
        let topics = BTreeMap::from_iter(topics.map(|topic| (topic.name.as_str(), topic.id)));
        let theirs = match groups::read(&self.context.client, &all, &topics, None).await {
            Err(error) if error == groups::HIDDEN && !copied.include.is_empty() => {
                return Ok(vec![of.finding(Blocker, error)]);
            }
            result => result?,
        };
        // The errors may name groups, which not every caller may see.
        if theirs.errors.len() > theirs.denied.len() {
            return Err("the source did not report the offsets of all groups".to_owned());
        }
        let counts = |name: &&String| !self.ignored.matches(name);
        let readers = BTreeSet::from_iter(theirs.offsets.keys().chain(&theirs.share_readers));
        let shares = Vec::from_iter(theirs.share_readers.iter().filter(counts).cloned());
        let (mut differing, mut unread) = (Vec::new(), Vec::new());
        for (name, found) in group_settings::read(self.context, &shares).await? {
            match found.map(|it| group_settings::differences(self.context, &name, &it, false)) {
                Ok(phrases) if phrases.is_empty() => {}
                Ok(_) => differing.push(name),
                Err(_) => unread.push(name),
            }
        }
        let faults = [
            of.finding(Warning, "the offsets of groups that read these topics are not copied")
                .advise("See mirror.groups.include and mirror.groups.exclude.")
                .about(readers.into_iter().filter(counts).filter(|it| !copied.matches(it))),
            of.finding(Warning, "share groups would get other records here than at the source")
                .advise("Compare their share.* settings, and this cluster's limits on them.")
                .about(differing),
            of.finding(Warning, "the settings of share groups cannot be read, and are not copied")
                .advise("The mirror's user needs DESCRIBE_CONFIGS on them at the source.")
                .about(unread),
            of.finding(Blocker, "the mirror's user needs DESCRIBE on groups at the source")
                .about(theirs.denied.iter().filter(counts).filter(|it| copied.matches(it))),
        ];
        Ok(or_ok(of, faults, "none that the mirror can see is left out"))
    }

    async fn settings(&self) -> Findings {
        let SyncContext { host, client, .. } = self.context;
        let names = self.image.mirror_topics(self.context.mirror()).map(|it| it.name.clone());
        let names = names.filter(|name| !self.ignored.matches(name)).collect();
        let found = source::topic_configs(client.clone(), names, SOURCE_DEADLINE).await;
        let (mut refusing, mut differing, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        // Most topics have the same settings.
        let mut values = BTreeMap::new();
        for (name, theirs) in found.map_err(explain)? {
            let Ok(theirs) = theirs.map_err(|it| errors.push(it.to_string())) else { continue };
            let explicit = self.image.configs.topic_settings(&name);
            let ours = values
                .entry(explicit)
                .or_insert_with(|| settings::effective(explicit, host.settings().broker()));
            let counts = |key: &str| {
                key != DELETE_DELAY
                    && !config::is_never_mirrored(key)
                    && !self.ignored.matches(key)
            };
            // A stopped topic has its producers here already.
            let is_copy =
                self.image.topics.by_name(&name).is_some_and(|topic| topic.is_read_only());
            let compared = theirs.effective.clone().into_iter().filter(|(key, _)| counts(key));
            let (stricter, others): (ExplicitSettings, ExplicitSettings) = compared
                .partition(|(key, _)| is_copy && refuses_more(key, ours, &theirs.effective));
            let unknown = theirs.explicit.iter().filter(|(key, _)| {
                !ours.contains_key(*key) && *key != OLD_TIMESTAMP_LIMIT && counts(key)
            });
            let mut phrases = settings::differences(ours, &others, false);
            phrases.extend(unknown.map(|(key, there)| format!("{key} is {there} only there")));
            let named = |phrases: Vec<String>| {
                (!phrases.is_empty()).then(|| format!("{name} ({})", phrases.join("; ")))
            };
            refusing.extend(named(settings::differences(ours, &stricter, false)));
            differing.extend(named(phrases));
        }
        join_errors(errors)?;
        let of = Subject::Settings;
        let faults = [
            of.finding(Blocker, "topics would refuse writes that the source accepts")
                .advise(
                    "Give these topics the source's values with kafka-configs, or remove the \
                     settings from mirror.topic.properties.exclude.",
                )
                .about(refusing),
            of.finding(Warning, "topic settings differ").about(differing),
        ];
        Ok(or_ok(of, faults, "the topics have the source's settings"))
    }
}
