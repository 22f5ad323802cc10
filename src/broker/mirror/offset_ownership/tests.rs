//! The table of rulings, and a search through every order of events for one group.

use super::*;

const STOP: TimestampMs = TimestampMs(5);

#[test]
fn ruling_follows_the_owner_then_the_source_and_then_the_stored_offsets() {
    use Ruling::{Accept, Refuse, Retry};
    let stored = |origin| StoredOffset { origin, stopped_at: STOP, phase: OffsetPhase::Copied };
    let copy = stored(OffsetOrigin::of_copy(10, STOP));
    let claim = stored(copy.origin.after_commit_while_mirrored(STOP));
    let provisional = stored(OffsetOrigin { is_provisional: true, ..claim.origin });
    let suspended =
        StoredOffset { stopped_at: TimestampMs(6), phase: OffsetPhase::Starting, ..claim };
    let groups: [&[StoredOffset]; 5] =
        [&[], &[copy, claim], &[copy, provisional], &[copy], &[copy, suspended]];

    for (stage, rulings) in [
        (CopyStage::Copying(SourceGroup::Present), [Refuse, Accept, Refuse, Refuse, Refuse]),
        (CopyStage::Copying(SourceGroup::Absent), [Accept; 5]),
        (CopyStage::Copying(SourceGroup::Hidden), [Accept, Accept, Accept, Refuse, Refuse]),
        (CopyStage::Copying(SourceGroup::Silent), [Accept, Accept, Accept, Retry, Retry]),
        (CopyStage::Stopping, [Accept, Accept, Accept, Retry, Retry]),
        (CopyStage::Moving(SourceGroup::Present), [Retry, Accept, Retry, Retry, Retry]),
        (CopyStage::Moving(SourceGroup::Absent), [Accept; 5]),
        (CopyStage::Moving(SourceGroup::Hidden), [Accept, Accept, Accept, Retry, Retry]),
    ] {
        let ruling = |offsets: &[StoredOffset], last: Option<Ruling>| {
            rule(stage, GroupMove::default(), offsets, last).ruling
        };
        assert_eq!(groups.map(|offsets| ruling(offsets, None)), rulings, "{stage:?}");
        assert_eq!(ruling(&[], Some(Accept)), rulings[0], "{stage:?}");
        for last in [Retry, Refuse] {
            assert_eq!(ruling(&[], Some(last)), rulings[3], "{stage:?}");
        }
    }
}

#[test]
fn only_the_error_of_a_failover_is_retriable() {
    assert!(Ruling::Retry.code().is_retriable());
    assert!(!Ruling::Refuse.code().is_retriable());
}

#[test]
fn consumer_is_kept_out_if_it_can_commit_nowhere_or_was_refused() {
    use Ruling::{Accept, Refuse, Retry};
    let subscriptions: [&[Ruling]; 5] =
        [&[], &[Refuse, Accept], &[Refuse], &[Refuse, Retry], &[Retry]];

    for (applicant, rulings) in [
        (Applicant::New, [Accept, Accept, Refuse, Retry, Retry]),
        (Applicant::Patient, [Accept, Accept, Retry, Retry, Retry]),
        (Applicant::Refused, [Refuse; 5]),
    ] {
        assert_eq!(subscriptions.map(|commits| rule_on_join(applicant, commits)), rulings);
    }
}

#[test]
fn offset_that_was_left_behind_at_the_source_is_no_clash() {
    let claim = OffsetOrigin::of_copy(10, STOP).after_commit_while_mirrored(STOP);
    let raised = OffsetOrigin { may_be_raised: true, ..claim };
    let clashes = |origin, is_share| [9, 10, 11].map(|at| is_clash(origin, at, is_share));

    assert_eq!(clashes(Some(claim), false), [true, false, true]);
    assert_eq!(clashes(Some(raised), false), [false, false, true]);
    assert_eq!(clashes(Some(claim), true), [false, false, true]);
    assert_eq!(clashes(None, false), [true; 3]);
}

#[derive(Clone, Copy, Debug)]
enum OwnershipStep {
    CommitAtSource,
    /// The source deletes or loses the group.
    LoseAtSource,
    Commit,
    /// The mirror reads the source. The result arrives with a later `Store`.
    Read,
    Store,
    StopOrStart,
    MoveEitherWay,
    ExcludeOrInclude,
    CutOrReconnect,
    /// The group's coordinator forgets its last ruling.
    Restart,
}

const STEPS: [OwnershipStep; 10] = [
    OwnershipStep::CommitAtSource,
    OwnershipStep::LoseAtSource,
    OwnershipStep::Commit,
    OwnershipStep::Read,
    OwnershipStep::Store,
    OwnershipStep::StopOrStart,
    OwnershipStep::MoveEitherWay,
    OwnershipStep::ExcludeOrInclude,
    OwnershipStep::CutOrReconnect,
    OwnershipStep::Restart,
];

/// A copy on its way to the coordinator.
#[derive(Clone, Copy)]
struct InFlight {
    offset: Option<i64>,
    number: i32,
    /// Whether a stop or a move has followed the read. The rules do not see this.
    is_outdated: bool,
}

/// Who should own the group, going by the steps alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    NotDestination,
    Claimed,
    /// Claimed before a start, so the first copy decides.
    Suspended,
    Moved,
}

#[derive(Clone, Copy)]
struct Clusters {
    commits: i64,
    at_source: Option<i64>,
    here: Option<(i64, OffsetOrigin)>,
    stops: i32,
    phase: OffsetPhase,
    last_move: GroupMove,
    is_excluded: bool,
    is_cut: bool,
    last_ruling: Option<Ruling>,
    in_flight: Option<InFlight>,
    expected: Expected,
}

impl Clusters {
    fn stopped_at(&self) -> TimestampMs {
        TimestampMs(self.stops.into())
    }

    fn stored(&self) -> Option<StoredOffset> {
        let (_, origin) = self.here?;
        Some(StoredOffset { origin, stopped_at: self.stopped_at(), phase: self.phase })
    }

    fn is_expected_here(&self) -> bool {
        matches!(self.expected, Expected::Claimed | Expected::Moved)
    }

    /// Takes a step, and returns a broken rule if there is one.
    fn take(&mut self, step: OwnershipStep) -> Result<(), &'static str> {
        match step {
            OwnershipStep::CommitAtSource => {
                self.commits += 1;
                self.at_source = Some(self.commits);
            }
            OwnershipStep::LoseAtSource => self.at_source = None,
            OwnershipStep::Commit => self.commit()?,
            OwnershipStep::Read => {
                let offset = self.at_source.filter(|_| !self.is_excluded);
                let number = self.last_move.ownership_number(self.stops);
                self.in_flight = Some(InFlight { offset, number, is_outdated: false });
            }
            OwnershipStep::Store => self.store()?,
            OwnershipStep::StopOrStart => self.stop_or_start(),
            OwnershipStep::MoveEitherWay => {
                let is_to_destination = !self.is_expected_here();
                self.last_move = self.last_move.next(is_to_destination);
                self.expected =
                    if is_to_destination { Expected::Moved } else { Expected::NotDestination };
                self.last_ruling = None;
                self.outdate_copy();
            }
            OwnershipStep::ExcludeOrInclude => self.is_excluded = !self.is_excluded,
            OwnershipStep::CutOrReconnect => self.is_cut = !self.is_cut,
            OwnershipStep::Restart => self.last_ruling = None,
        }

        let is_here = belongs_to_destination(self.last_move, self.stored().as_slice());
        if is_here == self.is_expected_here() { Ok(()) } else { Err("the owner is wrong") }
    }

    fn is_possible(&self, step: OwnershipStep) -> bool {
        match step {
            OwnershipStep::LoseAtSource => self.at_source.is_some(),
            OwnershipStep::Read => !self.is_cut && self.phase != OffsetPhase::Stopped,
            OwnershipStep::Store => self.in_flight.is_some(),
            OwnershipStep::Restart => self.last_ruling.is_some(),
            OwnershipStep::CommitAtSource
            | OwnershipStep::Commit
            | OwnershipStep::StopOrStart
            | OwnershipStep::MoveEitherWay
            | OwnershipStep::ExcludeOrInclude
            | OwnershipStep::CutOrReconnect => true,
        }
    }

    fn outdate_copy(&mut self) {
        if let Some(copy) = &mut self.in_flight {
            copy.is_outdated = true;
        }
    }

    fn stop_or_start(&mut self) {
        if self.phase == OffsetPhase::Stopped {
            self.phase = OffsetPhase::Starting;
            if self.expected == Expected::Claimed {
                self.expected = Expected::Suspended;
            }
        } else {
            self.phase = OffsetPhase::Stopped;
            self.stops += 1;
            self.outdate_copy();
            if self.expected == Expected::Suspended {
                self.expected = Expected::Claimed;
            }
        }
    }

    fn commit(&mut self) -> Result<(), &'static str> {
        self.commits += 1;
        let previous = self.here.map(|(_, origin)| origin).unwrap_or_default();
        if self.phase == OffsetPhase::Stopped {
            let mut origin = previous.after_commit_while_writable();
            if self.is_excluded {
                let move_number = self.last_move.number;
                origin = OffsetOrigin {
                    has_local_progress: true,
                    is_provisional: false,
                    move_number,
                    ..origin
                };
                if self.expected != Expected::Moved {
                    self.expected = Expected::Claimed;
                }
            }
            self.here = Some((self.commits, origin));
            return Ok(());
        }

        let presence = match self.at_source {
            _ if self.is_cut => SourceGroup::Silent,
            Some(_) => SourceGroup::Present,
            None => SourceGroup::Absent,
        };
        let stage = CopyStage::Copying(presence);
        let judgement = rule(stage, self.last_move, self.stored().as_slice(), self.last_ruling);
        let is_accepted = self.is_excluded || judgement.ruling == Ruling::Accept;
        if !self.is_excluded {
            self.last_ruling = Some(judgement.ruling);
        }

        let may_claim =
            self.is_expected_here() || self.is_excluded || presence == SourceGroup::Absent;
        let is_copy = previous.is_copy();
        if !is_accepted {
            return if may_claim { Err("the owner cannot commit") } else { Ok(()) };
        }
        if !may_claim && (presence == SourceGroup::Present || is_copy) {
            return Err("a group of the source has committed on the destination");
        }

        let origin = OffsetOrigin {
            move_number: self.last_move.number,
            is_provisional: !judgement.is_claim && !self.is_excluded,
            ..previous.after_commit_while_mirrored(self.stopped_at())
        };
        self.here = Some((self.commits, origin));
        if self.expected != Expected::Moved {
            self.expected = if may_claim { Expected::Claimed } else { Expected::NotDestination };
        }
        Ok(())
    }

    fn store(&mut self) -> Result<(), &'static str> {
        let Some(copy) = self.in_flight.take() else { return Ok(()) };
        let is_current = copy.number == self.last_move.ownership_number(self.stops);
        if is_current == copy.is_outdated {
            return Err("the number does not show whether a copy is outdated");
        }
        if !is_current {
            return Ok(());
        }

        let current = self.here.map(|(_, origin)| origin);
        let is_own = belongs_to_destination(self.last_move, self.stored().as_slice());
        let is_kept = keeps_offset(self.last_move, is_own, current);
        if let Some(offset) = copy.offset.filter(|_| !is_kept) {
            if self.is_expected_here() && current.is_some_and(|origin| !origin.is_copy()) {
                return Err("a copy has overwritten the owner's offset");
            }
            self.here = Some((offset, OffsetOrigin::of_copy(offset, self.stopped_at())));
            if self.expected != Expected::Moved {
                self.expected = Expected::NotDestination;
            }
        }
        self.phase = OffsetPhase::Copied;
        if self.expected == Expected::Suspended {
            self.expected = Expected::Claimed;
        }
        Ok(())
    }
}

/// Tries every way to go on for `depth` steps, and returns the number of histories.
fn search(clusters: Clusters, history: &mut Vec<OwnershipStep>, depth: usize) -> usize {
    if depth == 0 {
        return 1;
    }

    let mut histories = 0;
    for step in STEPS.into_iter().filter(|step| clusters.is_possible(*step)) {
        let mut next = clusters;
        history.push(step);
        assert_eq!(next.take(step), Ok(()), "{history:?}");
        histories += search(next, history, depth - 1);
        history.pop();
    }
    histories
}

#[test]
fn every_order_of_seven_steps_keeps_one_owner() {
    let clusters = Clusters {
        commits: 0,
        at_source: None,
        here: None,
        stops: 0,
        phase: OffsetPhase::Copied,
        last_move: GroupMove::default(),
        is_excluded: false,
        is_cut: false,
        last_ruling: None,
        in_flight: None,
        expected: Expected::NotDestination,
    };
    let copied = Clusters {
        at_source: Some(0),
        here: Some((0, OffsetOrigin::of_copy(0, TimestampMs(0)))),
        ..clusters
    };

    for first in [clusters, copied] {
        assert!(search(first, &mut Vec::new(), 7) > 200_000);
    }
}
