//! Queries the containers of the other services: their ports, their health and their exits.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::model::selection::{Condition, Selection};
use super::run;
use crate::process::ChildProcess;

/// Linux lists the sockets of a network namespace in these files below `/proc/PID`.
const SOCKET_TABLES: [&str; 4] = ["net/tcp", "net/tcp6", "net/udp", "net/udp6"];

/// In those files, the states of a TCP socket that listens and of a UDP socket without a peer.
const OPEN_STATES: [&str; 2] = ["0A", "07"];

#[derive(Debug, Default)]
pub struct ContainerState {
    /// `None` unless it has exited.
    pub exit_code: Option<u8>,
    /// `None` if it has no health check.
    pub health: Option<String>,
    pub exposes_ports: bool,
    id: String,
    process: u64,
}

/// The end of a service that is not the application.
#[derive(Debug, thiserror::Error)]
#[error("the service {service} has exited with code {code}: see services.log")]
pub struct Exit {
    pub service: String,
    pub code: u8,
    /// It had accepted connections.
    pub is_server: bool,
}

/// Watches the services that are not the application.
#[derive(Debug, Default)]
pub struct OtherServices {
    project: String,
    /// Those whose exit would be news.
    watched: RefCell<BTreeSet<String>>,
    /// Those that others expect to end.
    jobs: BTreeSet<String>,
    servers: RefCell<BTreeSet<String>>,
    warnings: RefCell<Vec<String>>,
}

impl ContainerState {
    pub async fn of(container: &str) -> Result<ContainerState> {
        let text = run(Command::new("docker").args(["container", "inspect", container])).await;
        let all: Value = serde_json::from_str(&text.context("`docker inspect` failed")?)?;
        let state = &all[0]["State"];
        let has_exited = state["Status"] == "exited" || state["Status"] == "dead";
        let code = state["ExitCode"].as_u64().and_then(|code| code.try_into().ok());
        Ok(ContainerState {
            exit_code: has_exited.then_some(code.unwrap_or(u8::MAX)),
            health: state["Health"]["Status"].as_str().map(str::to_owned),
            exposes_ports: all[0]["Config"]["ExposedPorts"].is_object(),
            id: all[0]["Id"].as_str().unwrap_or_default().to_owned(),
            process: state["Pid"].as_u64().unwrap_or_default(),
        })
    }

    /// The state of a container whose health check has not run yet.
    pub fn starting() -> ContainerState {
        ContainerState { health: Some("starting".to_owned()), ..ContainerState::default() }
    }

    pub fn is_healthy(&self) -> bool {
        self.health.as_deref() == Some("healthy")
    }

    pub fn is_unhealthy(&self) -> bool {
        self.health.as_deref() == Some("unhealthy")
    }
}

/// The ports at which other containers can reach this one, or `None` if they cannot be seen. A
/// connection would not show them, because Docker itself accepts those to a published port.
pub async fn open_ports(container: &str, state: &ContainerState) -> Option<BTreeSet<u16>> {
    let process = format!("/proc/{}", state.process);
    let groups = std::fs::read_to_string(format!("{process}/cgroup")).unwrap_or_default();
    let tables = if !state.id.is_empty() && groups.contains(&state.id) {
        let paths = SOCKET_TABLES.iter().map(|table| format!("{process}/{table}"));
        paths.filter_map(|path| std::fs::read_to_string(path).ok()).collect()
    } else {
        // Docker runs in a virtual machine. Without IPv6, `cat` fails but still prints the rest.
        let mut command = Command::new("docker");
        command.args(["exec", container, "cat"]);
        command.args(SOCKET_TABLES.map(|table| format!("/proc/self/{table}")));
        String::from_utf8(ChildProcess::run(&mut command).await.ok()?.output).ok()?
    };
    tables.contains("local_address").then(|| tables.lines().filter_map(open_port).collect())
}

/// Reads a line such as `0: 00000000:1538 00000000:0000 0A`. Databases listen only on the loopback
/// interface while they run their first scripts.
fn open_port(line: &str) -> Option<u16> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let (address, port) = fields.get(1)?.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_le_bytes());
    }
    let is_loopback = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(bytes) => Ipv4Addr::from(bytes).is_loopback(),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical().is_loopback(),
    };
    let is_open = OPEN_STATES.contains(fields.get(3)?) && !is_loopback;
    u16::from_str_radix(port, 16).ok().filter(|_| is_open)
}

impl OtherServices {
    pub fn new(project: &str, names: &[String], selection: &Selection) -> OtherServices {
        let conditions = selection.chosen.values().flat_map(|chosen| &chosen.waits_for);
        let jobs = conditions.filter(|(_, condition)| **condition == Condition::Completed);
        OtherServices {
            project: project.to_owned(),
            watched: RefCell::new(names.iter().cloned().collect()),
            jobs: jobs.map(|(name, _)| name.clone()).collect(),
            ..OtherServices::default()
        }
    }

    pub(super) fn note_server(&self, name: &str) {
        self.servers.borrow_mut().insert(name.to_owned());
    }

    pub(super) fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }

    pub fn take_warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    /// The exits since the last call, except those of jobs that have succeeded.
    pub async fn new_exits(&self) -> Vec<Exit> {
        let mut exits = Vec::new();
        let watched = self.watched.borrow().clone();
        for service in watched {
            // The container does not exist if a build has failed.
            let state = ContainerState::of(&format!("{}-{service}", self.project)).await;
            let Some(code) = state.ok().and_then(|state| state.exit_code) else { continue };
            self.watched.borrow_mut().remove(&service);
            if code != 0 || !self.jobs.contains(&service) {
                let is_server = self.servers.borrow().contains(&service);
                exits.push(Exit { service, code, is_server });
            }
        }
        exits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_open_only_if_it_listens_beyond_the_loopback_interface() {
        for (socket, expected) in [
            ("00000000:1538 00000000:0000 0A", Some(5432)),
            ("00000000000000000000000000000000:0050 0:0000 0A", Some(80)),
            ("0B00007F:A1B2 00000000:0000 0A", None),
            ("00000000000000000000000001000000:0050 0:0000 0A", None),
            ("0000000000000000FFFF00000100007F:0050 0:0000 0A", None),
            ("020012AC:A1B2 030012AC:1538 01", None),
            ("local_address rem_address st", None),
        ] {
            assert_eq!(
                open_port(&format!("  0: {socket} 00000000:00000000")),
                expected,
                "{socket}"
            );
        }
    }
}
