//! Says which groups' offsets belong to the source of a mirror, and remembers this node's recent
//! rulings on changes of them. `mirror::offset_ownership` has the rule. Nothing here is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use mirror::offset_ownership::{Judgement, Ruling};
use mirror::patterns::TopicPatterns;
use parking_lot::Mutex;
use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicIdPartition};
use raft::{MetadataImage, MirrorName, Site};

use super::peers::Neighbours;

/// For how long a group is reported after a refusal.
const REFUSAL_REPORTED_MS: i64 = 10 * 60 * 1_000;

/// For how long after a ruling the group's coordinator takes a commit for a claim.
const CLAIM_MS: i64 = 10_000;

/// Clients can invent the ids of groups and members, so each table has a limit.
const ENTRIES_MAX: usize = 4_096;
const ID_BYTES_MAX: usize = 1_024;

/// The group patterns of each mirror whose source owns the offsets of those groups.
type Selections = BTreeMap<MirrorName, TopicPatterns>;

/// Identifies a consumer within its group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConsumerId {
    Member(String),
    /// A consumer that assigns its own partitions has no member id, so its connection is numbered.
    Connection(u64),
}

/// The last ruling that has kept a consumer out of its group.
#[derive(Clone, Debug)]
pub(crate) struct JoinObjection {
    pub(crate) ruling: Ruling,
    pub(crate) topics: BTreeSet<TopicId>,
    /// The mirror of the first topic, and the number of the group's last move in it.
    pub(crate) mirror: MirrorName,
    pub(crate) move_number: i32,
}

/// One node's view of the copied groups.
#[derive(Debug)]
pub(crate) struct CopiedGroups {
    neighbours: Arc<Neighbours>,
    /// The selections, and the image that they are from. Finding them is too slow for a request.
    selections: ArcSwap<(Weak<MetadataImage>, Arc<Selections>)>,
    /// The last ruling for a group, by mirror, with the number of the group's last move before it.
    rulings: Mutex<Recent<(String, MirrorName), (Judgement, i32)>>,
    /// The claims that came with the state of share groups, whose coordinators rule on nothing.
    /// They are never passed on, or two nodes could keep one alive.
    relayed_claims: Mutex<Recent<(String, MirrorName), i32>>,
    /// A partition of each group's last refusal, and when it had last been stopped before that.
    refused_groups: Mutex<Recent<String, (TopicIdPartition, Option<TimestampMs>)>>,
    /// The topics in which a consumer got a final refusal, by group and consumer.
    refused_consumers: Mutex<Recent<(String, ConsumerId), BTreeSet<TopicId>>>,
    /// When each group coordinator on this node began to serve. An entry ends with its owner.
    coordinator_starts: Mutex<BTreeMap<PartitionIndex, Weak<TimestampMs>>>,
    join_objections: Mutex<Recent<(String, ConsumerId), JoinObjection>>,
    connection_count: AtomicU64,
}

/// A table that makes room by dropping the entry that was written longest ago.
#[derive(Debug)]
struct Recent<K, V>(BTreeMap<K, (TimestampMs, V)>);

impl<K: Ord + Clone, V> Recent<K, V> {
    fn insert(&mut self, key: K, now: TimestampMs, value: V) {
        self.0.insert(key, (now, value));
        if self.0.len() > ENTRIES_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, (time, _))| *time)
        {
            let oldest = oldest.clone();
            self.0.remove(&oldest);
        }
    }
}

impl CopiedGroups {
    pub(super) fn new(neighbours: Arc<Neighbours>) -> CopiedGroups {
        CopiedGroups {
            neighbours,
            selections: ArcSwap::default(),
            rulings: Mutex::new(Recent(BTreeMap::new())),
            relayed_claims: Mutex::new(Recent(BTreeMap::new())),
            refused_groups: Mutex::new(Recent(BTreeMap::new())),
            refused_consumers: Mutex::new(Recent(BTreeMap::new())),
            coordinator_starts: Mutex::new(BTreeMap::new()),
            join_objections: Mutex::new(Recent(BTreeMap::new())),
            connection_count: AtomicU64::new(0),
        }
    }

    /// Whether a mirror's source owns the offsets of its groups, and clients cannot change them
    /// here. A mirror that forwards writes takes such changes to its source instead. Nobody fails
    /// over to the mirror of `dev --mirror-from`, where applications run under their real ids.
    pub(crate) fn is_guarded(&self, image: &MetadataImage, mirror: &str) -> bool {
        image.mirror_policy(mirror).writes == Site::Here
            && self.neighbours.confinement_of(mirror).is_none()
    }

    /// Whether any guarded mirror selects the group.
    pub(crate) fn is_selected(&self, image: &Arc<MetadataImage>, group: &str) -> bool {
        self.selections(image).values().any(|patterns| patterns.matches(group))
    }

    /// Whether a mirror is guarded and selects the group, and no command has moved the group here.
    pub(crate) fn is_selected_by(
        &self,
        image: &Arc<MetadataImage>,
        mirror: &MirrorName,
        group: &str,
    ) -> bool {
        self.selections(image).get(mirror).is_some_and(|patterns| patterns.matches(group))
            && !image.group_move(mirror, group).is_to_destination
    }

    /// Whether a mirror is guarded, and its patterns do not select the group.
    pub(crate) fn is_left_out(
        &self,
        image: &Arc<MetadataImage>,
        mirror: &MirrorName,
        group: &str,
    ) -> bool {
        self.selections(image).get(mirror).is_some_and(|patterns| !patterns.matches(group))
    }

    /// The guarded mirror that copies the group's offsets in a topic, or did until a stop. The
    /// offsets of a copy mean nothing to a source that has lost the topic.
    pub(crate) fn mirror_of(
        &self,
        image: &Arc<MetadataImage>,
        group: &str,
        topic_id: TopicId,
    ) -> Option<MirrorName> {
        let topic = image.topics.by_id(topic_id)?;
        let mirror = &topic.mirror.as_ref()?.mirror;
        let is_selected = self.is_selected_by(image, mirror, group);
        let is_lost = image.is_gone_at_source(topic_id) || !topic.policy.may_follow_source;
        (is_selected && !is_lost).then(|| mirror.clone())
    }

    fn selections(&self, image: &Arc<MetadataImage>) -> Arc<Selections> {
        let cached = self.selections.load();
        if std::ptr::eq(cached.0.as_ptr(), Arc::as_ptr(image)) {
            return Arc::clone(&cached.1);
        }

        let selections: Selections = image
            .mirror_names()
            .filter(|mirror| self.is_guarded(image, mirror))
            .filter_map(|mirror| image.group_patterns(&mirror).map(|groups| (mirror, groups)))
            .collect();
        let selections = Arc::new(selections);
        self.selections.store(Arc::new((Arc::downgrade(image), Arc::clone(&selections))));
        selections
    }

    /// The last ruling for a group in a mirror's topics since its last move, and when it was made.
    pub(crate) fn last_ruling(
        &self,
        image: &MetadataImage,
        group: &str,
        mirror: &MirrorName,
    ) -> Option<(TimestampMs, Judgement)> {
        let last = self.rulings.lock().0.get(&(group.to_owned(), mirror.clone())).copied();
        let (time, (judgement, move_number)) = last?;
        (move_number == image.group_move(mirror, group).number).then_some((time, judgement))
    }

    /// If this node has just found that the group belongs here, or that the source lacks it, the
    /// number of the group's last move.
    pub(crate) fn own_claim(
        &self,
        image: &MetadataImage,
        group: &str,
        mirror: &MirrorName,
        now: TimestampMs,
    ) -> Option<i32> {
        let (time, judgement) = self.last_ruling(image, group, mirror)?;
        (judgement.is_claim && now.0 - time.0 < CLAIM_MS)
            .then(|| image.group_move(mirror, group).number)
    }

    /// Whether this node or another has just found that.
    pub(crate) fn may_claim(
        &self,
        image: &MetadataImage,
        group: &str,
        mirror: &MirrorName,
        now: TimestampMs,
    ) -> bool {
        if self.own_claim(image, group, mirror, now).is_some() {
            return true;
        }
        let key = (group.to_owned(), mirror.clone());
        self.relayed_claims.lock().0.get(&key).is_some_and(|&(time, move_number)| {
            now.0 - time.0 < CLAIM_MS && move_number == image.group_move(mirror, group).number
        })
    }

    /// Remembers another node's [`CopiedGroups::own_claim`].
    pub(crate) fn record_relayed_claim(
        &self,
        group: &str,
        mirror: &MirrorName,
        move_number: i32,
        now: TimestampMs,
    ) {
        if group.len() <= ID_BYTES_MAX {
            self.relayed_claims.lock().insert(
                (group.to_owned(), mirror.clone()),
                now,
                move_number,
            );
        }
    }

    pub(crate) fn record_ruling(
        &self,
        image: &MetadataImage,
        group: &str,
        mirror: &MirrorName,
        judgement: Judgement,
        now: TimestampMs,
    ) {
        if group.len() > ID_BYTES_MAX {
            return;
        }

        let ruling = (judgement, image.group_move(mirror, group).number);
        self.rulings.lock().insert((group.to_owned(), mirror.clone()), now, ruling);
    }

    /// Forgets the rulings for a group, because a mirror is copying its offsets.
    pub(crate) fn forget_rulings(&self, group: &str) {
        let mut rulings = self.rulings.lock();
        let from = (group.to_owned(), MirrorName::from(""));
        let keys = rulings.0.range(from..).map(|(key, _)| key);
        let keys: Vec<_> = keys.take_while(|(id, _)| id == group).cloned().collect();
        for key in keys {
            rulings.0.remove(&key);
        }
    }

    /// Remembers that a change of a group's offset in a partition was refused.
    pub(crate) fn record_refused_group(
        &self,
        image: &MetadataImage,
        group: &str,
        id: TopicIdPartition,
        now: TimestampMs,
    ) {
        if group.len() <= ID_BYTES_MAX {
            self.refused_groups.lock().insert(group.to_owned(), now, (id, last_stop(image, id)));
        }
    }

    /// Whether this node has recently refused a change of the group's offsets, with no stop since.
    pub(crate) fn was_refused(
        &self,
        image: &MetadataImage,
        group: &str,
        now: TimestampMs,
    ) -> bool {
        let refused = self.refused_groups.lock();
        refused.0.get(group).is_some_and(|&(time, (id, stopped_at))| {
            now.0 - time.0 < REFUSAL_REPORTED_MS && last_stop(image, id) == stopped_at
        })
    }

    /// A new number for [`ConsumerId::Connection`].
    pub(crate) fn next_connection_number(&self) -> u64 {
        self.connection_count.fetch_add(1, Ordering::Relaxed)
    }

    /// Remembers that a consumer got a final refusal in these topics.
    pub(crate) fn record_refusal(
        &self,
        group: &str,
        consumer: &ConsumerId,
        mut topics: BTreeSet<TopicId>,
        now: TimestampMs,
    ) {
        if is_too_long(group, consumer) {
            return;
        }

        let key = (group.to_owned(), consumer.clone());
        let mut consumers = self.refused_consumers.lock();
        if let Some((_, earlier)) = consumers.0.remove(&key) {
            topics.extend(earlier);
        }
        consumers.insert(key, now, topics);
    }

    /// Notes that a group coordinator serves from `now` on, until the result is dropped.
    pub(crate) fn note_coordinator(
        &self,
        shard: PartitionIndex,
        now: TimestampMs,
    ) -> Arc<TimestampMs> {
        let since = Arc::new(now);
        self.coordinator_starts.lock().insert(shard, Arc::downgrade(&since));
        since
    }

    /// Since when a group coordinator serves on this node, if it does.
    pub(crate) fn coordinates_since(&self, shard: PartitionIndex) -> Option<TimestampMs> {
        let since = self.coordinator_starts.lock().get(&shard)?.upgrade()?;
        Some(*since)
    }

    /// Remembers why a consumer could not join, or with `None`, that it has joined.
    pub(crate) fn record_join(
        &self,
        group: &str,
        consumer: &ConsumerId,
        objection: Option<JoinObjection>,
        now: TimestampMs,
    ) {
        let key = (group.to_owned(), consumer.clone());
        let mut objections = self.join_objections.lock();
        objections.0.remove(&key);
        if let Some(objection) = objection.filter(|_| !is_too_long(group, consumer)) {
            objections.insert(key, now, objection);
        }
    }

    /// Why and when a consumer could not join, unless the group has moved since. That outlasts a
    /// stop, and the deletion of the mirror.
    pub(crate) fn join_objection(
        &self,
        image: &Arc<MetadataImage>,
        group: &str,
        consumer: &ConsumerId,
    ) -> Option<(TimestampMs, JoinObjection)> {
        let key = (group.to_owned(), consumer.clone());
        let (time, objection) = self.join_objections.lock().0.get(&key).cloned()?;
        let applies = self.still_applies(image, group, &objection.mirror, objection.move_number);
        applies.then_some((time, objection))
    }

    /// Whether the group has not moved since an objection under this number of its last move.
    pub(crate) fn still_applies(
        &self,
        image: &Arc<MetadataImage>,
        group: &str,
        mirror: &MirrorName,
        move_number: i32,
    ) -> bool {
        !image.mirror_exists(mirror)
            || (self.is_selected_by(image, mirror, group)
                && image.group_move(mirror, group).number == move_number)
    }

    pub(crate) fn has_join_objections(&self) -> bool {
        !self.join_objections.lock().0.is_empty()
    }

    /// Forgets that a consumer was refused in some topics.
    pub(crate) fn forget_refusals(
        &self,
        group: &str,
        consumer: &ConsumerId,
        is_forgotten: impl Fn(TopicId) -> bool,
    ) {
        let key = (group.to_owned(), consumer.clone());
        if let Some((_, topics)) = self.refused_consumers.lock().0.get_mut(&key) {
            topics.retain(|id| !is_forgotten(*id));
        }
    }

    /// Whether this node has a record of the consumer's refusals, even if none of them is left.
    pub(crate) fn knows(&self, group: &str, consumer: &ConsumerId) -> bool {
        self.refused_consumers.lock().0.contains_key(&(group.to_owned(), consumer.clone()))
    }

    /// The topics in which a consumer got a final refusal.
    pub(crate) fn refused_topics(&self, group: &str, consumer: &ConsumerId) -> BTreeSet<TopicId> {
        let key = (group.to_owned(), consumer.clone());
        let consumers = self.refused_consumers.lock();
        consumers.0.get(&key).map(|(_, topics)| topics.clone()).unwrap_or_default()
    }
}

fn is_too_long(group: &str, consumer: &ConsumerId) -> bool {
    let member_bytes = match consumer {
        ConsumerId::Member(member) => member.len(),
        ConsumerId::Connection(_) => 0,
    };
    group.len() + member_bytes > ID_BYTES_MAX
}

fn last_stop(image: &MetadataImage, id: TopicIdPartition) -> Option<TimestampMs> {
    image.topics.partition(id).map(|partition| partition.history.stopped_at)
}
