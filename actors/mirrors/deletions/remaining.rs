//! Finds the differences that no drain can end, and the subjects that it cannot compare. The
//! operator must remove their causes, or choose to move with them.
//!
//! No mirror changes an ACL or a quota that it has not copied. In a first move, those are this
//! cluster's own. But when a topic returns, they may be what the source has revoked since.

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
        found.extend(drained.conclude(Subject::Acls, Box::pin(drained.acls()).await)?);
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
            names.extend((!was_read || topic.was_writable()).then(|| topic.name.clone()));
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

    /// The topics whose empty policy at the source was not copied, although it may be meant.
    async fn empty_policies(&self, found: &TopicSettings) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mut names = settings::possible_placeholders(context, image, found).await;
        let excluded = PatternSet::new(&self.config.topic_properties_exclude)?;
        if names.is_empty() || excluded.matches(CLEANUP_POLICY) {
            return Ok(Vec::new());
        }

        let copies = loops::copies_from_here(&context.host, &context.client).await;
        for copy in copies.unwrap_or_default() {
            let mut problems = copy.problems.iter().map(Problem::decode);
            if problems.any(|problem| matches!(problem, Problem::PolicyUnsettled { .. })) {
                names.remove(&TopicName::from(copy.topic_name.as_str()));
            }
        }

        let differences = names.into_iter().filter_map(|name| {
            let explicit = image.configs.topic_settings(&name);
            let mut ours = settings::effective(explicit, context.host.settings().broker());
            let local = ours.remove(CLEANUP_POLICY).filter(|policy| !policy.is_empty())?;
            let key = CLEANUP_POLICY.to_owned();
            let item = Item::DifferentSetting { key, local, original: "empty".to_owned() };
            let problem = Problem::SettingsNotCopied { settings: List::complete([item]) };
            let problems = vec![problem.encode()];
            Some(WaitingDeletion { topic_name: name.to_string(), problems, ..Default::default() })
        });
        Ok(differences.collect())
    }

    async fn acls(&self) -> Result<Vec<WaitingDeletion>, Error> {
        let DrainedTopics { context, image, .. } = *self;
        let mirror = context.mirror();
        let response = match acls::describe(context).await {
            Err(Error::Problem(Problem::NoSourceAuthorizer)) => return Ok(Vec::new()),
            response => response?,
        };
        let rules = AclRules::parse(&image.acl_rules(mirror))?;
        let selected = acls::select(response, &rules)?.selected;
        if self.returning.is_empty() {
            return Ok(Vec::new());
        }

        let theirs: Vec<Acl> = selected.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
        let copies: BTreeSet<&Acl> = image.acls.copied_by(mirror).collect();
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
            was_source: self.returning.iter().any(|topic| topic.adopted_after_start()),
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
        if self.returning.is_empty() {
            return Ok(Vec::new());
        }

        let mut theirs = Quotas::new();
        for quota in at_source {
            let parts = quota.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            theirs.insert((parts.collect(), quota.key), quota.value);
        }
        let ours = self.local_quotas(None);
        let copies = self.local_quotas(Some(mirror.to_owned()));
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

fn describe_quotas<'a>(all: &'a Quotas, copies: &Quotas) -> Description<QuotaName<'a>> {
    let entries = all.iter().map(|(name, value)| {
        let origin = if copies.contains_key(name) { Origin::Copy } else { Origin::Unknown };
        (QuotaName { entity: &name.0, key: &name.1 }, Entry { value: *value, origin })
    });
    entries.collect()
}
