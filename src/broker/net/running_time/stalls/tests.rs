//! The running clock, with check-ins at chosen times.

use std::cell::Cell;
use std::convert::identity;

use super::*;

/// A clock with two runtimes that have checked in at its origin. Times are in milliseconds.
struct Process {
    clock: RunningClock,
    detectors: [StallDetector; 2],
}

impl Process {
    fn new() -> Process {
        let period = Duration::from_millis(100);
        Process::with([(); 2].map(|()| StallDetector::new(period, period / 10, false)))
    }

    fn node(detectors: StallDetectors) -> Process {
        Process::with([detectors.control, detectors.data])
    }

    fn with(detectors: [StallDetector; 2]) -> Process {
        let process = Process { clock: RunningClock::new(), detectors };

        process.check_in(0, 0);
        process.check_in(1, 0);
        process
    }

    fn at(&self, real_ms: u64) -> Instant {
        self.clock.origin + Duration::from_millis(real_ms)
    }

    fn check_in(&self, runtime: usize, real_ms: u64) -> u128 {
        self.clock.check_in(self.detectors[runtime], || self.at(real_ms), identity).as_millis()
    }

    fn running(&self, real_ms: u64) -> u128 {
        (self.clock.read(|| self.at(real_ms)).running - self.clock.origin).as_millis()
    }

    fn take_long_stall(&self, real_ms: u64) -> Option<u128> {
        self.clock.take_long_stall(|| self.at(real_ms)).map(|stall| stall.as_millis())
    }

    /// The real time in which `timeout_ms` pass, if each runtime is always late by `late_ms`.
    fn real_length(&self, timeout_ms: u128, late_ms: [u64; 2]) -> u64 {
        let mut due = [0, 0];
        let mut real_ms = 0;

        while self.running(real_ms) < timeout_ms {
            for (runtime, due_ms) in due.iter_mut().enumerate() {
                if *due_ms == real_ms {
                    let pause = u64::try_from(self.check_in(runtime, real_ms)).unwrap();
                    *due_ms += pause + late_ms[runtime];
                }
            }
            real_ms += 1;
        }
        real_ms
    }
}

#[test]
fn running_time_is_real_time_while_runtimes_are_punctual() {
    let process = Process::new();

    for real_ms in (109..5_000).step_by(109) {
        assert_eq!([process.check_in(0, real_ms), process.check_in(1, real_ms)], [100, 100]);
        assert_eq!(process.running(real_ms), u128::from(real_ms));
    }
}

#[test]
fn stop_of_the_process_does_not_count_even_before_a_runtime_has_woken() {
    let process = Process::new();
    assert_eq!(process.running(60_000), 110);

    process.check_in(0, 60_000);
    process.check_in(0, 60_120);
    assert_eq!(process.running(60_120), 110, "the other runtime is still stalled");

    process.check_in(1, 60_120);
    assert_eq!(process.running(60_125), 115);
}

#[test]
fn stop_after_the_start_is_seen_whichever_runtime_checked_in_first() {
    let StallDetectors { control, data } = StallDetectors::dev();

    for detectors in [[control, data], [data, control]] {
        assert_eq!(Process::with(detectors).running(60_000), 110);
    }
}

#[test]
fn clock_does_not_go_back_if_the_process_stops_while_a_runtime_joins() {
    let StallDetectors { control, data } = StallDetectors::dev();
    let process = Process::with([data, data]);

    // The stop follows the check-in's first reading, so others can read up to the old limit.
    let real_ms = Cell::new(0);
    process.clock.check_in(control, || process.at(real_ms.replace(500)), identity);

    assert_eq!(process.running(60_000), 500);
}

#[test]
fn dev_leader_has_100_ms_for_a_heartbeat_that_a_stop_held_up() {
    let timing = Timing::dev();
    let process = Process::node(StallDetectors::dev());

    // The last heartbeat arrived at 0. The stop falls between the next check-in and heartbeat.
    process.check_in(0, 100);
    for real_ms in (60_000..=60_100).step_by(5) {
        process.check_in(0, real_ms);
        process.check_in(1, real_ms);
    }

    // A follower waits for the leader's lease, and then for more than half of it again.
    let election_ms = timing.raft_election_max.as_millis() * 3 / 4;
    assert!(process.running(60_110) < election_ms, "{}", process.running(60_110));
    assert_eq!(process.running(60_110), 220, "the clock runs again");
}

#[test]
fn clock_moves_even_if_every_stall_outlasts_the_alert() {
    let process = Process::new();

    for real_ms in (10_000..=50_000).step_by(10_000) {
        process.check_in(0, real_ms);
        process.check_in(1, real_ms);
    }
    assert_eq!(process.running(50_000), 110 + 3 * 15);
}

#[test]
fn clock_runs_freely_if_the_last_runtime_ends_right_after_a_stall() {
    let process = Process::new();

    for detector in process.detectors {
        process.clock.excuse(detector, || process.at(1_000));
    }
    assert_eq!(process.running(2_000), 110 + 1_000);
}

#[test]
fn starved_process_runs_a_little_in_each_round_and_recovers() {
    let process = Process::new();
    for real_ms in (150..=1_500).step_by(150) {
        assert_eq!([process.check_in(0, real_ms), process.check_in(1, real_ms)], [5, 5]);
    }
    assert_eq!(process.running(1_500), 110 + 8 * 15);

    for real_ms in (1_505..3_500).step_by(5) {
        process.check_in(0, real_ms);
        process.check_in(1, real_ms);
    }
    assert_eq!(process.check_in(0, 3_500), 100);
    assert_eq!(process.running(3_500), 230 + 2_000);
}

#[test]
fn frozen_runtime_does_not_stop_the_clock() {
    let process = Process::new();
    process.clock.excuse(process.detectors[1], || process.at(50));

    for real_ms in (100..=1_000).step_by(100) {
        process.check_in(0, real_ms);
    }
    assert_eq!(process.running(1_000), 1_000);
}

#[test]
fn stuck_runtime_stops_the_clock_only_for_a_while() {
    let process = Process::new();

    for real_ms in (200..=5_000).step_by(5) {
        process.check_in(0, real_ms);
    }
    assert_eq!(process.running(5_000), 110 + (5_000 - 1_200));
}

#[test]
fn busy_server_notices_a_dead_peer_on_time() {
    for late_ms in [[0, 1_000], [50, 1_000], [200, 5_000]] {
        let server = Process::node(StallDetectors::server(&Timing::server()));

        assert_eq!(server.real_length(30_000, late_ms), 30_000, "late by {late_ms:?}");
    }
}

#[test]
fn data_runtime_of_a_server_delays_a_timeout_by_at_most_a_tenth() {
    for late_ms in [9_500, 10_000, 12_000, 20_000, 60_000] {
        let server = Process::node(StallDetectors::server(&Timing::server()));

        let real_ms = server.real_length(30_000, [0, late_ms]);
        assert!(real_ms <= 33_000, "late by {late_ms}: {real_ms}");
    }
}

#[test]
fn stop_of_a_server_is_too_short_in_running_time_for_an_election() {
    let timing = Timing::server();
    let server = Process::node(StallDetectors::server(&timing));

    let silence_ms = timing.raft_heartbeat.as_millis() + server.running(60_000);
    assert!(silence_ms < timing.raft_election_min.as_millis(), "{silence_ms}");
}

#[test]
fn dev_cluster_keeps_real_time_under_load_and_slows_down_when_starved() {
    let real_length = |late_ms| Process::node(StallDetectors::dev()).real_length(1_000, late_ms);

    assert_eq!(real_length([9, 150]), 1_000);
    assert!(real_length([150, 150]) > 8_000);
}

#[test]
fn long_stall_is_reported_once_when_it_has_ended_and_a_short_one_never() {
    let process = Process::new();

    process.check_in(0, 5_110);
    assert_eq!(process.take_long_stall(5_110), None, "the other runtime is still stalled");

    process.check_in(1, 5_120);
    assert_eq!(process.take_long_stall(5_120), Some(5_010));
    assert_eq!(process.take_long_stall(5_121), None);

    process.check_in(0, 5_600);
    process.check_in(1, 5_600);
    assert_eq!(process.take_long_stall(5_600), None);
}
