//! Runs steps against real clusters. It judges nothing: it returns what each step has answered,
//! and what can be observed afterwards.

mod administration;
mod commands;
mod consumers;
mod faults;
mod observe;
mod producer;
mod venue;

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::control::TransactionEnd;
use tokio::time::sleep;

use self::commands::Terminal;
use self::consumers::Consumers;
use self::producer::Producer;
use self::venue::Venue;
use super::names::{Cluster, Topic};
use super::observation::{Observation, Outcome, RecordId, Report};
use super::steps::{HistoryStep, Setup};
use crate::harness::trace::Trace;

pub struct World {
    venues: BTreeMap<Cluster, Venue>,
    applications: BTreeMap<Cluster, (Producer, Consumers)>,
    terminal: Terminal,
    last_record: RecordId,
    trace: Trace,
}

impl World {
    /// Starts the clusters, and creates the first topics on A. There is no mirror yet.
    pub async fn start(setup: &Setup, trace: &Trace) -> World {
        let mut venues = BTreeMap::new();
        for &cluster in setup.clusters() {
            venues.insert(cluster, Box::pin(Venue::start(cluster, setup, trace)).await);
        }
        for (cluster, venue) in &venues {
            venue.lead_mirror_to(&venues[&cluster.source()]);
        }
        for topic in [Topic::Orders, Topic::Payments, Topic::Table] {
            administration::create_topic(&venues[&Cluster::A], topic).await.unwrap();
        }

        let applications = BTreeMap::new();
        let terminal = Terminal::new(&venues, setup, trace);
        World { venues, applications, terminal, last_record: 0, trace: trace.clone() }
    }

    pub async fn end(&mut self) {
        self.trace.end();
        for venue in self.venues.values_mut() {
            venue.simulation.end().await;
        }
    }

    pub async fn observe(&self) -> Observation {
        let mut clusters = BTreeMap::new();
        // Copies come first, so that none seems to be ahead of its source.
        for (cluster, venue) in self.venues.iter().rev() {
            clusters.insert(*cluster, Box::pin(observe::cluster(venue)).await);
        }
        Observation { clusters, exported: self.terminal.exported() }
    }

    /// The verdicts of all mirrors.
    pub async fn reports(&self) -> BTreeMap<Cluster, Report> {
        let mut reports = BTreeMap::new();
        for (cluster, venue) in &self.venues {
            reports
                .extend(Box::pin(observe::report(venue)).await.map(|report| (*cluster, report)));
        }
        reports
    }

    pub async fn take(&mut self, step: &HistoryStep) -> Outcome {
        self.trace.note(&format!("STEP {step}"));
        let outcome = match step {
            HistoryStep::Wait(millis) => {
                sleep(Duration::from_millis(*millis)).await;
                Outcome::Done
            }
            _ if step.cluster().is_some_and(|cluster| !self.venues.contains_key(&cluster)) => {
                Outcome::Refused("there is no such cluster".to_owned())
            }
            _ if step.command().is_some() => Box::pin(self.begin_command(step)).await,
            _ => Box::pin(self.act(step)).await,
        };
        match &outcome {
            Outcome::Refused(why) => self.trace.note(&format!("refused: {why}")),
            Outcome::Consumed(consumption) => self.trace.note(&format!("{consumption:?}")),
            _ => {}
        }
        outcome
    }

    /// The command does not borrow the world, so that other steps can be taken while it runs.
    pub fn begin_command(&mut self, step: &HistoryStep) -> impl Future<Output = Outcome> + use<> {
        self.terminal.prepare(&self.venues, step).run()
    }

    async fn act(&mut self, step: &HistoryStep) -> Outcome {
        if let Some(cluster) = step.cluster() {
            if let Some(outcome) = Box::pin(self.run_application(cluster, step)).await {
                return outcome;
            }
            if let Some(result) =
                Box::pin(administration::take(&self.venues[&cluster], step)).await
            {
                return result
                    .map_or_else(|error| Outcome::Refused(error.to_string()), |()| Outcome::Done);
            }
        }
        Box::pin(faults::cause(&mut self.venues, step)).await
    }

    /// Returns `None` for a step that no application takes.
    async fn run_application(&mut self, cluster: Cluster, step: &HistoryStep) -> Option<Outcome> {
        let venue = &self.venues[&cluster];
        let (producer, consumers) = self.applications.entry(cluster).or_default();
        let ids = &mut self.last_record;
        Some(match *step {
            HistoryStep::Write(_, partition, count) => {
                producer.write(venue, ids, partition, count).await
            }
            HistoryStep::Erase(_, count) => producer.erase(venue, ids, count).await,
            HistoryStep::Compact(_) => producer.compact(venue, ids).await,
            HistoryStep::Transact(_, partition) => producer.transact(venue, ids, partition).await,
            HistoryStep::Commit(_) => producer.end(venue, TransactionEnd::Commit).await,
            HistoryStep::Abort(_) => producer.end(venue, TransactionEnd::Abort).await,
            HistoryStep::Consume(_, group, partition, count) => {
                Box::pin(consumers.consume(venue, group, partition, count)).await
            }
            HistoryStep::Reset(_, group, partition, lag) => {
                Box::pin(consumers::reset(venue, group, partition, lag)).await
            }
            HistoryStep::Join(_, topic) => consumers.join(venue, topic).await,
            HistoryStep::Trial(_, partition) => {
                Box::pin(consumers.poll_trial(venue, partition)).await
            }
            HistoryStep::Leave(_) => consumers.leave(venue).await,
            _ => return None,
        })
    }
}
