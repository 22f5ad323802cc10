//! Raises the log start of a mirror partition along with the source's until it is STOPPED. A log
//! start of the source first waits for the mirror's deletion delay, and then for the high
//! watermark. A drain ends the delay. The followers learn the start from their fetches.

use mirror::deletion::DelayedStarts;
use mirror::{MirroringState, PartitionMirror};
use protocol::ids::Offset;

use super::Leader;
use crate::effects::{Effect, Notice};
use crate::events::Acks;
use crate::handles::Handles;
use crate::turn::Turn;
use crate::writes::WriteOrigin;

/// The longest interval between checks of a delayed deletion: the delay may have been changed.
const CHECK_INTERVAL_MS: i64 = 10_000;

/// The source's log start, until the local log start has caught up with it.
#[derive(Debug, Default)]
pub(super) struct SourceStart {
    /// The moves of the source's log start that the deletion delay holds back.
    delayed: DelayedStarts,
    /// The log start whose delay is over, until the high watermark has reached it.
    due: Option<Offset>,
    /// The last log start that was announced as waiting for the high watermark.
    announced: Option<Offset>,
    /// Whether the source has reported its log start since copying last resumed.
    is_confirmed: bool,
    /// Whether a `MirroringEvent::DeletionTimeout` is on its way.
    has_timer: bool,
    /// The last [`Effect::DelayDeletions`]. Until there is one, the fetcher may still have that of
    /// an earlier leadership.
    is_delaying: Option<bool>,
}

impl<H: Handles> Leader<H> {
    /// The deletions that the mirror's delay holds back; `None` for an ordinary partition.
    #[must_use]
    pub fn delayed_starts(&self) -> Option<&DelayedStarts> {
        Some(&self.mirroring.as_ref()?.source_start.delayed)
    }

    /// The state of the deletions, if they are admitted now.
    fn admitted_source_start(&mut self, turn: &Turn<'_, H>) -> Option<&mut SourceStart> {
        self.admit_local(&WriteOrigin::SourceStart, Acks::Leader, turn).ok()?;
        Some(&mut self.mirroring.as_mut()?.source_start)
    }

    /// Handles the source's log start from a fetch.
    pub(super) fn on_source_start(&mut self, start: Offset, turn: &mut Turn<'_, H>) {
        // The delay of a replacement begins once it has taken the other log's place.
        if start >= Offset::ZERO
            && !turn.lookup.is_replacement()
            && let Some(source) = self.admitted_source_start(turn)
        {
            source.observe(start, turn);
            source.follow(turn);
        }
    }

    /// Call this whenever the high watermark may have risen.
    pub(super) fn follow_source_start(&mut self, turn: &mut Turn<'_, H>) {
        let is_due = self.mirroring.as_ref().is_some_and(|own| own.source_start.due.is_some());
        if is_due && let Some(source) = self.admitted_source_start(turn) {
            source.follow(turn);
        }
    }

    pub(super) fn on_deletion_timeout(&mut self, turn: &mut Turn<'_, H>) {
        let Some(mirroring) = &mut self.mirroring else { return };
        let source = &mut mirroring.source_start;
        source.has_timer = false;

        if source.is_confirmed {
            source.release_due(turn);
            self.follow_source_start(turn);
        }
    }

    /// Deletes what waits for the delay, so that the clients that move find no deleted record.
    pub(super) fn on_drained(&mut self, turn: &mut Turn<'_, H>) {
        if let Some(source) = self.admitted_source_start(turn).filter(|source| source.is_confirmed)
        {
            source.due = source.delayed.take_due(turn.now, 0).or(source.due);
            source.follow(turn);
        }
    }

    /// Tries again when the high watermark moves, unless the source has reported another start.
    pub(super) fn on_source_start_refused(
        &mut self,
        start: Offset,
        high_watermark: Offset,
        turn: &mut Turn<'_, H>,
    ) {
        if let Some(source) = self.admitted_source_start(turn) {
            source.due.get_or_insert(start);
            source.announce_wait(start, high_watermark, turn);
        }
    }

    /// Keeps the waiting deletions in step with a new state of the mirror.
    pub(super) fn suspend_deletions(&mut self, turn: &Turn<'_, H>) {
        if self.admitted_source_start(turn).is_some() {
            return;
        }

        let state = self.mirror().map(PartitionMirror::state);
        let Some(mirroring) = &mut self.mirroring else { return };
        let source = &mut mirroring.source_start;
        // The next fetch reports it again.
        source.due = None;
        source.is_confirmed = false;

        // A stopped topic keeps what it has, and after a truncation the same offsets hold other
        // records.
        if matches!(state, Some(MirroringState::Preparing | MirroringState::Stopping)) {
            source.forget_delayed();
        }
    }
}

impl SourceStart {
    /// Forgets the delayed deletions, whose records are gone or are to stay.
    pub fn forget_delayed(&mut self) {
        self.delayed = DelayedStarts::default();
    }

    /// A start that has moved back cancels the deletions above it.
    fn observe<H: Handles>(&mut self, start: Offset, turn: &mut Turn<'_, H>) {
        let log_start = turn.log.start;
        let may_wait = self.due.is_some() || self.is_delaying != Some(false);
        if start <= log_start && !may_wait {
            return;
        }

        self.due = self.due.map(|due| due.min(start));
        let applied = self.due.unwrap_or(log_start).max(log_start);
        self.delayed.observe(start, applied, turn.now, turn.lookup.deletion_delay_ms());
        self.is_confirmed = true;
        self.release_due(turn);
    }

    /// Releases the deletions whose delay is over, and sets a timer for the others.
    fn release_due<H: Handles>(&mut self, turn: &mut Turn<'_, H>) {
        let delay_ms = turn.lookup.deletion_delay_ms();
        self.due = self.delayed.take_due(turn.now, delay_ms).or(self.due);

        let next_due = self.delayed.due_times(Offset::ZERO, delay_ms).map(|(first, _)| first);
        let is_delaying = next_due.is_some();
        if self.is_delaying.replace(is_delaying) != Some(is_delaying) {
            turn.emit(Effect::DelayDeletions(is_delaying));
        }

        if let Some(next_due) = next_due.filter(|_| !self.has_timer) {
            self.has_timer = true;
            let wait_ms = next_due.0.saturating_sub(turn.now.0).min(CHECK_INTERVAL_MS);
            turn.emit(Effect::SetDeletionTimer { wait_ms });
        }
    }

    /// Raises the log start to the source's once that is not above the high watermark. With full
    /// disks the high watermark cannot rise, so the records below it are deleted first.
    fn follow<H: Handles>(&mut self, turn: &mut Turn<'_, H>) {
        let Some(source_start) = self.due else { return };
        let high_watermark = turn.log.high_watermark;
        if source_start <= high_watermark {
            self.due = None;
        } else if !turn.lookup.lacks_space() {
            return self.announce_wait(source_start, high_watermark, turn);
        }

        let to = source_start.min(high_watermark);
        if to > turn.log.start {
            turn.emit(Effect::FollowSourceStart { to, source_start });
        }
    }

    fn announce_wait<H: Handles>(
        &mut self,
        source_start: Offset,
        high_watermark: Offset,
        turn: &mut Turn<'_, H>,
    ) {
        if self.announced.replace(source_start) != Some(source_start) {
            turn.announce(Notice::SourceStartAhead { source_start, high_watermark });
        }
    }
}
