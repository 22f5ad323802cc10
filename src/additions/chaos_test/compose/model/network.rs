//! The names and addresses under which the containers reach each other and the test.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value, json};

use super::{Model, entries, items};
use crate::plan::Plan;
use crate::secrets::for_each_text;

/// Below the ports that the kernel gives to connections, so that one stays free during a restart.
const PUBLISHED_PORTS: Range<u16> = 20_000..32_000;

/// How the other containers call a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEndpoint {
    pub names: Vec<String>,
    pub ports: Vec<u16>,
}

impl Model {
    /// The nodes of a cluster become one endpoint, because they often have the same port.
    pub(super) fn joined(
        &self,
        known: Option<&ServiceEndpoint>,
        mut names: Vec<String>,
        usual: u16,
    ) -> ServiceEndpoint {
        names.splice(..0, known.iter().flat_map(|known| known.names.clone()));
        let mut ports = self.ports_named(&names);
        ports.extend(ports.is_empty().then_some(usual));
        ServiceEndpoint { names, ports }
    }

    /// The ports that follow these names anywhere in the file, except those of controllers.
    pub(super) fn ports_named(&self, names: &[String]) -> Vec<u16> {
        let mut services = Value::from(self.originals.clone());
        let mut ports = Vec::new();
        for_each_text(&mut services, &mut |text| {
            for part in text.split(',').filter(|part| !is_controller_address(part)) {
                let addresses = names.iter().flat_map(|name| addresses_in(part, name));
                ports.extend(addresses.map(|(_, port)| port));
            }
        });
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// If an address means one of the services, publishes that port on the loopback interface.
    /// Returns how the containers call it, and its new address.
    pub fn publish(&mut self, address: &str) -> Result<Option<(ServiceEndpoint, String)>> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "80"));
        let port = port.parse().ok();
        let is_local = ["localhost", "127.0.0.1", "[::1]"].contains(&host);
        let found = self.originals.iter().find_map(|(name, service)| {
            let names = names_of(name, service);
            let published =
                items(&service["ports"]).find(|own| is_local && number(&own["published"]) == port);
            let target = published.and_then(|own| number(&own["target"]));
            let target = target.or(port.filter(|_| names.iter().any(|own| own == host)))?;
            Some((name, ServiceEndpoint { names, ports: vec![target] }))
        });
        let Some((name, endpoint)) = found else { return Ok(None) };
        let service = self
            .services
            .get_mut(name)
            .with_context(|| format!("the test takes the place of {name}"))?;
        let skipped = usize::try_from(RandomState::new().hash_one(0) % 10_000)?;
        let is_free = |port: &u16| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let free = PUBLISHED_PORTS.skip(skipped).find(is_free).context("no port is free")?;
        let published = free.to_string();
        let target = endpoint.ports[0];
        let mapping = json!({"host_ip": "127.0.0.1", "published": published, "target": target});
        service["ports"] = items(&service["ports"]).cloned().chain([mapping]).collect();
        Ok(Some((endpoint, format!("127.0.0.1:{free}"))))
    }

    /// The services that call a replaced service, or the application if that is still there.
    fn callers(
        &mut self,
        endpoint: &ServiceEndpoint,
        plan: &Plan,
    ) -> impl Iterator<Item = &mut Value> {
        let is_replaced = !self.services.contains_key(&endpoint.names[0]);
        let is_caller = move |name: &String| is_replaced || plan.services.contains(name);
        let callers: Vec<_> = self
            .services
            .iter_mut()
            .filter(|(name, _)| is_caller(name))
            .map(|(_, service)| service)
            .collect();
        callers.into_iter()
    }

    /// Lets an endpoint's names lead to `host`.
    pub fn give_name(&mut self, endpoint: &ServiceEndpoint, host: &str, plan: &Plan) {
        for service in self.callers(endpoint, plan) {
            for name in &endpoint.names {
                add_host(service, name, host);
            }
        }
    }

    /// Replaces an endpoint whose port this machine already uses, usually for the team's own
    /// container. Its names must then not lead to this machine.
    pub fn give_address(
        &mut self,
        endpoint: &ServiceEndpoint,
        address: &str,
        placeholder: &str,
        plan: &Plan,
    ) -> Result<()> {
        let mut is_told =
            plan.environment.iter().any(|(_, value)| value.contains(&format!("{{{placeholder}")));
        for service in self.callers(endpoint, plan) {
            is_told |= replace_host_and_port(entries(service, "environment"), endpoint, address);
        }
        let mut replace = |text: &mut String| {
            for name in &endpoint.names {
                let found: Vec<_> = addresses_in(text, name)
                    .filter(|(_, port)| endpoint.ports.contains(port))
                    .collect();
                is_told |= !found.is_empty();
                for (range, _) in found.into_iter().rev() {
                    text.replace_range(range, address);
                }
            }
        };
        for service in self.callers(endpoint, plan) {
            for key in ["environment", "command", "entrypoint"] {
                if let Some(value) = service.get_mut(key) {
                    for_each_text(value, &mut replace);
                }
            }
        }
        let name = &endpoint.names[0];
        let port = endpoint.ports[0];
        ensure!(
            is_told,
            "the test cannot take the place of {name}:{port}, because that port of this machine \
             is taken or needs root. Stop what uses it, or give your service another address with \
             --env VARIABLE={{{placeholder}}}"
        );
        Ok(())
    }
}

/// Replaces an address that is in two variables, such as `DB_HOST` and `DB_PORT`. Returns whether
/// there was one.
fn replace_host_and_port(
    variables: &mut Map<String, Value>,
    endpoint: &ServiceEndpoint,
    address: &str,
) -> bool {
    let port_variable = |(name, host): (&String, &Value)| {
        let other = name.strip_suffix("HOST")?.to_owned() + "PORT";
        let is_own = endpoint.names.iter().any(|own| host == own)
            && endpoint.ports.contains(&number(variables.get(&other)?)?);
        is_own.then(|| (name.clone(), other))
    };
    let pairs: Vec<_> = variables.iter().filter_map(port_variable).collect();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    for (host_variable, port_variable) in &pairs {
        variables
            .extend([(host_variable.clone(), host.into()), (port_variable.clone(), port.into())]);
    }
    !pairs.is_empty()
}

/// Versions of Compose print `extra_hosts` as a list or as a map.
pub(super) fn add_host(service: &mut Value, name: &str, host: &str) {
    match service["extra_hosts"].as_array_mut() {
        Some(hosts) => hosts.push(format!("{name}:{host}").into()),
        None => service["extra_hosts"][name] = host.into(),
    }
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

/// Where a text has `NAME:PORT`, and with which port.
pub(super) fn addresses_in<'a>(
    text: &'a str,
    name: &'a str,
) -> impl Iterator<Item = (Range<usize>, u16)> {
    text.match_indices(name).filter_map(move |(start, _)| {
        let is_longer = text[..start]
            .ends_with(|letter: char| letter.is_alphanumeric() || "-_.".contains(letter));
        let rest = text[start + name.len()..].strip_prefix(':').filter(|_| !is_longer)?;
        let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
        Some((start..start + name.len() + 1 + digits.len(), digits.parse().ok()?))
    })
}

pub(super) fn number(value: &Value) -> Option<u16> {
    value.as_str().map_or(value.to_string(), str::to_owned).trim_end_matches("/tcp").parse().ok()
}

/// Whether an entry of a list is a controller listener, or a voter such as `1@host:9093`.
fn is_controller_address(part: &str) -> bool {
    part.contains("CONTROLLER://")
        || part.split_once('@').is_some_and(|(id, _)| id.parse::<u32>().is_ok())
}
