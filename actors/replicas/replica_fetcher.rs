//! Copies from one leader broker to this node's followers. It holds no log itself.
//!
//! A partition begins in the fetch session, which has one request in flight. The next request is
//! sent once every append from the previous one has finished. An in-sync partition then moves on
//! to the replication stream (`streaming.rs`), and returns to the session after any disturbance.
//!
//! A partition's position is read from its view on assignment and after each of its appends, and
//! every position after a failed request. So a restarted partition or a lost response needs no
//! repair here. A partition is assigned only while its actor runs. Partitions that do not move
//! cost nothing.
//!
//! While this node was away, the leader's log may have been replaced by a mirror's source, whose
//! epochs can have the same numbers. So a partition's first fetch requests the last records that
//! both logs have, too, and the log is truncated if they differ.
//!
//! A request may wait at the leader. If the assignments change meanwhile, a second, empty request
//! makes the leader respond to the first at once, so that the session can continue.

mod response;
mod stream_task;
mod streaming;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use imbl::OrdMap;
use net::BoxFuture;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, TopicIdPartition};
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::ReplicaState;
use ractor::ActorRef;
use raft::MetadataImage;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::follower_throttle::{self, FollowerThrottle};
use super::recopy::FollowerCopy;
use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::host::fetcher_number::FetcherNumber;
use crate::host::leader_client;
use crate::partition::{PartitionShared, RunningPartitions, same_epochs};
use crate::replicas::fetch_session::{FetchLimits, FetchPosition, FetchSession};
use crate::runtime::clock::millis;
use crate::runtime::retries::Retries;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};
use response::apply;
pub(super) use response::compaction_reach;
use streaming::{StreamEvent, Streaming};

/// Pauses after a partition's errors. Most errors go away within milliseconds: the leader's node
/// just learned of the partition a little later.
const PARTITION_RETRIES: Retries = Retries::doubling_ms(5, 100);

/// A partition's pause while the records of each response are discarded, because the disk is full
/// or they do not fit. It keeps fetching to learn of deletions and repairs.
const DISCARDING_PAUSE: Duration = Duration::from_secs(3);

/// The pause after a first failed request; it doubles up to `replica.fetch.backoff.ms`.
const LINK_BACKOFF_MIN_MS: i64 = 20;

/// How long a partition may take to append; after that, the round continues without it.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Messages to a fetcher.
#[derive(Debug)]
pub enum ReplicaFetcherMsg {
    /// Copy this partition, in this leader epoch.
    Assign(TopicIdPartition, LeaderEpoch, Arc<PartitionShared>),
    /// Stop copying this partition.
    Unassign(TopicIdPartition),
    /// A response has arrived and its appends are done.
    RoundDone(RoundOutcome),
    /// The wait after a failed request is over.
    BackoffTimeout,
    /// The end of a partition's log is known. After an error there, it is looked up again.
    Located(TopicIdPartition, LeaderEpoch, Result<(), Error>),
    /// A partition's wait after an error is over.
    PartitionBackoffTimeout(TopicIdPartition, LeaderEpoch),
    /// Partitions that the throttle holds back may be able to continue.
    ThrottleChanged,
    /// Something has happened on the replication stream with this number.
    Stream(u64, StreamEvent),
}

/// How one request went.
#[derive(Debug)]
pub enum RoundOutcome {
    /// The leader responded.
    Responded {
        /// The session to continue.
        session_id: i32,
        /// The result for each partition in the response; one that failed needs a pause.
        applied: Vec<(TopicIdPartition, Result<Applied, Error>)>,
    },
    /// The session is unknown to the leader, or the whole request was refused.
    Refused(ErrorCode),
    /// No response.
    LinkFailed(String),
}

/// The effect of a response on one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// There were no records.
    Nothing,
    /// This log goes on from what both logs have.
    Continued,
    /// This log was truncated, and has to be compared again.
    Truncated,
}

/// A fetcher's start arguments.
#[derive(Debug, Clone)]
pub struct ReplicaFetcherArgs {
    pub host: Arc<Host>,
    /// The partitions that run here.
    pub partitions: RunningPartitions,
    /// The broker it copies from.
    pub leader: NodeId,
    /// Which of the fetchers for that broker it is.
    pub number: FetcherNumber,
}

/// The actor; everything mutable is in [`ReplicaFetcherState`].
pub type ReplicaFetcher = WorkerActor<ReplicaFetcherState>;

/// A cheap handle to a fetcher.
#[derive(Debug, Clone)]
pub struct ReplicaFetcherHandle {
    actor: ActorRef<ReplicaFetcherMsg>,
}

impl ReplicaFetcherHandle {
    /// A handle to `actor`.
    pub fn new(actor: ActorRef<ReplicaFetcherMsg>) -> ReplicaFetcherHandle {
        ReplicaFetcherHandle { actor }
    }

    /// Assigns a partition, or a new leader epoch of one it already has.
    pub fn assign(&self, id: TopicIdPartition, epoch: LeaderEpoch, shared: Arc<PartitionShared>) {
        self.send(ReplicaFetcherMsg::Assign(id, epoch, shared));
    }

    /// Removes a partition.
    pub fn unassign(&self, id: TopicIdPartition) {
        self.send(ReplicaFetcherMsg::Unassign(id));
    }

    fn send(&self, message: ReplicaFetcherMsg) {
        if self.actor.cast(message).is_err() {
            tracing::debug!("the fetcher is restarting and will get its assignments again");
        }
    }
}

/// The state of one incarnation of the fetcher.
#[derive(Debug)]
pub struct ReplicaFetcherState {
    host: Arc<Host>,
    partitions: RunningPartitions,
    leader: NodeId,
    number: FetcherNumber,
    myself: ActorRef<ReplicaFetcherMsg>,
    tasks: Tasks<ReplicaFetcherMsg>,
    session: FetchSession,
    /// The registration under which the session was opened.
    broker_epoch: BrokerEpoch,
    /// Cheap to clone: each round has a snapshot of its own.
    followers: OrdMap<TopicIdPartition, Follower>,
    /// Partitions assigned since the last request, which may have been for another log.
    newly_assigned: BTreeSet<TopicIdPartition>,
    throttle: FollowerThrottle,
    round: Round,
    retries: Retries,
    streaming: Streaming,
}

#[derive(Debug, Clone)]
struct Follower {
    leader_epoch: LeaderEpoch,
    shared: Arc<PartitionShared>,
    /// Where the next request fetches from.
    log_end: Offset,
    /// Whether the last records are known to be the leader's.
    is_compared: bool,
    retries: Retries,
    /// The partition stays in the session until then, because its streaming has ended.
    streams_from: Option<Instant>,
}

#[derive(Debug)]
enum Round {
    /// Nothing to fetch.
    Idle,
    /// A request is in flight; the notifier ends its wait at the leader.
    Running { changed: Arc<Notify>, _task: AbortOnDrop },
    /// Waiting after a failed request.
    BackingOff,
}

impl Worker for ReplicaFetcherState {
    type Msg = ReplicaFetcherMsg;
    type Args = ReplicaFetcherArgs;

    async fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let longest_pause_ms = millis(args.host.config.replica_fetch.backoff);
        Ok(ReplicaFetcherState {
            host: args.host,
            partitions: args.partitions,
            leader: args.leader,
            number: args.number,
            myself,
            tasks,
            session: FetchSession::default(),
            broker_epoch: BrokerEpoch::NONE,
            followers: OrdMap::new(),
            newly_assigned: BTreeSet::new(),
            throttle: FollowerThrottle::default(),
            round: Round::Idle,
            retries: Retries::doubling_ms(LINK_BACKOFF_MIN_MS, longest_pause_ms),
            streaming: Streaming::default(),
        })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        match message {
            ReplicaFetcherMsg::Assign(id, leader_epoch, shared) => {
                self.on_assign(id, leader_epoch, shared);
            }
            ReplicaFetcherMsg::Unassign(id) => self.on_unassign(id),
            ReplicaFetcherMsg::RoundDone(outcome) => self.on_round_done(outcome),
            ReplicaFetcherMsg::BackoffTimeout => self.on_backoff_timeout(),
            ReplicaFetcherMsg::Located(id, leader_epoch, position) => {
                self.on_located(id, leader_epoch, position);
            }
            ReplicaFetcherMsg::PartitionBackoffTimeout(id, leader_epoch) => {
                self.on_partition_backoff_timeout(id, leader_epoch);
            }
            ReplicaFetcherMsg::ThrottleChanged => {
                self.throttle.on_woken();
                self.wake();
            }
            ReplicaFetcherMsg::Stream(stream, event) => self.on_stream_event(stream, event),
        }
        Ok(())
    }
}

impl ReplicaFetcherState {
    fn on_assign(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        shared: Arc<PartitionShared>,
    ) {
        let known = self.followers.get(&id).is_some_and(|f| f.leader_epoch == leader_epoch);
        if !known {
            let log_end = Offset::NONE;
            let follower = Follower {
                leader_epoch,
                shared,
                log_end,
                is_compared: false,
                retries: PARTITION_RETRIES,
                streams_from: None,
            };
            self.followers.insert(id, follower);
            self.newly_assigned.insert(id);
            self.throttle.on_assignment();
            self.locate(id);
        }
    }

    /// Looks up where a partition's log ends, once its earlier changes are done: a truncation for
    /// the previous leader may still be queued, and a compacted log may have to be copied again.
    /// The partition is not fetched until then.
    fn locate(&mut self, id: TopicIdPartition) {
        let Some(leader_epoch) = self.followers.get(&id).map(|follower| follower.leader_epoch)
        else {
            return;
        };
        self.stop_copying(id);
        let partition = self.partitions.get(&id);
        let host = Arc::clone(&self.host);
        let leader = (self.leader, leader_epoch);
        let position = async move {
            let partition = partition.ok_or(Error::NoReply { what: "the follower" })?;
            partition.position(APPEND_TIMEOUT).await?;
            FollowerCopy { host: &host, partition: &partition, leader }.run_if_due().await
        };
        self.tasks
            .spawn(position.map(move |found| ReplicaFetcherMsg::Located(id, leader_epoch, found)));
    }

    fn on_located(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        position: Result<(), Error>,
    ) {
        if self.followers.get(&id).is_none_or(|f| f.leader_epoch != leader_epoch) {
            return;
        }
        match position {
            Ok(()) => {
                // After two lookups, the first one's result may have led to streaming by now.
                self.streaming.remove(id);
                self.update_position(id);
                self.wake();
            }
            Err(error) => self.on_failed(id, &error),
        }
    }

    /// Makes the next request continue where the partition's log ends.
    fn update_position(&mut self, id: TopicIdPartition) {
        let Some(follower) = self.followers.get_mut(&id) else {
            return;
        };
        if let Some(position) = follower.position(&self.host.image()) {
            follower.log_end = position.offset;
            self.session.set(id, position);
        }
    }

    fn on_unassign(&mut self, id: TopicIdPartition) {
        self.followers.remove(&id);
        self.throttle.on_assignment();
        self.stop_copying(id);
        if self.followers.is_empty() {
            self.streaming.close();
        }
    }

    fn stop_copying(&mut self, id: TopicIdPartition) {
        self.session.remove(id);
        self.streaming.remove(id);
    }

    /// Starts a round, or ends the wait of the current one so that the next includes the change.
    fn wake(&mut self) {
        match &self.round {
            Round::Idle => self.start_round(),
            Round::Running { changed, .. } => changed.notify_one(),
            Round::BackingOff => {}
        }
    }

    fn start_round(&mut self) {
        self.newly_assigned.clear();
        let wake = |changed: BoxFuture<'static, ()>| {
            self.tasks.spawn(changed.map(|()| ReplicaFetcherMsg::ThrottleChanged))
        };
        let followers = || self.followers.keys().copied().collect();
        self.throttle.hold_back(&self.host, followers, &mut self.session, wake);
        // A leader that still has partitions in its session assumes that they are being followed.
        if self.session.is_idle() && !self.session.must_forget() {
            self.round = Round::Idle;
            return;
        }
        let broker_epoch = self.host.broker_epoch();
        if std::mem::replace(&mut self.broker_epoch, broker_epoch) != broker_epoch {
            // Every partition must be sent to the leader again under the new registration.
            self.session.restart();
        }
        let changed = Arc::new(Notify::new());
        let round = self.round_task(Arc::clone(&changed));
        let task = self.tasks.spawn(async move {
            let outcome = round.await;
            ReplicaFetcherMsg::RoundDone(outcome)
        });
        self.round = Round::Running { changed, _task: AbortOnDrop::new(task) };
    }

    fn limits(&self) -> FetchLimits {
        let limits = FetchLimits::from(&self.host.config.replica_fetch);
        let affordable = self.host.replica_response_bytes_max(self.number.count);
        let affordable = i32::try_from(affordable).unwrap_or(i32::MAX);
        FetchLimits { response_max_bytes: limits.response_max_bytes.min(affordable), ..limits }
    }

    fn round_task(
        &mut self,
        changed: Arc<Notify>,
    ) -> impl Future<Output = RoundOutcome> + Send + use<> {
        let limits = self.limits();
        let replica_state =
            ReplicaState { replica_id: self.host.node_id().0, replica_epoch: self.broker_epoch.0 };
        let empty = FetchRequest {
            session_epoch: -1,
            replica_state: replica_state.clone(),
            ..FetchRequest::default()
        };
        let request = FetchRequest { replica_state, ..self.session.next_request(limits) };
        let request = Request::from(self.number.mark(request));
        let link = self.host.peers.fetcher_link(self.leader, self.number.index);
        let host = Arc::clone(&self.host);
        let leader = self.leader;
        // A broker that has only handed over its partitions responds, so the session goes on.
        let leads = move |image: &MetadataImage| {
            image.cluster.broker(leader).is_none_or(|broker| !broker.fenced)
        };
        let partitions = self.partitions.clone();
        let followers = self.followers.clone();
        let wait = Duration::from_millis(u64::try_from(limits.wait_max_ms).unwrap_or(0));
        let timeout = wait + self.host.config.replica_fetch.request_timeout;
        async move {
            // A replica's next fetch ends the wait of its previous one at the leader.
            let end_wait = async {
                loop {
                    changed.notified().await;
                    drop(link.call(Request::from(empty.clone()), timeout).await);
                }
            };
            let fetch =
                leader_client::call_on(&host, link.clone(), leader, request, timeout, leads);
            let result = tokio::select! {
                biased;
                result = fetch => result,
                () = end_wait => unreachable!("it never ends"),
            };
            match result {
                Ok(Response::Fetch(response)) => {
                    follower_throttle::count(&host, &response);
                    apply(&host, leader, &partitions, &followers, response).await
                }
                Ok(other) => RoundOutcome::LinkFailed(
                    crate::host::peers::unexpected_response(&other).to_string(),
                ),
                Err(error) => RoundOutcome::LinkFailed(error.to_string()),
            }
        }
    }

    fn on_round_done(&mut self, outcome: RoundOutcome) {
        match outcome {
            RoundOutcome::Responded { session_id, applied } => {
                self.retries.reset();
                self.session.on_response(session_id);
                for (id, result) in applied {
                    self.on_applied(id, result);
                }
                self.move_to_stream();
                self.start_round();
            }
            RoundOutcome::Refused(code) => {
                tracing::debug!(leader = %self.leader, ?code, "the fetch session starts over");
                self.start_over();
            }
            RoundOutcome::LinkFailed(why) => {
                tracing::debug!(leader = %self.leader, why, "the leader does not answer");
                self.start_over();
            }
        }
    }

    fn on_applied(&mut self, id: TopicIdPartition, result: Result<Applied, Error>) {
        let is_unlocated = self.followers.get(&id).is_some_and(|f| f.log_end == Offset::NONE);
        match result {
            // The response was for an earlier assignment.
            Ok(_) if is_unlocated => {}
            Ok(applied) => {
                if let Some(follower) = self.followers.get_mut(&id) {
                    follower.retries.reset();
                    follower.is_compared = match applied {
                        Applied::Nothing => follower.is_compared,
                        Applied::Continued => !self.newly_assigned.contains(&id),
                        Applied::Truncated => false,
                    };
                }
                self.update_position(id);
                let continues =
                    applied != Applied::Truncated && !self.newly_assigned.contains(&id);
                self.streaming.set_candidate(id, continues);
            }
            Err(error) => self.on_failed(id, &error),
        }
    }

    /// Pauses a partition after an error, unless it is assigned again sooner.
    fn on_failed(&mut self, id: TopicIdPartition, error: &Error) {
        let Some(follower) = self.followers.get_mut(&id) else {
            return;
        };
        tracing::debug!(partition = %id, leader = %self.leader, %error, "fetch failed");
        let discards = error.is_disk_full()
            || matches!(
                error,
                Error::Refused(
                    ActorRefusal::MisfittingBatches(_) | ActorRefusal::SetAsideTooOften(_)
                )
            );
        let pause = if discards { DISCARDING_PAUSE } else { follower.retries.next_pause() };
        follower.is_compared = false;
        let leader_epoch = follower.leader_epoch;
        self.stop_copying(id);
        self.tasks.send_after(pause, ReplicaFetcherMsg::PartitionBackoffTimeout(id, leader_epoch));
    }

    /// Opens a new session after a failure. The leader's log may have been replaced since.
    fn start_over(&mut self) {
        let compared = self.followers.iter().filter(|(_, follower)| follower.is_compared);
        for id in compared.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(follower) = self.followers.get_mut(&id) {
                follower.is_compared = false;
            }
            self.update_position(id);
        }
        self.session.restart();
        self.streaming.clear_candidates();
        self.back_off();
    }

    fn back_off(&mut self) {
        self.round = Round::BackingOff;
        self.tasks.send_after(self.retries.next_pause(), ReplicaFetcherMsg::BackoffTimeout);
    }

    fn on_backoff_timeout(&mut self) {
        if matches!(self.round, Round::BackingOff) {
            self.start_round();
        }
    }

    fn on_partition_backoff_timeout(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch) {
        if self.followers.get(&id).is_some_and(|f| f.leader_epoch == leader_epoch) {
            self.locate(id);
        }
    }
}

impl Follower {
    fn position(&self, image: &MetadataImage) -> Option<FetchPosition> {
        let view = self.shared.view()?;
        let newest = same_epochs::newest_epoch(&view).filter(|_| !self.is_compared);
        let last_epoch = view.last_epoch();
        let mirror =
            image.logs().by_id(self.shared.topic_id).and_then(|topic| topic.mirror.as_ref());
        Some(FetchPosition {
            topic: self.shared.topic.clone(),
            leader_epoch: self.leader_epoch,
            offset: view.log_end(),
            last_fetched_epoch: last_epoch,
            log_start: view.log_start(),
            compare_from: newest.map_or(Offset::NONE, |offsets| offsets.start),
            mirror_leader_epoch: mirror
                .map_or(LeaderEpoch::NONE, |_| last_epoch.max(LeaderEpoch(0))),
        })
    }
}

#[cfg(test)]
mod tests;
