//! Drains that must ask. The promises allow a question, but do not demand it.

use super::elections::Watched;
use super::names::{Cluster, Partition};
use super::observation::{Observation, PartitionView};
use super::{runner, steps};

const DRAIN: &str = "kafka-mirrors --stop --drain --quiet-period 1s --timeout 20s";

/// A standby with ACLs that has failed over.
const FAILOVER: &str = "with logins; with source-authorizer; with destination-authorizer
    write A orders-0 2; grant A bob orders; run B standby create --from SOURCE --topics .*; check
    outage A; run B kafka-mirrors --stop --topics .* --wait";

/// The manual's failback, up to its drain.
const MIRROR_BACK: &str = "mend; run A kafka-mirrors --create --mirror-config SOURCE
    run A kafka-mirrors --start --topics .* --discard-local-records --export FILE --wait";

const REBUILD_WITH_PLACEHOLDER: &str = "write A orders-0 4
    run B standby create --from SOURCE --topics .*; set A orders cleanup.policy compact
    wait 40000; outage A; run B kafka-mirrors --stop --topics .* --wait; mend; rebuild A";

/// What a cluster has of `orders` after a history, and a drain with these options.
fn orders_after_drain(history: &str, cluster: Cluster, options: &str) -> PartitionView {
    let topics = if options.contains("--topics") { "" } else { "--topics .*" };
    let last = format!("run {cluster} {DRAIN} {topics} {options}");
    let steps = steps::parse(&format!("{history}; {last}; wait 2500"));
    let mut view = Observation::default();

    let history = runner::run(Watched { steps: steps.iter(), last_view: &mut view }, None);

    assert!(history.violations.is_empty(), "{:?}", history.violations);
    view.get(cluster, Partition::Orders0).unwrap().clone()
}

/// Asserts that after a history, only `--deletions keep` lets a drain move `orders` to a cluster.
fn assert_drain_needs_keep(history: &str, cluster: Cluster) {
    let history = format!("{history}; wait 35000");
    for (options, moves) in [("--deletions apply", false), ("--deletions keep", true)] {
        let orders = orders_after_drain(&history, cluster, options);
        assert_eq!(orders.is_writable(), moves, "{options}");
    }
}

#[test]
fn drain_asks_about_a_topic_that_awaits_its_acls() {
    let history = "with logins; with destination-authorizer; write A orders-0 2
        run B kafka-mirrors --create --mirror-config SOURCE; configure B mirror.acl.include *
        run B kafka-mirrors --start --topics orders";
    assert_drain_needs_keep(history, Cluster::B);
}

#[test]
fn drain_to_a_rebuilt_source_asks_about_the_placeholder_of_a_delayed_policy() {
    assert_drain_needs_keep(&format!("{REBUILD_WITH_PLACEHOLDER}; {MIRROR_BACK}"), Cluster::A);
}

#[test]
fn drain_does_not_take_a_late_description_for_a_source_without_mirrors() {
    let history =
        format!("{REBUILD_WITH_PLACEHOLDER}; {MIRROR_BACK}; delay A DescribeMirrorDetails 3500");
    assert!(!orders_after_drain(&history, Cluster::A, "").is_writable());
}

#[test]
fn drain_back_asks_about_acls_that_only_the_forward_mirror_selects() {
    for change in ["revoke B bob orders", "grant B alice orders"] {
        assert_drain_needs_keep(&format!("{FAILOVER}; {change}; {MIRROR_BACK}"), Cluster::A);
    }
}

#[test]
fn drain_back_asks_about_a_topic_that_was_deleted_during_the_outage() {
    assert_drain_needs_keep(
        &format!("{FAILOVER}; delete-topic B table; {MIRROR_BACK}"),
        Cluster::A,
    );
}

#[test]
fn drain_back_does_not_ask_about_a_deleted_copy_once_its_topic_is_excluded() {
    let history = format!(
        "{FAILOVER}; delete-topic B table; {MIRROR_BACK}; configure A mirror.topics.exclude table"
    );
    assert!(orders_after_drain(&history, Cluster::A, "").is_writable());
}

#[test]
fn drain_back_does_not_ask_once_the_changes_are_repeated_on_the_source() {
    let history = format!(
        "{FAILOVER}; revoke B bob orders; delete-topic B table; {MIRROR_BACK}
        revoke A bob orders; delete-topic A table"
    );
    assert!(orders_after_drain(&history, Cluster::A, "").is_writable());
}

#[test]
fn drain_applies_a_delayed_policy_while_it_accepts_another_difference() {
    let history = format!(
        "{FAILOVER}; revoke B bob orders; {MIRROR_BACK}
        configure A mirror.deletion.delay.ms 86400000; set B orders cleanup.policy compact"
    );
    let orders = orders_after_drain(&history, Cluster::A, "--deletions apply,keep");
    assert!(orders.is_writable() && orders.policy_has("compact") && !orders.policy_has("delete"));
}

#[test]
fn no_choice_lets_a_topic_delete_what_a_source_with_lost_data_keeps() {
    let history = "write A orders-0 4; write A table-0 2
        run B standby create --from SOURCE --topics .*; check; snapshot A; write A table-0 5; check
        lose-tail A; wait 40000; set A orders cleanup.policy compact";
    let options = "--topics orders --deletions keep";
    assert!(!orders_after_drain(history, Cluster::B, options).is_writable());

    let corrected = format!(
        "{history}; configure B mirror.topic.properties.exclude cleanup.policy
        set B orders cleanup.policy compact"
    );
    assert!(orders_after_drain(&corrected, Cluster::B, options).is_writable());
}
