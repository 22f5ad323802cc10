//! Replaces addresses in the services' settings, on a machine that cannot run forwarders.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use serde_json::{Map, Value};

use super::network::{SETTINGS, addresses_in, number};
use super::routes::{Listener, Site, Target};
use super::{HOST, Model, entries};
use crate::compose::forwarder::Port;
use crate::plan::TestPlan;
use crate::secrets::for_each_text;

impl Model {
    /// Whether a site's names may lead to this machine, where a call to any port that the file
    /// publishes would reach the team's own container.
    pub fn may_lead_to_host(&self, site: &Site) -> bool {
        let mut ports = self.ports_of(&site.names);
        ports.extend(site.routes.keys().map(|port| port.number()));
        // Behind an alias of the host, or a broker in another file, any port can be published.
        let services = self.service_names();
        let is_known = site.names.iter().all(|name| name == HOST || services.contains(name));
        is_known && site.container.is_none() && ports.is_disjoint(&self.published_ports())
    }

    /// Replaces each address of a site with that of its target. `ports` has the port of each
    /// listener. Returns the listeners whose addresses were found.
    pub fn replace_addresses(
        &mut self,
        site: &Site,
        ports: &BTreeMap<Listener, u16>,
        plan: &TestPlan,
    ) -> BTreeSet<Listener> {
        let mut found = BTreeSet::new();
        for (port, target) in &site.routes {
            let Port::Tcp(port) = *port else { continue };
            let address = match target {
                Target::Listener(listener) => format!("{HOST}:{}", ports[listener]),
                Target::Container(container, port) => format!("{container}:{port}"),
            };
            for (name, service) in &mut self.services {
                let is_replaced = site.callers.include(name, plan)
                    && replace_address(service, &site.names, port, &address);
                if is_replaced && let Target::Listener(listener) = target {
                    found.insert(listener.clone());
                }
            }
        }
        found
    }

    /// Refuses a project whose services would miss a listener that is not among those `reached`,
    /// or whose application would call this machine.
    pub fn check_replaced(
        &self,
        sites: &[Site],
        reached: &BTreeSet<Listener>,
        plan: &TestPlan,
    ) -> Result<()> {
        for site in sites {
            for (port, listener) in site.listeners() {
                let placeholder = match listener {
                    Listener::Brokers if self.brokers.is_some() => "bootstrap",
                    Listener::Registry if self.registries.is_some() => "schema_registry",
                    Listener::Dependency(name) => name,
                    Listener::Brokers | Listener::Registry | Listener::Host(_) => continue,
                };
                let opening = format!("{{{placeholder}");
                let is_given = plan.environment.iter().any(|(_, value)| value.contains(&opening));
                ensure!(
                    is_given || reached.contains(listener),
                    "it cannot take the place of {}:{port}, because the file does not contain \
                     that address. Give your service the test's address with \
                     --env VARIABLE={{{placeholder}}}",
                    site.names[0]
                );
            }
        }
        for name in &plan.services {
            if let Some((alias, port)) = self.host_addresses(&self.services[name]).first() {
                bail!(
                    "the service {name} would call {alias}:{port}, which is outside the test. \
                     To allow that, add --dependency NAME=localhost:{port}"
                );
            }
        }
        Ok(())
    }
}

/// Returns whether the service's settings had one of the names with this port.
fn replace_address(service: &mut Value, names: &[String], port: u16, address: &str) -> bool {
    let mut is_found =
        replace_host_and_port(entries(service, "environment"), names, port, address);
    for key in SETTINGS {
        let Some(value) = service.get_mut(key) else { continue };
        for_each_text(value, &mut |text| {
            for name in names {
                let found = addresses_in(text, name).filter(|(_, own)| *own == port);
                let ranges: Vec<_> = found.map(|(range, _)| range).collect();
                for range in ranges.into_iter().rev() {
                    text.replace_range(range, address);
                    is_found = true;
                }
            }
        });
    }
    is_found
}

/// Replaces an address that is in two variables, such as `DB_HOST` and `DB_PORT`. Returns whether
/// there was one.
fn replace_host_and_port(
    variables: &mut Map<String, Value>,
    names: &[String],
    port: u16,
    address: &str,
) -> bool {
    let pairs = variables.iter().filter_map(|(name, host)| {
        let other = name.strip_suffix("HOST")?.to_owned() + "PORT";
        let is_own =
            names.iter().any(|own| host == own) && number(variables.get(&other)?)? == port;
        is_own.then(|| (name.clone(), other))
    });
    let pairs: Vec<_> = pairs.collect();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    for (host_variable, port_variable) in &pairs {
        variables.insert(host_variable.clone(), host.into());
        variables.insert(port_variable.clone(), port.into());
    }
    !pairs.is_empty()
}
