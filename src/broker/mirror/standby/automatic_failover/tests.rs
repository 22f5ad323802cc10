//! Tests of the rule for failing over without a person.

use protocol::messages::describe_mirror_details_response::{
    DescribedMirrorPartition as Row, DirectProducer,
};

use super::observation::WRITERS_WATCHED_MIN_MS;
use super::tolerance::{Tolerance, Tolerances};
use super::*;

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

fn current() -> Row {
    let state = "MIRRORING".to_owned();
    let mut row = Row { state, lag_ms: 0, destination_offset: 9, ..Row::default() };
    row.forwarding.is_enabled = true;
    row.forwarding.observed_ms = WRITERS_WATCHED_MIN_MS;
    row
}

fn changed(change: fn(&mut Row)) -> Row {
    let mut row = current();
    change(&mut row);
    row
}

fn lagging() -> Row {
    Row { lag_ms: 60_000, ..current() }
}

fn written_directly() -> Row {
    changed(|row| {
        row.forwarding.direct_producers.push(DirectProducer { records: 1, ..Default::default() });
    })
}

fn failed(reason: &Problem) -> Row {
    Row { state: "FAILED".to_owned(), reason: Some(reason.encode()), ..current() }
}

fn diverged() -> Row {
    failed(&Problem::Diverged { offset: 5, records: 4, minimum: false })
}

fn denied() -> Row {
    failed(&Problem::NotAuthorized { permission: "READ".to_owned() })
}

fn unavailable() -> Row {
    changed(|row| {
        row.outage.cause = Some(Problem::SourceLeadersMissing { brokers: None }.encode())
    })
}

/// The same partition after a forwarded write has failed.
fn blocked(mut row: Row) -> Row {
    row.forwarding.has_failed_write = true;
    row
}

fn present() -> Members {
    Members::Present(["g".to_owned()].into())
}

fn members_at_source() -> Problem {
    Problem::MembersAtSource { groups: List::complete(["g".to_owned()]) }
}

impl Coordinator {
    fn started() -> Coordinator {
        let mut coordinator = Coordinator { monitor: Monitor::default(), now: TimestampMs(0) };
        coordinator.pass(TICK_MS, &responses());
        coordinator
    }

    fn armed() -> Coordinator {
        let mut coordinator = Coordinator::started();
        coordinator.observe(&current(), &Members::Absent);
        coordinator
    }

    /// Observes a topic with this partition, beside one that is current.
    fn observe(&mut self, row: &Row, members: &Members) {
        let other = current();
        self.monitor
            .evidence
            .observe(&SourceObservation::new([("a", &other), ("b", row)], false), members);
    }

    fn pass(&mut self, duration_ms: i64, tick: &Tick) {
        for _ in 0..duration_ms / TICK_MS {
            self.now.0 += TICK_MS;
            self.monitor.tick(tick.clone(), self.now);
        }
    }

    /// `other` turns this broker's report into that of the other broker.
    fn decide(&mut self, other: fn(PollReport) -> Option<PollReport>) -> FailoverDecision {
        let silent_ms = self.monitor.silent_ms(self.now);
        let own = PollReport { silent_ms, has_direct_writers: false };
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
            if decision.status.state == AutomaticFailoverState::Refused {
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
    assert!(!coordinator.decide(|own| Some(PollReport { silent_ms: 0, ..own })).fails_over());
    assert_eq!(coordinator.decide(|_| None).status.state, AutomaticFailoverState::Refused);
    let alone = Tick { brokers: [NodeId(1)].into(), ..silence() };
    coordinator.pass(TICK_MS, &alone);
    assert_eq!(coordinator.wait_for_failover(&alone), Ok(AFTER_MS), "counted from the fencing");
}

#[test]
fn direct_write_in_the_last_moment_prevents_a_failover_for_good() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS, &silence());
    coordinator.decide(|own| Some(PollReport { has_direct_writers: true, ..own }));
    assert_eq!(coordinator.wait_for_failover(&silence()), Err(Problem::RecentDirectWriters));
}

#[test]
fn direct_writer_is_remembered_after_its_leader_has_changed() {
    let watched_ms = WRITERS_WATCHED_MIN_MS;
    for (since_ms, state) in [
        (watched_ms, AutomaticFailoverState::Armed),
        (2 * watched_ms, AutomaticFailoverState::NotArmed),
        (RECENT_MS, AutomaticFailoverState::Armed),
    ] {
        let mut coordinator = Coordinator::armed();
        coordinator.observe(&written_directly(), &Members::Absent);
        coordinator.pass(since_ms, &responses());
        coordinator.observe(&current(), &Members::Absent);
        assert_eq!(coordinator.decide(Some).status.state, state, "after {since_ms} ms");
    }
}

#[test]
fn obstacle_prevents_a_failover_while_it_lasts() {
    let mut coordinator = Coordinator::armed();
    coordinator.pass(AFTER_MS, &silence());
    let decision =
        coordinator.monitor.decide(&BTreeMap::new(), Some(Problem::LeadersMissing), AFTER_MS);
    assert_eq!(decision.status.state, AutomaticFailoverState::NotArmed);
    assert!(coordinator.decide(Some).fails_over());
}

#[test]
fn mirror_arms_only_if_every_condition_is_known_to_hold() {
    let topics = List::complete(["b".to_owned()]);
    let new_leader = changed(|row| row.forwarding.handover_ms = 1);
    for (row, members, reason) in [
        (changed(|row| row.copy_incomplete = true), Members::Absent, Problem::FirstCopyIncomplete),
        (written_directly(), Members::Absent, Problem::RecentDirectWriters),
        (lagging(), Members::Absent, Problem::WritersHiddenByLag { topics }),
        (new_leader, Members::Absent, Problem::WritersNotWatchedYet),
        (current(), present(), members_at_source()),
        (current(), Members::Unknown, Problem::MembersUnknown),
        (current(), Members::Hidden, Problem::MembersHidden),
        (current(), Members::SourceFailing, Problem::SourceNotSeenWorking),
        (current(), Members::AbsentFromLiveBrokers, Problem::SourceNotSeenWorking),
    ] {
        let mut coordinator = Coordinator::started();
        coordinator.observe(&row, &members);
        assert_eq!(
            coordinator.decide(Some).status.state,
            AutomaticFailoverState::NotArmed,
            "{reason}"
        );
        assert_eq!(coordinator.wait_for_failover(&silence()), Err(reason));
    }
}

#[test]
fn conditions_look_back_a_minute_from_the_beginning_of_the_failure() {
    for (lagging_ms, failing_ms, fails_over) in [
        (LOOK_BACK_MS, 10 * LOOK_BACK_MS, true),
        (LOOK_BACK_MS + TICK_MS, 0, false),
        (0, DECLINE_MAX_MS + TICK_MS, false),
    ] {
        let mut coordinator = Coordinator::armed();
        coordinator.observe(&lagging(), &Members::Absent);
        coordinator.pass(lagging_ms, &responses());
        coordinator.observe(&lagging(), &Members::SourceFailing);
        coordinator.pass(failing_ms, &responses());
        assert_eq!(coordinator.wait_for_failover(&silence()).is_ok(), fails_over);
    }
}

#[test]
fn partition_without_a_leader_does_not_disarm_while_all_others_are_watched() {
    let leaderless = Row { outage: unavailable().outage, ..lagging() };
    for (row, fails_over) in [(leaderless, true), (lagging(), false)] {
        let mut coordinator = Coordinator::armed();
        for _ in 0..3 {
            coordinator.observe(&row, &Members::AbsentFromLiveBrokers);
            coordinator.pass(DECLINE_MAX_MS / 2, &responses());
        }
        assert_eq!(coordinator.wait_for_failover(&silence()).is_ok(), fails_over);
    }
}

#[test]
fn member_at_the_source_counts_until_it_is_known_to_have_left() {
    let mut coordinator = Coordinator::armed();
    coordinator.observe(&current(), &present());
    coordinator.observe(&current(), &Members::SourceFailing);
    assert_eq!(coordinator.wait_for_failover(&silence()), Err(members_at_source()));
    coordinator.pass(TICK_MS, &responses());
    coordinator.observe(&current(), &Members::Absent);
    assert_eq!(coordinator.wait_for_failover(&silence()), Ok(AFTER_MS));
}

#[test]
fn status_of_a_lost_coordinator_expires() {
    let mut monitor = Monitor::default();
    monitor.set_status(Coordinator::armed().decide(Some).status, TimestampMs(0));
    let state = |now| monitor.status(AFTER_MS, TimestampMs(now)).state;
    assert_eq!(
        [1, STATUS_VALID_MS].map(state),
        [AutomaticFailoverState::Armed, AutomaticFailoverState::NotArmed]
    );
}

#[test]
fn new_topics_new_leaders_deletions_and_losses_do_not_disarm() {
    for row in [
        Row { copy_incomplete: true, ..lagging() },
        Row { destination_offset: 0, ..denied() },
        changed(|row| row.forwarding.observed_ms = 0),
        changed(|row| row.forwarding.direct_producers.push(DirectProducer::default())),
        failed(&Problem::TopicDeleted),
        diverged(),
    ] {
        let mut coordinator = Coordinator::armed();
        for _ in 0..10 {
            coordinator.observe(&row, &Members::Absent);
            coordinator.pass(LOOK_BACK_MS / 2, &responses());
        }
        assert_eq!(coordinator.wait_for_failover(&silence()), Ok(AFTER_MS), "{row:?}");
    }
}

/// The topic `usual` has the source's defaults, and `fragile` tolerates less.
fn trigger(rows: &[(&str, &Row)], is_source_replaced: bool) -> Option<Trigger> {
    let tolerances = [("usual", true), ("fragile", false)].map(|(topic, counts)| {
        (topic.to_owned(), Tolerance { stays_writable: counts, keeps_records: counts })
    });
    SourceObservation::new(rows.iter().copied(), is_source_replaced)
        .trigger(&Tolerances::from(tolerances))
}

#[test]
fn outage_is_a_trigger_if_it_hits_most_partitions_and_writes_have_failed() {
    let up = &blocked(current());
    let idle = &unavailable();
    let down = &blocked(unavailable());
    let deleted = &failed(&Problem::TopicDeleted);
    let new = &Row { destination_offset: 0, ..down.clone() };
    let mut committing = unavailable();
    committing.forwarding.awaits_marker = true;
    let committing = &committing;
    let provoked = &blocked(changed(|row| {
        let code = protocol::error_code::ErrorCode::NotEnoughReplicas;
        row.outage.cause = Some(Problem::SourceFailsWrites { code }.encode());
    }));
    for (rows, is_trigger) in [
        ([("usual", provoked); 3], false),
        ([("usual", down), ("usual", idle), ("usual", up)], true),
        ([("usual", idle), ("usual", idle), ("usual", up)], false),
        ([("usual", down), ("fragile", down), ("usual", up)], false),
        ([("usual", down), ("usual", deleted), ("usual", deleted)], true),
        ([("usual", down), ("fragile", idle), ("fragile", up)], true),
        ([("usual", down), ("fragile", up), ("fragile", up)], false),
        ([("usual", new), ("usual", new), ("usual", up)], false),
        ([("usual", new), ("usual", idle), ("usual", idle)], true),
        ([("usual", committing), ("usual", idle), ("usual", up)], true),
        ([("usual", down), ("unknown", down), ("fragile", down)], false),
    ] {
        assert_eq!(trigger(&rows, false), is_trigger.then_some(Trigger::Unavailable), "{rows:?}");
    }
}

#[test]
fn loss_is_a_trigger_if_it_blocks_writes_and_no_user_can_have_caused_it() {
    let refused = failed(&Problem::NotAuthenticated { message: String::new() });
    for (topic, row, is_source_replaced, is_trigger) in [
        ("usual", blocked(diverged()), false, true),
        ("usual", diverged(), false, false),
        ("fragile", blocked(diverged()), false, false),
        ("unknown", blocked(diverged()), false, false),
        ("usual", Row { has_own_topic_id: true, ..blocked(diverged()) }, false, false),
        ("usual", blocked(failed(&Problem::TopicDeleted)), false, false),
        ("unknown", blocked(failed(&Problem::TopicDeleted)), true, true),
        ("usual", blocked(denied()), false, false),
        ("usual", blocked(refused), false, false),
    ] {
        let found = trigger(&[(topic, &row)], is_source_replaced);
        assert_eq!(found, is_trigger.then_some(Trigger::LostRecords), "{topic}: {row:?}");
    }
}

#[test]
fn trigger_must_last_without_a_break_and_be_confirmed_at_the_end() {
    let outage = Some(Trigger::Unavailable);
    for (midway, has_quorum, fails_over) in [
        (outage, true, true),
        (outage, false, false),
        (None, true, false),
        (Some(Trigger::LostRecords), true, false),
    ] {
        let mut coordinator = Coordinator::armed();
        for found in [outage, midway] {
            coordinator.monitor.on_observation(found, coordinator.now);
            coordinator.pass(AFTER_MS / 2, &Tick { has_quorum, ..responses() });
            assert!(!coordinator.decide(Some).fails_over());
        }
        coordinator.monitor.on_observation(outage, coordinator.now);
        assert_eq!(coordinator.decide(Some).fails_over(), fails_over);
        assert_eq!(coordinator.monitor.blocked_ms(coordinator.now) == AFTER_MS, fails_over);
        coordinator.pass(OBSERVATION_VALID_MS + TICK_MS, &responses());
        assert_eq!(coordinator.monitor.blocked_ms(coordinator.now), 0);
    }
}
