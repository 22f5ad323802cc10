//! The mirror's state machine (`src/broker/mirror/machine.rs`) as a part of its leader. The engine
//! carries out the effects that concern replication, and passes the effects on to the actor. Those
//! that append become [`Effect::AppendMarkers`].
//!
//! A step makes at most one transition, so the actor carries out each effect in the state that has
//! requested it.

use std::ops::Range;

use mirror::machine::Lead;
use mirror::producer_order::ProducerOrder;
use mirror::{
    FetchEvent, LeadershipEvent, LogEvent, MirrorEffect, MirrorEvent, PartitionMirror,
    SourceEvent, StopEvent, WriteAccess,
};
use protocol::ids::Offset;

use super::Leader;
use super::source_start::SourceStart;
use crate::effects::{Effect, Markers, Notice};
use crate::events::MirroringEvent;
use crate::handles::Handles;
use crate::turn::Turn;

/// The state machine, and the conditions in its own partition that it waits for.
#[derive(Debug, Default)]
pub(super) struct Mirroring {
    machine: PartitionMirror,
    pub source_start: SourceStart,
    /// No follower that could be elected has a log end above this.
    awaited_followers: Option<Offset>,
    /// The high watermark has reached the log end, and no follower that could be elected has more.
    /// Copies from an earlier leader would otherwise come back behind the end of a stop's copy.
    awaits_high_watermark: bool,
    /// An event that is held back until the high watermark has reached the log end.
    once_committed: Option<MirrorEvent>,
    /// The log's offset range when this leader last stopped copying it.
    offsets_at_stop: Option<Range<Offset>>,
}

impl<H: Handles> Leader<H> {
    /// The mirror's state machine; `None` for an ordinary partition.
    #[must_use]
    pub fn mirror(&self) -> Option<&PartitionMirror> {
        self.mirroring.as_ref().map(|mirroring| &mirroring.machine)
    }

    /// The log's offset range when this leader last stopped copying it.
    #[must_use]
    pub fn offsets_at_stop(&self) -> Option<Range<Offset>> {
        self.mirroring.as_ref()?.offsets_at_stop.clone()
    }

    pub(super) fn on_mirroring(&mut self, event: MirroringEvent, turn: &mut Turn<'_, H>) {
        match event {
            MirroringEvent::Began(lead) => self.begin_mirroring(lead, turn),
            MirroringEvent::Ended => self.end_mirroring(turn),
            MirroringEvent::Happened(event) => self.transition(event, turn),
            MirroringEvent::OnceCommitted(event) => {
                if let Some(mirroring) = &mut self.mirroring {
                    mirroring.once_committed = Some(event);
                }
                self.resume_mirroring(turn);
            }
            MirroringEvent::LogReplaced => self.replicas.forget_ends(turn.running),
            MirroringEvent::Resumed => self.resume_mirroring(turn),
            MirroringEvent::CoordinatorsChecked { leader_epoch, awaited } => {
                self.on_coordinators_checked(leader_epoch, awaited, turn);
            }
            MirroringEvent::SourceStartRefused { source_start, high_watermark } => {
                self.on_source_start_refused(source_start, high_watermark, turn);
            }
            MirroringEvent::DeletionTimeout => self.on_deletion_timeout(turn),
            MirroringEvent::Drained => self.on_drained(turn),
        }
    }

    fn begin_mirroring(&mut self, lead: Lead, turn: &mut Turn<'_, H>) {
        assert!(self.mirroring.is_none(), "a mirror ends before another begins");
        self.mirroring = Some(Box::default());
        self.transition(LeadershipEvent::BecameLeader(lead).into(), turn);
    }

    pub(super) fn end_mirroring(&mut self, turn: &mut Turn<'_, H>) {
        if self.mirroring.is_some() {
            self.transition(LeadershipEvent::LostLeadership.into(), turn);
            self.mirroring = None;
            self.producer_order = ProducerOrder::default();
            turn.emit(Effect::EndMirror);
        }
    }

    /// Asserts what must hold once a leader has applied its metadata, before it handles a write.
    pub(super) fn check_read_only(&self) {
        let access = self.mirror().map_or(WriteAccess::Allowed, PartitionMirror::write_access);
        assert!(
            !(self.is_read_only && access == WriteAccess::Allowed),
            "a mirror partition accepts writes only once the controller has its stop"
        );
    }

    pub(super) fn transition(&mut self, mut event: MirrorEvent, turn: &mut Turn<'_, H>) {
        let Some(mirroring) = &mut self.mirroring else { return };
        if matches!(event, MirrorEvent::Fetch(FetchEvent::Outdated))
            && turn.lookup.follows_truncation()
        {
            event = FetchEvent::OutdatedWithConsent.into();
        }

        let name = event.name();
        let was_truncated = matches!(event, MirrorEvent::Log(LogEvent::Truncated { .. }));
        let has_source_failed = matches!(event, MirrorEvent::Source(SourceEvent::Failed(_)));
        let (machine, effects) = match mirror::next(&mirroring.machine, event, turn.now) {
            Ok(next) => next,
            Err(error) => return turn.announce(Notice::MirrorEventRefused { event: name, error }),
        };
        mirroring.machine = machine;

        self.suspend_deletions(turn);
        turn.emit(Effect::MirrorMoved { was_truncated, has_source_failed });
        for effect in effects {
            self.execute(effect, turn);
        }

        if self.has_awaited_condition(turn) {
            turn.emit(Effect::ResumeMirror);
        }
    }

    /// Passes an effect on, and does the engine's part of it.
    fn execute(&mut self, effect: MirrorEffect, turn: &mut Turn<'_, H>) {
        let Some(mirroring) = &mut self.mirroring else { return };
        if effect == MirrorEffect::AppendAborts {
            return self.end_transactions(turn);
        } else if effect == MirrorEffect::AppendReset {
            return self.append_markers(Markers::Reset, turn);
        }

        if let MirrorEffect::Reset { .. } = effect {
            mirroring.source_start.forget_delayed();
        }
        if let MirrorEffect::AwaitFollowers { end } = effect {
            mirroring.awaited_followers = Some(end);
        }
        mirroring.awaits_high_watermark |= effect == MirrorEffect::AwaitHighWatermark;

        let shrinks_isr = effect == MirrorEffect::ShrinkIsr;
        let starts_epoch = effect == MirrorEffect::StartLeaderEpoch;
        turn.emit(Effect::Mirror(effect));
        if shrinks_isr {
            self.on_tick(turn);
        } else if starts_epoch {
            turn.emit(Effect::StartEpoch(self.epoch));
        }
    }

    fn has_awaited_condition(&self, turn: &Turn<'_, H>) -> bool {
        let Some(mirroring) = &self.mirroring else { return false };
        let awaits_commit = mirroring.once_committed.is_some()
            || (mirroring.awaits_high_watermark
                && self.replicas.all_end_at_or_below(turn.log.end));

        mirroring.awaited_followers.is_some_and(|end| self.replicas.all_end_at_or_below(end))
            || (awaits_commit && turn.log.high_watermark >= turn.log.end)
    }

    /// Ends the wait for one condition that holds. Call this whenever replication has progressed.
    pub(super) fn resume_mirroring(&mut self, turn: &mut Turn<'_, H>) {
        let Some(mirroring) = &mut self.mirroring else { return };
        let are_aligned = |end: &mut Offset| self.replicas.all_end_at_or_below(*end);
        let event = if mirroring.awaited_followers.take_if(are_aligned).is_some() {
            Some(LogEvent::FollowersAligned.into())
        } else if turn.log.high_watermark < turn.log.end {
            None
        } else if mirroring.awaits_high_watermark
            && self.replicas.all_end_at_or_below(turn.log.end)
        {
            mirroring.awaits_high_watermark = false;
            Some(mirroring.on_all_committed(turn))
        } else {
            mirroring.once_committed.take()
        };

        if let Some(event) = event {
            self.transition(event, turn);
        }
    }
}

impl Mirroring {
    fn on_all_committed<H: Handles>(&mut self, turn: &Turn<'_, H>) -> MirrorEvent {
        let log = turn.lookup.log_facts();

        // An earlier leader of this stop may have appended its markers already.
        let row = self.machine.row().filter(|row| row.stop_point_is_final());
        let row = row.filter(|row| log.newest_epoch > row.last_mirror_epoch);
        let end = row.map_or(log.end, |row| row.last_mirrored_offset.next());
        self.offsets_at_stop = Some(log.start..end.max(log.start));

        StopEvent::HighWatermarkReached(log).into()
    }
}
