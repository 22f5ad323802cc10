//! Decides to which container or listener each port leads, for the names that the test takes over.

use std::collections::BTreeMap;

use serde_json::Value;

use super::network::{Callers, ServiceEndpoint, addresses_in, settings_of};
use super::ports::mappings;
use super::{HOST, Model};
use crate::compose::forwarder::Port;
use crate::plan::TestPlan;

/// Where an application expects Kafka on the host if the file says nothing about that port.
const USUAL_KAFKA_PORT: u16 = 9092;

/// A server on the loopback interface of this machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listener {
    Brokers,
    Registry,
    /// The relay or the stub of the dependency with this name.
    Dependency(String),
    /// The user's own server at this port, which `--dependency` has named.
    Host(u16),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Listener(Listener),
    Container(String, u16),
}

/// Some names that all lead to the same ports.
#[derive(Debug, Clone)]
pub struct Site {
    pub names: Vec<String>,
    pub callers: Callers,
    pub routes: BTreeMap<Port, Target>,
    /// The container of the real service, to which its other ports lead.
    pub container: Option<String>,
}

impl Site {
    fn new(names: Vec<String>, callers: Callers) -> Site {
        Site { names, callers, routes: BTreeMap::new(), container: None }
    }

    /// The ports that lead to a listener.
    pub fn listeners(&self) -> impl Iterator<Item = (u16, &Listener)> {
        self.routes.iter().filter_map(|(port, target)| match target {
            Target::Listener(listener) => Some((port.number(), listener)),
            Target::Container(..) => None,
        })
    }
}

impl Model {
    /// `replaced` has the endpoint of each dependency of the plan.
    pub fn sites(&self, replaced: &[Option<ServiceEndpoint>], plan: &TestPlan) -> Vec<Site> {
        let mut endpoints = vec![
            (self.brokers.clone(), Listener::Brokers),
            (self.registry_of_brokers(), Listener::Registry),
            (self.registries.clone(), Listener::Registry),
        ];
        for (endpoint, dependency) in replaced.iter().zip(&plan.dependencies) {
            endpoints.push((endpoint.clone(), Listener::Dependency(dependency.name.clone())));
        }
        let aliases = self.host_aliases();
        let mut sites = Vec::<Site>::new();
        let mut application = Site::new(aliases.clone(), Callers::Application);
        let mut others = Site::new(aliases.clone(), Callers::Others);
        for (endpoint, listener) in endpoints {
            let Some(ServiceEndpoint { names, ports }) = endpoint else { continue };
            let target = Target::Listener(listener);
            let routes = ports.iter().map(|port| (Port::Tcp(*port), target.clone()));
            if names == aliases {
                application.routes.extend(routes);
                others
                    .routes
                    .insert(Port::Tcp(ports[0]), Target::Listener(Listener::Host(ports[0])));
            } else if let Some(site) = sites.iter_mut().find(|site| site.names == names) {
                site.routes.extend(routes);
            } else {
                let mut site = self.site_of_service(names, plan);
                site.routes.extend(routes);
                sites.push(site);
            }
        }
        self.route_published_ports(&mut application, &sites);
        self.route_published_ports(&mut others, &sites);
        if self.brokers.is_none() {
            sites.insert(0, Site::new(Vec::new(), Callers::All));
        }
        // The brokers advertise this name, so it shares their site.
        sites[0].names.retain(|name| name != HOST);
        sites[0].names.push(HOST.to_owned());
        if application.routes == others.routes {
            sites.push(Site { callers: Callers::All, ..others });
        } else {
            sites.extend([application, others]);
        }
        sites
    }

    /// Only the application's calls go through a relay. The others call the real service.
    fn site_of_service(&self, names: Vec<String>, plan: &TestPlan) -> Site {
        let service = names[0].clone();
        if !self.services.contains_key(&service) {
            return Site::new(names, Callers::All);
        }
        let container = self.container_of(&service);
        let mut site = Site::new(names, Callers::Application);
        // The application starts too late for a watcher, so the file has to name its ports.
        if plan.services.contains(&service) {
            for port in self.ports_of(&site.names) {
                site.routes.insert(Port::Tcp(port), Target::Container(container.clone(), port));
            }
        }
        Site { container: Some(container), ..site }
    }

    /// A port that the file publishes leads to wherever the service's own name and port lead.
    fn route_published_ports(&self, host: &mut Site, sites: &[Site]) {
        for (name, service) in &self.originals {
            let site = sites.iter().find(|site| {
                site.names.contains(name) && [Callers::All, host.callers].contains(&site.callers)
            });
            for (published, port) in mappings(service) {
                if let Some(target) = site.and_then(|site| site.routes.get(&port)) {
                    host.routes.insert(published, target.clone());
                } else if self.services.contains_key(name) {
                    let target = Target::Container(self.container_of(name), port.number());
                    host.routes.insert(published, target);
                }
            }
        }
        let kafka = host.routes.entry(Port::Tcp(USUAL_KAFKA_PORT));
        kafka.or_insert(Target::Listener(Listener::Brokers));
    }

    fn container_of(&self, service: &str) -> String {
        format!("{}-{service}", self.project)
    }

    /// A warning for each port of the host that a service's settings name, but which stays closed.
    pub fn closed_host_ports(&self, sites: &[Site]) -> Vec<String> {
        let Some(host) = sites.last() else { return Vec::new() };
        let mut warnings = BTreeMap::new();
        for (name, service) in &self.services {
            for (alias, port) in self.host_addresses(service) {
                if host.routes.keys().all(|open| open.number() != port) {
                    let warning = format!(
                        "The service {name} cannot reach {alias}:{port}, because no service of \
                         the test publishes that port. {}",
                        self.advice_for_host_port(port)
                    );
                    warnings.entry(port).or_insert(warning);
                }
            }
        }
        warnings.into_values().collect()
    }

    fn advice_for_host_port(&self, port: u16) -> String {
        let publisher = self.originals.iter().find(|(_, service)| {
            mappings(service).iter().any(|(published, _)| published.number() == port)
        });
        match publisher {
            Some((name, _)) => format!("It belongs to {name}, which the test does not run."),
            None => format!(
                "To let it call your own server, add --dependency NAME=localhost:{port}. If that \
                 is Kafka, add --env VARIABLE={{bootstrap}} instead."
            ),
        }
    }

    /// The aliases of the host that a service's settings name, each with its port.
    pub(super) fn host_addresses(&self, service: &Value) -> Vec<(String, u16)> {
        let aliases = self.host_aliases();
        let mut found = Vec::new();
        for text in settings_of(service) {
            for alias in aliases.iter().filter(|alias| *alias != "localhost") {
                found.extend(addresses_in(&text, alias).map(|(_, port)| (alias.clone(), port)));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
