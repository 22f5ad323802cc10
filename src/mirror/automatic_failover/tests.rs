//! Tests of the rule for failing over without a person.

use super::*;
use crate::recovery_point::Forwarding;

const AFTER_MS: i64 = 10_000;
const TICK_MS: i64 = 100;

/// The coordinator of a cluster with two brokers.
struct Coordinator {
    monitor: Monitor,
    now: TimestampMs,
}

fn silence() -> Tick {
    let brokers = [NodeId(1), NodeId(2)].into();
    Tick { has_source_responded: false, has_quorum: true, brokers, after_ms: AFTER_MS }
}

fn responses() -> Tick {
    Tick { has_source_responded: true, ..silence() }
}

fn protection(state: Verdict, change: fn(&mut Forwarding)) -> Protection {
    let mut forwarding = Forwarding::of(&[], true);
    forwarding.observed_ms = WRITERS_WATCHED_MIN_MS;
    change(&mut forwarding);
    let empty = crate::verdict::decide(&Default::default()).protection;
    Protection { state, forwarding: Some(forwarding), ..empty }
}

impl Coordinator {
    fn started() -> Coordinator {
        let mut coordinator = Coordinator { monitor: Monitor::default(), now: TimestampMs(0) };
        coordinator.pass(TICK_MS, &responses());
        coordinator
    }

    fn armed() -> Coordinator {
        let mut coordinator = Coordinator::started();
        coordinator.observe(Verdict::Ready, &Members::Absent);
        coordinator
    }

    fn observe(&mut self, verdict: Verdict, members: &Members) {
        self.monitor.evidence.observe(&protection(verdict, |_| ()), members);
    }

    fn pass(&mut self, duration_ms: i64, tick: &Tick) {
        for _ in 0..duration_ms / TICK_MS {
            self.now.0 += TICK_MS;
            self.monitor.tick(tick.clone(), self.now);
        }
    }

    /// `other` turns this broker's report into that of the other broker.
    fn decide(&mut self, other: fn(Report) -> Option<Report>) -> Decision {
        let silent_ms = self.monitor.silent_ms(self.now);
        let own = Report { silent_ms, has_direct_writers: false, is_catching_up: false };
        let reports = [(NodeId(1), Some(own)), (NodeId(2), other(own))].into();
        self.monitor.decide(&reports, None, AFTER_MS)
    }

    /// How much more silence it takes to fail over, or why that is refused.
    fn wait_for_failover(&mut self, tick: &Tick) -> Result<i64, Problem> {
        let began = self.now;
        loop {
            let decision = self.decide(Some);
            if decision.fails_over() {
                return Ok(self.now.0 - began.0);
            }
            if decision.status.state == State::Refused {
                return Err(decision.status.reason.unwrap());
            }
            self.pass(TICK_MS, tick);
        }
    }
}

#[test]
fn one_response_restarts_the_count() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS - TICK_MS, &silence());
    coordinator.pass(TICK_MS, &responses());
    assert_eq!(coordinator.wait_for_failover(&silence()), Ok(AFTER_MS));
}

#[test]
fn time_without_a_quorum_does_not_count_and_is_followed_by_a_grace_period() {
    for (before_ms, left_ms) in [(3_000, AFTER_MS - 3_000), (AFTER_MS - TICK_MS, GRACE_MS)] {
        let mut coordinator = Coordinator::armed();
        coordinator.pass(before_ms, &silence());
        coordinator.pass(2 * LOOK_BACK_MS, &Tick { has_quorum: false, ..silence() });
        assert_eq!(coordinator.wait_for_failover(&silence()), Ok(left_ms));
    }
}

#[test]
fn time_in_which_the_process_was_frozen_does_not_count() {
    for (before_ms, left_ms) in [(0, AFTER_MS), (AFTER_MS, GRACE_MS)] {
        let mut coordinator = Coordinator::armed();
        coordinator.pass(before_ms, &silence());
        coordinator.now.0 += 2 * AFTER_MS;
        assert_eq!(coordinator.wait_for_failover(&silence()), Ok(TICK_MS + left_ms));
    }
}

#[test]
fn other_broker_prevents_a_failover_unless_it_confirms_the_silence() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS, &silence());
    assert!(coordinator.decide(Some).fails_over());
    assert!(!coordinator.decide(|own| Some(Report { silent_ms: 0, ..own })).fails_over());
    assert_eq!(coordinator.decide(|_| None).status.state, State::Refused);
    let alone = Tick { brokers: [NodeId(1)].into(), ..silence() };
    coordinator.pass(TICK_MS, &alone);
    assert_eq!(coordinator.wait_for_failover(&alone), Ok(AFTER_MS), "counted from the fencing");
}

#[test]
fn direct_write_in_the_last_moment_prevents_a_failover_for_good() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS, &silence());
    coordinator.decide(|own| Some(Report { has_direct_writers: true, ..own }));
    assert_eq!(coordinator.wait_for_failover(&silence()), Err(Problem::RecentDirectWriters));
}

#[test]
fn direct_writer_is_remembered_after_its_leader_has_changed() {
    let watched_ms = WRITERS_WATCHED_MIN_MS;
    for (since_ms, state) in
        [(watched_ms, State::Armed), (2 * watched_ms, State::NotArmed), (RECENT_MS, State::Armed)]
    {
        let mut coordinator = Coordinator::armed();
        let written = protection(Verdict::Ready, |seen| seen.direct_writer_count = 1);
        coordinator.monitor.evidence.observe(&written, &Members::Absent);
        coordinator.pass(since_ms, &responses());
        coordinator.observe(Verdict::Ready, &Members::Absent);
        assert_eq!(coordinator.decide(Some).status.state, state, "after {since_ms} ms");
    }
}

#[test]
fn half_copied_topic_or_an_obstacle_prevents_a_failover_while_it_lasts() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS, &silence());
    let decision = coordinator.decide(|own| Some(Report { is_catching_up: true, ..own }));
    assert_eq!(decision.status.state, State::Refused);
    let decision =
        coordinator.monitor.decide(&BTreeMap::new(), Some(Problem::LeadersMissing), AFTER_MS);
    assert_eq!(decision.status.state, State::NotArmed);
    assert!(coordinator.decide(Some).fails_over());
}

#[test]
fn mirror_arms_only_if_every_condition_is_known_to_hold() {
    let ready = |change| protection(Verdict::Ready, change);
    for (protection, members, reason) in [
        (protection(Verdict::NotReady, |_| ()), Members::Absent, Problem::WasNotReady),
        (
            ready(|seen| seen.direct_writer_count = 1),
            Members::Absent,
            Problem::RecentDirectWriters,
        ),
        (
            ready(|seen| seen.zero_recovery_point = false),
            Members::Absent,
            Problem::WritersHiddenByLag,
        ),
        (ready(|seen| seen.observed_ms -= 1), Members::Absent, Problem::WritersNotWatchedYet),
        (ready(|_| ()), Members::Present, Problem::MembersAtSource),
        (ready(|_| ()), Members::Unknown, Problem::MembersUnknown),
        (ready(|_| ()), Members::Hidden, Problem::MembersHidden),
        (ready(|_| ()), Members::SourceFailing, Problem::SourceNotSeenWorking),
    ] {
        let mut coordinator = Coordinator::started();
        coordinator.monitor.evidence.observe(&protection, &members);
        assert_eq!(coordinator.decide(Some).status.state, State::NotArmed, "{reason}");
        assert_eq!(coordinator.wait_for_failover(&silence()), Err(reason));
    }
}

#[test]
fn conditions_look_back_a_minute_from_the_beginning_of_the_failure() {
    for (not_ready_ms, failing_ms, fails_over) in [
        (LOOK_BACK_MS, 10 * LOOK_BACK_MS, true),
        (LOOK_BACK_MS + TICK_MS, 0, false),
        (0, DECLINE_MAX_MS + TICK_MS, false),
    ] {
        let mut coordinator = Coordinator::armed();
        coordinator.observe(Verdict::NotReady, &Members::Absent);
        coordinator.pass(not_ready_ms, &responses());
        coordinator.observe(Verdict::NotReady, &Members::SourceFailing);
        coordinator.pass(failing_ms, &responses());
        assert_eq!(coordinator.wait_for_failover(&silence()).is_ok(), fails_over);
    }
}

#[test]
fn member_at_the_source_counts_until_it_is_known_to_have_left() {
    let mut coordinator = Coordinator::armed();
    coordinator.observe(Verdict::Ready, &Members::Present);
    coordinator.observe(Verdict::Ready, &Members::SourceFailing);
    assert_eq!(coordinator.wait_for_failover(&silence()), Err(Problem::MembersAtSource));
    coordinator.pass(TICK_MS, &responses());
    coordinator.observe(Verdict::Ready, &Members::Absent);
    assert_eq!(coordinator.wait_for_failover(&silence()), Ok(AFTER_MS));
}

#[test]
fn status_of_a_lost_coordinator_expires() {
    let mut monitor = Monitor::default();
    monitor.set_status(Coordinator::armed().decide(Some).status, TimestampMs(0));
    let state = |now| monitor.status(AFTER_MS, TimestampMs(now)).state;
    assert_eq!([1, STATUS_VALID_MS].map(state), [State::Armed, State::NotArmed]);
}
