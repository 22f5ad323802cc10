//! Turns the team's Compose file into one whose containers share nothing with the team's own. It
//! works on what `docker compose config` prints, in which every key has its long form.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Map, Value, json};

use super::HOST;
use crate::launcher::Addresses;
use crate::plan::{Plan, Sink};
use crate::secrets::for_each_text;

/// The last parts of the names of images whose place the test's cluster takes.
const BROKERS: [&str; 7] = [
    "kafka",
    "kafka-native",
    "cp-kafka",
    "cp-server",
    "confluent-local",
    "redpanda",
    "heliograph",
];
/// A service with any other image is a broker if a variable that ends like this has the service's
/// own address. The variable alone proves nothing, because services can share an `env_file`.
const BROKER_SETTINGS: [&str; 2] = ["_ADVERTISED_LISTENERS", "_QUORUM_VOTERS"];
/// ZooKeeper, and the web pages that show a cluster.
const UNNEEDED: [&str; 6] =
    ["zookeeper", "cp-zookeeper", "kafka-ui", "kafdrop", "akhq", "cp-enterprise-control-center"];
const REGISTRY: &str = "cp-schema-registry";

/// With any of these keys, a container can reach beyond its project.
const REFUSED: [&str; 9] = [
    "network_mode",
    "privileged",
    "devices",
    "volumes_from",
    "external_links",
    "provider",
    "use_api_socket",
    "pid",
    "ipc",
];

/// What the test decides instead.
const REPLACED: [&str; 8] =
    ["ports", "profiles", "scale", "develop", "links", "tty", "stdin_open", "pull_policy"];

/// A directory that is mounted below these has a database's files, which the test does not want.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib", "/data", "/bitnami"];

/// Below the ports that the kernel gives to connections, so that one stays free during a restart.
const PUBLISHED_PORTS: Range<u16> = 20_000..32_000;

/// How the other containers call a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEndpoint {
    pub names: Vec<String>,
    pub ports: Vec<u16>,
}

#[derive(Debug, Default)]
pub struct Model {
    project: String,
    root: Value,
    services: Map<String, Value>,
    /// The services as the team has them.
    originals: Map<String, Value>,
    /// The services whose places the cluster, its registry and the stubs take.
    pub brokers: Option<ServiceEndpoint>,
    pub registries: Option<ServiceEndpoint>,
    pub stubbed: BTreeMap<String, ServiceEndpoint>,
    /// The services that are not the application.
    pub others: Vec<String>,
    /// The other services that the application waits for, each with its condition.
    pub conditions: Vec<(String, String)>,
    /// The arguments of `docker cp` that fill the volumes which replace mounted directories.
    pub copies: Vec<(String, String)>,
    /// The names that the team's own containers have.
    pub team_containers: Vec<String>,
    pub warnings: Vec<String>,
}

impl Model {
    /// Mounted files are copied to `directory`.
    pub fn isolate(
        mut root: Value,
        project: &str,
        plan: &Plan,
        directory: &Path,
    ) -> Result<Model> {
        let mut originals = root["services"].as_object().cloned().unwrap_or_default();
        alias_links(&mut originals);
        for name in &plan.services {
            let known = originals.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            ensure!(originals.contains_key(name), "--service {name} is none of {known}");
        }
        let team = root["name"].as_str().unwrap_or_default();
        let team_containers = originals
            .iter()
            .map(|(name, service)| {
                service["container_name"]
                    .as_str()
                    .map_or(format!("{team}-{name}-1"), str::to_owned)
            })
            .collect();
        root["name"] = project.into();
        root["networks"] = json!({"default": {"name": project, "external": true}});
        for volume in entries(&mut root, "volumes").values_mut() {
            *volume = json!({});
        }
        for kind in ["secrets", "configs"] {
            for (name, definition) in entries(&mut root, kind) {
                ensure!(definition["external"] != true, "the {kind} have the external {name}");
                definition.as_object_mut().map(|fields| fields.remove("name"));
            }
        }
        let mut model = Model {
            project: project.to_owned(),
            root,
            originals,
            team_containers,
            ..Model::default()
        };
        for (name, mut service) in model.originals.clone() {
            if plan.services.contains(&name) || !model.replace(&name, &service, plan) {
                let isolated = model.isolate_service(&name, &mut service, directory);
                isolated.with_context(|| format!("the service {name} cannot be isolated"))?;
                model.others.extend((!plan.services.contains(&name)).then(|| name.clone()));
                model.services.insert(name, service);
            }
        }
        model.untangle(plan);
        Ok(model)
    }

    /// Returns whether the test takes the service's place.
    fn replace(&mut self, name: &str, service: &Value, plan: &Plan) -> bool {
        let image = service["image"].as_str().unwrap_or_default();
        let image = image
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .split([':', '@'])
            .next()
            .unwrap_or_default();
        let names = names_of(name, service);
        let words = format!("{} {}", service["command"], service["entrypoint"]);
        let has_broker_setting = has_broker_setting(service, &names);
        let listens = service["ports"].is_array() || service.to_string().contains("LISTENERS");
        if plan.sinks.iter().any(|sink| matches!(sink, Sink::Stub(stub) if stub == name)) {
            let exposed = items(&service["expose"])
                .chain(items(&service["ports"]).map(|port| &port["target"]));
            let mut ports: Vec<_> = exposed.filter_map(number).collect();
            ports.extend(self.ports_named(&names));
            ports.sort_unstable();
            ports.dedup();
            ports.extend(ports.is_empty().then_some(80));
            self.stubbed.insert(name.to_owned(), ServiceEndpoint { names, ports });
        } else if image == REGISTRY {
            self.registries = Some(self.joined(self.registries.as_ref(), names, 8081));
        } else if !BROKERS.contains(&image) && !has_broker_setting {
            return UNNEEDED.contains(&image);
        } else if words.contains("topic") && !words.contains("advertise") && !listens {
            let advice = "If it creates topics, declare them in kafka.yaml.";
            let warning = format!("The service {name} was not run. {advice}");
            self.warnings.extend(plan.file.is_none().then_some(warning));
        } else {
            self.brokers = Some(self.joined(self.brokers.as_ref(), names, 9092));
        }
        true
    }

    /// The nodes of a cluster become one endpoint, because they often have the same port.
    fn joined(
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
    fn ports_named(&self, names: &[String]) -> Vec<u16> {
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

    fn isolate_service(
        &mut self,
        name: &str,
        service: &mut Value,
        directory: &Path,
    ) -> Result<()> {
        if let Some(key) = REFUSED.into_iter().find(|key| !is_harmless(&service[*key])) {
            bail!("it has '{key}'. Give --compose a copy of the file without that");
        }
        let container = format!("{}-{name}", self.project);
        service["networks"] = json!({"default": {"aliases": names_of(name, service)}});
        service["container_name"] = container.clone().into();
        for (index, mount) in service["volumes"].as_array_mut().into_iter().flatten().enumerate() {
            let copy = directory.join(format!("{name}-{index}"));
            self.isolate_mount(mount, &container, &copy)?;
        }
        // A build would replace the team's image of that name.
        let has_image =
            |other: &Value| other["image"].is_string() && other["image"] == service["image"];
        let builder = self
            .originals
            .iter()
            .find(|(_, other)| other["build"].is_object() && has_image(other));
        let shared =
            builder.filter(|_| !service["build"].is_object()).map(|(builder, _)| builder.clone());
        let fields = service.as_object_mut().context("it is no map")?;
        fields.retain(|key, value| !REPLACED.contains(&&**key) && !value.is_null());
        if let Some(build) = fields.get_mut("build").and_then(Value::as_object_mut) {
            build.retain(|key, _| !["tags", "cache_to"].contains(&&**key));
            fields.remove("image");
        }
        if let Some(builder) = shared {
            use_image_of(service, &self.project, &builder);
        }
        if let Some(Value::Object(deploy)) = service.get_mut("deploy") {
            deploy.retain(|key, _| key == "resources");
        }
        Ok(())
    }

    /// A mounted file becomes the file `copy`, and a directory a volume with the same contents.
    fn isolate_mount(&mut self, mount: &mut Value, container: &str, copy: &Path) -> Result<()> {
        let [source, target] =
            ["source", "target"].map(|key| mount[key].as_str().unwrap_or_default().to_owned());
        if mount["type"] != "bind" {
            return Ok(());
        }
        let path = Path::new(&source);
        ensure!(
            path.is_file() || path.is_dir() || !path.exists(),
            "it mounts the socket or device {source}"
        );
        if path.exists() && mount["read_only"] == true {
            return Ok(());
        }
        if path.is_file() {
            std::fs::copy(path, copy).with_context(|| format!("cannot copy {source}"))?;
            mount["source"] = copy.display().to_string().into();
            return Ok(());
        }
        // Services that share a directory share its volume.
        let volume = format!(
            "mount-{:x}",
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&source)
        );
        let is_new =
            entries(&mut self.root, "volumes").insert(volume.clone(), json!({})).is_none();
        let is_data = DATA_DIRECTORIES.iter().any(|data| Path::new(&target).starts_with(data));
        *mount = json!({"type": "volume", "source": volume, "target": target});
        if path.is_dir() && !is_data {
            // The directory would also have hidden the image's files.
            mount["volume"] = json!({"nocopy": true});
            let copy =
                (format!("{source}/."), format!("{container}:{}", target.trim_end_matches('/')));
            self.copies.extend(is_new.then_some(copy));
        }
        Ok(())
    }

    /// Only the test starts and restarts the application, so Compose must not wait for it.
    fn untangle(&mut self, plan: &Plan) {
        for (name, service) in &mut self.services {
            let needs = entries(service, "depends_on");
            needs.retain(|needed, _| self.others.contains(needed));
            if plan.services.contains(name) {
                self.conditions.extend(std::mem::take(needs).into_iter().map(|(needed, need)| {
                    (needed, need["condition"].as_str().unwrap_or("service_started").to_owned())
                }));
                service["restart"] = "no".into();
            }
        }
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

    /// Tells the application the addresses, and adds a service for each further instance.
    pub fn complete(&mut self, plan: &Plan, addresses: &Addresses, host: &str) {
        for service in self.services.values_mut() {
            add_host(service, HOST, host);
        }
        for name in &plan.services {
            let first = self.services[name].clone();
            // One more replaces a frozen instance.
            for replica in 1..=usize::from(plan.instances) + 1 {
                let mut service = first.clone();
                let mut own_name = name.clone();
                for (variable, value) in addresses.environment(plan, replica) {
                    service["environment"][variable] = value.replace('$', "$$").into();
                }
                if replica > 1 {
                    own_name = format!("{name}-{replica}");
                    service["container_name"] = format!("{}-{own_name}", self.project).into();
                    service["ports"] = json!([]);
                    if service["build"].is_object() {
                        use_image_of(&mut service, &self.project, name);
                    }
                }
                self.services.insert(own_name, service);
            }
        }
    }

    pub fn text(&self) -> String {
        let mut root = self.root.clone();
        root["services"] = self.services.clone().into();
        root.to_string()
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

/// Compose names an image that it builds after the project and the service.
fn use_image_of(service: &mut Value, project: &str, builder: &str) {
    service.as_object_mut().map(|fields| fields.remove("build"));
    service["image"] = format!("{project}-{builder}").into();
    service["pull_policy"] = "never".into();
}

/// Versions of Compose print `extra_hosts` as a list or as a map.
fn add_host(service: &mut Value, name: &str, host: &str) {
    match service["extra_hosts"].as_array_mut() {
        Some(hosts) => hosts.push(format!("{name}:{host}").into()),
        None => service["extra_hosts"][name] = host.into(),
    }
}

/// A link, as in `db:database`, is one more name of a service.
fn alias_links(services: &mut Map<String, Value>) {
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
fn names_of(name: &str, service: &Value) -> Vec<String> {
    let networks = service["networks"].as_object().into_iter().flat_map(Map::values);
    let aliases = networks.flat_map(|network| items(&network["aliases"]));
    let mut names = vec![name.to_owned()];
    for other in aliases.chain([&service["container_name"], &service["hostname"]]) {
        let other = other.as_str().filter(|other| names.iter().all(|known| known != other));
        names.extend(other.map(str::to_owned));
    }
    names
}

fn has_broker_setting(service: &Value, names: &[String]) -> bool {
    let variables = service["environment"].as_object().into_iter().flatten();
    variables
        .filter(|(variable, _)| BROKER_SETTINGS.iter().any(|ending| variable.ends_with(ending)))
        .filter_map(|(_, value)| value.as_str())
        .any(|value| names.iter().any(|name| addresses_in(value, name).next().is_some()))
}

/// Where a text has `NAME:PORT`, and with which port.
fn addresses_in<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = (Range<usize>, u16)> {
    text.match_indices(name).filter_map(move |(start, _)| {
        let is_longer = text[..start]
            .ends_with(|letter: char| letter.is_alphanumeric() || "-_.".contains(letter));
        let rest = text[start + name.len()..].strip_prefix(':').filter(|_| !is_longer)?;
        let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
        Some((start..start + name.len() + 1 + digits.len(), digits.parse().ok()?))
    })
}

fn number(value: &Value) -> Option<u16> {
    value.as_str().map_or(value.to_string(), str::to_owned).trim_end_matches("/tcp").parse().ok()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The map under a key, which is added if it is missing.
fn entries<'a>(parent: &'a mut Value, key: &str) -> &'a mut Map<String, Value> {
    if !parent[key].is_object() {
        parent[key] = json!({});
    }
    parent[key].as_object_mut().expect("it is a map by now")
}

/// Whether an entry of a list is a controller listener, or a voter such as `1@host:9093`.
fn is_controller_address(part: &str) -> bool {
    part.contains("CONTROLLER://")
        || part.split_once('@').is_some_and(|(id, _)| id.parse::<u32>().is_ok())
}

/// Whether a key in [`REFUSED`] has a value that shares nothing with the host.
fn is_harmless(value: &Value) -> bool {
    [json!(null), json!(false), json!("private"), json!("shareable")].contains(value)
}

#[cfg(test)]
mod tests;
