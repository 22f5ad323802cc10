//! Chooses services from files with the kinds of settings that real projects have.

use serde_json::json;

use super::super::Model;
use super::*;
use crate::plan::{InputTopic, PlannedDependency, Sink};

fn plan() -> TestPlan {
    let inputs = vec![InputTopic { topic: "orders".to_owned(), samples: None }];
    TestPlan { services: vec!["app".to_owned()], inputs, instances: 1, ..TestPlan::default() }
}

/// The file has `services`, and some that nothing needs unless those name them.
fn model(services: &Value, plan: &TestPlan) -> Result<Model> {
    let socket = json!([{"type": "bind", "source": "/var/run/docker.sock", "target": "/a"}]);
    let mut root = json!({"secrets": {"key": {"external": true}}, "services": {
        "app": {"image": "app"},
        "kafka": {"image": "apache/kafka", "depends_on": {"zookeeper": {}}},
        "zookeeper": {"image": "zookeeper"},
        "postgres": {"image": "postgres", "ports": [{"published": "15432", "target": 5432}]},
        "store": {"image": "minio", "container_name": "Team-Files"},
        "orders": {"image": "generator", "depends_on": {"app": {}}},
        "traefik": {"image": "traefik", "privileged": true, "secrets": [{"source": "key"}]},
        "collector": {"image": "otel/opentelemetry-collector", "volumes": socket},
    }});
    for (name, service) in services.as_object().unwrap() {
        root["services"][name] = service.clone();
    }
    Model::isolate(root, "own", plan, tempfile::tempdir()?.path())
}

fn started(services: &Value, plan: &TestPlan) -> String {
    let mut others = model(services, plan).unwrap().others;
    others.sort();
    others.join(" ")
}

#[test]
fn service_that_nothing_needs_is_left_out_and_cannot_get_the_file_refused() {
    let mut model = model(&json!({}), &plan()).unwrap();
    model.left_out.sort();
    assert_eq!(
        model.left_out,
        ["collector", "orders", "postgres", "store", "traefik", "zookeeper"]
    );
    assert!(model.others.is_empty() && model.root["secrets"] == json!({}));
}

#[test]
fn variable_needs_a_service_only_if_it_can_mean_its_host() {
    for (variable, value, expected) in [
        ("URL", "jdbc:postgresql://postgres:5432/store", "postgres"),
        ("URL", "postgres://postgres:postgres@store/orders", "store"),
        ("DSN", "store:store@tcp(postgres:5432)/x", "postgres"),
        ("DATABASE", "Host=postgres;Database=store;Username=orders", "postgres"),
        ("DATABASE", "postgres:5432", "postgres"),
        ("NODES", "store:1,postgres:2", "postgres store"),
        ("FILES", "team-files", "store"),
        ("ORDERS_HOST", "orders", "orders"),
        ("DB", "host.docker.internal:15432", "postgres"),
        ("DB", "localhost:15432", ""),
        ("INPUT", "orders", ""),
        ("OUTPUT_TOPIC", "store", ""),
        ("DB_USER", "postgres", ""),
        ("URL", "https://store.example.com/store", ""),
    ] {
        let services = json!({"app": {"environment": {variable: value}}});
        assert_eq!(started(&services, &plan()), expected, "{variable}={value}");
    }
}

#[test]
fn command_needs_a_service_only_if_it_can_mean_its_host() {
    for (command, expected) in [
        ("./wait-for-it.sh postgres:5432 -- app", "postgres"),
        ("until nc -z store 9000; do psql -U postgres; done", "store"),
        ("app --files store --topic postgres", "store"),
        ("python -m store", ""),
    ] {
        assert_eq!(
            started(&json!({"app": {"command": [command]}}), &plan()),
            expected,
            "{command}"
        );
    }
}

#[test]
fn files_of_settings_count_unless_they_belong_to_another_service() {
    let team = tempfile::tempdir().unwrap();
    for (path, text) in [
        ("src/resources/application.yml", "# url: http://orders\ndb:\n  host: ${DB:-postgres}"),
        ("src/test/application.yml", "url: http://orders"),
        ("proxy/config.yml", "url: http://orders"),
        ("traefik/config.yml", "url: http://orders"),
        ("compose.yaml", "url: http://orders"),
        (".env", "ORDERS=orders:80"),
        ("files.ini", "endpoint = store:9000"),
    ] {
        let path = team.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let mount = json!({"type": "bind", "source": team.path().join("files.ini"), "target": "/a"});
    let services = json!({
        "app": {"build": {"context": team.path()}, "volumes": [mount]},
        "proxy": {"build": {"context": team.path().join("proxy")}},
    });
    assert_eq!(started(&services, &plan()), "postgres store");
}

#[test]
fn options_add_the_services_that_they_name() {
    let dependency = |address: &str| {
        let kind = DependencyKind::Tcp(address.to_owned());
        TestPlan {
            dependencies: vec![PlannedDependency { name: "db".to_owned(), kind }],
            ..plan()
        }
    };
    let results = Sink::Command("docker compose exec -u postgres store ls".to_owned());
    let environment = vec![("FILES".to_owned(), "http://store".to_owned())];
    for (plan, expected) in [
        (TestPlan { added_services: vec!["orders".to_owned()], ..plan() }, "orders"),
        (TestPlan { added_services: vec!["zookeeper".to_owned()], ..plan() }, "zookeeper"),
        (dependency("store:9000"), "store"),
        (dependency("localhost:15432"), "postgres"),
        (TestPlan { sinks: vec![results], ..plan() }, "store"),
        (TestPlan { environment, ..plan() }, "store"),
    ] {
        assert_eq!(started(&json!({}), &plan), expected, "{plan:?}");
    }
}

#[test]
fn with_refuses_an_unknown_or_replaced_service_with_advice() {
    for (name, advice) in [("nothing", "choose one of"), ("kafka", "remove --with kafka")] {
        let plan = TestPlan { added_services: vec![name.to_owned()], ..plan() };
        assert!(model(&json!({}), &plan).unwrap_err().to_string().contains(advice));
    }
}

#[test]
fn services_wait_for_what_they_name_unless_that_waits_for_them() {
    let services = json!({
        "app": {"depends_on": {"tables": {"condition": "service_completed_successfully"}}},
        "tables": {"depends_on": {"kafka": {}}, "environment": {"DB": "postgres:5432"}},
        "postgres": {"environment": {"CALLBACK": "http://tables", "HOOK": "http://app"}},
    });
    let chosen = model(&services, &plan()).unwrap().selection.chosen;
    assert_eq!(chosen["app"].waits_for, [("tables".to_owned(), Condition::Completed)].into());
    assert_eq!(chosen["tables"].waits_for, [("postgres".to_owned(), Condition::Open)].into());
    assert!(chosen["postgres"].waits_for.is_empty());
}

#[test]
fn monitor_adds_no_service_that_it_watches_and_is_left_out_if_it_watches_the_machine() {
    let services = json!({
        "app": {"depends_on": {"collector": {}, "metrics": {}}},
        "metrics": {"image": "prom/prometheus", "environment": {"TARGET": "orders:9100"}},
    });
    let model = model(&services, &plan()).unwrap();
    assert_eq!(model.others, ["metrics"]);
    assert!(model.warnings[0].starts_with("The service collector was not run"));
}

#[test]
fn image_whose_name_merely_contains_that_of_a_monitor_gets_what_it_needs() {
    let services = json!({
        "app": {"depends_on": {"rates": {}}},
        "rates": {"image": "acme/hotel-rates", "environment": {"DB": "postgres:5432"}},
    });
    assert_eq!(started(&services, &plan()), "postgres rates");
}

#[test]
fn service_that_cannot_be_isolated_is_left_out_if_it_is_only_named() {
    let services = json!({"app": {"environment": {"PROXY": "http://traefik:80"}}});
    let model = model(&services, &plan()).unwrap();
    assert!(model.others.is_empty());
    assert!(model.warnings[0].ends_with("add --stub traefik."), "{:?}", model.warnings);
}

#[test]
fn mounted_realm_adds_no_service() {
    let team = tempfile::tempdir().unwrap();
    for (name, expected) in [("realm.json", ""), ("production.json", "store")] {
        let path = team.path().join(name);
        std::fs::write(&path, r#"{"url": "http://store:9000"}"#).unwrap();
        let mount = json!({"type": "bind", "source": path, "target": "/a"});
        assert_eq!(started(&json!({"app": {"volumes": [mount]}}), &plan()), expected);
    }
}

#[test]
fn profile_of_the_application_decides_between_alternatives() {
    let services = json!({
        "app": {"profiles": ["new"], "environment": {"DB": "db:1"},
                "depends_on": {"tracing": {"required": false}}},
        "old-db": {"profiles": ["old"], "hostname": "db"},
        "new-db": {"profiles": ["new"], "hostname": "db"},
        "tracing": {"profiles": ["debug"]},
    });
    assert_eq!(started(&services, &plan()), "new-db");
}

#[test]
fn image_is_built_even_if_its_builder_is_left_out() {
    let services = json!({"api": {"image": "app", "build": {"context": "/nowhere"}}});
    let model = model(&services, &plan()).unwrap();
    assert_eq!(model.services["app"]["build"]["context"], "/nowhere");
}

#[test]
fn job_with_the_image_of_kafka_gets_a_warning_unless_it_is_added() {
    let job = json!({"image": "apache/kafka", "command": ["/a.sh"], "depends_on": {"kafka": {}}});
    let services = json!({"topics": job, "app": {"depends_on": {"topics": {}}}});
    let with_file = TestPlan { file: Some("kafka.yaml".into()), ..plan() };
    let warnings = model(&services, &with_file).unwrap().warnings;
    assert!(warnings[0].starts_with("The service topics was not run. If it creates topics"));
    let added = TestPlan { added_services: vec!["topics".to_owned()], ..plan() };
    assert_eq!(started(&services, &added), "topics");
}
