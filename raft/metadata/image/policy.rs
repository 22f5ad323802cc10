//! What clients and mirrors may do with a topic, as plain data.
//!
//! A policy follows from a mirror's settings, and from a failback or a restore that is under way.
//! Those rules are in `standby/policy.rs`, and readers need not know them. Policies are never
//! stored: the replay of a record computes again those that the record can change.

use imbl::{OrdMap, OrdSet};
use protocol::ids::TopicId;

use super::{ExplicitSettings, MetadataImage, TopicImage};
use crate::metadata::error::Error;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{ConfigRecord, MetadataRecord, ResourceKind};
use crate::metadata::standby;

/// The cluster that takes a kind of change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Site {
    /// This cluster. It may still refuse the change, as a mirror partition does with writes.
    #[default]
    Here,
    /// The mirror's source, from which the mirror copies the change back.
    Source,
}

/// How a topic is treated. The default is that of a topic which no mirror has touched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicPolicy {
    /// Where the writes of clients go. The topic's settings belong to the same cluster.
    pub writes: Site,
    /// Who owns the offsets that the mirror's groups commit in the topic.
    pub offsets: Site,
    /// Whether clients may read its records, and read or change the positions of groups in it.
    pub is_readable: bool,
    /// Whether the source says what the topic should contain. If not, this may be the only copy
    /// of its records, so it is neither truncated nor resumed, and gets no offsets of groups.
    pub may_follow_source: bool,
    /// Whether its recorded loss stays as it is, whatever the source shows.
    pub is_loss_settled: bool,
    /// Set for a hidden topic whose logs will replace another's. See [`Logs`](super::Logs).
    pub replaces: Option<Replaced>,
}

impl Default for TopicPolicy {
    fn default() -> Self {
        Self {
            writes: Site::Here,
            offsets: Site::Here,
            is_readable: true,
            may_follow_source: true,
            is_loss_settled: false,
            replaces: None,
        }
    }
}

/// The topic that will get the logs of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replaced {
    pub topic_id: TopicId,
    /// The id at the source of what the replacement copies; zero if the source has no ids.
    pub source_id: TopicId,
}

/// How a mirror divides the work with its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorPolicy {
    /// Where writes to a topic go until its stop is requested.
    pub writes: Site,
    /// Who decides the transactions that the mirror selects, whatever the state of its topics.
    pub transactions: Site,
    /// Who owns what the mirror copies besides records: new topics, ACLs and quotas. After a
    /// failover, that is always this cluster.
    pub owner: Site,
}

/// Something that may belong to a mirror's source, so that clients cannot change it here.
#[derive(Clone, Copy)]
pub(crate) enum Owned<'a> {
    /// A topic's existence.
    Topic(&'a TopicImage),
    /// The number of a topic's partitions.
    Partitions(&'a TopicImage),
    /// An ACL that this mirror has copied.
    Acl(&'a MirrorName),
    /// A quota that this mirror has copied.
    Quota(&'a MirrorName),
}

/// The policy of each mirror, with an index of its topics, so that no replay searches all topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MirrorPolicies(OrdMap<MirrorName, MirrorEntry>);

/// An entry that equals the default is left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MirrorEntry {
    policy: MirrorPolicy,
    running: OrdSet<TopicId>,
    stopped: OrdSet<TopicId>,
    deleted_copies: OrdSet<TopicId>,
}

impl MirrorEntry {
    fn add(&mut self, image: &MetadataImage, topic: &TopicImage) {
        if image.is_deleted_copy(topic) {
            self.deleted_copies.insert(topic.id);
        } else if topic.is_running() {
            self.running.insert(topic.id);
        } else {
            self.stopped.insert(topic.id);
        }
    }

    fn remove(&mut self, id: TopicId) {
        self.running.remove(&id);
        self.stopped.remove(&id);
        self.deleted_copies.remove(&id);
    }

    fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.running.iter().chain(&self.stopped).chain(&self.deleted_copies).copied()
    }

    fn fresh_policy(&self, image: &MetadataImage, mirror: &str) -> MirrorPolicy {
        let has_failed_over = self.running.is_empty() && !self.stopped.is_empty();
        let settings = image.configs.settings(ResourceKind::Mirror, mirror);
        standby::policy::of_mirror(settings, has_failed_over)
    }
}

/// What the replay of a record can change, as far as policies go.
pub(super) enum PolicyScope<'a> {
    Nothing,
    /// A topic, with what it belonged to before the record.
    Topic {
        id: TopicId,
        mirror: Option<MirrorName>,
        replaces: Option<Replaced>,
    },
    /// A mirror, one of whose settings this is.
    Mirror(&'a ConfigRecord),
}

impl<'a> PolicyScope<'a> {
    /// The scope of `record` in `before`, the image it is about to be replayed on.
    pub(super) fn of(before: &MetadataImage, record: &'a MetadataRecord) -> Self {
        let id = match record {
            MetadataRecord::Config(r) if r.resource == ResourceKind::Mirror => {
                return Self::Mirror(r);
            }
            MetadataRecord::Topic(r) => r.topic_id,
            MetadataRecord::RemoveTopic(r) => r.topic_id,
            MetadataRecord::Partition(r) => r.topic_id,
            MetadataRecord::MirrorTopicState(r) => r.topic_id,
            MetadataRecord::MirrorTopicRemoved(r) => r.topic_id,
            MetadataRecord::MirrorTopicLoss(r) => r.topic_id,
            MetadataRecord::MirrorPartitionRestore(r) => r.topic_id,
            MetadataRecord::Staging(r) => r.topic_id,
            MetadataRecord::Swap(r) => r.topic_id,
            MetadataRecord::Acl(_)
            | MetadataRecord::BrokerChanged(_)
            | MetadataRecord::ClearElr
            | MetadataRecord::ClientQuota(_)
            | MetadataRecord::ClusterCreated(_)
            | MetadataRecord::Config(_)
            | MetadataRecord::DeletedMirrorTopics(_)
            | MetadataRecord::FeatureLevel(_)
            | MetadataRecord::KeptDenials(_)
            | MetadataRecord::MirrorAcl(_)
            | MetadataRecord::MirrorDenial(_)
            | MetadataRecord::MirrorClientsRedirected(_)
            | MetadataRecord::MirrorGroupMove(_)
            | MetadataRecord::MirrorHold(_)
            | MetadataRecord::MirrorKeyRepair(_)
            | MetadataRecord::MirrorLeftBehind(_)
            | MetadataRecord::MirrorOffsetsCopied(_)
            | MetadataRecord::MirrorPartitionHistory(_)
            | MetadataRecord::MirrorPartitionStarted(_)
            | MetadataRecord::MirrorPartitionStopped(_)
            | MetadataRecord::MirrorPolicyChange(_)
            | MetadataRecord::MirrorQuota(_)
            | MetadataRecord::MirrorRefusedMember(_)
            | MetadataRecord::MirrorSourceClusterId(_)
            | MetadataRecord::MirrorSourceEnd(_)
            | MetadataRecord::MirrorSourceTopicId(_)
            | MetadataRecord::MirrorStatus(_)
            | MetadataRecord::MirrorStoppedPatterns(_)
            | MetadataRecord::MirrorTopicListing(_)
            | MetadataRecord::MirrorTopicReturned(_)
            | MetadataRecord::PartitionChange(_)
            | MetadataRecord::ProducerIds(_)
            | MetadataRecord::RegisterBroker(_)
            | MetadataRecord::RemoveAcl(_)
            | MetadataRecord::RequestCompleted(_)
            | MetadataRecord::Scram(_)
            | MetadataRecord::TopicAwaitsAcls(_)
            | MetadataRecord::UnregisterBroker(_) => return Self::Nothing,
        };

        let mirror = before.topics.by_id(id).and_then(|topic| mirror_name(topic));
        Self::Topic { id, mirror, replaces: before.policy(id).replaces }
    }
}

/// Whether a setting can change where the writes to topics go.
pub(super) fn may_move_writes(setting: &ConfigRecord) -> bool {
    setting.resource == ResourceKind::Mirror && setting.key == config::standby::MIRROR_WRITES
}

fn mirror_name(topic: &TopicImage) -> Option<MirrorName> {
    topic.mirror.as_ref().map(|member| member.mirror.clone())
}

impl MetadataImage {
    /// A topic's policy; the default if there is no such topic.
    pub fn policy(&self, topic_id: TopicId) -> TopicPolicy {
        self.logs().by_id(topic_id).map(|topic| topic.policy).unwrap_or_default()
    }

    /// A mirror's policy; the default if there is no such mirror.
    pub fn mirror_policy(&self, mirror: &str) -> MirrorPolicy {
        self.mirror_policies.0.get(mirror).map(|entry| entry.policy).unwrap_or_default()
    }

    /// The policies of all mirrors. Those that equal the default may be left out.
    pub fn mirror_policies(&self) -> impl Iterator<Item = MirrorPolicy> {
        self.mirror_policies.0.values().map(|entry| entry.policy)
    }

    /// The mirror whose source decides whether a topic exists, and how many partitions it has.
    /// A failover does not stop the copy of a deleted topic, but takes it from the source too.
    pub fn owning_mirror<'a>(&self, topic: &'a TopicImage) -> Option<&'a MirrorName> {
        let mirror = &topic.mirror.as_ref()?.mirror;
        let owner = if self.is_deleted_copy(topic) {
            self.mirror_policy(mirror).owner
        } else {
            topic.policy.writes
        };

        (owner == Site::Source).then_some(mirror)
    }

    /// Refuses a client's change of something that a mirror's source owns.
    pub(crate) fn check_owned_here(&self, owned: Owned<'_>) -> Result<(), Error> {
        let owner = match owned {
            Owned::Topic(topic) | Owned::Partitions(topic) => self.owning_mirror(topic),
            Owned::Acl(mirror) | Owned::Quota(mirror) => {
                (self.mirror_policy(mirror).owner == Site::Source).then_some(mirror)
            }
        };

        let Some(mirror) = owner else { return Ok(()) };
        Err(standby::policy::refusal(owned, mirror.clone()).into())
    }

    /// Checks that a mirror may go from its present policy to the one that `settings` give it.
    pub(crate) fn check_policy_change(
        &self,
        mirror: &str,
        settings: &ExplicitSettings,
    ) -> Result<(), Error> {
        let before = self.mirror_policy(mirror);
        let after = standby::policy::of_mirror(settings, false);
        if after.writes == Site::Source {
            self.check_no_moved_groups(mirror)?;
        }

        match (before.transactions, after.transactions) {
            (Site::Here, Site::Here) => Ok(()),
            (Site::Source, Site::Here) => self.check_transactions_may_end(mirror),
            (Site::Here | Site::Source, Site::Source) => self.check_only_forwarder(mirror),
        }
    }

    /// Brings the policies up to date after a record was replayed.
    pub(super) fn update_policies(&mut self, scope: PolicyScope<'_>) {
        match scope {
            PolicyScope::Nothing => {}
            PolicyScope::Topic { id, mirror, replaces } => {
                self.update_topic_policy(id);
                if let Some(replaced) = replaces.or(self.policy(id).replaces) {
                    self.update_topic_policy(replaced.topic_id);
                }

                if let Some(mirror) = mirror {
                    self.update_mirror(&mirror, |_, entry| entry.remove(id));
                }
                if let Some(topic) = self.topics.by_id(id).cloned()
                    && let Some(mirror) = mirror_name(&topic)
                {
                    self.update_mirror(&mirror, |image, entry| entry.add(image, &topic));
                }
            }
            PolicyScope::Mirror(setting) => self.update_after_setting(setting),
        }
    }

    fn update_topic_policy(&mut self, id: TopicId) {
        let Some(topic) = self.logs().by_id(id) else { return };

        let policy = standby::policy::of_topic(self, topic);
        if policy != topic.policy {
            self.topics.topic_mut(id).expect("the topic was just found").policy = policy;
        }
    }

    /// Changes a mirror's index, and computes its policy again.
    fn update_mirror(&mut self, mirror: &str, change: impl FnOnce(&Self, &mut MirrorEntry)) {
        let mut entry = self.mirror_policies.0.remove(mirror).unwrap_or_default();
        change(self, &mut entry);
        entry.policy = entry.fresh_policy(self, mirror);

        if entry != MirrorEntry::default() {
            self.mirror_policies.0.insert(MirrorName::from(mirror), entry);
        }
    }

    /// Of a mirror's settings, its topics depend only on where writes go. Every replay of that
    /// setting clears the survivors of all mirrors' forwarded topics: a stored log must give the
    /// same image in every release.
    fn update_after_setting(&mut self, setting: &ConfigRecord) {
        self.update_mirror(&setting.name, |_, _| {});
        if !may_move_writes(setting) {
            return;
        }

        let mirrors = self.mirror_policies.0.clone();
        for id in mirrors.values().flat_map(MirrorEntry::topics) {
            self.update_topic_policy(id);
            if self.policy(id).writes == Site::Source {
                self.topics.forget_survivors(id);
            }
        }
    }

    /// Whether any topic of a mirror is running; `None` if it has only copies of deleted topics,
    /// or no topic at all.
    pub(crate) fn has_running_topic(&self, mirror: &str) -> Option<bool> {
        let entry = self.mirror_policies.0.get(mirror)?;
        let has_topics = !entry.running.is_empty() || !entry.stopped.is_empty();
        has_topics.then_some(!entry.running.is_empty())
    }

    /// Checks that a topic's policy equals a fresh computation.
    pub(super) fn check_topic_policy(&self, topic: &TopicImage) {
        let fresh = standby::policy::of_topic(self, topic);
        assert_eq!(topic.policy, fresh, "{}: the policy is up to date", topic.name);
    }

    /// Checks that the policies of mirrors, and their index, equal a fresh computation.
    pub(super) fn check_mirror_policies(&self) {
        let mut fresh: OrdMap<MirrorName, MirrorEntry> = OrdMap::new();
        for mirror in self.mirror_names() {
            let mut entry = MirrorEntry::default();
            for topic in self.mirror_topics(&mirror) {
                entry.add(self, topic);
            }
            entry.policy = entry.fresh_policy(self, &mirror);

            if entry != MirrorEntry::default() {
                fresh.insert(mirror, entry);
            }
        }

        assert_eq!(self.mirror_policies.0, fresh, "the policies of mirrors are up to date");
    }
}

#[cfg(test)]
mod tests;
