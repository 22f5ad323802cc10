//! Parses and validates listener settings: `NAME://host:port`, the advertised addresses, and which
//! listeners belong to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::quorum::Roles;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::List;
use crate::schema::{SettingKey, SettingKind, Valid};
use crate::security::protocol::SecurityProtocol;
use crate::syntax::host_port::HostPort;

/// The name of `http.listener` in the prefix of a setting.
pub(super) const HTTP_LISTENER: &str = "HTTP";

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "advertised.listeners",
        List,
        None,
        "Addresses given to clients, NAME://host:port each; by default the bound addresses.",
    ),
    SettingKey::new(
        "controller.listener.names",
        List,
        None,
        "Names of the listeners the quorum uses. They never serve clients.",
    ),
    SettingKey::new(
        "http.listener",
        SettingKind::String,
        None,
        "Where to serve /metrics, /healthz, /readyz and /api, as host:port or https://host:port; \
         by default nowhere.",
    ),
    SettingKey::new(
        "inter.broker.listener.name",
        SettingKind::String,
        None,
        "The listener for traffic between brokers; by default the one named PLAINTEXT.",
    ),
    SettingKey::new(
        "listener.security.protocol.map",
        List,
        None,
        "Security protocol of each listener name, NAME:PROTOCOL each.",
    ),
    SettingKey::new(
        "listeners",
        List,
        Some("PLAINTEXT://:9092"),
        "Addresses to bind, NAME://host:port each. An empty host is every interface, port 0 a free \
         port.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        "security.inter.broker.protocol",
        SettingKind::String,
        Some("PLAINTEXT"),
        "Security protocol between brokers, and the name of their listener.",
    ),
];

/// The kind of peer that connects to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// Clients and, on the inter-broker listener, brokers.
    Broker,
    /// Quorum traffic, and brokers that talk to the controller.
    Controller,
}

/// One listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Upper case.
    pub name: String,
    /// Where to bind. An empty host is every interface, port 0 a free port.
    pub bind: HostPort,
    /// Address given to clients. An empty host means the machine's name, port 0 the bound port.
    pub advertised: HostPort,
    /// The kind of peer that connects to it.
    pub kind: ListenerKind,
    /// From `listener.security.protocol.map`, or the protocol of the same name.
    pub protocol: SecurityProtocol,
}

/// A node's listeners.
pub(crate) struct Listeners {
    /// In the order of `listeners`.
    pub bound: Vec<ListenerConfig>,
    /// `None` without the broker role.
    pub inter_broker: Option<String>,
    /// The listener on which the node reaches controllers.
    pub controller: Option<String>,
    /// The protocol of each listener that the node binds or connects to.
    pub protocols: BTreeMap<String, SecurityProtocol>,
}

impl Listeners {
    /// Reads and validates the listeners; adds every problem to `faults`.
    pub fn read(values: &Resolved, roles: Roles, faults: &mut Vec<ConfigFault>) -> Listeners {
        let controllers = listener_names(values, "controller.listener.names");
        let advertised: BTreeMap<_, _> =
            named_addresses(values, "advertised.listeners", faults).into_iter().collect();
        let addresses = named_addresses(values, "listeners", faults);
        let in_use = addresses.iter().map(|(name, _)| name).chain(controllers.first()).collect();
        let protocols = protocols_in_use(values, in_use, &controllers, faults);
        let bound: Vec<_> = addresses
            .into_iter()
            .map(|(name, bind)| {
                let host = if bind.is_wildcard() { "" } else { &bind.host };
                let advertised =
                    advertised.get(&name).cloned().unwrap_or(HostPort::new(host, bind.port));
                let is_controller = controllers.contains(&name);
                let kind =
                    if is_controller { ListenerKind::Controller } else { ListenerKind::Broker };
                let protocol = protocols.get(&name).copied().unwrap_or_default();
                ListenerConfig { name, bind, advertised, kind, protocol }
            })
            .collect();
        check_ports(&bound, faults);
        check_roles(&bound, &controllers, roles, faults);
        let inter_broker = roles.broker.then(|| inter_broker_name(values, &protocols, faults));
        if let Some(name) = &inter_broker {
            faults.extend(check_inter_broker(name, &bound, &advertised).err());
            check_advertised(&bound, &advertised, &controllers, faults);
        }
        Listeners { bound, inter_broker, controller: controllers.first().cloned(), protocols }
    }
}

/// The listener names in a setting, in upper case.
pub(crate) fn listener_names(values: &Resolved, setting: &str) -> Vec<String> {
    values.entries(setting).iter().map(|name| name.to_uppercase()).collect()
}

fn check_ports(bound: &[ListenerConfig], faults: &mut Vec<ConfigFault>) {
    for (index, listener) in bound.iter().enumerate() {
        let port = listener.bind.port;
        if port != 0 && bound[..index].iter().any(|other| clashes(&listener.bind, &other.bind)) {
            faults.push(ConfigFault::conflict(format!("'listeners' uses port {port} twice")));
        }
    }
}

/// Two listeners may share a port only if one has an IPv4 address and the other an IPv6 address.
fn clashes(first: &HostPort, second: &HostPort) -> bool {
    let are_different_families =
        match (first.host.parse::<IpAddr>(), second.host.parse::<IpAddr>()) {
            (Ok(first), Ok(second)) => first.is_ipv4() != second.is_ipv4(),
            _ => false,
        };
    first.port == second.port && !are_different_families
}

fn check_roles(
    bound: &[ListenerConfig],
    controllers: &[String],
    roles: Roles,
    faults: &mut Vec<ConfigFault>,
) {
    if controllers.is_empty() {
        let reason = "name the listener on which controllers are reached";
        faults.push(ConfigFault::missing("controller.listener.names", reason));
        return;
    }
    for name in controllers {
        let is_bound = bound.iter().any(|listener| listener.name == *name);
        if roles.broker && !roles.controller && is_bound {
            faults.push(ConfigFault::conflict(format!(
                "A node that is only a broker has no controller listener: remove {name} from \
                 'listeners'"
            )));
        }
        if roles.controller && !is_bound {
            faults.push(ConfigFault::conflict(format!(
                "'controller.listener.names' names {name}, which is not in 'listeners'"
            )));
        }
    }
    if roles.controller && !roles.broker {
        let for_clients = bound.iter().filter(|listener| listener.kind == ListenerKind::Broker);
        faults.extend(for_clients.map(|listener| {
            ConfigFault::conflict(format!(
                "A node that is only a controller serves no clients: remove {} from 'listeners'",
                listener.name
            ))
        }));
    }
}

fn protocols_in_use(
    values: &Resolved,
    names: BTreeSet<&String>,
    controllers: &[String],
    faults: &mut Vec<ConfigFault>,
) -> BTreeMap<String, SecurityProtocol> {
    let map = protocols(values.entries("listener.security.protocol.map"), faults);
    // As in Kafka, controllers are left open by default only where everything is.
    let mut named = names.iter().filter_map(|name| SecurityProtocol::from_name(name));
    let is_open = map.is_empty() && named.all(|protocol| protocol == SecurityProtocol::Plaintext);
    let mut found = BTreeMap::new();
    for name in names {
        let default = (is_open && controllers.contains(name)).then(SecurityProtocol::default);
        match SecurityProtocol::from_name(map.get(name).unwrap_or(name)).or(default) {
            Some(protocol) => found.extend([(name.clone(), protocol)]),
            None => faults.push(ConfigFault::conflict(format!(
                "Listener {name} has no security protocol: add {name}:PLAINTEXT to \
                 'listener.security.protocol.map', or the same with SSL, SASL_PLAINTEXT or \
                 SASL_SSL"
            ))),
        }
    }
    found
}

/// Unless it is named, the inter-broker listener has the name of its security protocol.
fn inter_broker_name(
    values: &Resolved,
    protocols: &BTreeMap<String, SecurityProtocol>,
    faults: &mut Vec<ConfigFault>,
) -> String {
    let setting = "security.inter.broker.protocol";
    let protocol = values.text(setting).unwrap_or_default().to_uppercase();
    let name =
        values.text("inter.broker.listener.name").unwrap_or(protocol.clone()).to_uppercase();
    if protocol != "PLAINTEXT"
        && protocols.get(&name).is_none_or(|mapped| mapped.name() != protocol)
    {
        let reason = format!("there is no listener {name} with that protocol");
        faults.push(ConfigFault::invalid(setting, &protocol, reason));
    }
    name
}

fn check_inter_broker(
    name: &str,
    bound: &[ListenerConfig],
    advertised: &BTreeMap<String, HostPort>,
) -> Result<(), ConfigFault> {
    let for_brokers = bound.iter().filter(|listener| listener.kind == ListenerKind::Broker);
    let names: Vec<&str> = for_brokers.map(|listener| listener.name.as_str()).collect();
    if names.is_empty() {
        return Err(ConfigFault::conflict(
            "A broker needs a listener that is not the controller's",
        ));
    }
    if !names.contains(&name) {
        return Err(ConfigFault::conflict(format!(
            "{name} is no listener for brokers: set 'inter.broker.listener.name' to {}",
            names.join(" or ")
        )));
    }
    if !advertised.is_empty() && !advertised.contains_key(name) {
        return Err(ConfigFault::conflict(format!(
            "Brokers reach each other on listener {name}: add it to 'advertised.listeners'"
        )));
    }
    Ok(())
}

fn check_advertised(
    bound: &[ListenerConfig],
    advertised: &BTreeMap<String, HostPort>,
    controllers: &[String],
    faults: &mut Vec<ConfigFault>,
) {
    let addresses: Vec<(&String, &HostPort)> = if advertised.is_empty() {
        bound.iter().map(|listener| (&listener.name, &listener.bind)).collect()
    } else {
        advertised.iter().collect()
    };
    for (name, address) in addresses.into_iter().filter(|(name, _)| !controllers.contains(name)) {
        if !bound.iter().any(|listener| listener.name == *name) {
            faults.push(ConfigFault::conflict(format!(
                "'advertised.listeners' names {name}, which is not in 'listeners'"
            )));
        } else if address.host == "0.0.0.0" {
            faults.push(ConfigFault::conflict(format!(
                "Clients cannot connect to 0.0.0.0: give {name} this machine's name or address in \
                 'advertised.listeners'"
            )));
        }
    }
}

fn named_addresses(
    values: &Resolved,
    setting: &str,
    faults: &mut Vec<ConfigFault>,
) -> Vec<(String, HostPort)> {
    let mut named: Vec<(String, HostPort)> = Vec::new();
    for entry in values.entries(setting) {
        let Some((name, address)) = entry.split_once("://") else {
            faults.push(ConfigFault::invalid(
                setting,
                entry,
                "a listener is written NAME://host:port",
            ));
            continue;
        };
        if named.iter().any(|(earlier, _)| earlier.eq_ignore_ascii_case(name)) {
            faults.push(ConfigFault::conflict(format!("'{setting}' uses the name {name} twice")));
        }
        match address.parse() {
            Ok(address) => named.push((name.to_uppercase(), address)),
            Err(reason) => faults.push(ConfigFault::invalid(setting, entry, reason)),
        }
    }
    named
}

fn protocols(entries: &[String], faults: &mut Vec<ConfigFault>) -> BTreeMap<String, String> {
    let mut protocols = BTreeMap::new();
    for entry in entries {
        match entry.split_once(':') {
            Some((name, protocol)) => {
                protocols.insert(name.trim().to_uppercase(), protocol.trim().to_uppercase());
            }
            None => faults.push(ConfigFault::invalid(
                "listener.security.protocol.map",
                entry,
                "an entry is written NAME:PROTOCOL",
            )),
        }
    }
    protocols
}

/// With `https://`, the port takes its TLS settings like a listener.
pub(super) fn http_listener(
    values: &Resolved,
    listeners: &mut Listeners,
    faults: &mut Vec<ConfigFault>,
) -> Option<HostPort> {
    let raw = values.text("http.listener").filter(|raw| !raw.is_empty())?;
    let secure = raw.strip_prefix("https://");
    if secure.is_some()
        && listeners.protocols.insert(HTTP_LISTENER.to_owned(), SecurityProtocol::Ssl).is_some()
    {
        faults
            .push(ConfigFault::conflict("The name HTTP stands for 'http.listener': rename yours"));
    }
    let address = secure.or(raw.strip_prefix("http://")).unwrap_or(&raw);
    address
        .parse()
        .map_err(|reason| faults.push(ConfigFault::invalid("http.listener", &raw, reason)))
        .ok()
}
