//! Property tests that send random events to the machine. They check that there is no panic, no
//! illegal transition, no append outside a durable STOPPING, and no way out of STOPPED except a
//! start.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};

use crate::machine::*;
use crate::problem::Problem;
use crate::removal::{RecordCount, StartRemoval};
use crate::truncation::{CommonPrefix, LogFacts, Stop};

fn epoch() -> impl Strategy<Value = LeaderEpoch> {
    (-1..40_i32).prop_map(LeaderEpoch)
}

fn offset() -> impl Strategy<Value = Offset> {
    (0..60_i64).prop_map(Offset)
}

fn log() -> impl Strategy<Value = LogFacts> {
    (offset(), 0..40_i64, epoch(), proptest::collection::vec(0..9_i64, 0..3)).prop_map(
        |(start, length, newest_epoch, open)| LogFacts {
            start,
            end: Offset(start.0 + length),
            newest_epoch,
            open_transactions: open.into_iter().map(ProducerId).collect(),
        },
    )
}

fn desired() -> impl Strategy<Value = DesiredState> {
    prop_oneof![
        Just(DesiredState::Active),
        Just(DesiredState::Paused),
        Just(DesiredState::Stopped)
    ]
}

fn record() -> impl Strategy<Value = ControllerRecord> {
    // Most logs are neither known copies nor expendable, and only known copies are expendable.
    let kinds = vec![[false, false], [false, false], [true, true], [true, false]];

    (any::<[bool; 4]>(), epoch(), offset(), proptest::sample::select(kinds)).prop_map(
        |(
            [mirrored_before, nothing_mirrored, stopped, keeps_local_records],
            last_mirror_epoch,
            last_mirrored_offset,
            [is_known_copy, is_expendable],
        )| {
            ControllerRecord {
                is_known_copy,
                is_expendable,
                backfilled: None,
                mirrored_before,
                nothing_mirrored,
                stop_leader_epoch: LeaderEpoch::NONE,
                is_same_source: true,
                stopped,
                last_mirror_epoch,
                last_mirrored_offset,
                keeps_local_records,
            }
        },
    )
}

fn leadership() -> impl Strategy<Value = LeadershipEvent> {
    prop_oneof![
        2 => (epoch(), desired(), record(), any::<u64>()).prop_map(
            |(leader_epoch, desired, record, jitter_seed)| LeadershipEvent::BecameLeader(Lead {
                leader_epoch,
                desired,
                record,
                jitter_seed,
                retries: FailureRetries::default(),
            })
        ),
        1 => Just(LeadershipEvent::LostLeadership),
        1 => Just(LeadershipEvent::DiscardAllowed),
        1 => epoch().prop_map(|leader_epoch| LeadershipEvent::LeaderEpochRaised { leader_epoch }),
        5 => (desired(), record())
            .prop_map(|(desired, record)| LeadershipEvent::ControllerChanged { desired, record }),
    ]
}

fn error() -> impl Strategy<Value = SourceError> {
    prop_oneof![
        (0..90_000_i64).prop_map(|at| SourceError::Unreachable { since: TimestampMs(at) }),
        Just(SourceError::NotLeader),
        Just(SourceError::NotAuthorized { permission: "READ".into() }),
        Just(SourceError::NotAuthenticated { reason: "no such user".into() }),
        Just(SourceError::TopicDeleted),
        Just(SourceError::TopicRecreated { found: TopicId::ZERO }),
        Just(SourceError::OldFormat),
        Just(SourceError::Other { reason: "code 7".into() }),
    ]
}

fn source() -> impl Strategy<Value = SourceEvent> {
    prop_oneof![
        4 => (epoch(), epoch(), any::<bool>()).prop_map(|(leader, lme, looping)| {
            SourceEvent::Facts(SourceFacts {
                leader_epoch: leader,
                last_mirror_epoch: lme,
                last_stop: looping.then_some(Stop { leader_epoch: leader, end: Offset(3) }),
                mirroring_from_us: (looping && leader.0 % 4 == 0).then(|| "back".into()),
                has_copied_topic: looping,
                is_same_topic: leader.0 % 3 != 0,
            })
        }),
        2 => (offset(), any::<bool>())
            .prop_map(|(end, is_proven)| {
            let source_start = Offset(end.0 / 2);
            let prefix = CommonPrefix::at_most(end);
            let prefix = CommonPrefix { source_start, source_end: end, is_proven, ..prefix };
            SourceEvent::Compared(prefix)
        }),
        3 => error().prop_map(SourceEvent::Failed),
        1 => Just(SourceEvent::Reached),
    ]
}

fn logs() -> impl Strategy<Value = LogEvent> {
    prop_oneof![
        log().prop_map(LogEvent::Facts),
        (offset(), 0..9_i64, any::<bool>()).prop_map(
            |(log_end, records_truncated, starts_over)| {
                LogEvent::Truncated { log_end, records_truncated, starts_over }
            }
        ),
        (0_i64..3, any::<bool>()).prop_map(|(count, is_minimum)| {
            let local = RecordCount { count, is_minimum, times: None };
            LogEvent::Removal(Box::new(StartRemoval { local, ..StartRemoval::default() }))
        }),
        Just(LogEvent::FollowersAligned),
    ]
}

fn fetch() -> impl Strategy<Value = FetchEvent> {
    prop_oneof![
        Just(FetchEvent::Succeeded),
        epoch().prop_map(|epoch| FetchEvent::EpochSeen { epoch }),
        epoch().prop_map(|epoch| FetchEvent::EpochTooHigh { epoch }),
        Just(FetchEvent::Outdated),
        Just(FetchEvent::OutdatedWithConsent),
        Just(FetchEvent::Diverged),
        (offset(), offset())
            .prop_map(|(source_start, log_end)| FetchEvent::OutOfRange { source_start, log_end }),
    ]
}

fn stop() -> impl Strategy<Value = StopEvent> {
    prop_oneof![
        Just(StopEvent::FetchingStopped),
        log().prop_map(StopEvent::HighWatermarkReached),
        Just(StopEvent::AbortsAppended),
        epoch().prop_map(|epoch| StopEvent::ResetSearched { epoch }),
        Just(StopEvent::ResetAppended),
    ]
}

/// An event, or a coordinator's response that matches the row in flight.
#[derive(Clone, Debug)]
enum MachineInput {
    Event(MirrorEvent),
    Read,
    Written,
    Fenced,
    WriteFailed,
    Wait(i64),
    /// The result that the machine waits for.
    Fit(LeaderEpoch, LogFacts),
}

fn step() -> impl Strategy<Value = MachineInput> {
    prop_oneof![
        6 => leadership().prop_map(|event| MachineInput::Event(event.into())),
        4 => source().prop_map(|event| MachineInput::Event(event.into())),
        5 => logs().prop_map(|event| MachineInput::Event(event.into())),
        3 => fetch().prop_map(|event| MachineInput::Event(event.into())),
        6 => stop().prop_map(|event| MachineInput::Event(event.into())),
        1 => Just(MachineInput::Event(MirrorEvent::StepFailed {
            reason: Problem::other("no answer"),
        })),
        2 => Just(MachineInput::Event(MirrorEvent::TimerFired)),
        4 => Just(MachineInput::Read),
        8 => Just(MachineInput::Written),
        1 => Just(MachineInput::Fenced),
        1 => Just(MachineInput::WriteFailed),
        1 => (0..40_000_i64).prop_map(MachineInput::Wait),
        25 => (epoch(), log()).prop_map(|(epoch, log)| MachineInput::Fit(epoch, log)),
    ]
}

fn event_of(
    step: MachineInput,
    machine: &PartitionMirror,
    durable: &mut Option<StoredState>,
) -> MirrorEvent {
    let transition = machine.in_flight().map_or(0, |row| row.transition);
    match step {
        MachineInput::Event(event) => event,
        MachineInput::Read => StoreEvent::Read(durable.clone()).into(),
        MachineInput::Written => {
            if let Some(row) = machine.in_flight() {
                *durable = Some(row.clone());
            }
            StoreEvent::Written { transition }.into()
        }
        MachineInput::Fenced => StoreEvent::Fenced { transition }.into(),
        MachineInput::WriteFailed => StoreEvent::WriteFailed { transition }.into(),
        MachineInput::Wait(_) => MirrorEvent::TimerFired,
        MachineInput::Fit(epoch, log) => fit(machine, durable, epoch, log),
    }
}

/// The partition is led here.
fn lead(epoch: LeaderEpoch, log: LogFacts) -> LeadershipEvent {
    LeadershipEvent::BecameLeader(Lead {
        leader_epoch: LeaderEpoch(12),
        desired: DesiredState::Active,
        record: ControllerRecord {
            mirrored_before: true,
            nothing_mirrored: false,
            stop_leader_epoch: LeaderEpoch::NONE,
            is_same_source: true,
            stopped: false,
            last_mirror_epoch: epoch,
            last_mirrored_offset: log.end,
            keeps_local_records: true,
            is_known_copy: false,
            is_expendable: false,
            backfilled: None,
        },
        jitter_seed: 3,
        retries: FailureRetries::default(),
    })
}

/// The result that the machine waits for.
fn fit(
    machine: &PartitionMirror,
    durable: &mut Option<StoredState>,
    epoch: LeaderEpoch,
    log: LogFacts,
) -> MirrorEvent {
    let facts = SourceFacts {
        leader_epoch: epoch,
        last_mirror_epoch: log.newest_epoch,
        last_stop: None,
        mirroring_from_us: None,
        has_copied_topic: false,
        is_same_topic: true,
    };
    let truncated =
        LogEvent::Truncated { log_end: log.end, records_truncated: 1, starts_over: false };
    match machine {
        PartitionMirror::Following => lead(epoch, log).into(),
        PartitionMirror::Loading { .. } => StoreEvent::Read(durable.clone()).into(),
        PartitionMirror::Writing(_) => event_of(MachineInput::Written, machine, durable),
        PartitionMirror::Preparing { step, .. } => match step {
            PreparingStep::ReadingLog => LogEvent::Facts(log).into(),
            PreparingStep::QueryingSource { .. } => SourceEvent::Facts(facts).into(),
            PreparingStep::Comparing { .. } => SourceEvent::Compared(CommonPrefix {
                is_copy_start: false,
                source_end: Offset::ZERO,
                source_start: log.start,
                end: log.end,
                is_proven: true,
                lost_key: None,
            })
            .into(),
            PreparingStep::Truncating { .. } => truncated.into(),
            PreparingStep::CountingRemoval { .. } => LogEvent::Removal(Box::default()).into(),
            PreparingStep::AwaitingFollowers { .. } => LogEvent::FollowersAligned.into(),
        },
        PartitionMirror::EpochFencing { step, .. } => match step {
            FencingStep::QueryingSource if epoch.0 % 3 == 0 => {
                SourceEvent::Failed(SourceError::OldFormat).into()
            }
            FencingStep::QueryingSource => SourceEvent::Facts(facts).into(),
            FencingStep::Bumping { min, .. } => raised(*min),
        },
        PartitionMirror::Mirroring { step, .. } => match step {
            MirroringStep::Fetching { .. } if epoch.0 % 3 == 0 => {
                FetchEvent::EpochTooHigh { epoch }.into()
            }
            MirroringStep::Fetching { .. } => FetchEvent::EpochSeen { epoch }.into(),
            MirroringStep::Resetting { .. } | MirroringStep::CopyingAgain => truncated.into(),
            MirroringStep::AwaitingFollowers { .. } => LogEvent::FollowersAligned.into(),
        },
        PartitionMirror::Pausing { .. } => StopEvent::FetchingStopped.into(),
        PartitionMirror::Paused { .. } => FetchEvent::Succeeded.into(),
        PartitionMirror::Stopping { context, step, .. } => match step {
            StoppingStep::RemovingFetchers => StopEvent::FetchingStopped.into(),
            StoppingStep::AwaitingHighWatermark => StopEvent::HighWatermarkReached(log).into(),
            StoppingStep::Bumping => raised(context.row.last_mirror_epoch),
            StoppingStep::Aborting => StopEvent::AbortsAppended.into(),
            StoppingStep::SearchingReset => StopEvent::ResetSearched { epoch }.into(),
            StoppingStep::AppendingReset => StopEvent::ResetAppended.into(),
        },
        PartitionMirror::Stopped { lead, step: StoppedStep::Recording { .. } } => {
            let record = ControllerRecord { stopped: true, ..lead.record };
            LeadershipEvent::ControllerChanged { desired: lead.desired, record }.into()
        }
        PartitionMirror::Stopped { step: StoppedStep::Writable, .. } => MirrorEvent::TimerFired,
        PartitionMirror::Failed { .. } => MirrorEvent::TimerFired,
    }
}

fn raised(min: LeaderEpoch) -> MirrorEvent {
    LeadershipEvent::LeaderEpochRaised { leader_epoch: LeaderEpoch(min.0 + 1) }.into()
}

/// Checks the invariants of one step.
fn check(before: &PartitionMirror, after: &PartitionMirror, effects: &[MirrorEffect]) {
    for effect in effects {
        if let MirrorEffect::WriteState(row) = effect {
            let stored = after.row().expect("a writer knows the durable row");
            assert!(stored.state.may_become(row.state), "{} -> {}", stored.state, row.state);
            assert!(row.transition > stored.transition, "numbers rise");
        } else if matches!(effect, MirrorEffect::AppendAborts | MirrorEffect::AppendReset) {
            let row = after.row().expect("STOPPING has a row");
            assert_eq!(row.state, MirroringState::Stopping, "appends are STOPPING's");
            let lead = after.lead().expect("only a leader appends");
            assert!(lead.leader_epoch > row.last_mirror_epoch, "above the last mirror epoch");
            assert!(row.previous == MirroringState::Stopping, "after the stop point is durable");
        } else if let MirrorEffect::StartFetching { .. } = effect {
            assert_eq!(after.state(), MirroringState::Mirroring);
            assert_eq!(after.row().map(|row| row.state), Some(MirroringState::Mirroring));
        } else if *effect == MirrorEffect::StartLeaderEpoch {
            assert_eq!(after.write_access(), WriteAccess::Allowed);
        }
    }
    if after.write_access() == WriteAccess::Allowed {
        let lead = after.lead().expect("only a leader allows writes");
        assert!(lead.record.stopped && lead.desired == DesiredState::Stopped, "{lead:?}");
    }
    if before.write_access() != WriteAccess::Allowed
        && after.write_access() == WriteAccess::Allowed
    {
        assert!(
            effects.contains(&MirrorEffect::StartLeaderEpoch),
            "writes begin in an epoch of the log"
        );
    }
}

/// A row that an earlier leader may have stored.
fn row() -> impl Strategy<Value = Option<StoredState>> {
    let state = proptest::sample::select(MirroringState::ALL.to_vec());
    let parts = (state.clone(), state, -1..3_i16, -1..20_i32, epoch(), offset());
    proptest::option::of(parts.prop_map(
        |(state, previous, attempt, leader, last_mirror_epoch, last_mirrored_offset)| {
            StoredState {
                state,
                previous,
                attempt,
                leader_epoch: LeaderEpoch(leader),
                transition: 5,
                last_mirror_epoch,
                last_mirrored_offset,
                ..StoredState::unknown()
            }
        },
    ))
}

fn run() -> impl Strategy<Value = (Option<StoredState>, Vec<MachineInput>)> {
    (row(), proptest::collection::vec(step(), 1..80))
}

/// The machine after a run, and what it left behind.
struct Played {
    machine: PartitionMirror,
    durable: Option<StoredState>,
    /// The transitions that were announced.
    moves: BTreeSet<(MirroringState, MirroringState)>,
}

/// Plays a run and checks every step.
fn play(mut durable: Option<StoredState>, steps: Vec<MachineInput>) -> Played {
    let mut machine = PartitionMirror::Following;
    let mut now = TimestampMs(100_000);
    let mut moves = BTreeSet::new();
    for step in steps {
        if let MachineInput::Wait(ms) = step {
            now = TimestampMs(now.0 + ms);
        }
        let event = event_of(step, &machine, &mut durable);
        let is_leadership = matches!(event, MirrorEvent::Leadership(_));
        let Ok((after, effects)) = next(&machine, event, now) else { continue };
        check(&machine, &after, &effects);
        if machine.write_access() == WriteAccess::Allowed && !is_leadership {
            assert_eq!(after, machine, "STOPPED is left by a command only");
        }
        for effect in effects {
            if let MirrorEffect::Announce { from, to, .. } = effect {
                moves.insert((from, to));
            }
        }
        machine = after;
    }
    Played { machine, durable, moves }
}

/// Delivers the result of each effect, until the machine requests no more.
fn settle(Played { mut machine, mut durable, .. }: Played) -> PartitionMirror {
    let log = LogFacts {
        start: Offset::ZERO,
        end: Offset(10),
        newest_epoch: LeaderEpoch(3),
        open_transactions: Vec::new(),
    };
    for step in 0..40 {
        let event = fit(&machine, &mut durable, LeaderEpoch(100), log.clone());
        let now = TimestampMs(10_000_000 * (step + 1));
        if let Ok((after, _)) = next(&machine, event, now) {
            machine = after;
        }
    }
    machine
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn invariants_hold_for_any_event_sequence((durable, steps) in run()) {
        play(durable, steps);
    }

    /// Even if the machine sees only the last of several commands.
    #[test]
    fn stopping_partition_eventually_becomes_writable((durable, steps) in run()) {
        let mut played = play(durable, steps);
        let stored = played.durable.as_ref().map_or(LeaderEpoch::NONE, |row| row.leader_epoch);
        let lead = played.machine.lead().filter(|lead| lead.leader_epoch >= stored);
        if let Some(lead) = lead {
            let record = ControllerRecord { stopped: false, ..lead.record };
            let desired = DesiredState::Stopped;
            let stop = LeadershipEvent::ControllerChanged { desired, record };
            (played.machine, _) = next(&played.machine, stop.into(), TimestampMs(0)).unwrap();
            let settled = settle(played);
            prop_assert_eq!(settled.write_access(), WriteAccess::Allowed, "{:?}", settled);
        }
    }
}

#[test]
fn exactly_the_documented_transitions_occur() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::new();
    for _ in 0..1_000 {
        let (durable, steps) = run().new_tree(&mut runner).unwrap().current();
        seen.extend(play(durable, steps).moves);
    }
    let documented: BTreeSet<_> = MirroringState::ALL
        .into_iter()
        .flat_map(|from| MirroringState::ALL.map(|to| (from, to)))
        .filter(|(from, to)| from != to && from.may_become(*to))
        .collect();
    assert_eq!(seen, documented);
}

/// A truncation is prepared before it happens. If the operator fails over meanwhile, clients may
/// write.
#[test]
fn stop_cancels_a_pending_truncation() {
    let log = LogFacts {
        start: Offset::ZERO,
        end: Offset(10),
        newest_epoch: LeaderEpoch(3),
        open_transactions: Vec::new(),
    };
    let row = StoredState {
        state: MirroringState::Mirroring,
        leader_epoch: LeaderEpoch(12),
        transition: 1,
        ..StoredState::unknown()
    };
    let leadership = lead(LeaderEpoch(3), log.clone());
    let LeadershipEvent::BecameLeader(Lead { record, .. }) = &leadership else {
        panic!("another event: {leadership:?}");
    };
    let desired = DesiredState::Stopped;
    let record = *record;
    let events: [MirrorEvent; 3] = [
        leadership.into(),
        StoreEvent::Read(Some(row)).into(),
        FetchEvent::OutdatedWithConsent.into(),
    ];
    let mut machine = PartitionMirror::Following;
    for event in events {
        (machine, _) = next(&machine, event, TimestampMs(0)).unwrap();
    }
    assert_eq!(machine.truncation_epoch(), Some(LeaderEpoch(12)), "{machine:?}");
    let stop = LeadershipEvent::ControllerChanged { desired, record };
    (machine, _) = next(&machine, stop.into(), TimestampMs(0)).unwrap();
    assert_eq!(machine.truncation_epoch(), None, "{machine:?}");
}
