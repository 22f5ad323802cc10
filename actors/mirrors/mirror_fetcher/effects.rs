//! Runs the engine for one partition: keeps the fetch session in line with the partition's state,
//! carries out the effects, and returns the answers.

use std::sync::Arc;
use std::time::Duration;

use mirror::fetching::{
    Continuation, Effect, Event, FetchedPartition, LocalLog, Outcome, SourceLeader, State, Ticket,
};
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use storage::ReadView;
use storage::epochs::EpochStart;

use super::offset_topics::{self, AwaitedLimit};
use super::{FetcherReport, MirrorFetcherMsg, MirrorFetcherState, gap, history_check};
use crate::mirrors::source::{self, CallError};
use crate::replicas::fetch_session::FetchPosition;
use crate::runtime::tasks::AbortOnDrop;

/// Pause before retrying a partition whose log is not open yet.
const CLOSED_LOG_PAUSE: Duration = Duration::from_millis(100);

/// Timeout for looking up a log's start.
const LOG_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The end of a query or a timer of one partition.
#[derive(Debug)]
pub enum Answer {
    Compared(Continuation),
    /// A comparison has found that another broker leads the partition now.
    LeaderReplaced(SourceLeader),
    /// The first offset of the source's log, and its leader epoch.
    LogStart(EpochStart),
    QueryFailed(CallError),
    PauseOver,
    /// The copy limit may have risen.
    LimitCheck(AwaitedLimit),
}

impl MirrorFetcherState {
    /// Passes an event to the engine, and does what it says.
    pub(super) fn step(&mut self, id: TopicIdPartition, event: Event) {
        let effects = self.engine.step(id, event);
        self.follow_state(id);
        for effect in effects {
            self.carry_out(id, effect);
        }
    }

    pub(super) fn on_answer(&mut self, id: TopicIdPartition, ticket: Ticket, answer: Answer) {
        if !self.engine.awaits(id, ticket) {
            return;
        }
        let outcome = match answer {
            Answer::Compared(continuation) => Outcome::Compared(continuation),
            Answer::LeaderReplaced(leader) => Outcome::Moved(Some(leader)),
            Answer::LogStart(start) => self.log_start_found(id, start),
            Answer::QueryFailed(failure) => self.on_query_failed(id, failure),
            Answer::PauseOver => Outcome::PauseOver,
            Answer::LimitCheck(awaited) => {
                return offset_topics::on_limit_check(self, id, ticket, awaited);
            }
        };
        let is_compared = matches!(outcome, Outcome::Compared(Continuation::Possible { .. }));

        self.step(id, Event::Finished(ticket, outcome));
        if is_compared {
            self.pacing.shorten_waits();
            self.contacts.check_soon();
        }
        if self.session.is_wanted(id) {
            self.wake();
        }
    }

    /// The log of a partition, if it is open.
    pub(super) fn view(&self, id: TopicIdPartition) -> Option<Arc<ReadView>> {
        self.running.get(&id)?.shared().view()
    }

    /// Derives from a partition's state whether the session has it, and whether its query lives.
    fn follow_state(&mut self, id: TopicIdPartition) {
        if let Some(assigned) = self.partitions.get_mut(&id)
            && let Some(fetched) = self.engine.partition(id)
        {
            assigned.query.take_if(|(ticket, _)| !self.engine.awaits(id, *ticket));
            if let State::Fetching(position) = fetched.state() {
                let position = FetchPosition {
                    topic: assigned.partition.topic.clone(),
                    leader_epoch: fetched.source_epoch(),
                    offset: position.offset,
                    last_fetched_epoch: position.last_epoch,
                    // Only leaders of our own cluster need these.
                    log_start: Offset::NONE,
                    compare_from: Offset::NONE,
                    mirror_leader_epoch: LeaderEpoch::NONE,
                };
                if self.session.position(id) != Some(&position) {
                    self.session.set(id, position);
                }
                return;
            }
            if matches!(fetched.state(), State::Comparing | State::FindingStart | State::Paused) {
                // Otherwise each response without the partition would confirm its last known end.
                self.shared.offsets.release(id, &self.link.last_response);
            }
        }

        self.session.remove(id);
        self.sizing.clear_behind(id);
        self.backlogs.remove(id);
    }

    fn carry_out(&mut self, id: TopicIdPartition, effect: Effect) {
        let Some(leader_epoch) = self.engine.partition(id).map(FetchedPartition::leader_epoch)
        else {
            return;
        };
        match effect {
            Effect::ReadLog(ticket) => {
                let log = self.view(id).map(|view| self.local_log(id, &view));
                let outcome = log.map_or(Outcome::Unknown(CLOSED_LOG_PAUSE), Outcome::LogRead);
                self.step(id, Event::Finished(ticket, outcome));
            }
            Effect::Compare(ticket) => match history_check::query(self, id) {
                Some(query) => self.ask(id, ticket, query),
                None => self.step(id, Event::Finished(ticket, Outcome::Unknown(CLOSED_LOG_PAUSE))),
            },
            Effect::FindStart(ticket) => self.find_log_start(id, ticket),
            Effect::Append(ticket, append) => self.begin_append(id, ticket, append),
            Effect::SetTimer(ticket, pause) => {
                let timeout = MirrorFetcherMsg::Answered(id, ticket, Answer::PauseOver);
                self.tasks.send_after(pause, timeout);
            }
            Effect::WatchLimit(ticket, limit) => offset_topics::watch(self, id, ticket, limit),
            Effect::Notify(event) => self.running.notify(id, leader_epoch, event),
            Effect::ReportMoved(leader) => {
                self.report(FetcherReport::Moved { partition: id, leader_epoch, leader });
            }
            Effect::ReportProgress { high_watermark, epoch, log_end, is_first } => {
                self.record_lag(id, high_watermark, epoch, log_end);
                if is_first {
                    self.on_first_success(id, high_watermark);
                }
            }
            Effect::ReportBacklog { high_watermark } => self.report_backlog(id, high_watermark),
            Effect::RenewSession => self.needs_new_session = true,
        }
    }

    /// Runs a query, which is abandoned as soon as its answer would be stale.
    fn ask(
        &mut self,
        id: TopicIdPartition,
        ticket: Ticket,
        query: impl Future<Output = Answer> + Send + 'static,
    ) {
        let Some(assigned) = self.partitions.get_mut(&id) else { return };
        let query = Box::pin(query);
        let task =
            self.tasks.spawn(async move { MirrorFetcherMsg::Answered(id, ticket, query.await) });
        assigned.query = Some((ticket, AbortOnDrop::new(task)));
    }

    fn local_log(&self, id: TopicIdPartition, view: &ReadView) -> LocalLog {
        LocalLog {
            end: view.log_end(),
            last_epoch: view.last_epoch(),
            has_history: view.log_start() < view.log_end()
                || !history_check::reaches(view).is_empty(),
            copy_start: self.host.image().copy_start(id),
        }
    }

    fn find_log_start(&mut self, id: TopicIdPartition, ticket: Ticket) {
        let Some(assigned) = self.partitions.get(&id) else { return };
        let partition = assigned.partition.clone();
        let start =
            source::log_start(self.client.clone(), partition, self.id.broker, LOG_START_TIMEOUT);
        let start = Box::pin(start);
        self.ask(id, ticket, async {
            start.await.map_or_else(Answer::QueryFailed, Answer::LogStart)
        });
    }

    fn log_start_found(&self, id: TopicIdPartition, source: EpochStart) -> Outcome {
        let Some(view) = self.view(id) else { return Outcome::Unknown(CLOSED_LOG_PAUSE) };
        Outcome::StartFound {
            source_start: source.start,
            epoch: source.epoch,
            log: self.local_log(id, &view),
            keeps_records: gap::keeps_records(self, id, &view),
        }
    }
}
