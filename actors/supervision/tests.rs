//! Tests of the supervision policies.

use super::*;

fn ends(policy: RestartPolicy, times: usize, spacing: Duration) -> Vec<SupervisorAction> {
    let mut history = RestartHistory::default();
    (0..times)
        .map(|n| {
            let now = Duration::from_secs(1_000) + spacing * u32::try_from(n).expect("small");
            on_child_ended(policy, &Ending::Failed("bug".into()), &mut history, now)
        })
        .collect()
}

#[test]
fn partition_restarts_ten_times_and_then_goes_offline() {
    let verdicts = ends(RestartPolicy::ThenOffline, 11, Duration::from_secs(1));
    assert!(
        verdicts[..10].iter().all(|v| matches!(v, SupervisorAction::Restart(_))),
        "{verdicts:?}"
    );
    assert_eq!(verdicts[10], SupervisorAction::GiveUp);
}

#[test]
fn partition_restarts_indefinitely_when_failures_are_rare() {
    let verdicts = ends(RestartPolicy::ThenOffline, 50, Duration::from_secs(7));
    assert!(verdicts.iter().all(|v| matches!(v, SupervisorAction::Restart(_))));
}

#[test]
fn fetchers_and_mirrors_restart_without_limit() {
    let verdicts = ends(RestartPolicy::Always, 100, Duration::from_millis(1));
    assert!(verdicts.iter().all(|v| matches!(v, SupervisorAction::Restart(_))));
    assert_eq!(verdicts[99], SupervisorAction::Restart(Duration::from_secs(1)));
}

#[test]
fn other_parts_escalate_after_five_failures_in_thirty_seconds() {
    let verdicts = ends(RestartPolicy::ThenEscalate, 6, Duration::from_secs(1));
    assert!(verdicts[..5].iter().all(|v| matches!(v, SupervisorAction::Restart(_))));
    assert_eq!(verdicts[5], SupervisorAction::Escalate);
    let rare = ends(RestartPolicy::ThenEscalate, 20, Duration::from_secs(8));
    assert!(rare.iter().all(|v| matches!(v, SupervisorAction::Restart(_))));
}

#[test]
fn backoff_grows_from_zero_to_a_second() {
    let verdicts = ends(RestartPolicy::Always, 6, Duration::from_millis(1));
    let delays: Vec<_> = [0, 10, 50, 250, 1_000, 1_000]
        .map(|ms| SupervisorAction::Restart(Duration::from_millis(ms)))
        .into_iter()
        .collect();
    assert_eq!(verdicts, delays);
}

#[test]
fn backoff_resets_after_a_minute_without_failures() {
    let verdicts = ends(RestartPolicy::Always, 3, Duration::from_secs(61));
    assert!(verdicts.iter().all(|v| *v == SupervisorAction::Restart(Duration::ZERO)));
}

#[test]
fn a_child_that_was_stopped_on_request_stays_stopped() {
    let policies =
        [RestartPolicy::Always, RestartPolicy::ThenOffline, RestartPolicy::ThenEscalate];
    for policy in policies {
        let mut history = RestartHistory::default();
        let verdict = on_child_ended(policy, &Ending::Stopped, &mut history, Duration::ZERO);
        assert_eq!(verdict, SupervisorAction::Stop, "{policy:?}");
    }
}

#[test]
fn failed_starts_count_towards_backoff_and_limit_but_kills_do_not() {
    let mut history = RestartHistory::default();
    let mut end = |ending: Ending| {
        on_child_ended(RestartPolicy::ThenEscalate, &ending, &mut history, Duration::ZERO)
    };
    for pause in BACKOFF_MS.map(Duration::from_millis) {
        assert_eq!(end(Ending::StartFailed("disk".into())), SupervisorAction::Restart(pause));
        assert_eq!(
            end(Ending::Killed("killed".into())),
            SupervisorAction::Restart(Duration::ZERO)
        );
    }
    assert_eq!(end(Ending::StartFailed("disk".into())), SupervisorAction::Escalate);
}
