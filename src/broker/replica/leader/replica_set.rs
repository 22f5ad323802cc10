//! The leader's view of its followers: which are in sync, how far the high watermark may rise, and
//! which lag behind.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{BrokerEpoch, NodeId, Offset, TimestampMs};

use crate::handles::Session;

/// One follower's progress, as the leader sees it.
#[derive(Debug)]
struct FollowerProgress<S> {
    /// The follower's log end; `None` until it has fetched in this leader epoch, and again after
    /// the leader's log was truncated below it.
    log_end: Option<Offset>,
    /// The follower's first offset, once it has fetched in this leader epoch.
    log_start: Option<Offset>,
    /// When it last had everything that the leader had at its previous fetch.
    caught_up_at: TimestampMs,
    /// The broker epoch of its last fetch; the controller checks it.
    broker_epoch: BrokerEpoch,
    last_fetch_at: TimestampMs,
    last_fetch_leader_end: Offset,
    /// The number of consecutive fetches, since the last ISR change, that reached the leader's
    /// previous end.
    kept_up: u8,
    /// `None` until it has fetched.
    session: Option<S>,
}

/// The replicas of a partition as its leader sees them.
#[derive(Debug)]
pub(crate) struct ReplicaSet<S> {
    me: NodeId,
    followers: BTreeMap<NodeId, FollowerProgress<S>>,
    /// The ISR the controller has committed.
    isr: BTreeSet<NodeId>,
    /// The requested ISR, until the controller responds. Until then the high watermark waits for
    /// the members of both ISRs: a wider set is always safe.
    requested: Option<BTreeSet<NodeId>>,
    /// The leader's log end when it was last checked.
    leader_end: Offset,
}

impl<S: Session> ReplicaSet<S> {
    /// The replicas from the image, at the start of a leadership.
    pub fn new(
        me: NodeId,
        replicas: impl IntoIterator<Item = NodeId>,
        isr: BTreeSet<NodeId>,
        now: TimestampMs,
    ) -> Self {
        let followers = replicas
            .into_iter()
            .filter(|id| *id != me)
            .map(|id| (id, FollowerProgress::unknown(now)))
            .collect();
        ReplicaSet { me, followers, isr, requested: None, leader_end: Offset::NONE }
    }

    /// Applies what the controller committed. Keeps the progress of replicas that stay.
    pub fn on_committed(
        &mut self,
        replicas: impl IntoIterator<Item = NodeId>,
        isr: BTreeSet<NodeId>,
        now: TimestampMs,
    ) {
        let mut followers = BTreeMap::new();
        for id in replicas.into_iter().filter(|id| *id != self.me) {
            let mut progress =
                self.followers.remove(&id).unwrap_or_else(|| FollowerProgress::unknown(now));
            progress.kept_up = 0;
            followers.insert(id, progress);
        }
        self.followers = followers;
        self.isr = isr;
        self.requested = None;
    }

    /// Records where the leader's log ends. Call this before any other method.
    ///
    /// A follower that had everything until now was caught up when its broker last fetched
    /// anything, even if that fetch did not mention this partition.
    pub fn on_leader_end(&mut self, leader_end: Offset) {
        let before = std::mem::replace(&mut self.leader_end, leader_end);
        if before == leader_end {
            return;
        }
        for progress in self.followers.values_mut() {
            if progress.log_end == Some(before)
                && let Some(last_contact) = progress.session.as_ref().and_then(S::last_contact)
            {
                progress.caught_up_at = last_contact;
            }
        }
    }

    /// Records a follower's fetch at `log_end`. Returns false if it is not a replica of this
    /// partition, or if a later incarnation of its broker has fetched already: a waiting fetch of
    /// an earlier one may be processed again. Also returns false if a stream reports a lower
    /// offset than is known. That report is stale: only a Fetch may lower a position.
    pub fn on_fetch(
        &mut self,
        follower: NodeId,
        broker_epoch: BrokerEpoch,
        log_end: Offset,
        session: S,
        now: TimestampMs,
    ) -> bool {
        let leader_end = self.leader_end;
        let Some(progress) = self.followers.get_mut(&follower) else {
            return false;
        };
        if (BrokerEpoch(0) <= broker_epoch && broker_epoch < progress.broker_epoch)
            || (session.is_stream() && Some(log_end) < progress.log_end)
        {
            return false;
        }

        // As in Kafka: caught up now if it has everything, else caught up at its previous fetch if
        // it has everything that the leader had then.
        if log_end >= leader_end {
            progress.caught_up_at = now;
        } else if log_end >= progress.last_fetch_leader_end {
            progress.caught_up_at = progress.caught_up_at.max(progress.last_fetch_at);
        }

        let keeps_up =
            log_end >= progress.last_fetch_leader_end && broker_epoch == progress.broker_epoch;
        progress.kept_up = if keeps_up { progress.kept_up.saturating_add(1) } else { 0 };

        progress.log_end = Some(log_end);
        progress.broker_epoch = broker_epoch;
        progress.last_fetch_at = now;
        progress.last_fetch_leader_end = leader_end;
        progress.session = Some(session);
        true
    }

    /// Records where a follower's log starts.
    pub fn on_log_start(&mut self, follower: NodeId, log_start: Offset) {
        if let Some(progress) = self.followers.get_mut(&follower) {
            progress.log_start = Some(log_start);
        }
    }

    /// The lowest log start of the leader and its live followers; `None` until each has reported
    /// its own.
    pub fn low_watermark(
        &self,
        leader_start: Offset,
        is_live: impl Fn(NodeId) -> bool,
    ) -> Option<Offset> {
        let live = self.followers.iter().filter(|(id, _)| is_live(**id));
        live.map(|(_, progress)| progress.log_start)
            .try_fold(leader_start, |low, start| Some(low.min(start?)))
    }

    /// Forgets everything about the followers that are not in sync, until they fetch again.
    pub fn forget_outside_isr(&mut self, now: TimestampMs) {
        let outside = self.followers.iter_mut().filter(|(id, _)| !self.isr.contains(id));
        for (_, progress) in outside {
            *progress = FollowerProgress::unknown(now);
        }
    }

    /// Forgets the log ends of followers that were above `log_end`.
    pub fn forget_ends_above(&mut self, log_end: Offset) {
        for progress in self.followers.values_mut() {
            progress.log_end = progress.log_end.filter(|end| *end <= log_end);
        }
    }

    /// Forgets the log ends of all followers, whose time to catch up begins `now`.
    pub fn forget_ends(&mut self, now: TimestampMs) {
        for progress in self.followers.values_mut() {
            *progress = FollowerProgress {
                broker_epoch: progress.broker_epoch,
                ..FollowerProgress::unknown(now)
            };
        }
    }

    /// Whether a replica is in the committed or the requested ISR, whose union Kafka calls the
    /// maximal ISR. The high watermark waits for all of these.
    fn is_in_maximal_isr(&self, id: NodeId) -> bool {
        self.isr.contains(&id)
            || self.requested.as_ref().is_some_and(|requested| requested.contains(&id))
    }

    /// The lowest log end in the maximal ISR. `None` until each member has
    /// reported its log end.
    pub fn replicated_end(&self) -> Option<Offset> {
        let mut end = self.leader_end;
        for (id, progress) in &self.followers {
            if self.is_in_maximal_isr(*id) {
                end = end.min(progress.log_end?);
            }
        }
        Some(end)
    }

    /// Whether every follower in the current or the requested ISR has reported a log end of at
    /// most `end`.
    pub fn all_end_at_or_below(&self, end: Offset) -> bool {
        self.followers.iter().all(|(id, progress)| {
            !self.is_in_maximal_isr(*id) || progress.log_end.is_some_and(|held| held <= end)
        })
    }

    /// Whether `follower` may join the ISR: it has everything up to the high watermark and to the
    /// start of this leader's epoch, and nothing that is deleted here.
    pub fn may_join(
        &self,
        follower: NodeId,
        log_start: Offset,
        high_watermark: Offset,
        epoch_start: Offset,
    ) -> bool {
        self.requested.is_none()
            && !self.isr.contains(&follower)
            && self.followers.get(&follower).is_some_and(|progress| {
                progress.log_end.is_some_and(|end| end >= high_watermark && end >= epoch_start)
                    && progress.log_start.is_none_or(|start| start >= log_start)
            })
    }

    /// The followers that are not in sync.
    pub fn outside_isr(&self) -> impl Iterator<Item = NodeId> {
        self.followers.keys().copied().filter(|follower| !self.isr.contains(follower))
    }

    /// Whether a follower outside the ISR has the leader's whole log, or keeps up with it. One
    /// fetch does not prove the latter, because the fetch before it may predate an outage.
    pub fn is_near_end(&self, follower: NodeId) -> bool {
        let progress = self.followers.get(&follower);
        progress.is_some_and(|progress| {
            progress.log_end == Some(self.leader_end) || progress.kept_up >= 2
        })
    }

    /// Where a follower's log ends, if it has fetched in this leader epoch.
    pub fn log_end(&self, follower: NodeId) -> Option<Offset> {
        self.followers.get(&follower)?.log_end
    }

    /// Whether a follower's fetch session still has this partition.
    pub fn is_in_session(&self, follower: NodeId) -> bool {
        self.followers.get(&follower).is_some_and(|progress| progress.last_fetch().is_some())
    }

    /// Whether a follower fetches: its session still has this partition, and was used within
    /// `lag_max_ms`.
    pub fn is_fetching(&self, follower: NodeId, now: TimestampMs, lag_max_ms: i64) -> bool {
        let last_fetch = self.followers.get(&follower).and_then(|progress| progress.last_fetch());
        last_fetch.is_some_and(|fetched_at| now.0 - fetched_at.0 <= lag_max_ms)
    }

    /// Whether a member of the ISR is behind, or has not reported its log end.
    pub fn is_any_behind(&self) -> bool {
        self.followers.iter().any(|(id, progress)| {
            progress.log_end != Some(self.leader_end) && self.isr.contains(id)
        })
    }

    /// The members of the ISR that have not been caught up for `lag_max_ms`.
    pub fn lagging(&self, now: TimestampMs, lag_max_ms: i64) -> BTreeSet<NodeId> {
        if self.requested.is_some() {
            return BTreeSet::new();
        }
        self.followers
            .iter()
            .filter(|(id, progress)| {
                self.isr.contains(id)
                    && progress.log_end != Some(self.leader_end)
                    && now.0 - progress.caught_up_at.0 > lag_max_ms
            })
            .map(|(id, _)| *id)
            .collect()
    }

    /// The members of the ISR that are known to lack records, unless a change is under way.
    pub fn members_behind(&self) -> impl Iterator<Item = NodeId> {
        self.isr.iter().copied().filter(move |id| {
            let log_end = self.followers.get(id).and_then(|progress| progress.log_end);
            self.requested.is_none() && log_end.is_some_and(|end| end < self.leader_end)
        })
    }

    /// The broker epoch to send with an ISR: the controller refuses outdated members.
    pub fn broker_epoch(&self, follower: NodeId) -> BrokerEpoch {
        self.followers.get(&follower).map_or(BrokerEpoch(-1), |progress| progress.broker_epoch)
    }

    /// Records that this ISR was requested.
    pub fn set_requested(&mut self, isr: BTreeSet<NodeId>) {
        self.requested = Some(isr);
    }

    /// The change was refused: another may be requested.
    pub fn clear_requested(&mut self) {
        self.requested = None;
    }

    pub fn is_follower(&self, id: NodeId) -> bool {
        self.followers.contains_key(&id)
    }

    pub fn contains(&self, id: NodeId) -> bool {
        id == self.me || self.is_follower(id)
    }

    /// The committed ISR.
    pub fn isr(&self) -> &BTreeSet<NodeId> {
        &self.isr
    }

    /// The requested ISR, if it is neither committed nor refused.
    pub fn requested(&self) -> Option<&BTreeSet<NodeId>> {
        self.requested.as_ref()
    }
}

impl<S: Session> FollowerProgress<S> {
    fn last_fetch(&self) -> Option<TimestampMs> {
        self.session.as_ref()?.last_fetch()
    }

    fn unknown(now: TimestampMs) -> Self {
        FollowerProgress {
            log_end: None,
            log_start: None,
            caught_up_at: now,
            kept_up: 0,
            broker_epoch: BrokerEpoch(-1),
            last_fetch_at: now,
            last_fetch_leader_end: Offset(i64::MAX),
            session: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node::TestSession;

    type ReplicaSet = super::ReplicaSet<TestSession>;

    const ME: NodeId = NodeId(1);
    const A: NodeId = NodeId(2);
    const B: NodeId = NodeId(3);
    const EPOCH: BrokerEpoch = BrokerEpoch(9);

    fn set(isr: &[NodeId]) -> ReplicaSet {
        let isr = isr.iter().copied().collect();
        let mut replicas = ReplicaSet::new(ME, [ME, A, B], isr, TimestampMs(0));
        replicas.on_leader_end(Offset(10));
        replicas
    }

    fn fetch(replicas: &mut ReplicaSet, follower: NodeId, log_end: i64, now: i64) {
        let session = TestSession::default();
        assert!(replicas.on_fetch(follower, EPOCH, Offset(log_end), session, TimestampMs(now)));
    }

    #[test]
    fn a_forgotten_follower_joins_only_after_another_fetch() {
        let mut replicas = set(&[ME, A]);
        let may_join =
            |replicas: &ReplicaSet| replicas.may_join(B, Offset(0), Offset(10), Offset(10));
        fetch(&mut replicas, A, 10, 1);
        fetch(&mut replicas, B, 10, 1);
        replicas.forget_outside_isr(TimestampMs(2));
        assert!(!may_join(&replicas));
        assert_eq!(replicas.replicated_end(), Some(Offset(10)));
        fetch(&mut replicas, B, 10, 3);
        assert!(may_join(&replicas));
    }

    #[test]
    fn nothing_is_committed_before_every_member_reported_its_end() {
        let mut replicas = set(&[ME, A, B]);
        assert_eq!(replicas.replicated_end(), None);
        fetch(&mut replicas, A, 7, 1);
        assert_eq!(replicas.replicated_end(), None);
        fetch(&mut replicas, B, 5, 1);
        assert_eq!(replicas.replicated_end(), Some(Offset(5)));
    }

    #[test]
    fn follower_outside_the_isr_does_not_hold_back_the_high_watermark() {
        let mut replicas = set(&[ME, A]);
        fetch(&mut replicas, A, 10, 1);
        fetch(&mut replicas, B, 2, 1);
        assert_eq!(replicas.replicated_end(), Some(Offset(10)));
    }

    #[test]
    fn pending_isr_addition_holds_back_the_high_watermark() {
        let mut replicas = set(&[ME, A]);
        fetch(&mut replicas, A, 10, 1);
        fetch(&mut replicas, B, 8, 1);
        assert!(replicas.may_join(B, Offset(0), Offset(8), Offset(0)));
        replicas.set_requested([ME, A, B].into());
        assert_eq!(replicas.replicated_end(), Some(Offset(8)));
        assert!(!replicas.may_join(B, Offset(0), Offset(8), Offset(0)), "one change at a time");
    }

    #[test]
    fn pending_isr_removal_holds_back_the_high_watermark() {
        let mut replicas = set(&[ME, A, B]);
        fetch(&mut replicas, A, 10, 1);
        fetch(&mut replicas, B, 3, 1);
        replicas.set_requested([ME, A].into());
        assert_eq!(replicas.replicated_end(), Some(Offset(3)));
        replicas.on_committed([ME, A, B], [ME, A].into(), TimestampMs(2));
        assert_eq!(replicas.replicated_end(), Some(Offset(10)));
    }

    #[test]
    fn lag_is_measured_from_the_last_time_caught_up() {
        let mut replicas = set(&[ME, A, B]);
        fetch(&mut replicas, A, 10, 900);
        fetch(&mut replicas, B, 4, 900);
        assert_eq!(replicas.lagging(TimestampMs(1_200), 1_000), [B].into());
        assert_eq!(replicas.lagging(TimestampMs(900), 1_000), BTreeSet::new());
    }

    #[test]
    fn an_earlier_incarnation_of_a_follower_is_ignored() {
        let mut replicas = set(&[ME, A]);
        fetch(&mut replicas, A, 7, 1);
        let earlier = BrokerEpoch(EPOCH.0 - 1);
        let session = TestSession::default();
        assert!(!replicas.on_fetch(A, earlier, Offset(10), session, TimestampMs(2)));
        assert_eq!(replicas.replicated_end(), Some(Offset(7)));
    }

    #[test]
    fn a_follower_one_fetch_behind_is_caught_up_at_its_previous_fetch() {
        let mut replicas = set(&[ME, A]);
        fetch(&mut replicas, A, 4, 500);
        replicas.on_leader_end(Offset(20));
        fetch(&mut replicas, A, 10, 1_000);
        assert_eq!(replicas.followers[&A].caught_up_at, TimestampMs(500));
    }

    #[test]
    fn a_follower_of_an_idle_partition_is_caught_up_while_its_broker_fetches_others() {
        let mut replicas = set(&[ME, A, B]);
        let [fetching, silent] = [TestSession::default(), TestSession::default()];
        for (follower, session) in [(A, &fetching), (B, &silent)] {
            session.last_fetch.set(Some(TimestampMs(1)));
            replicas.on_fetch(follower, EPOCH, Offset(10), session.clone(), TimestampMs(1));
        }
        fetching.last_fetch.set(Some(TimestampMs(60_000)));
        assert_eq!(
            replicas.lagging(TimestampMs(60_100), 1_000),
            BTreeSet::new(),
            "nothing to copy"
        );
        assert!(!replicas.is_any_behind());
        replicas.on_leader_end(Offset(11));
        assert!(replicas.is_any_behind());
        assert_eq!(replicas.lagging(TimestampMs(60_100), 1_000), [B].into());
        assert_eq!(replicas.lagging(TimestampMs(61_100), 1_000), [A, B].into());
    }

    #[test]
    fn a_session_that_removed_the_partition_says_nothing_about_it() {
        let mut replicas = set(&[ME, A]);
        let session = TestSession::default();
        session.last_fetch.set(Some(TimestampMs(0)));
        replicas.on_fetch(A, EPOCH, Offset(10), session.clone(), TimestampMs(0));
        assert!(replicas.is_fetching(A, TimestampMs(1_000), 1_000));
        assert!(!replicas.is_fetching(A, TimestampMs(1_001), 1_000), "it has stopped fetching");
        session.last_fetch.set(None);
        replicas.on_leader_end(Offset(11));
        assert!(!replicas.is_fetching(A, TimestampMs(60_000), 1_000));
        assert_eq!(replicas.lagging(TimestampMs(60_100), 1_000), [A].into());
    }

    /// A leader whose log ends at 10, with one follower in the ISR.
    fn leader_at_ten() -> (ReplicaSet, NodeId) {
        let me = NodeId(1);
        let follower = NodeId(2);
        let mut set = ReplicaSet::new(me, [me, follower], [me, follower].into(), TimestampMs(0));
        set.on_leader_end(Offset(10));
        (set, follower)
    }

    #[test]
    fn only_a_fetch_lowers_the_position_of_a_follower() {
        let (mut set, follower) = leader_at_ten();
        let stream = TestSession { is_stream: true, ..TestSession::default() };
        let fetch = TestSession::default();
        let mut report = |session: &TestSession, end| {
            set.on_fetch(follower, BrokerEpoch(1), Offset(end), session.clone(), TimestampMs(0));
            set.replicated_end().unwrap().0
        };
        let ends = [(&stream, 5), (&fetch, 10), (&stream, 5), (&fetch, 5)];
        assert_eq!(ends.map(|(session, end)| report(session, end)), [5, 10, 10, 5]);
    }
}
