//! The offsets of a mirror that lags, while its source elects leaders. The promises expect offsets
//! only at rest, so these tests look at the end of a history themselves.

use super::names::{Cluster, Group};
use super::observation::Observation;
use super::runner::{self, Script};
use super::steps::{self, HistoryStep};

/// Takes given steps, and keeps what the last one has led to.
pub struct Watched<'a> {
    pub steps: std::slice::Iter<'a, HistoryStep>,
    pub last_view: &'a mut Observation,
}

impl Script for Watched<'_> {
    fn prelude(&mut self) -> Vec<HistoryStep> {
        self.steps.prelude()
    }

    fn next_step(&mut self, view: &Observation) -> Option<HistoryStep> {
        self.last_view.clone_from(view);
        self.steps.next_step(view)
    }
}

fn assert_offset_is_copied_despite_elections_in(partition: &str) {
    let start = "with large-source; write A orders-0 4; consume A audit orders-0 1
        run B standby create --from SOURCE --topics .*; check; quirk throttles
        write A table-0 40; consume A audit orders-0 2";
    let elections = format!("write A table-0 20; wait 7000; elect A {partition};").repeat(8);
    let steps = steps::parse(&format!("{start}; {elections} wait 2500"));
    let mut view = Observation::default();

    let history = runner::run(Watched { steps: steps.iter(), last_view: &mut view }, None);

    assert!(history.violations.is_empty(), "{:?}", history.violations);
    let log_of = |cluster, name: &str| {
        view.on(cluster).find(|(partition, _)| partition.to_string() == name).unwrap().1
    };
    let end_on = |cluster| log_of(cluster, "table-0").log.end;
    assert!(end_on(Cluster::B) < end_on(Cluster::A), "the mirror must still lag:\n{view}");
    assert_eq!(log_of(Cluster::B, "orders-0").position(Group::Audit), Some(3), "{view}");
}

#[test]
fn offsets_outlast_elections_in_an_empty_partition() {
    assert_offset_is_copied_despite_elections_in("payments-0");
}

#[test]
fn offsets_outlast_elections_in_an_idle_partition() {
    assert_offset_is_copied_despite_elections_in("orders-0");
}

#[test]
fn offsets_outlast_elections_in_the_lagging_partition() {
    assert_offset_is_copied_despite_elections_in("table-0");
}
