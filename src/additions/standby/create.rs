//! Plans a new standby, or the changes to an existing one, and applies that plan. A plan for an
//! existing standby never starts a stopped topic, and stops only those that it newly excludes.

pub mod permissions;
mod tool_topics;

use std::collections::BTreeSet;

use client::admin::Admin;
use config::schema::split_list;
use config::{MirrorConfig, Properties};
use mirror::MirroringState;
use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::Problem;
use mirror::verdict::waivers::{AUTHORIZER, is_waived};
use operations::admin::{MirrorAdmin, TopicOutcome};
use operations::check::UnprotectedCause;
use operations::outcome::{RecordedChange, TopicsOutcome};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::source::{self, OtherCluster};
use operations::start;
use operations::stop::{INCLUDE, await_writable};
use operations::wait::WaitOptions;
use protocol::api::ApiKey;

use self::permissions::{MissingPermissions, Needs};
use super::inventory::{has_authorizer, source_has_authorizer};
use super::settings::{
    ACL_INCLUDE, Difference, EXCLUDE, INTERNAL_TOPICS, PROPERTIES_EXCLUDE, StoredSettings, alter,
};

/// The transactional ids that a standby forwards, unless the operator has chosen others.
const ALL_IDS: &str = ".*";

/// What the operator has asked for.
#[derive(Debug)]
pub struct CreateRequest {
    pub mirror: String,
    /// The connection to the source, and the `mirror.` settings that the operator has chosen.
    pub settings: Properties,
    /// `None` means all topics for a new standby, and no change for an existing one.
    pub topics: Option<TopicSelector>,
    /// Whether the operator logs in to the standby.
    pub standby_has_login: bool,
}

/// Why there is no plan. Nothing was changed.
#[derive(Debug)]
pub enum Error {
    Standby(client::Error),
    Source(client::Error),
    Settings(config::Error),
    Pattern(mirror::patterns::Error),
    OtherCluster(OtherCluster),
    SameCluster,
    /// `available` has the topics that the login can see at the source.
    NothingMatches {
        available: Vec<String>,
    },
    UnknownTopics(Vec<String>),
    /// The exclusions would stop all running topics, which would be a failover.
    WouldStopAll,
    /// The login may not read the topics.
    Denied(MissingPermissions),
}

/// A protection that the source has, and that its copy would lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    NoLogins,
    NoAcls,
}

/// What [`CreatePlan::apply`] will do.
#[derive(Debug, Default)]
pub struct CreatePlan {
    pub mirror: String,
    /// Whether the mirror has to be created.
    pub is_new: bool,
    /// For a new mirror, all its settings.
    pub differences: Vec<Difference>,
    /// The settings afterwards, except for the stored secrets that the request does not have.
    pub settings: Properties,
    /// The source's topics that will be copied, and are not in the mirror yet.
    pub new_topics: BTreeSet<String>,
    /// The topics that the request no longer selects. They are still copied.
    pub unselected_topics: BTreeSet<String>,
    /// The running topics that the request excludes. They are stopped, and so become writable.
    pub leaving_topics: BTreeSet<String>,
    /// The topics of Kafka's own tools that the plan excludes.
    pub tool_topics: BTreeSet<String>,
    pub missing_permissions: MissingPermissions,
    /// Whether the request's topics are ignored, because the standby has failed over.
    pub ignores_topics: bool,
    pub exposures: Vec<Exposure>,
    /// Whether the source cannot describe its ACLs, so that it may have any.
    pub are_source_acls_unknown: bool,
    /// Whether the source cannot describe the settings of its topics, which a failback needs.
    pub are_source_settings_unknown: bool,
    /// The start that the plan ends with.
    start: TopicSelector,
}

/// What [`CreatePlan::apply`] has done.
#[derive(Debug)]
pub struct Applied {
    /// The broker's remark on a new mirror.
    pub remark: Option<String>,
    /// The result of the start.
    pub outcome: client::Result<TopicsOutcome>,
    /// Whether no topic could be started, so that the new mirror was deleted again.
    pub is_undone: bool,
}

/// Compares the request with both clusters. Changes nothing.
pub async fn plan(
    admin: &MirrorAdmin,
    source: &Admin,
    request: CreateRequest,
) -> Result<CreatePlan, Error> {
    let CreateRequest { mirror, mut settings, topics, standby_has_login } = request;
    let available = source.all_topics().await.map_err(Error::Source)?;
    let available: Vec<_> = available.into_iter().map(|topic| topic.name).collect();
    let acl_rules = split_list(settings.get(ACL_INCLUDE).map_or("", String::as_str));
    let authorizer = source_has_authorizer(source, &acl_rules).await.map_err(Error::Source)?;
    let standby_has_acls = has_authorizer(&admin.admin).await?;

    let is_new = !admin.list().await?.iter().any(|row| row.mirror_name == mirror);
    let mut stored = StoredSettings::default();
    let mut rows = Vec::new();
    if is_new {
        check_clusters_differ(admin, source)?;
        add_defaults(&mut settings, authorizer == Some(true) && standby_has_acls);
    } else {
        source::check_cluster(admin, &mirror, source.client()).await?;
        stored = StoredSettings::of(admin, &mirror).await?;
        rows = admin.describe(Some(&mirror)).await?;
    }

    // Some settings need forwarding, which an earlier run may have turned on.
    let writes = stored.readable().remove_entry(config::standby::MIRROR_WRITES);
    let requested: Properties = writes.into_iter().chain(settings.clone()).collect();
    let source_has_login = MirrorConfig::from_settings(&requested)?.security.has_login();
    if config::standby::forwards_writes(&settings)
        && !stored.readable().contains_key(config::standby::TRANSACTIONAL_IDS)
        && !has_other_with_transactions(admin, &mirror).await?
    {
        settings
            .entry(config::standby::TRANSACTIONAL_IDS.to_owned())
            .or_insert_with(|| ALL_IDS.to_owned());
    }
    let tool_topics =
        tool_topics::exclude(&mut settings, &stored, topics.as_ref(), &available, &rows)?;

    let mut exposures = Vec::new();
    if (source_has_login && !standby_has_login) || has_open_listeners(&rows) {
        exposures.push(Exposure::NoLogins);
    }
    let source_has_acls = may_restrict_access(authorizer, source_has_login);
    if source_has_acls && !standby_has_acls {
        exposures.push(Exposure::NoAcls);
    }

    let are_source_settings_unknown = Box::pin(lacks_describe_configs(source)).await;
    let mut plan = CreatePlan {
        mirror,
        is_new,
        differences: stored.differences(&settings),
        settings: stored.readable().into_iter().chain(settings).collect(),
        tool_topics,
        exposures,
        are_source_acls_unknown: authorizer.is_none(),
        are_source_settings_unknown,
        ..CreatePlan::default()
    };

    plan.remove_default_ids();
    plan.find_leaving_topics(&rows, &stored, &requested)?;
    if authorizer != Some(false) {
        Box::pin(plan.check_permissions(source, topics.as_ref(), &available, &rows)).await?;
    }

    // An earlier run may have been interrupted before it started any topic.
    if rows.is_empty() {
        plan.start = topics.unwrap_or_else(|| TopicSelector::parse(".*"));
        plan.new_topics = plan.select(&plan.start, &available)?;
    } else if let Some(topics) = topics {
        plan.change_topics(&topics, &available, &rows, &stored)?;
    }
    plan.accept_missing_authorizer(&stored);
    Ok(plan)
}

/// Whether the brokers report that other machines can read an existing copy without a login. They
/// refuse a new one themselves.
fn has_open_listeners(rows: &[PartitionRow]) -> bool {
    let mut problems = rows.iter().take(1).flat_map(|row| &row.mirror_status.problems);
    problems.any(|problem| matches!(problem, Problem::OpenListeners { .. }))
}

/// Whether the source may keep some clients from what the mirror reads. If it cannot say whether
/// it has an authorizer, only a mirror that needs no login shows that everybody may read there.
fn may_restrict_access(has_authorizer: Option<bool>, has_login: bool) -> bool {
    has_authorizer.unwrap_or(has_login)
}

async fn lacks_describe_configs(source: &Admin) -> bool {
    let versions = source.client().versions(source.timeout()).await;
    versions.is_ok_and(|versions| versions.pick(ApiKey::DescribeConfigs).is_none())
}

/// The running topics of a mirror that has caught up, or will do so by itself. If anything else is
/// wrong with the copy, there are none, because a wait for them might never end.
pub async fn copying_topics(admin: &MirrorAdmin, mirror: &str) -> client::Result<Vec<String>> {
    let rows = admin.describe(Some(mirror)).await?.into_iter().filter(is_copying);
    Ok(rows.map(|row| row.topic).collect::<BTreeSet<_>>().into_iter().collect())
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        Error::Standby(error)
    }
}

impl From<config::Error> for Error {
    fn from(error: config::Error) -> Error {
        Error::Settings(error)
    }
}

impl From<mirror::patterns::Error> for Error {
    fn from(error: mirror::patterns::Error) -> Error {
        Error::Pattern(error)
    }
}

impl From<source::Error> for Error {
    fn from(error: source::Error) -> Error {
        match error {
            source::Error::Client(cause) => Error::Standby(cause),
            source::Error::Unreachable(cause) => Error::Source(cause),
            source::Error::OtherCluster(cause) => Error::OtherCluster(cause),
        }
    }
}

/// Operators reuse cluster ids, so the brokers' addresses are compared too.
fn check_clusters_differ(admin: &MirrorAdmin, source: &Admin) -> Result<(), Error> {
    let ours = admin.client().view();
    let theirs = source.client().view();
    let is_same = ours.cluster_id == theirs.cluster_id && ours.brokers == theirs.brokers;
    if is_same { Err(Error::SameCluster) } else { Ok(()) }
}

/// Adds what a standby needs to the settings that the operator has chosen.
fn add_defaults(settings: &mut Properties, copies_acls: bool) {
    let mut defaults: Properties = config::standby::recommended_settings()
        .map(|(key, value)| (key.into(), value.into()))
        .collect();
    defaults.insert(config::QUOTAS_INCLUDE.to_owned(), ".*".to_owned());
    // The KIP also excludes `message.timestamp.type`, without which timestamps would change their
    // meaning after a failover or a restore.
    let uncopied = "message.timestamp.difference.max.ms,min.insync.replicas,\
        unclean.leader.election.enable";
    defaults.insert(PROPERTIES_EXCLUDE.to_owned(), uncopied.to_owned());
    if copies_acls {
        defaults.insert(ACL_INCLUDE.to_owned(), "*".to_owned());
    }

    for (key, value) in defaults {
        settings.entry(key).or_insert(value);
    }
}

/// Whether another mirror of the cluster forwards transactions, as only one may.
async fn has_other_with_transactions(admin: &MirrorAdmin, mirror: &str) -> client::Result<bool> {
    for row in admin.list().await? {
        if row.mirror_name != mirror
            && let Ok(other) = StoredSettings::of(admin, &row.mirror_name).await
            && !other.list(config::standby::TRANSACTIONAL_IDS).is_empty()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl CreatePlan {
    /// Whether applying it would do nothing.
    pub fn is_empty(&self) -> bool {
        self.differences.is_empty() && self.new_topics.is_empty() && self.leaving_topics.is_empty()
    }

    /// Ends the forwarding of transactions with that of writes. The operator has to remove a list
    /// of their own, or the default would replace it when forwarding is turned on again.
    fn remove_default_ids(&mut self) {
        let key = config::standby::TRANSACTIONAL_IDS;
        if !config::standby::forwards_writes(&self.settings)
            && config::standby::transactional_ids(&self.settings) == [ALL_IDS]
        {
            let old = self.settings.remove(key);
            self.differences.push(Difference::new(key, old, None));
        }
    }

    /// A plan that exposes more is applied only with the operator's consent. The brokers need that
    /// consent too, or they start no topic.
    fn accept_missing_authorizer(&mut self, stored: &StoredSettings) {
        let key = config::CHECK_EXCLUDE;
        let mut entries = split_list(self.settings.get(key).map_or("", String::as_str));
        let is_accepted = self.widens_access() || is_waived(&stored.list(key), AUTHORIZER);
        if !self.exposures.contains(&Exposure::NoAcls)
            || !is_accepted
            || is_waived(&entries, AUTHORIZER)
        {
            return;
        }

        entries.push(AUTHORIZER.to_owned());
        let value = entries.join(",");
        self.settings.insert(key.to_owned(), value.clone());
        self.differences.retain(|difference| difference.key != key);
        if stored.list(key) != entries {
            self.differences.push(Difference::new(
                key,
                stored.readable().remove(key),
                Some(value),
            ));
        }
    }

    fn exclusions(&self) -> Vec<String> {
        split_list(self.settings.get(EXCLUDE).map_or(INTERNAL_TOPICS, String::as_str))
    }

    /// Whether the standby's clients may get access to more topics, or to the source itself.
    pub fn widens_access(&self) -> bool {
        !self.new_topics.is_empty() || self.differences.iter().any(|change| self.widens(change))
    }

    fn widens(&self, change: &Difference) -> bool {
        match change.key.as_str() {
            INCLUDE => true,
            EXCLUDE => {
                let old = split_list(change.old.as_deref().unwrap_or(INTERNAL_TOPICS));
                let new = self.exclusions();
                old.iter().any(|pattern| !new.contains(pattern))
            }
            config::standby::MIRROR_WRITES | config::standby::TRANSACTIONAL_IDS => {
                config::standby::forwards_writes(&self.settings)
            }
            _ => false,
        }
    }

    /// Whether the standby forwards writes now, and will refuse them.
    pub fn ends_forwarding(&self) -> bool {
        let changes_writes = self
            .differences
            .iter()
            .any(|difference| difference.key == config::standby::MIRROR_WRITES);
        !self.is_new && changes_writes && !config::standby::forwards_writes(&self.settings)
    }

    /// A topic that is copied despite an exclusion was started by name, and stays in the mirror.
    /// One that is paused and excluded was left by an interrupted run.
    fn find_leaving_topics(
        &mut self,
        rows: &[PartitionRow],
        stored: &StoredSettings,
        requested: &Properties,
    ) -> Result<(), Error> {
        let requests_exclusions = requested.contains_key(EXCLUDE);
        let exclusions = TopicPatterns::new(&self.exclusions(), &stored.exclusions())?;
        let is_leaving = |row: &&PartitionRow| {
            exclusions.matches(&row.topic)
                || (requests_exclusions
                    && row.is(MirroringState::Paused)
                    && exclusions.include.matches(&row.topic))
        };
        let running = || rows.iter().filter(|row| !row.has_left_source());
        self.leaving_topics = running().filter(is_leaving).map(|row| row.topic.clone()).collect();

        let running: BTreeSet<_> = running().map(|row| &row.topic).collect();
        let stops_all = !running.is_empty() && self.leaving_topics.len() == running.len();
        if stops_all { Err(Error::WouldStopAll) } else { Ok(()) }
    }

    /// Only a request that selects topics fails for lack of permissions: any other may be the
    /// first step of a repair.
    async fn check_permissions(
        &mut self,
        source: &Admin,
        requested: Option<&TopicSelector>,
        available: &[String],
        rows: &[PartitionRow],
    ) -> Result<(), Error> {
        let topics = &match requested {
            Some(topics) => topics.clone(),
            None if rows.is_empty() => TopicSelector::parse(".*"),
            None => self.current_topics(rows)?,
        };
        let excluded = PatternSet::new(&self.exclusions())?;
        let visible: Vec<_> =
            available.iter().filter(|topic| !excluded.matches(topic)).cloned().collect();
        let needs = Needs { source, settings: &self.settings, topics, visible: &visible };
        let missing = needs.check().await.map_err(Error::Source)?;
        if missing.prevents_copying && (rows.is_empty() || requested.is_some()) {
            return Err(Error::Denied(missing));
        }
        self.missing_permissions = missing;
        Ok(())
    }

    /// The mirror's patterns, and the running topics that those do not match.
    fn current_topics(&self, rows: &[PartitionRow]) -> Result<TopicSelector, Error> {
        let patterns = split_list(self.settings.get(INCLUDE).map_or("", String::as_str));
        let included = PatternSet::new(&patterns)?;
        let named = rows.iter().filter(|row| row.is_running() && !included.matches(&row.topic));
        let named: BTreeSet<_> = named.map(|row| row.topic.clone()).collect();
        Ok(TopicSelector {
            literals: (&named - &self.leaving_topics).into_iter().collect(),
            patterns,
        })
    }

    /// The topics among `available` that the selector means. Fails if there is none.
    fn select(
        &self,
        topics: &TopicSelector,
        available: &[String],
    ) -> Result<BTreeSet<String>, Error> {
        let unknown = topics.literals.iter().filter(|name| !available.contains(name));
        let unknown: Vec<_> = unknown.cloned().collect();
        if !unknown.is_empty() {
            return Err(Error::UnknownTopics(unknown));
        }
        let patterns = TopicPatterns::new(&topics.patterns, &self.exclusions())?;
        let matching = available.iter().filter(|name| patterns.matches(name));
        let selected: BTreeSet<_> = matching.chain(&topics.literals).cloned().collect();
        if selected.is_empty() {
            let available = available.iter().filter(|name| !name.starts_with("__"));
            return Err(Error::NothingMatches { available: available.cloned().collect() });
        }
        Ok(selected)
    }

    /// New topics are started by name, because a start of patterns would include stopped topics.
    fn change_topics(
        &mut self,
        topics: &TopicSelector,
        available: &[String],
        rows: &[PartitionRow],
        stored: &StoredSettings,
    ) -> Result<(), Error> {
        if !rows.iter().any(PartitionRow::is_running) {
            self.ignores_topics = true;
            return Ok(());
        }
        let selected = self.select(topics, available)?;
        let mirrored: BTreeSet<_> = rows.iter().map(|row| row.topic.clone()).collect();
        self.new_topics = &selected - &mirrored;
        self.unselected_topics = &(&mirrored - &selected) - &self.leaving_topics;
        self.unselected_topics.retain(|topic| available.contains(topic));
        self.start = TopicSelector::names(self.new_topics.iter().cloned().collect());
        let old = stored.list(INCLUDE);
        if old != topics.patterns {
            let new = topics.patterns.join(",");
            self.differences.push(Difference::new(INCLUDE, Some(old.join(",")), Some(new)));
        }
        Ok(())
    }

    /// Creates or changes the mirror, and starts the new topics. It discards no record.
    pub async fn apply(&self, admin: &MirrorAdmin) -> client::Result<Applied> {
        if !self.is_new {
            Box::pin(self.pause_and_alter(admin)).await?;
            Box::pin(self.stop_leaving_topics(admin)).await?;
            let outcome = Box::pin(self.start_topics(admin)).await;
            return Ok(Applied { remark: None, outcome, is_undone: false });
        }
        // The port is opened last, because a mirror that has one cannot be deleted.
        let mut settings = self.settings.clone();
        settings.remove(config::BOOTSTRAP_PORT);
        let remark = admin.create(&self.mirror, &settings).await?;
        let outcome = Box::pin(self.start_topics(admin)).await;
        if matches!(outcome, Ok(TopicsOutcome { change: Some(RecordedChange::Started(_)), .. })) {
            self.alter_settings(admin, |key| key == config::BOOTSTRAP_PORT).await?;
            return Ok(Applied { remark, outcome, is_undone: false });
        }
        // If the start has taken effect after all, the cluster refuses the deletion.
        let is_undone = admin.delete(&self.mirror).await.is_ok();
        Ok(Applied { remark, outcome, is_undone })
    }

    async fn alter_settings(
        &self,
        admin: &MirrorAdmin,
        is_due: fn(&str) -> bool,
    ) -> client::Result<()> {
        let due = self.differences.iter().filter(|change| is_due(&change.key));
        let changes: Vec<_> = due.map(|change| (change.key.clone(), change.new.clone())).collect();
        if changes.is_empty() {
            return Ok(());
        }
        alter(admin, &self.mirror, changes).await
    }

    /// The cluster refuses to exclude a topic that it is copying, and a mirror that forwards
    /// transactions lets only excluded topics stop alone. So the topics are paused, excluded, and
    /// then stopped.
    async fn pause_and_alter(&self, admin: &MirrorAdmin) -> client::Result<()> {
        if self.leaving_topics.is_empty() {
            return self.alter_settings(admin, |_| true).await;
        }

        let rows = admin.describe(Some(&self.mirror)).await?;
        let unpaused = rows.into_iter().filter(|row| !row.is(MirroringState::Paused));
        let unpaused: BTreeSet<_> = unpaused.map(|row| row.topic).collect();
        let topics: Vec<_> = unpaused.intersection(&self.leaving_topics).cloned().collect();
        check_outcomes(&admin.pause(&self.mirror, &topics).await?)?;

        let altered = self.alter_settings(admin, |_| true).await;
        if altered.is_err() {
            // Best effort: the status names the topics that stay paused.
            admin.resume(&self.mirror, &topics).await.ok();
        }
        altered
    }

    async fn stop_leaving_topics(&self, admin: &MirrorAdmin) -> client::Result<()> {
        if self.leaving_topics.is_empty() {
            return Ok(());
        }
        let topics = TopicSelector::names(self.leaving_topics.iter().cloned().collect());
        let request = TopicRequest::new(&self.mirror, &topics);
        check_outcomes(&admin.stop(&request).await?)?;

        // The stop is recorded. If it takes longer than this, the status says what it waits for.
        let names: Vec<_> = self.leaving_topics.iter().map(String::as_str).collect();
        let options = WaitOptions::silent(admin.admin.timeout());
        await_writable(admin, &self.mirror, &names, 0, options).await.ok();
        Ok(())
    }

    async fn start_topics(&self, admin: &MirrorAdmin) -> client::Result<TopicsOutcome> {
        if self.new_topics.is_empty() {
            return Ok(TopicsOutcome::default());
        }
        let request = TopicRequest::new(&self.mirror, &self.start);
        start::run(admin, &request, LocalRecordsPolicy::Keep).await
    }
}

fn check_outcomes(outcomes: &[TopicOutcome]) -> client::Result<()> {
    match outcomes.iter().find_map(TopicOutcome::failure_line) {
        Some(failure) => Err(client::Error::Failed(failure)),
        None => Ok(()),
    }
}

fn is_copying(row: &PartitionRow) -> bool {
    let cause = row.mirror_status.protection.as_ref().and_then(|protection| protection.cause);
    row.is_running() && matches!(cause, None | Some(UnprotectedCause::CatchingUp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_with_a_login_is_assumed_to_check_the_acls_that_it_cannot_describe() {
        assert!(may_restrict_access(None, true));
        assert!(!may_restrict_access(None, false));
        assert!(may_restrict_access(Some(true), false));
        assert!(!may_restrict_access(Some(false), true));
    }
}
