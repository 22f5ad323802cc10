//! Follows addresses to their targets, with forwarders and without.

use anyhow::Result;
use serde_json::json;

use super::*;
use crate::plan::{DependencyKind, PlannedDependency};

const BROKERS: Option<Target> = Some(Target::Listener(Listener::Brokers));
const REGISTRY: Option<Target> = Some(Target::Listener(Listener::Registry));

struct Network {
    model: Model,
    sites: Vec<Site>,
    plan: TestPlan,
}

impl Network {
    /// The application `shop` needs all other services. `dependency` is the address of `db`.
    fn of(mut services: Value, dependency: Option<&str>) -> Network {
        let others: Vec<_> = services.as_object().unwrap().keys().cloned().collect();
        for other in others.iter().filter(|name| *name != "shop") {
            services["shop"]["depends_on"][other] = json!({});
        }
        let dependency = dependency.map(|address| PlannedDependency {
            name: "db".to_owned(),
            kind: DependencyKind::Tcp(address.to_owned()),
        });
        let mut plan = TestPlan { services: vec!["shop".to_owned()], ..TestPlan::default() };
        plan.dependencies.extend(dependency);
        let directory = tempfile::tempdir().unwrap();
        let file = json!({"services": services});
        let mut model = Model::isolate(file, "own", &plan, directory.path()).unwrap();
        let replaced = crate::compose::point_at_project(&mut model, &mut plan).unwrap();
        Network { sites: model.sites(&replaced, &plan), model, plan }
    }

    fn target(&self, caller: &str, name: &str, port: Port) -> Option<Target> {
        let mut sites = self.sites.iter();
        let site = sites.find(|site| {
            site.names.contains(&name.to_owned())
                && site.callers.include(&caller.to_owned(), &self.plan)
        });
        site.unwrap().routes.get(&port).cloned()
    }

    fn tcp(&self, name: &str, port: u16) -> Option<Target> {
        self.target("shop", name, Port::Tcp(port))
    }

    /// Returns the application's variables.
    fn replace_addresses(&mut self) -> Result<Value> {
        let ports = BTreeMap::from([(Listener::Brokers, 8), (relay(), 7)]);
        let mut reached = std::collections::BTreeSet::new();
        for site in &self.sites {
            reached.extend(self.model.replace_addresses(site, &ports, &self.plan));
        }
        self.model.check_replaced(&self.sites, &reached, &self.plan)?;
        Ok(self.model.services["shop"]["environment"].clone())
    }
}

fn relay() -> Listener {
    Listener::Dependency("db".to_owned())
}

fn database() -> Value {
    let ports = json!([
        {"published": "15432", "target": 5432},
        {"published": "7000-7002", "target": 70, "protocol": "udp"},
    ]);
    json!({"image": "postgres:17", "ports": ports})
}

#[test]
fn every_listener_of_kafka_leads_to_the_brokers_but_no_tag_or_other_protocol_does() {
    let kafka = json!({
        "image": "apache/kafka:4.0.0",
        "hostname": "broker",
        "ports": [{"published": "19094", "target": 9094}, {"published": "9101", "target": 9101}],
        "environment": {
            "KAFKA_LISTENERS": "A://:29092, B://0.0.0.0:9094,CONTROLLER://kafka:9093",
            "KAFKA_JMX_PORT": "9101",
            "IMAGES": "apache/kafka:3 kafka:4.0.0",
        },
    });
    let network = Network::of(json!({"kafka": kafka}), None);
    assert_eq!(network.model.brokers.as_ref().unwrap().ports, [9092, 9094, 29092]);
    assert_eq!(network.tcp("broker", 29092), BROKERS);
    assert_eq!(network.tcp("host.docker.internal", 19094), BROKERS);
    assert_eq!(network.tcp("host.docker.internal", 9101), None);
}

#[test]
fn registry_is_found_in_redpanda_and_in_a_service_of_its_own() {
    let command = [
        "redpanda start",
        "--kafka-addr in://0.0.0.0:9092,out://0.0.0.0:19092",
        "--schema-registry-addr=in://0.0.0.0:8081,out://0.0.0.0:28081",
    ];
    let published = json!([{"published": "38081", "target": 28081}]);
    let variables = json!({"A": "http://redpanda:8081", "B": "http://redpanda:9644"});
    let services = json!({
        "redpanda": {"image": "redpandadata/redpanda", "command": command, "ports": published},
        "schemas": {
            "image": "confluentinc/cp-schema-registry",
            "environment": {"SCHEMA_REGISTRY_LISTENERS": "http://0.0.0.0:8085"},
        },
        "shop": {"environment": variables},
    });
    let network = Network::of(services, None);
    assert_eq!(network.tcp("redpanda", 19092), BROKERS);
    assert_eq!(network.tcp("redpanda", 8081), REGISTRY);
    assert_eq!(network.tcp("host.docker.internal", 38081), REGISTRY);
    assert_eq!(network.tcp("schemas", 8085), REGISTRY);
    assert_eq!(network.tcp("redpanda", 9644), None);
}

#[test]
fn published_port_leads_through_the_relay_only_for_the_application() {
    let shop = json!({"extra_hosts": ["laptop=172.17.0.1"]});
    let network = Network::of(json!({"db": database(), "shop": shop}), Some("laptop:15432"));
    let container = |port| Some(Target::Container("own-db".to_owned(), port));
    assert_eq!(network.tcp("db", 5432), Some(Target::Listener(relay())));
    assert_eq!(network.tcp("laptop", 15432), Some(Target::Listener(relay())));
    assert_eq!(network.target("db", "laptop", Port::Tcp(15432)), container(5432));
    assert_eq!(network.target("shop", "laptop", Port::Udp(7001)), container(70));
    assert_eq!(network.tcp("laptop", 7001), None);
}

#[test]
fn port_of_the_host_is_closed_with_a_warning_unless_it_is_a_dependency() {
    let command = "host.docker.internal:3306 host.docker.internal:4317 host.docker.internal:9092";
    let network = Network::of(json!({"shop": {"command": command}}), Some("localhost:3306"));
    assert_eq!(network.tcp("host.docker.internal", 3306), Some(Target::Listener(relay())));
    assert_eq!(network.tcp("host.docker.internal", 9092), BROKERS);
    let [warning] = &*network.model.closed_host_ports(&network.sites) else { panic!() };
    assert!(warning.contains("--dependency NAME=localhost:4317"), "{warning}");
}

#[test]
fn extra_hosts_cannot_send_the_name_of_a_service_elsewhere() {
    let hosts =
        json!({"db": "host-gateway", "zookeeper": ["203.0.113.1"], "partner": "203.0.113.2"});
    let zookeeper = json!({"image": "zookeeper"});
    let services =
        json!({"db": database(), "zookeeper": zookeeper, "shop": {"extra_hosts": hosts}});
    let Network { mut model, plan, .. } = Network::of(services, None);
    model.close_other_names(&plan);
    let hosts = model.services["shop"]["extra_hosts"].to_string();
    assert!(hosts.contains("partner:203.0.113.2") && hosts.contains("zookeeper:255.255.255.255"));
    assert!(!hosts.contains("\"db:") && !hosts.contains("203.0.113.1"), "{hosts}");
}

#[test]
fn without_forwarders_addresses_in_the_settings_are_replaced() {
    let variables = json!({
        "URL": "postgres://u@db:5432/x", "OTHER": "my-db:5432", "DB_HOST": "db", "DB_PORT": "5432",
        "THROUGH_HOST": "host.docker.internal:15432",
    });
    let services = json!({"db": database(), "shop": {"environment": variables}});
    let expected = json!({
        "URL": "postgres://u@heliograph:7/x", "OTHER": "my-db:5432", "DB_HOST": "heliograph",
        "DB_PORT": "7", "THROUGH_HOST": "heliograph:7",
    });
    assert_eq!(Network::of(services, Some("db:5432")).replace_addresses().unwrap(), expected);
}

#[test]
fn without_forwarders_what_would_leak_is_refused() {
    let mut unnamed = Network::of(json!({"db": database()}), Some("db:5432"));
    assert!(!unnamed.model.may_lead_to_host(&unnamed.sites[1]));
    let error = unnamed.replace_addresses().unwrap_err().to_string();
    assert!(error.ends_with("--env VARIABLE={db}"), "{error}");
    let mut outside = Network::of(json!({"shop": {"command": "host.docker.internal:80"}}), None);
    let error = outside.replace_addresses().unwrap_err().to_string();
    assert!(error.ends_with("--dependency NAME=localhost:80"), "{error}");
}
