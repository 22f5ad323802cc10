//! The names and addresses under which the containers reach each other and the test.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};
use sysinfo::System;

use super::ports::mappings;
use super::{Model, items};
use crate::compose::forwarder::Port;
use crate::plan::TestPlan;
use crate::secrets::for_each_text;

/// Below the ports that the kernel gives to connections, so that one stays free during a restart.
const PUBLISHED_PORTS: Range<u16> = 20_000..32_000;

/// The names that Docker Desktop and its alternatives give to the host without being asked.
pub(super) const HOST_ALIASES: [&str; 12] = [
    "host.docker.internal",
    "gateway.docker.internal",
    "kubernetes.docker.internal",
    "docker.for.mac.localhost",
    "docker.for.mac.host.internal",
    "docker.for.win.localhost",
    "docker.for.win.host.internal",
    "host.containers.internal",
    "host.lima.internal",
    "host.orb.internal",
    "host.rancher-desktop.internal",
    "docker.internal",
];

/// The host's address in Docker's default network.
const DOCKER_BRIDGE: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);

/// A connection to this address fails at once. A name without any address would be passed on to
/// the host's DNS, which may know one of the team's servers by that name.
const NOWHERE: &str = "255.255.255.255";

/// The keys of a service in which its program can be given an address.
pub(super) const SETTINGS: [&str; 3] = ["environment", "command", "entrypoint"];

/// How the other containers call a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceEndpoint {
    pub names: Vec<String>,
    pub ports: Vec<u16>,
}

/// The services for which a name has some meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    All,
    Application,
    Others,
}

impl Callers {
    pub(super) fn include(self, service: &String, plan: &TestPlan) -> bool {
        match self {
            Callers::All => true,
            Callers::Application => plan.services.contains(service),
            Callers::Others => !plan.services.contains(service),
        }
    }
}

impl Model {
    /// If an address means one of the services, publishes that port on the loopback interface.
    /// Returns how the containers call it, and its new address.
    pub fn publish(&mut self, address: &str) -> Result<Option<(ServiceEndpoint, String)>> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "80"));
        let Ok(port) = port.parse() else { return Ok(None) };
        let is_local = self.is_this_machine(host);
        let found = self.originals.iter().filter_map(|(name, service)| {
            let names = names_of(name, service);
            let target = if is_local {
                let mut mappings = mappings(service).into_iter();
                mappings.find(|(published, _)| *published == Port::Tcp(port))?.1.number()
            } else {
                names.iter().any(|own| own == host).then_some(port)?
            };
            Some((name.clone(), ServiceEndpoint { names, ports: vec![target] }))
        });
        // Services in different profiles can have the same name or port.
        let found = found.min_by_key(|(name, _)| !self.services.contains_key(name));
        let Some((name, endpoint)) = found else { return Ok(None) };
        let free = self.free_port()?;
        let service = self.services.get_mut(&name).with_context(|| {
            format!(
                "{address} is the service {name}, which the test replaces or does not run. Name \
                 another service. The faults of Kafka need no option"
            )
        })?;
        let published = free.to_string();
        let target = endpoint.ports[0];
        let mapping = json!({"host_ip": "127.0.0.1", "published": published, "target": target});
        service["ports"] = items(&service["ports"]).cloned().chain([mapping]).collect();
        Ok(Some((endpoint, format!("127.0.0.1:{free}"))))
    }

    /// A port that is free, and that neither the team's file nor the test's publishes.
    fn free_port(&self) -> Result<u16> {
        let mut taken = self.published_ports();
        let own = self.services.values().flat_map(mappings);
        taken.extend(own.map(|(published, _)| published.number()));
        let skipped = usize::try_from(RandomState::new().hash_one(0) % 10_000)?;
        let mut ports = PUBLISHED_PORTS.skip(skipped).chain(PUBLISHED_PORTS);
        let free = ports.find(|port| {
            !taken.contains(port) && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
        });
        free.context("no port is free")
    }

    /// If an address means a server on this machine, returns how the containers call that server,
    /// and how this process does.
    pub fn on_host(&self, address: &str) -> Option<(ServiceEndpoint, String)> {
        let (host, port) = address.rsplit_once(':')?;
        let names = self.host_aliases();
        let is_alias = names.iter().any(|alias| alias == host);
        let own = if is_alias { format!("localhost:{port}") } else { address.to_owned() };
        let endpoint = ServiceEndpoint { names, ports: vec![port.parse().ok()?] };
        self.is_this_machine(host).then_some((endpoint, own))
    }

    fn is_this_machine(&self, host: &str) -> bool {
        ["localhost", "127.0.0.1", "[::1]"].contains(&host)
            || self.host_aliases().iter().any(|alias| alias == host)
    }

    /// The names under which the team's containers can reach this machine.
    pub(super) fn host_aliases(&self) -> Vec<String> {
        let mut aliases: Vec<_> = HOST_ALIASES.map(str::to_owned).into();
        aliases.extend(System::host_name().ok().filter(|name| name != "localhost"));
        for (name, address) in self.originals.values().flat_map(extra_hosts) {
            if is_host_address(&address) && !aliases.contains(&name) {
                aliases.push(name);
            }
        }
        let services = self.service_names();
        aliases.retain(|alias| !services.contains(alias));
        aliases
    }

    pub(super) fn service_names(&self) -> Vec<String> {
        self.originals.iter().flat_map(|(name, service)| names_of(name, service)).collect()
    }

    /// Removes the entries of `extra_hosts` for the names that the test decides about. An entry
    /// that leads back into the container itself stays.
    pub(super) fn isolate_hosts(&self, service: &mut Value) {
        let mut taken = [self.host_aliases(), self.service_names()].concat();
        taken.extend(self.brokers.iter().flat_map(|brokers| brokers.names.clone()));
        let mut hosts = extra_hosts(service);
        hosts.retain(|(name, address)| {
            !taken.contains(name) || address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        });
        let hosts = hosts.iter().map(|(name, address)| format!("{name}:{address}"));
        service["extra_hosts"] = hosts.collect();
    }

    /// Lets some names lead to an IP address.
    pub fn give_names(
        &mut self,
        names: &[String],
        callers: Callers,
        address: &str,
        plan: &TestPlan,
    ) {
        for (caller, service) in &mut self.services {
            if !callers.include(caller, plan) {
                continue;
            }
            // Only a service that has asked for it gets a second address for `localhost`.
            let original = extra_hosts(&self.originals[caller]);
            for name in names {
                if name != "localhost" || original.iter().any(|(own, _)| own == name) {
                    add_host(service, name, address);
                }
            }
        }
    }

    /// Lets the names lead nowhere that belong to no container of the test by now.
    pub fn close_other_names(&mut self, plan: &TestPlan) {
        let mut names = [self.host_aliases(), self.service_names()].concat();
        for name in self.services.keys() {
            let running = names_of(name, &self.originals[name]);
            names.retain(|name| !running.contains(name));
        }
        names.retain(|name| name != "localhost");
        self.give_names(&names, Callers::All, NOWHERE, plan);
    }
}

/// Versions of Compose print `extra_hosts` as a list or as a map.
fn extra_hosts(service: &Value) -> Vec<(String, String)> {
    let listed = items(&service["extra_hosts"]).filter_map(Value::as_str);
    let mut hosts: Vec<_> = listed.filter_map(|entry| entry.split_once(['=', ':'])).collect();
    for (name, addresses) in service["extra_hosts"].as_object().into_iter().flatten() {
        let addresses = items(addresses).chain([addresses]).filter_map(Value::as_str);
        hosts.extend(addresses.map(|address| (name.as_str(), address)));
    }
    hosts.into_iter().map(|(name, address)| (name.to_owned(), address.to_owned())).collect()
}

/// The first address that a name gets is the one that it keeps.
fn add_host(service: &mut Value, name: &str, address: &str) {
    if extra_hosts(service).iter().all(|(known, _)| known != name) {
        let hosts = items(&service["extra_hosts"]).cloned();
        service["extra_hosts"] = hosts.chain([format!("{name}:{address}").into()]).collect();
    }
}

/// Whether an address in `extra_hosts` leads from a container to this machine.
fn is_host_address(address: &str) -> bool {
    let Ok(ip) = address.trim_matches(['[', ']']).parse::<IpAddr>() else {
        return address == "host-gateway";
    };
    let is_own = !ip.is_loopback() && !ip.is_unspecified() && TcpListener::bind((ip, 0)).is_ok();
    is_own || ip == DOCKER_BRIDGE
}

/// All texts in a service's settings.
pub(super) fn settings_of(service: &Value) -> Vec<String> {
    let mut texts = Vec::new();
    for key in SETTINGS {
        for_each_text(&mut service[key].clone(), &mut |text| texts.push(text.clone()));
    }
    texts
}

/// A link, as in `db:database`, is one more name of a service.
pub(super) fn alias_links(services: &mut Map<String, Value>) {
    let links: Vec<_> =
        services.values().flat_map(|service| items(&service["links"])).cloned().collect();
    for (name, alias) in links.iter().filter_map(|link| link.as_str()?.split_once(':')) {
        if let Some(service) = services.get_mut(name) {
            let aliases = &mut service["networks"]["default"]["aliases"];
            *aliases = items(aliases).cloned().chain([alias.into()]).collect();
        }
    }
}

/// The names of a service in its networks, beginning with its own.
pub(super) fn names_of(name: &str, service: &Value) -> Vec<String> {
    let networks = service["networks"].as_object().into_iter().flat_map(Map::values);
    let aliases = networks.flat_map(|network| items(&network["aliases"]));
    let mut names = vec![name.to_owned()];
    for other in aliases.chain([&service["container_name"], &service["hostname"]]) {
        let other = other.as_str().filter(|other| names.iter().all(|known| known != other));
        names.extend(other.map(str::to_owned));
    }
    names
}

/// Where a text has `NAME:PORT`, and with which port. The tag of an image, as in
/// `apache/kafka:4.0.0`, is no port.
pub(super) fn addresses_in<'a>(
    text: &'a str,
    name: &'a str,
) -> impl Iterator<Item = (Range<usize>, u16)> {
    text.match_indices(name).filter_map(move |(start, _)| {
        let before = &text[..start];
        let is_longer =
            before.ends_with(|letter: char| letter.is_alphanumeric() || "-_.".contains(letter));
        let is_in_path = before.ends_with('/') && !before.ends_with("//");
        let rest = text[start + name.len()..].strip_prefix(':')?;
        let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
        let minor = rest[digits.len()..].strip_prefix('.').unwrap_or_default();
        if is_longer || is_in_path || minor.starts_with(|letter: char| letter.is_ascii_digit()) {
            return None;
        }
        Some((start..start + name.len() + 1 + digits.len(), digits.parse().ok()?))
    })
}

pub(super) fn number(value: &Value) -> Option<u16> {
    value.as_str().map_or(value.to_string(), str::to_owned).trim_end_matches("/tcp").parse().ok()
}
