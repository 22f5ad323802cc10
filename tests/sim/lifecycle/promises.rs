//! The promises of `src/guides/mirroring/promises.md`, with one checker each. A checker reads only
//! the steps, their answers and the observations. It excuses only what `exceptions.md` beside
//! that page does, or what a command has asked about.

mod commands;
mod keys;
mod moves;
mod permissions;
mod positions;
mod records;
mod verdict;

use std::collections::BTreeMap;

use mirror::protection::Verdict;

use super::ledger::{Event, Ledger};
use super::names::{Cluster, Partition};
use super::observation::{Observation, PartitionView, Report};

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The promise and the rule, such as `records/vanished`. Shrinking keeps it the same.
    pub kind: String,
    pub details: String,
}

impl Violation {
    pub fn new(kind: impl Into<String>, details: String) -> Violation {
        Violation { kind: kind.into(), details }
    }
}

/// A moment at which applications and operators have been idle for a while.
pub struct Rest<'a> {
    pub view: &'a Observation,
    pub reports: &'a BTreeMap<Cluster, Report>,
    /// The operator has made every decision that B's mirror has asked for.
    pub is_decided: bool,
}

/// A copy together with its original.
struct Pairing<'a> {
    cluster: Cluster,
    partition: Partition,
    copy: &'a PartitionView,
    original: &'a PartitionView,
}

impl Rest<'_> {
    fn is_ready(&self, cluster: Cluster) -> bool {
        is_ready(self.reports, cluster)
    }
}

fn is_ready(reports: &BTreeMap<Cluster, Report>, cluster: Cluster) -> bool {
    reports.get(&cluster).is_some_and(|report| report.readiness.verdict == Verdict::Ready)
}

/// The copies whose sources have their partitions.
fn pairings(view: &Observation) -> impl Iterator<Item = Pairing<'_>> {
    view.all().filter(|(.., copy)| copy.is_copy()).filter_map(|(cluster, partition, copy)| {
        let original = view.get(cluster.source(), partition)?;
        Some(Pairing { cluster, partition, copy, original })
    })
}

trait Promise {
    /// What must hold at every moment. The ledger already knows of the event.
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation>;

    /// What must come true once the mirrors have had time.
    fn at_rest(&self, _rest: &Rest<'_>, _ledger: &Ledger) -> Vec<Violation> {
        Vec::new()
    }
}

/// All checkers of one history.
pub struct Promises(Vec<Box<dyn Promise>>);

impl Promises {
    pub fn new() -> Promises {
        Promises(vec![
            Box::<records::Records>::default(),
            Box::<keys::Keys>::default(),
            Box::<positions::Positions>::default(),
            Box::<permissions::Permissions>::default(),
            Box::<moves::Moves>::default(),
            Box::<verdict::TrueVerdict>::default(),
            Box::<commands::Commands>::default(),
        ])
    }

    pub fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        self.0.iter_mut().flat_map(|promise| promise.after_step(event, ledger)).collect()
    }

    pub fn at_rest(&self, rest: &Rest<'_>, ledger: &Ledger) -> Vec<Violation> {
        self.0.iter().flat_map(|promise| promise.at_rest(rest, ledger)).collect()
    }
}
