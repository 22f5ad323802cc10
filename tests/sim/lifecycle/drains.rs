//! Drains that must ask. The promises allow a question, but do not demand it.

use super::elections::Watched;
use super::names::Cluster;
use super::observation::Observation;
use super::{runner, steps};

/// Asserts that after a history, only `--deletions keep` lets a drain move `orders` to a cluster.
fn assert_drain_needs_keep(history: &str, cluster: Cluster) {
    let drain = "kafka-mirrors --stop --topics orders --drain --quiet-period 1s --timeout 20s";
    for (choice, moves) in [("apply", false), ("keep", true)] {
        let last = format!("run {cluster} {drain} --deletions {choice}");
        let steps = steps::parse(&format!("{history}; wait 35000; {last}; wait 2500"));
        let mut view = Observation::default();

        runner::run(Watched { steps: steps.iter(), last_view: &mut view }, None);

        let (_, orders) = view.on(cluster).find(|(one, _)| one.to_string() == "orders-0").unwrap();
        assert_eq!(orders.is_writable(), moves, "{choice}:\n{view}");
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
    let history = "write A orders-0 4; run B standby create --from SOURCE --topics .*
        set A orders cleanup.policy compact; wait 40000; outage A
        run B kafka-mirrors --stop --topics .* --wait; mend; rebuild A
        run A kafka-mirrors --create --mirror-config SOURCE
        run A kafka-mirrors --start --topics .* --discard-local-records --export FILE --wait";
    assert_drain_needs_keep(history, Cluster::A);
}
