//! The manual's failback, after ordinary changes on A that the failover has missed or delayed.

use super::elections::Watched;
use super::names::{Cluster, Partition};
use super::observation::Observation;
use super::runner::{self, History};
use super::steps;

use Cluster::{A, B};

const STANDBY: &str = "write A orders-0 4; write A payments-0 2
    run B standby create --from SOURCE --topics .*; check";
const FAIL_OVER: &str = "outage A; run B kafka-mirrors --stop --topics .* --wait; mend";
const CREATE: &str = "run A kafka-mirrors --create --mirror-config SOURCE";
const START: &str =
    "kafka-mirrors --start --topics .* --discard-local-records --export FILE --wait";
const DRAIN: &str = "kafka-mirrors --stop --topics .* --drain --quiet-period 1s --timeout 20s";

/// Runs steps that violate no promise, and returns what they have led to.
fn run(steps: &str) -> (Observation, History) {
    let steps = steps::parse(&format!("{steps}; wait 2500"));
    let mut view = Observation::default();
    let history = runner::run(Watched { steps: steps.iter(), last_view: &mut view }, None);
    assert!(history.violations.is_empty(), "{:?}", history.violations);
    (view, history)
}

fn is_writable(view: &Observation, cluster: Cluster, partition: Partition) -> bool {
    view.get(cluster, partition).unwrap().is_writable()
}

/// The steps from the start of the mirror back to the end.
fn fail_back() -> String {
    format!("run A {START}; run A {DRAIN}; run B {START}")
}

fn assert_has_returned(view: &Observation, partition: Partition) {
    assert!(is_writable(view, A, partition) && !is_writable(view, B, partition), "{view}");
}

#[test]
fn drain_asks_about_a_topic_whose_start_has_failed() {
    let first = format!("{STANDBY}; {FAIL_OVER}; {CREATE}");
    let second = format!("{first}; {}; {FAIL_OVER}", fail_back());
    for earlier in [first, second] {
        let refused = format!(
            "{earlier}; grow-topic A orders 3; write B orders-0 2; run A {START}
            run A {DRAIN} --deletions apply --json"
        );
        let (view, history) = run(&refused);
        assert!(history.coverage.has_code("topics-not-started"));
        assert!(!is_writable(&view, A, Partition::Payments), "{view}");

        let (view, _) = run(&format!("{refused}; run A {DRAIN} --deletions keep"));
        assert!(is_writable(&view, A, Partition::Payments), "{view}");

        let (view, _) = run(&format!("{refused}; grow-topic B orders 3; {}", fail_back()));
        assert_has_returned(&view, Partition::Orders0);
        assert_eq!(view.get(A, Partition::Orders0).unwrap().log.held().count(), 6, "{view}");
    }
}

#[test]
fn drain_does_not_ask_about_topics_that_have_moved_or_never_left() {
    let of_orders = DRAIN.replace(".*", "orders");
    let (view, history) = run(&format!(
        "{STANDBY}; run B {of_orders}; write B orders-0 2; {CREATE}; run A {START}
        run A {DRAIN} --json; run A {DRAIN} --json; run B {START}; write A orders-0 1
        run B {of_orders}; run B {DRAIN} --json"
    ));
    assert!(!history.coverage.has_code("topics-not-started"));
    assert!(is_writable(&view, B, Partition::Payments), "{view}");
}

#[test]
fn drain_does_not_ask_about_a_topic_that_was_stopped_with_lag_after_a_round_trip() {
    let (view, history) = run(&format!(
        "{STANDBY}; {FAIL_OVER}; {CREATE}; {}; cut B; write A orders-0 2
        run B kafka-mirrors --stop --topics orders --wait; configure B mirror.topics.exclude other
        reconnect; check; run B {DRAIN} --json",
        fail_back()
    ));
    assert!(!history.coverage.has_code("topics-not-started"));
    assert!(is_writable(&view, B, Partition::Payments), "{view}");
}

#[test]
fn failback_leaves_deleted_topics_and_records_deleted() {
    let deletions = "delete-records A orders-0 1; delete-topic A payments; wait 40000";
    let back = fail_back();
    let (view, _) = run(&format!(
        "{STANDBY}; {deletions}; {FAIL_OVER}; {CREATE}; {back}; {FAIL_OVER}; {back}"
    ));

    assert_has_returned(&view, Partition::Orders0);
    assert!(view.get(A, Partition::Payments).is_none(), "{view}");
    assert_eq!(view.get(A, Partition::Orders0).unwrap().log.start, 3);
}

#[test]
fn rebuilt_source_does_not_get_a_deleted_topic() {
    let (view, _) = run(&format!(
        "{STANDBY}; delete-topic A payments; wait 40000; {FAIL_OVER}; rebuild A; {CREATE}; {}",
        fail_back()
    ));

    assert_has_returned(&view, Partition::Orders0);
    assert!(view.get(A, Partition::Payments).is_none(), "{view}");
}

#[test]
fn delayed_policy_returns_with_a_failback() {
    let delayed =
        format!("{STANDBY}; set A orders cleanup.policy compact; wait 40000; {FAIL_OVER}");
    let kept = format!("{CREATE}; run A {START}; check; run A {DRAIN}");
    let rebuilt = format!(
        "rebuild A; {CREATE}; run A {START}; run A {DRAIN}; set B orders cleanup.policy compact
        run A {DRAIN} --deletions apply"
    );
    for failback in [kept, rebuilt] {
        let (view, history) = run(&format!("{delayed}; {failback}; run B {START}"));

        // The remedy of this finding would copy the placeholder to A.
        assert!(!history.coverage.has_code("settings-stricter"));
        assert_has_returned(&view, Partition::Orders0);
        assert!(view.get(A, Partition::Orders0).unwrap().policy_has("compact"));
    }
}

#[test]
fn failback_names_a_topic_that_the_failover_has_missed() {
    let preview = "run A kafka-mirrors --start --topics .* --dry-run --json";
    for (change, is_named) in [("create-topic A refunds", true), ("write A orders-0 1", false)] {
        let (_, history) = run(&format!("{STANDBY}; {FAIL_OVER}; {change}; {CREATE}; {preview}"));
        assert_eq!(history.coverage.has_code("topics-only-at-destination"), is_named);
    }
}

#[test]
fn drain_asks_about_an_excluded_setting_that_refuses_writes() {
    let stamped = "orders message.timestamp.type LogAppendTime";
    let mirrored = format!(
        "set A {stamped}; run B kafka-mirrors --create --mirror-config SOURCE; run B {START}
        wait 40000"
    );
    for (steps, moves) in [
        (format!("run B {DRAIN} --deletions apply"), false),
        (format!("run B {DRAIN} --deletions keep"), true),
        (format!("set B {stamped}; run B {DRAIN}"), true),
    ] {
        let (view, _) = run(&format!("{mirrored}; {steps}"));
        assert_eq!(is_writable(&view, B, Partition::Orders0), moves, "{steps}");
    }

    let stop = "run B kafka-mirrors --stop --topics .* --wait --json";
    let (view, history) = run(&format!("{mirrored}; {stop}"));
    assert!(is_writable(&view, B, Partition::Orders0));
    assert!(history.coverage.has_code("check-blocker"));
}
