//! Starts the other services, each once those that it needs are ready. The application comes last.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use humantime::format_duration;

use super::containers::{self, ContainerState, Exit};
use super::model::selection::{Chosen, Condition};
use super::{POLL_INTERVAL, Project};
use crate::plan::TestPlan;

/// Parts of the names of services that prepare something, and then end.
const JOBS: [&str; 7] = ["init", "migrat", "setup", "seed", "flyway", "liquibase", "bootstrap"];

/// How long a service gets to open a port if nothing shows that it has one.
const UNKNOWN_SERVICE_TIME: Duration = Duration::from_secs(10);

/// A job, or a health check that Docker has not given up on, gets `--stuck-after` this many times.
const SLOW_START_FACTOR: u32 = 10;

/// How often a service with a restart policy is started again before the application runs.
const RESTARTS_MAX: u32 = 5;

/// A service that has been started.
struct Started<'a> {
    name: &'a str,
    chosen: &'a Chosen,
    since: Instant,
    restarts: u32,
    state: ContainerState,
    /// It accepts connections, or the test no longer waits for that.
    is_open: bool,
}

impl Project {
    /// Returns when the application can start.
    pub(super) async fn start_others(&self, plan: &TestPlan) -> Result<()> {
        let chosen = &self.model.selection.chosen;
        let mut started: BTreeMap<&str, Started<'_>> = BTreeMap::new();
        loop {
            let mut due = Vec::new();
            for name in self.model.others.iter().filter(|name| !started.contains_key(&***name)) {
                if are_met(&chosen[name].waits_for, &started, plan)? {
                    due.push(name.as_str());
                }
            }
            if !due.is_empty() {
                self.start_services(&due).await?;
            }
            started.extend(due.iter().map(|name| (*name, Started::new(name, &chosen[*name]))));
            for service in started.values_mut() {
                self.observe(service, plan).await?;
            }
            let mut is_ready = started.len() == self.model.others.len()
                && started.values().all(|service| service.is_open);
            for name in &plan.services {
                is_ready &= are_met(&chosen[name].waits_for, &started, plan)?;
            }
            if is_ready {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn start_services(&self, names: &[&str]) -> Result<()> {
        let up = ["compose", "up", "--detach", "--no-recreate", "--no-deps"];
        self.docker(&[&up, names].concat()).await.map(drop)
    }

    async fn observe(&self, service: &mut Started<'_>, plan: &TestPlan) -> Result<()> {
        let container = format!("{}-{}", self.name, service.name);
        service.state = ContainerState::of(&container).await?;
        match service.state.exit_code {
            Some(1..) if service.chosen.is_restarted && service.restarts < RESTARTS_MAX => {
                service.restarts += 1;
                service.state = ContainerState::starting();
                service.is_open = false;
                tokio::time::sleep(Duration::from_secs(service.restarts.into())).await;
                self.start_services(&[service.name]).await
            }
            Some(code) if !service.chosen.relayed_ports.is_empty() => Err(service.exit(code)),
            Some(_) => {
                service.is_open = true;
                Ok(())
            }
            None if service.is_open => Ok(()),
            None => {
                let ports = containers::open_ports(&container, &service.state).await;
                if ports.as_ref().is_some_and(|ports| !ports.is_empty()) {
                    self.others.note_server(service.name);
                }
                self.check_ports(service, ports, plan)
            }
        }
    }

    /// `open` is `None` if Docker cannot show the ports.
    fn check_ports(
        &self,
        service: &mut Started<'_>,
        open: Option<BTreeSet<u16>>,
        plan: &TestPlan,
    ) -> Result<()> {
        let Started { name, chosen, .. } = *service;
        let called = chosen.called_ports.iter().flatten();
        let expected: BTreeSet<_> = called.chain(&chosen.relayed_ports).copied().collect();
        let is_job = JOBS.iter().any(|part| name.contains(part));
        let is_server = chosen.called_ports.is_some() || chosen.has_ports || !expected.is_empty();
        // A worker can inherit exposed ports from the image that it shares with a server.
        let is_built = self.model.is_built(name);
        let is_known = is_job || is_server || (service.state.exposes_ports && !is_built);
        let is_awaited = !chosen.needs_application || !chosen.relayed_ports.is_empty();
        let limit = if is_known && is_awaited { plan.stuck_after } else { UNKNOWN_SERVICE_TIME };
        let limit = limit.min(plan.stuck_after);
        let is_late = service.since.elapsed() >= limit;
        let Some(open) = open else {
            // It may just have ended, or have a health check that shows more.
            service.is_open = is_late
                || service.state.is_healthy()
                || (service.since.elapsed() >= UNKNOWN_SERVICE_TIME && !is_job);
            return Ok(());
        };
        service.is_open = !open.is_empty() && expected.is_subset(&open);
        if service.is_open || !is_late {
            return Ok(());
        }
        let limit = format_duration(limit);
        if let Some(port) = chosen.relayed_ports.difference(&open).next() {
            bail!(
                "the service {name} has not opened its port {port} within {limit}. Check the port \
                 in --dependency, see services.log, or raise --stuck-after"
            );
        }
        service.is_open = true;
        if is_known && is_awaited {
            let port = expected.difference(&open).next();
            let state = port.map_or("ended or opened a port".to_owned(), |port| {
                format!("opened its port {port}")
            });
            self.others.warn(format!(
                "The service {name} had not {state} after {limit}, and the test went on. If it \
                 starts slowly, raise --stuck-after."
            ));
        }
        Ok(())
    }
}

/// Fails if one of the conditions will never be met.
fn are_met(
    conditions: &BTreeMap<String, Condition>,
    started: &BTreeMap<&str, Started<'_>>,
    plan: &TestPlan,
) -> Result<bool> {
    let mut are_met = true;
    for (name, condition) in conditions {
        let Some(service) = started.get(name.as_str()) else {
            are_met = false;
            continue;
        };
        are_met &= service.meets(*condition, plan)?;
    }
    Ok(are_met)
}

impl<'a> Started<'a> {
    fn new(name: &'a str, chosen: &'a Chosen) -> Started<'a> {
        let state = ContainerState::starting();
        Started { name, chosen, since: Instant::now(), restarts: 0, state, is_open: false }
    }

    fn meets(&self, condition: Condition, plan: &TestPlan) -> Result<bool> {
        let is_met = match (condition, self.state.exit_code) {
            (Condition::Open, _) => return Ok(self.is_open),
            (Condition::Completed, Some(0)) => true,
            (Condition::Completed | Condition::Healthy, Some(code)) => return Err(self.exit(code)),
            (Condition::Completed, None) => false,
            (Condition::Healthy, None) if self.state.health.is_none() => return Ok(self.is_open),
            (Condition::Healthy, None) if self.state.is_healthy() => return Ok(self.is_open),
            (Condition::Healthy, None) => false,
        };
        let factor = if self.state.is_unhealthy() { 1 } else { SLOW_START_FACTOR };
        let goal = if condition == Condition::Healthy { "become healthy" } else { "ended" };
        ensure!(
            is_met || self.since.elapsed() < plan.stuck_after.saturating_mul(factor),
            "the service {} has not {goal}: see services.log, or raise --stuck-after",
            self.name
        );
        Ok(is_met)
    }

    fn exit(&self, code: u8) -> anyhow::Error {
        Exit { service: self.name.to_owned(), code, is_server: false }.into()
    }
}
