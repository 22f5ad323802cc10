//! Finds the differences that no drain can end, and the subjects that it cannot compare. The
//! operator must remove their causes, or choose to move with them.
//!
//! No mirror changes an ACL or a quota that it has not copied. In a first move, those are this
//! cluster's own. But when a topic returns, they may be what the source has revoked since.
//! A standby's quotas stay its own after a failback, and each mirror looks after its own copies.
//!
//! A mirror that brings topics back need not select what the source's mirror has copied from here.
//! So the comparison also covers that mirror's ACLs, quotas and topics.

use std::collections::{BTreeMap, BTreeSet};

use config::MirrorConfig;
use mirror::acl_rules::{AclName, AclRules};
use mirror::deletion::CLEANUP_POLICY;
use mirror::likeness::acls::AclScope;
use mirror::likeness::{self, Description, Direction, Entry, Exemption, Origin, QuotaName};
use mirror::patterns::PatternSet;
use mirror::problem::{Item, List, Problem, Subject};
use mirror::verdict::waivers;
use protocol::ids::TopicName;
use protocol::messages::check_mirror_source_response::WaitingDeletion;
use protocol::messages::describe_mirror_details_response::DescribedMirror;
use protocol::messages::{DescribeAclsResponse, DescribeClientQuotasRequest};
use raft::acl::Acl;
use raft::{MetadataImage, TopicImage};

use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::settings;
use crate::mirrors::settings::drained::DrainedSettings;
use crate::mirrors::source::loops::{self, SourceMirrors};
use crate::mirrors::source::{self, TopicSettings};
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
    /// Empty unless a topic returns or lacks a policy.
    mirrors: SourceMirrors,
}

/// # Errors
/// The source has failed in a way that may pass.
pub(super) async fn find(
    context: &MirrorContext,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    read: &DrainedSettings,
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
    let returning: Vec<_> = all.iter().copied().filter(|topic| topic.was_writable()).collect();
    let awaits_policy = read.found.keys().any(|name| lacks_policy(image, name));
    let mirrors = if awaits_policy || !returning.is_empty() {
        Box::pin(loops::source_mirrors(&context.host, &context.client)).await?
    } else {
        SourceMirrors::default()
    };
    let config = image.mirror_config(mirror)?;
    let drained = DrainedTopics { context, image, config, all, returning, mirrors };

    let mut found = vec![drained.deleted_topics(is_selected)?];
    found.extend(drained.hidden_mirrors()?);
    for subject in unreported(drained.forward_mirrors(), context.host.config.authorizer.is_some())
    {
        let cause = Problem::other("the source's release does not say what its mirror has copied");
        found.extend(drained.unknown(subject, cause));
    }
    if !source::excludes_all_settings(image, mirror) {
        found.extend(drained.conclude(Subject::Settings, Box::pin(drained.settings(read)).await)?);
    }
    let has_acls = !image.acl_rules(mirror).is_empty() || !drained.forward_acl_rules().is_empty();
    if has_acls && context.host.config.authorizer.is_some() {
        found.extend(Box::pin(drained.access()).await?);
    }
    if !drained.quota_patterns().is_empty() {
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

    /// The source's mirrors from here, if a topic returns.
    fn forward_mirrors(&self) -> &[DescribedMirror] {
        if self.returning.is_empty() { &[] } else { &self.mirrors.from_here }
    }

    fn forward_acl_rules(&self) -> Vec<&[String]> {
        let rules = self.forward_mirrors().iter().filter_map(|mirror| mirror.acl_rules.as_deref());
        rules.filter(|rules| !rules.is_empty()).collect()
    }

    /// The quotas that are copied in either direction.
    fn quota_patterns(&self) -> Vec<String> {
        let mut patterns = self.image.quota_patterns(self.context.mirror());
        for mirror in self.forward_mirrors() {
            patterns.extend_from_slice(&mirror.quota_patterns);
        }
        patterns
    }

    /// Says that the source may hide its mirrors, unless that was waived to start these topics.
    fn hidden_mirrors(&self) -> Result<Option<WaitingDeletion>, Error> {
        let waived = PatternSet::new(&self.config.check_exclude)?;
        if !self.mirrors.may_be_hidden || self.all.iter().all(|topic| waived.matches(&topic.name))
        {
            return Ok(None);
        }
        let cause = Problem::other("the mirror's user lacks Describe on the source's mirrors");
        Ok(self.unknown(Subject::Topics, cause))
    }

    /// The topics that are still writable here, although the source has deleted its copies.
    /// Nothing shows whether that was before or after the failover.
    fn deleted_topics(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<WaitingDeletion, Error> {
        let excluded = PatternSet::new(&self.config.topics_exclude)?;
        let deleted = self.forward_mirrors().iter().flat_map(|mirror| &mirror.deleted_copies);
        let remaining = deleted.filter(|name| {
            let topic = self.image.topics.by_name(name.as_str());
            is_selected(name)
                && !excluded.matches(name)
                && topic.is_some_and(|topic| !topic.is_running())
        });
        let topics = remaining.cloned().collect();
        Ok(WaitingDeletion { topics, ..WaitingDeletion::default() })
    }

    /// The last sync copies the values, so these are only the differences that it leaves.
    async fn settings(&self, read: &DrainedSettings) -> Result<Vec<WaitingDeletion>, Error> {
        let mut remaining = Box::pin(self.empty_policies(&read.found)).await?;
        if let Err(error) = join_errors(read.refusals.clone()) {
            remaining.extend(self.unknown(Subject::Settings, error.problem()));
        }
        if self.image.has_lost_data(self.context.mirror()) {
            for setting in read.uncopied(self.context).await? {
                let settings = List::complete([setting.item]);
                remaining.push(of_topic(&setting.topic, &Problem::SettingsNotCopied { settings }));
            }
        }
        Ok(remaining)
    }

    /// The topics whose empty policy at the source was not copied, although it may be meant, and
    /// those that would stay without a policy, because they have only the source's placeholder.
    async fn empty_policies(&self, found: &TopicSettings) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mut names = settings::possible_placeholders(context, image, found).await;
        names.extend(found.keys().filter(|name| lacks_policy(image, name)).cloned());
        let excluded = PatternSet::new(&self.config.topic_properties_exclude)?;
        if names.is_empty() || excluded.matches(CLEANUP_POLICY) {
            return Ok(Vec::new());
        }

        // If this cluster was rebuilt, the source's mirror knows it by another id.
        let mirrors = self.mirrors.from_here.iter().chain(&self.mirrors.others);
        let mut wanted = BTreeMap::new();
        for copy in mirrors.flat_map(|mirror| &mirror.topics) {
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
        if !image.acl_rules(mirror).is_empty() {
            // This fails if the mirror selects more than it can copy.
            acls::select(response.clone(), &rules)?;
        }
        if failures::has_too_many_acls(context) {
            return Err(Problem::TooManyAcls.into());
        }
        if self.returning.is_empty() {
            return Ok(Vec::new());
        }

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
        let ours: Vec<_> = ours.collect();
        let theirs = acl_names(&response);
        let forward: Result<Vec<_>, _> =
            self.forward_acl_rules().into_iter().map(AclRules::parse).collect();
        let forward = forward?;

        let mut only_here = BTreeSet::new();
        let mut only_there = BTreeSet::new();
        let topics: Vec<_> = self.returning.iter().map(|topic| topic.name.as_str()).collect();
        for rules in forward.iter().chain([&rules]) {
            let scope = AclScope { rules, topics: topics.clone(), was_source: self.was_source() };
            let theirs = theirs.iter().copied();
            let ours = ours.iter().copied();
            let found = likeness::acls::compare(Direction::ToDestination, scope, theirs, ours);
            only_here.extend(found.iter().filter(|found| found.counts()).map(|found| found.name));
        }
        for forward in &forward {
            // Seen from the other side, what the source's operators and tools need is its own.
            let scope = AclScope { rules: forward, topics: topics.clone(), was_source: false };
            let ours = ours.iter().map(|(acl, _)| *acl);
            let theirs = theirs.iter().map(|acl| (*acl, Origin::Unknown));
            let found = likeness::acls::compare(Direction::ToDestination, scope, ours, theirs);
            let counted = found.iter().filter(|found| found.counts()).map(|found| found.name);
            only_there.extend(counted.filter(|acl| !rules.select(*acl)));
        }
        Ok(vec![WaitingDeletion {
            acls: only_here.iter().map(ToString::to_string).collect(),
            missing_acls: only_there.iter().map(ToString::to_string).collect(),
            ..WaitingDeletion::default()
        }])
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
        let copied = PatternSet::new(&self.image.quota_patterns(mirror))?;
        let included = PatternSet::new(&self.quota_patterns())?;
        let theirs = describe_quotas(&theirs, &Quotas::new());
        let ours = describe_quotas(&ours, &copies);
        let found = likeness::compare(Direction::ToDestination, &included, &theirs, &ours);
        let counted = found.iter().filter(|found| {
            let is_missing =
                found.exemption == Some(Exemption::Pending) && found.at_destination.is_none();
            let entity = found.name.entity.values().map(Option::as_deref);
            found.counts() || (is_missing && !likeness::selects_quota(&copied, entity))
        });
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

/// The subjects that cannot be compared, because an older release describes the `forward` mirrors.
fn unreported(forward: &[DescribedMirror], has_authorizer: bool) -> Vec<Subject> {
    if forward.iter().all(|mirror| mirror.acl_rules.is_some()) {
        return Vec::new();
    }
    let acls = has_authorizer.then_some(Subject::Acls);
    [Subject::Topics, Subject::Quotas].into_iter().chain(acls).collect()
}

/// Includes the ACLs on mirrors, which show who the source's operators are.
fn acl_names(response: &DescribeAclsResponse) -> Vec<AclName<'_>> {
    let mut names = Vec::new();
    for resource in &response.resources {
        names.extend(resource.acls.iter().map(|acl| AclName {
            resource_type: resource.resource_type,
            name: &resource.resource_name,
            pattern_type: resource.pattern_type,
            principal: &acl.principal,
            host: &acl.host,
            operation: acl.operation,
            permission: acl.permission_type,
        }));
    }
    names
}

pub(super) fn lacks_policy(image: &MetadataImage, topic: &TopicName) -> bool {
    image.configs.topic_settings(topic).get(CLEANUP_POLICY).is_some_and(String::is_empty)
}

pub(super) fn of_topic(topic: &TopicName, problem: &Problem) -> WaitingDeletion {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_that_reports_no_selection_differs_from_one_that_selects_nothing() {
        let older = [DescribedMirror::default()];
        let empty =
            [DescribedMirror { acl_rules: Some(Vec::new()), ..DescribedMirror::default() }];

        assert_eq!(unreported(&older, true), [Subject::Topics, Subject::Quotas, Subject::Acls]);
        assert_eq!(unreported(&older, false), [Subject::Topics, Subject::Quotas]);
        assert!(unreported(&empty, true).is_empty());
    }
}
