//! A source reports any offsets and epochs to a mirror partition's state machine and to its lag,
//! while everything in this cluster works.

use std::collections::VecDeque;

use mirror::deletion::DelayedStarts;
use mirror::describe::LagTracker;
use mirror::machine::Lead;
use mirror::standby::backfill::BackfilledRange;
use mirror::truncation::{CommonPrefix, LogFacts, Stop};
use mirror::{
    ControllerRecord, DesiredState, FetchEvent, LeadershipEvent, LogEvent, MirrorEffect,
    MirrorEvent, PartitionMirror, SourceError, SourceEvent, SourceFacts, StoreEvent, epochs,
};
use protocol::Reader;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::number;

const OWN_EPOCH: LeaderEpoch = LeaderEpoch(12);
const STEPS_MAX: i64 = 48;

pub fn run(mut input: Reader) -> Option<()> {
    let mut log = LogFacts {
        start: Offset(5),
        end: Offset(50),
        newest_epoch: LeaderEpoch(7),
        open_transactions: Vec::new(),
    };
    let mut machine = PartitionMirror::default();
    let mut events = VecDeque::from([lead(input.i8().ok()?)]);
    let mut lag = LagTracker::default();
    let mut starts = DelayedStarts::default();
    for step in 0..STEPS_MAX {
        let now = TimestampMs(step * 10_000);
        if events.is_empty() {
            let reported = offset(&mut input)?;
            lag.observe(reported, log.end, now);
            assert!(lag.lag(log.end, now).lag >= -1);
            starts.observe(reported, log.start, now, 30_000);
            starts.take_due(now, 30_000);
            events.push_back(unrequested(&mut input, &log)?);
        }
        if let Ok((next, effects)) = mirror::next(&machine, events.pop_front()?, now) {
            machine = next;
            events.extend(
                effects.iter().filter_map(|effect| result_of(effect, &mut input, &mut log)),
            );
        }
    }
    Some(())
}

/// The event that makes this node the leader. The bits choose the partition's history.
fn lead(bits: i8) -> MirrorEvent {
    let record = ControllerRecord {
        mirrored_before: bits & 1 == 0,
        nothing_mirrored: false,
        stopped: false,
        last_mirror_epoch: LeaderEpoch(5),
        last_mirrored_offset: Offset(29),
        keeps_local_records: bits & 2 != 0,
        stop_leader_epoch: LeaderEpoch(6),
        is_same_source: bits & 4 == 0,
        is_known_copy: false,
        is_expendable: false,
        backfilled: (bits & 8 != 0).then_some(BackfilledRange {
            start: Offset(30),
            end: Offset(40),
            leader_epoch: OWN_EPOCH,
            source_end: Offset(45),
            source_epoch: OWN_EPOCH,
        }),
    };
    MirrorEvent::Leadership(LeadershipEvent::BecameLeader(Lead {
        leader_epoch: OWN_EPOCH,
        desired: DesiredState::Active,
        record,
        jitter_seed: 0,
        retries: Default::default(),
    }))
}

/// An event that is not the result of an effect.
fn unrequested(input: &mut Reader, log: &LogFacts) -> Option<MirrorEvent> {
    Some(match input.i8().ok()? & 7 {
        0 => FetchEvent::EpochSeen { epoch: epoch(input)? }.into(),
        1 => FetchEvent::EpochTooHigh { epoch: epoch(input)? }.into(),
        2 => FetchEvent::OutOfRange { source_start: offset(input)?, log_end: log.end }.into(),
        3 => FetchEvent::Diverged.into(),
        4 => FetchEvent::Succeeded.into(),
        5 => SourceEvent::Failed(SourceError::NotLeader).into(),
        6 => LeadershipEvent::DiscardAllowed.into(),
        _ => MirrorEvent::TimerFired,
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others belong to a stop, or have no reply"
)]
fn result_of(
    effect: &MirrorEffect,
    input: &mut Reader,
    log: &mut LogFacts,
) -> Option<MirrorEvent> {
    Some(match effect {
        MirrorEffect::QuerySource => SourceEvent::Facts(facts(input)?).into(),
        MirrorEffect::CompareLogs { .. } => {
            let source_start = offset(input)?;
            let source_end = offset(input)?;
            let end = end_offset(input)?.min(log.end);
            let is_proven = input.bool().ok()?;
            SourceEvent::Compared(CommonPrefix {
                is_copy_start: false,
                source_start,
                source_end,
                end,
                is_proven,
                lost_key: None,
            })
            .into()
        }
        MirrorEffect::ReadState => StoreEvent::Read(None).into(),
        MirrorEffect::WriteState(row) => StoreEvent::Written { transition: row.transition }.into(),
        MirrorEffect::ReadLog => LogEvent::Facts(log.clone()).into(),
        MirrorEffect::CountRemoval(_) => LogEvent::Removal(Box::default()).into(),
        MirrorEffect::Truncate { to } | MirrorEffect::Reset { start: to } => {
            assert!(*to >= Offset::ZERO, "{effect:?}");
            log.start = log.start.min(*to);
            log.end = *to;
            LogEvent::Truncated { log_end: *to, records_truncated: 1, starts_over: false }.into()
        }
        MirrorEffect::AwaitFollowers { .. } => LogEvent::FollowersAligned.into(),
        MirrorEffect::BumpLeaderEpoch { min } if epochs::may_bump(OWN_EPOCH, *min) => {
            LeadershipEvent::LeaderEpochRaised { leader_epoch: LeaderEpoch(min.0 + 1) }.into()
        }
        _ => return None,
    })
}

fn facts(input: &mut Reader) -> Option<SourceFacts> {
    let bits = input.i8().ok()?;
    let stop = Stop { leader_epoch: epoch(input)?, end: end_offset(input)? };
    Some(SourceFacts {
        leader_epoch: epoch(input)?,
        last_mirror_epoch: epoch(input)?,
        mirroring_from_us: (bits & 1 != 0).then(String::new),
        last_stop: (bits & 2 != 0).then_some(stop),
        has_copied_topic: bits & 4 != 0,
        is_same_topic: bits & 8 == 0,
    })
}

fn offset(input: &mut Reader) -> Option<Offset> {
    number(input).map(Offset)
}

/// The end of an epoch or of a copy. The actors never pass a negative one to the machine.
fn end_offset(input: &mut Reader) -> Option<Offset> {
    Some(offset(input)?.max(Offset::ZERO))
}

fn epoch(input: &mut Reader) -> Option<LeaderEpoch> {
    number(input).map(|number| LeaderEpoch(i32::try_from(number).unwrap_or(i32::MIN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_behind_the_lowest_high_watermark_is_zero() {
        let mut lag = LagTracker::default();
        lag.observe(Offset(i64::MIN), Offset(5), TimestampMs(0));
        assert_eq!(lag.lag(Offset(5), TimestampMs(0)).lag, 0);
    }
}
