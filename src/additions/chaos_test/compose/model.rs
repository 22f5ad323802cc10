//! Turns the team's Compose file into one whose containers share nothing with the team's own. It
//! works on what `docker compose config` prints, in which every key has its long form.

mod mounts;
mod network;
mod ports;
mod rewriting;
mod routes;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Map, Value, json};

use super::HOST;
use crate::launcher::Addresses;
use crate::plan::{Plan, Sink};
pub use network::{Callers, ServiceEndpoint};
use network::{addresses_in, alias_links, names_of};
pub use routes::{Listener, Site, Target};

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
const REPLACED: [&str; 9] = [
    "restart",
    "ports",
    "profiles",
    "scale",
    "develop",
    "links",
    "tty",
    "stdin_open",
    "pull_policy",
];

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
            let mut ports: Vec<_> = self.ports_of(&names).into_iter().collect();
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
        self.isolate_hosts(service);
        self.check_shared_files(service)?;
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

    /// Only the test starts and restarts the application, so Compose must not wait for it.
    fn untangle(&mut self, plan: &Plan) {
        for (name, service) in &mut self.services {
            let needs = entries(service, "depends_on");
            needs.retain(|needed, _| self.others.contains(needed));
            if plan.services.contains(name) {
                self.conditions.extend(std::mem::take(needs).into_iter().map(|(needed, need)| {
                    (needed, need["condition"].as_str().unwrap_or("service_started").to_owned())
                }));
            }
        }
    }

    /// Tells the application the addresses, and adds a service for each further instance.
    pub fn complete(&mut self, plan: &Plan, addresses: &Addresses) {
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

/// Compose names an image that it builds after the project and the service.
fn use_image_of(service: &mut Value, project: &str, builder: &str) {
    service.as_object_mut().map(|fields| fields.remove("build"));
    service["image"] = format!("{project}-{builder}").into();
    service["pull_policy"] = "never".into();
}

fn has_broker_setting(service: &Value, names: &[String]) -> bool {
    let variables = service["environment"].as_object().into_iter().flatten();
    variables
        .filter(|(variable, _)| BROKER_SETTINGS.iter().any(|ending| variable.ends_with(ending)))
        .filter_map(|(_, value)| value.as_str())
        .any(|value| names.iter().any(|name| addresses_in(value, name).next().is_some()))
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

/// Whether a key in [`REFUSED`] has a value that shares nothing with the host.
fn is_harmless(value: &Value) -> bool {
    [json!(null), json!(false), json!("private"), json!("shareable")].contains(value)
}

#[cfg(test)]
mod tests;
