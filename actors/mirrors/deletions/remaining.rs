//! Finds the differences that no drain can end, and the subjects that it cannot compare. The
//! operator must remove their causes, or choose to move with them.
//!
//! No mirror changes an ACL or a quota that it has not copied. In a first move, those are this
//! cluster's own. But when a topic returns, they may be what the source has revoked since.
//! A standby's quotas stay its own after a failback, and each mirror looks after its own copies.

use std::collections::{BTreeMap, BTreeSet};

use config::MirrorConfig;
use mirror::SourceError;
use mirror::acl_rules::AclRules;
use mirror::deletion::CLEANUP_POLICY;
use mirror::likeness::acls::AclScope;
use mirror::likeness::{self, Description, Direction, Entry, Origin, QuotaName};
use mirror::patterns::PatternSet;
use mirror::problem::{Item, List, Problem, Subject};
use mirror::verdict::waivers;
use protocol::ids::TopicName;
use protocol::messages::DescribeClientQuotasRequest;
use protocol::messages::check_mirror_source_response::WaitingDeletion;
use raft::acl::Acl;
use raft::{MetadataImage, TopicImage};

use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::settings;
use crate::mirrors::source::{self, CallError, SOURCE_TIMEOUT, TopicSettings, loops};
use crate::mirrors::sync::{acls, failures, quotas};

/// A quota's entity and key, and its value.
type Quotas = BTreeMap<(BTreeMap<String, Option<String>>, String), f64>;

/// The topics that a drain moves.
struct DrainedTopics<'a> {
    context: &'a MirrorContext,
    image: &'a MetadataImage,
    config: MirrorConfig,
    all: Vec<&'a TopicImage>,
    /// Those that have been writable here.
    returning: Vec<&'a TopicImage>,
}

/// # Errors
/// The source has failed in a way that may pass.
pub(super) async fn find(
    context: &MirrorContext,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<WaitingDeletion>, Error> {
    let image = context.host.image();
    let image = &*image;
    let mirror = context.mirror();
    let all: Vec<&TopicImage> = image
        .followed_topics(mirror)
        .map(|topic| &**topic)
        .filter(|topic| is_selected(&topic.name))
        .collect();
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let returning = all.iter().copied().filter(|topic| topic.was_writable()).collect();
    let config = image.mirror_config(mirror)?;
    let drained = DrainedTopics { context, image, config, all, returning };

    let has_acls = context.host.config.authorizer.is_some() && !image.acl_rules(mirror).is_empty();
    let mut found = Vec::new();
    if !source::excludes_all_settings(image, mirror) {
        found.extend(drained.conclude(Subject::Settings, Box::pin(drained.settings()).await)?);
    }
    if has_acls {
        found.extend(Box::pin(drained.access()).await?);
    }
    if !image.quota_patterns(mirror).is_empty() {
        found.extend(drained.conclude(Subject::Quotas, Box::pin(drained.quotas()).await)?);
    }
    found.retain(|found| *found != WaitingDeletion::default());
    Ok(found)
}

impl DrainedTopics<'_> {
    /// Turns a comparison that cannot succeed into a difference.
    fn conclude(
        &self,
        subject: Subject,
        compared: Result<Vec<WaitingDeletion>, Error>,
    ) -> Result<Vec<WaitingDeletion>, Error> {
        match compared {
            // After a loss, the last sync does not end the other differences.
            Ok(mut found) if self.image.has_lost_data(self.context.mirror()) => {
                found.extend(self.unknown(subject, Problem::SyncSuspended));
                Ok(found)
            }
            Err(error) if failures::is_lasting(&error.problem()) => {
                Ok(self.unknown(subject, error.problem()).into_iter().collect())
            }
            compared => compared,
        }
    }

    /// Says that a subject could not be compared, unless its check is waived.
    fn unknown(&self, subject: Subject, cause: Problem) -> Option<WaitingDeletion> {
        let waiver = waivers::name_of(subject);
        if waiver.is_some_and(|name| waivers::is_waived(&self.config.check_exclude, name)) {
            return None;
        }
        let problem = Problem::NotCompared { subject, again: false, cause: cause.into() };
        Some(WaitingDeletion { problems: vec![problem.encode()], ..WaitingDeletion::default() })
    }

    /// The last sync compares the values, so this reads only what that may have left out.
    async fn settings(&self) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mut names = Vec::new();
        for topic in &self.all {
            let status = context.shared.syncs.topic(topic.id);
            let was_read =
                !status.has_stale_settings && matches!(status.uncopied_settings, Some(Ok(_)));
            let may_differ = !was_read || topic.was_writable() || self.lacks_policy(&topic.name);
            names.extend(may_differ.then(|| topic.name.clone()));
        }
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let client = context.client.clone();
        let read =
            source::mirrored_configs(client, image, context.mirror(), names, SOURCE_TIMEOUT);
        let (found, refusals) = match read.await {
            Ok(found) => {
                let errors = found.values().filter_map(|theirs| theirs.as_ref().err());
                let lasting =
                    errors.filter(|error| !matches!(error, SourceError::Temporary { .. }));
                let refusals = lasting.cloned().map(Error::from).collect();
                (found, refusals)
            }
            Err(error @ CallError::Source(SourceError::SettingsNotDescribed)) => {
                (TopicSettings::new(), vec![Error::from(error)])
            }
            Err(error) => return Err(error.into()),
        };

        let mut remaining = Box::pin(self.empty_policies(&found)).await?;
        if let Err(error) = join_errors(refusals) {
            remaining.extend(self.unknown(Subject::Settings, error.problem()));
        }
        Ok(remaining)
    }

    /// The topics whose empty policy at the source was not copied, although it may be meant, and
    /// those that would stay without a policy, because they have only the source's placeholder.
    async fn empty_policies(&self, found: &TopicSettings) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mut names = settings::possible_placeholders(context, image, found).await;
        names.extend(found.keys().filter(|name| self.lacks_policy(name)).cloned());
        let excluded = PatternSet::new(&self.config.topic_properties_exclude)?;
        if names.is_empty() || excluded.matches(CLEANUP_POLICY) {
            return Ok(Vec::new());
        }

        // If this cluster was rebuilt, the source's mirror knows it by another id.
        let described = loops::describe_all(&context.client).await;
        let mirrors = described.map(|described| described.mirrors).unwrap_or_default();
        let mut wanted = BTreeMap::new();
        for copy in mirrors.iter().flat_map(|mirror| &mirror.topics) {
            for problem in copy.problems.iter().map(Problem::decode) {
                if let Problem::PolicyUnsettled { policy } = problem {
                    wanted.insert(TopicName::from(copy.topic_name.as_str()), policy);
                }
            }
        }

        let differences = names.into_iter().filter_map(|name| {
            let explicit = image.configs.topic_settings(&name);
            let mut ours = settings::effective(explicit, context.host.settings().broker());
            let local = ours.remove(CLEANUP_POLICY).filter(|policy| !policy.is_empty());
            let (local, original) = match (local, wanted.get(&name)) {
                (Some(local), None) => (local, "empty".to_owned()),
                (None, Some(policy)) => ("empty".to_owned(), format!("yet to be set to {policy}")),
                (Some(_), Some(_)) | (None, None) => return None,
            };
            let item = Item::DifferentSetting { key: CLEANUP_POLICY.to_owned(), local, original };
            let problem = Problem::SettingsNotCopied { settings: List::complete([item]) };
            Some(of_topic(&name, &problem))
        });
        Ok(differences.collect())
    }

    fn lacks_policy(&self, topic: &TopicName) -> bool {
        self.image.configs.topic_settings(topic).get(CLEANUP_POLICY).is_some_and(String::is_empty)
    }

    /// Whether the source has a topic from this cluster. That does not count for one that a
    /// failback has attached or swapped, because this cluster has stayed the standby.
    fn was_source(&self) -> bool {
        self.returning.iter().any(|topic| {
            let mut stops = topic.partitions.values().map(|partition| partition.stop.last());
            let is_attached = stops.all(|stop| stop.is_some_and(|stop| !stop.was_mirrored()));
            let is_swapped = topic.partitions.values().any(|one| one.history.is_swapped);
            topic.adopted_after_start() && !is_swapped && !is_attached
        })
    }

    /// The differences in ACLs, and the topics that no sync will open. No waiver covers those.
    async fn access(&self) -> Result<Vec<WaitingDeletion>, Error> {
        let compared = Box::pin(self.acls()).await;
        let has_lost_data = self.image.has_lost_data(self.context.mirror());
        let failure = compared.as_ref().err().map(Error::problem);
        let failure = failure.or(has_lost_data.then_some(Problem::SyncSuspended));
        let compared = match compared {
            Err(Error::Problem(Problem::NoSourceAuthorizer)) => Ok(Vec::new()),
            compared => compared,
        };

        let mut found = self.conclude(Subject::Acls, compared)?;
        let Some(cause) = failure else { return Ok(found) };
        for topic in self.all.iter().filter(|topic| self.image.acls.is_awaited_by(&topic.name)) {
            let cause = Box::new(cause.clone());
            let problem = Problem::TopicAwaitsAcls { topic: topic.name.to_string(), cause };
            found.push(of_topic(&topic.name, &problem));
        }
        Ok(found)
    }

    async fn acls(&self) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mirror = context.mirror();
        let response = acls::describe(context).await?;
        let rules = AclRules::parse(&image.acl_rules(mirror))?;
        let selected = acls::select(response, &rules)?.selected;
        if failures::has_too_many_acls(context) {
            return Err(Problem::TooManyAcls.into());
        }
        if self.returning.is_empty() {
            return Ok(Vec::new());
        }

        let theirs: Vec<Acl> = selected.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
        let mirrors: Vec<_> = image.mirror_names().collect();
        let copies: BTreeSet<&Acl> =
            mirrors.iter().flat_map(|mirror| image.acls.copied_by(mirror)).collect();
        let moved = image.moved_resources(mirror);
        let ours = image.acls.iter().map(|acl| {
            let origin = if copies.contains(acl) {
                Origin::Copy
            } else if moved.have_group_of(acl) {
                Origin::Own
            } else {
                Origin::Unknown
            };
            (acl.as_name(), origin)
        });
        let scope = AclScope {
            rules: &rules,
            topics: self.returning.iter().map(|topic| topic.name.as_str()).collect(),
            was_source: self.was_source(),
        };
        let theirs = theirs.iter().map(Acl::as_name);
        let found = likeness::acls::compare(Direction::ToDestination, scope, theirs, ours);
        let counted = found.iter().filter(|found| found.counts());
        let acls = counted.map(|found| found.name.to_string()).collect();
        Ok(vec![WaitingDeletion { acls, ..WaitingDeletion::default() }])
    }

    async fn quotas(&self) -> Result<Vec<WaitingDeletion>, Error> {
        let mirror = self.context.mirror();
        let at_source = match quotas::describe(self.context).await {
            // No mirror can copy the quotas of such a source.
            Err(Error::Network(error)) if matches!(*error, net::Error::Unsupported { .. }) => {
                return Ok(Vec::new());
            }
            quotas => quotas?,
        };
        if !self.was_source() {
            return Ok(Vec::new());
        }

        let mut theirs = Quotas::new();
        for quota in at_source {
            let parts = quota.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            theirs.insert((parts.collect(), quota.key), quota.value);
        }
        let ours = self.local_quotas(None);
        let mirrors = self.image.mirror_names();
        let copies: Quotas =
            mirrors.flat_map(|mirror| self.local_quotas(Some(mirror.to_string()))).collect();
        let included = PatternSet::new(&self.image.quota_patterns(mirror))?;
        let theirs = describe_quotas(&theirs, &Quotas::new());
        let ours = describe_quotas(&ours, &copies);
        let found = likeness::compare(Direction::ToDestination, &included, &theirs, &ours);
        let counted = found.iter().filter(|found| found.counts());
        let quotas = counted.map(|found| found.name.to_string()).collect();
        Ok(vec![WaitingDeletion { quotas, ..WaitingDeletion::default() }])
    }

    fn local_quotas(&self, copied_by_mirror: Option<String>) -> Quotas {
        let request = DescribeClientQuotasRequest { copied_by_mirror, ..Default::default() };
        let mut quotas = Quotas::new();
        for entry in self.image.quotas.describe(&request).entries.unwrap_or_default() {
            let parts = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let entity: BTreeMap<_, _> = parts.collect();
            for value in entry.values {
                quotas.insert((entity.clone(), value.key), value.value);
            }
        }
        quotas
    }
}

fn of_topic(topic: &TopicName, problem: &Problem) -> WaitingDeletion {
    let problems = vec![problem.encode()];
    WaitingDeletion { topic_name: topic.to_string(), problems, ..WaitingDeletion::default() }
}

fn describe_quotas<'a>(all: &'a Quotas, copies: &Quotas) -> Description<QuotaName<'a>> {
    let entries = all.iter().map(|(name, value)| {
        let origin = if copies.contains_key(name) { Origin::Copy } else { Origin::Unknown };
        (QuotaName { entity: &name.0, key: &name.1 }, Entry { value: *value, origin })
    });
    entries.collect()
}
