//! The follower: it appends what the leader has sent, and takes over the leader's high watermark
//! as far as its own log goes. It fetches nothing itself.

mod set_aside_backoff;
mod truncation;

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use self::set_aside_backoff::SetAsideBackoff;
use crate::effects::{Completion, CopyPlan, Effect, LogCut, Notice, Rejection};
use crate::events::{Assignment, CopiedTo, Divergence, Fetched, FollowerEvent};
use crate::handles::Handles;
use crate::roles::Following;
use crate::turn::Turn;

/// What a replica remembers of following.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// How many truncations the writer has yet to report.
    running_truncations: usize,
    last_committed: Option<LeadersCommit>,
    /// The epoch of the last leader that was reported to the controller as incomplete, and the
    /// time of the latest report.
    reported_leader: Option<(LeaderEpoch, TimestampMs)>,
    /// `None` until records are set aside.
    set_aside_backoff: Option<Box<SetAsideBackoff>>,
}

/// The high watermark in a leader's last response.
#[derive(Debug, Clone, Copy)]
struct LeadersCommit {
    leader_epoch: LeaderEpoch,
    /// How often this log had been truncated at that time.
    truncations: u64,
    high_watermark: Offset,
}

impl Follower {
    pub fn handle<H: Handles>(
        &mut self,
        event: FollowerEvent<H>,
        following: Following,
        turn: &mut Turn<'_, H>,
    ) {
        match event {
            // Only the current leader may change this log.
            FollowerEvent::Fetched(Fetched { leader_epoch, .. }, fetcher)
            | FollowerEvent::Diverged(Divergence { leader_epoch, .. }, fetcher)
            | FollowerEvent::OutOfRange { leader_epoch, fetcher, .. }
            | FollowerEvent::DamageReplaceable { leader_epoch, fetcher, .. }
            | FollowerEvent::Outdated { leader_epoch, fetcher, .. }
                if following != Following::Epoch(leader_epoch) =>
            {
                reject(fetcher, Rejection::NotFollower(leader_epoch), turn);
            }
            FollowerEvent::Fetched(fetched, fetcher) => self.on_fetched(fetched, fetcher, turn),
            FollowerEvent::Copied { plan, result, fetcher } => {
                self.on_copied(plan, result, fetcher, following, turn);
            }
            FollowerEvent::Diverged(divergence, fetcher) => {
                let cut = self.cut_for_divergence(divergence, turn);
                self.truncate(cut, fetcher, turn);
            }
            FollowerEvent::OutOfRange { leader_log_start, last_epoch, fetcher, .. } => {
                let cut = truncation::cut_for_range(turn.log, leader_log_start, last_epoch);
                self.truncate(cut, fetcher, turn);
            }
            FollowerEvent::DamageReplaceable { from, fetcher, .. } => {
                let cut = self.pace_setting_aside(from, turn).map(|()| LogCut::DropDamaged(from));
                self.truncate(cut, fetcher, turn);
            }
            FollowerEvent::Outdated { cut, fetcher, .. } => self.truncate(Ok(cut), fetcher, turn),
            FollowerEvent::Truncated(result, fetcher) => {
                self.running_truncations -= 1;
                turn.emit(Effect::RespondToFetcher(fetcher, result));
                turn.emit(Effect::Reassess);
            }
        }
    }

    fn on_fetched<H: Handles>(
        &mut self,
        fetched: Fetched<H>,
        fetcher: H::Fetcher,
        turn: &mut Turn<'_, H>,
    ) {
        // The log itself refuses an append for another end.
        let continues_end = fetched.from == turn.log.end;
        let is_current = continues_end && !self.is_being_truncated();
        // An empty log may begin inside its first batch.
        let has_records = turn.log.start < turn.log.end;
        if is_current && has_records {
            if may_have_diverged_unseen(&fetched, turn) {
                let cut = LogCut::StartOver {
                    start: fetched.log_start,
                    last_epoch: fetched.start_epoch,
                };
                return self.truncate(Ok(cut), fetcher, turn);
            } else if !turn.lookup.continues_log(&fetched.records) {
                let rejection = self.on_misfit(&fetched, turn);
                return reject(fetcher, rejection, turn);
            }
        }

        if continues_end && turn.lookup.is_outdated_by(&fetched.records) {
            return self.truncate(Ok(LogCut::CopyAgain(fetched.log_start)), fetcher, turn);
        }

        self.last_committed = Some(LeadersCommit {
            leader_epoch: fetched.leader_epoch,
            truncations: turn.log.truncations,
            high_watermark: fetched.high_watermark,
        });
        let plan = CopyPlan {
            leader_high_watermark: fetched.high_watermark,
            log_start: Some(fetched.log_start).filter(|start| *start > turn.log.start),
            is_current,
            // An empty response may also mean that there was no room for this partition.
            is_at_the_end: !fetched.has_batches && !fetched.has_later_epoch,
        };

        // A follower without space still follows the log start, which is what frees space.
        let space = turn.lookup.check_space_to_follow(&fetched.records);
        if !fetched.has_batches || space.is_err() {
            follow_commit(plan, turn.log.end, turn);
            return finish_fetch(plan.log_start, space, fetcher, turn);
        }

        // In the ISR, a follower already has all that its leader has committed. Nothing then
        // depends on the append, and a small write costs no message back to the actor.
        let is_routine = fetched.high_watermark <= turn.log.end
            && turn.log.end <= fetched.from
            && plan.log_start.is_none()
            && !self.is_being_truncated()
            && turn.lost_end().is_none();
        let completion = if is_routine {
            turn.advance_high_watermark(fetched.high_watermark);
            Completion::ByWriter
        } else {
            Completion::ByEngine(plan)
        };
        turn.emit(Effect::Copy { records: fetched.records, fetcher, completion });
    }

    fn on_copied<H: Handles>(
        &self,
        plan: CopyPlan,
        result: Result<CopiedTo, H::Error>,
        fetcher: H::Fetcher,
        following: Following,
        turn: &mut Turn<'_, H>,
    ) {
        // The leader's offsets say nothing about a log that has been truncated since, and a new
        // leader decides for itself what is committed.
        let is_superseded = following == Following::Itself
            || self.is_being_truncated()
            || result.as_ref().is_ok_and(|copied| copied.truncations != turn.log.truncations);
        if is_superseded {
            return turn.emit(Effect::RespondToFetcher(fetcher, result.map(drop)));
        }

        if let Ok(copied) = &result {
            follow_commit(plan, copied.log_end.min(turn.log.end), turn);
        }
        finish_fetch(plan.log_start, result.map(drop), fetcher, turn);
    }

    /// No checksum covers the offsets of batches on the leader's disk. If they do not fit, this
    /// replica keeps its log, and reports the leader if it can take over without a loss.
    fn on_misfit<H: Handles>(
        &mut self,
        fetched: &Fetched<H>,
        turn: &mut Turn<'_, H>,
    ) -> Rejection {
        let Some(standing) = turn.lookup.standing(turn.settings.me) else {
            return Rejection::NotFollower(fetched.leader_epoch);
        };

        let log_end = turn.log.end;
        let takes_over = standing.is_in_sync
            && standing.may_replace_leader
            && fetched.high_watermark <= log_end;
        if takes_over {
            self.reported_leader = Some((fetched.leader_epoch, turn.now));
            turn.emit(Effect::ReportIncompleteLeader(Some(fetched.leader_epoch)));
        }

        turn.announce(Notice::MisfittingBatches { log_end, takes_over });
        Rejection::MisfittingBatches(log_end)
    }

    /// Clears a loss that the controller knows about, once the log has what its leader committed.
    /// The replica is outside the ISR by then, and the leader decides whether it has enough to
    /// join. The other records that it had may never come back.
    pub fn clear_known_loss<H: Handles>(&self, assignment: &Assignment, turn: &mut Turn<'_, H>) {
        let has_committed_records = self.last_committed.is_some_and(|commit| {
            commit.leader_epoch == assignment.leader_epoch
                && commit.truncations == turn.log.truncations
                && commit.high_watermark <= turn.log.end
        });
        if assignment.is_loss_known && has_committed_records && !self.is_being_truncated() {
            turn.clear_loss();
        }
    }

    fn truncate<H: Handles>(
        &mut self,
        cut: Result<LogCut, Rejection>,
        fetcher: H::Fetcher,
        turn: &mut Turn<'_, H>,
    ) {
        match cut {
            Ok(cut) => {
                self.running_truncations += 1;
                turn.emit(Effect::Truncate(cut, fetcher));
            }
            Err(rejection) => reject(fetcher, rejection, turn),
        }
    }

    pub fn is_being_truncated(&self) -> bool {
        self.running_truncations > 0
    }

    /// Whether a leader has ever accepted this replica's position.
    pub fn has_followed(&self) -> bool {
        self.last_committed.is_some()
    }
}

/// Whether the leader has deleted all offsets of this log, and with them the epochs that would
/// show a divergence. The log's batches may then overlap the leader's, and its transactions may
/// have ended there. A log that is known to agree keeps what it knows of its producers.
fn may_have_diverged_unseen<H: Handles>(fetched: &Fetched<H>, turn: &Turn<'_, H>) -> bool {
    if turn.log.end > fetched.log_start {
        return false;
    }

    let is_in_sync = turn.lookup.standing(turn.settings.me).is_some_and(|own| own.is_in_sync);
    let agrees = is_in_sync || turn.lookup.last_epoch() == fetched.start_epoch;
    !agrees || !turn.lookup.continues_log(&fetched.records)
}

/// Takes over the leader's high watermark, as far as the log is known to match the leader's.
fn follow_commit<H: Handles>(plan: CopyPlan, log_end: Offset, turn: &mut Turn<'_, H>) {
    turn.advance_high_watermark(plan.leader_high_watermark.min(log_end));

    if plan.is_current
        && log_end >= plan.leader_high_watermark
        && let Some(lost_end) = turn.lost_end()
    {
        // A new leader's high watermark may lag behind what was acknowledged before.
        if plan.is_at_the_end || lost_end <= log_end {
            turn.clear_loss();
        }
        turn.emit(Effect::Reassess);
    }
}

/// Responds to the fetcher. The leader waits for a higher log start, so a position is reported
/// only once the log has that.
fn finish_fetch<H: Handles>(
    log_start: Option<Offset>,
    result: Result<(), H::Error>,
    fetcher: H::Fetcher,
    turn: &mut Turn<'_, H>,
) {
    match (log_start, result) {
        (None, result) => turn.emit(Effect::RespondToFetcher(fetcher, result)),
        (Some(to), Ok(())) => turn.emit(Effect::RaiseLogStart { to, fetcher: Some(fetcher) }),
        (Some(to), Err(error)) => {
            turn.emit(Effect::RespondToFetcher(fetcher, Err(error)));
            turn.emit(Effect::RaiseLogStart { to, fetcher: None });
        }
    }
}

fn reject<H: Handles>(fetcher: H::Fetcher, rejection: Rejection, turn: &mut Turn<'_, H>) {
    turn.emit(Effect::RespondToFetcher(fetcher, Err(rejection.into())));
}
