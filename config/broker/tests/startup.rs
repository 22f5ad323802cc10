//! Tests of files written for Apache Kafka: roles, listeners, and settings without effect.

use std::path::Path;

use crate::*;

const COMBINED: &str = "process.roles=broker,controller node.id=1 \
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093 controller.listener.names=CONTROLLER \
    controller.quorum.bootstrap.servers=localhost:9093";
const CONTROLLER: &str = "process.roles=controller node.id=1 listeners=CONTROLLER://:9093 \
    advertised.listeners=CONTROLLER://c1:9093 controller.listener.names=CONTROLLER \
    controller.quorum.bootstrap.servers=c1:9093";
const BROKER: &str = "process.roles=broker broker.id=2 listeners=PLAINTEXT://b2:9092 \
    controller.listener.names=CONTROLLER controller.quorum.voters=100000@c1:9093";

/// Reads a file with more lines appended. Spaces separate the lines.
fn read(file: &str, more: &str) -> Result<BrokerConfig, Error> {
    let text = format!("{file} {more}").replace(' ', "\n");
    BrokerConfig::from_settings(parse_properties(&text).unwrap(), Profile::Server)
}

#[track_caller]
fn assert_refused(file: &str, more: &str, expected: &str) {
    let text = read(file, more).map(drop).expect_err(more).to_string();
    assert!(text.contains(expected), "{more}: {text}");
}

#[test]
fn each_role_has_its_own_listeners() {
    let combined = read(COMBINED, "").unwrap();
    assert_eq!(combined.listeners[0].advertised, HostPort::new("", 9092));
    assert_eq!(combined.check_strict(), Ok(()));
    let controller = read(CONTROLLER, "inter.broker.listener.name=PLAINTEXT").unwrap();
    assert_eq!(controller.inter_broker_listener, None);
    assert_eq!(controller.discovery.sole_voter.unwrap().to_string(), "1@c1:9093");
    let broker = read(BROKER, "").unwrap();
    assert_eq!((broker.node_id, broker.voters[0].node_id), (2, 100_000));
    assert_refused(CONTROLLER, "listeners=CONTROLLER://:1,PLAINTEXT://:2", "remove PLAINTEXT");
    assert_refused(BROKER, "listeners=CONTROLLER://:1,PLAINTEXT://:2", "remove CONTROLLER");
    assert_refused(COMBINED, "listeners=PLAINTEXT://:2", "names CONTROLLER, which is not in");
    assert_refused(COMBINED, "process.roles=", "'process.roles' is required");
    assert_refused(COMBINED, "broker.id=2", "remove one of them");
}

#[test]
fn controller_whose_bootstrap_servers_name_another_node_is_not_the_sole_voter() {
    for servers in ["c1:9093,c2:9093", "c2:9093", "localhost:9094"] {
        let line = format!("controller.quorum.bootstrap.servers={servers}");
        let config = read(CONTROLLER, &line).unwrap();
        assert!(config.voters.is_empty() && config.discovery.sole_voter.is_none(), "{servers}");
        assert_eq!(read(BROKER, &line).unwrap().voters.len(), 1);
    }
    assert_refused(CONTROLLER, "controller.quorum.bootstrap.servers=c1", "write host:port");
    assert_refused(BROKER, "controller.quorum.auto.join.enable=true", "is for controllers");
}

#[test]
fn listeners_are_validated_as_in_kafka() {
    let file = format!(
        "{BROKER} listeners=A://127.0.0.1:1,PLAINTEXT://[::1]:1 \
         listener.security.protocol.map=A:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
    );
    assert_eq!(read(&file, "").unwrap().inter_broker_listener.unwrap(), "PLAINTEXT");
    for (line, expected) in [
        ("listeners=A://:1", "set 'inter.broker.listener.name' to A"),
        ("listeners=A://a:1,PLAINTEXT://b:1", "port 1 twice"),
        ("listeners=PLAINTEXT://0.0.0.0:1", "cannot connect to 0.0.0.0"),
        ("advertised.listeners=PLAINTEXT://0.0.0.0:1", "cannot connect to 0.0.0.0"),
        ("advertised.listeners=A://a:1", "add it to 'advertised.listeners'"),
        ("advertised.listeners=PLAINTEXT://a:1,B://a:2", "names B, which is not in"),
        ("advertised.listeners=PLAINTEXT://a:1,PLAINTEXT://a:2", "PLAINTEXT twice"),
        ("http.listener=8080", "write host:port"),
    ] {
        assert_refused(&file, line, expected);
    }
}

#[test]
fn a_server_allows_chaos_only_with_a_token() {
    assert!(!read(COMBINED, "chaos.token=s3cret-012345678").unwrap().chaos.enable);
    assert_refused(COMBINED, "chaos.enable=true", "'chaos.token' is required");
    assert_refused(COMBINED, "chaos.enable=true chaos.token=", "visible ASCII");
    let config = read(COMBINED, "chaos.enable=true chaos.token=s3cret-012345678").unwrap();
    assert!(config.chaos.enable);
    let described = describe_broker(&DynamicConfig::at_start(&config));
    for name in ["chaos.enable", "chaos.token", "console.token", "console.readonly.token"] {
        assert!(described.iter().all(|setting| setting.name != name));
        assert!(validate_broker_change(ChangeScope::Cluster, name, "true").is_err());
    }
}

#[test]
fn a_server_has_a_console_only_with_its_own_token() {
    let console =
        read(COMBINED, "chaos.enable=true chaos.token=s3cret-012345678").unwrap().console;
    assert!(!console.enable && console.tokens.is_empty());
    assert_refused(COMBINED, "console.token=s3cret-01234567", "at least 16");
    let config = read(COMBINED, "console.token=s3cret-012345678").unwrap();
    assert!(config.console.enable && !config.chaos.enable);
    assert!(!format!("{config:?}").contains("s3cret"));
}

#[test]
fn the_readonly_token_turns_the_console_on_and_must_differ_from_the_others() {
    let console = read(COMBINED, "console.readonly.token=s3cret-012345678").unwrap().console;
    assert!(console.enable && console.tokens.is_empty());
    assert_refused(
        COMBINED,
        "console.readonly.token=s3cret-012345678 console.token=s3cret-012345678",
        "must differ",
    );
    assert_refused(
        COMBINED,
        "console.readonly.token=s3cret-012345678 chaos.token=s3cret-012345678",
        "must differ",
    );
}

#[test]
fn metadata_is_in_the_log_directory_by_default() {
    for (lines, logs, metadata) in [
        ("", "/tmp/kafka-logs", "/tmp/kafka-logs"),
        ("log.dir=/a log.dirs=/b", "/b", "/b"),
        ("log.dir=/a metadata.log.dir=/m", "/a", "/m"),
    ] {
        let config = read(COMBINED, lines).unwrap();
        assert_eq!(config.log_dir, Path::new(logs));
        assert_eq!(config.metadata_log_dir, Path::new(metadata));
    }
}

#[test]
fn the_standard_authorizer_turns_acls_on() {
    let on = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    assert_eq!(read(BROKER, "super.users=User:a").unwrap().authorizer, None);
    let config = read(BROKER, &format!("{on} super.users=User:CN=b,O=c;User:a;")).unwrap();
    let authorizer = config.authorizer.unwrap();
    assert!(!authorizer.allow_everyone_if_no_acl_found);
    assert_eq!(
        authorizer.super_users.into_iter().collect::<Vec<_>>(),
        ["User:CN=b,O=c", "User:a"]
    );
    assert_refused(BROKER, &format!("{on} super.users=admin"), "User:admin");
}

#[test]
fn harmless_settings_are_named_without_their_values_and_refused_if_strict() {
    let known = [
        "num.network.threads",
        "ssl.keystore.password",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "rsm.config.secret",
        "listener.name.plaintext.max.connections",
        "listener.name.unused.principal.builder.class",
        "listener.name.unused.scram-sha-256.sasl.jaas.config",
    ];
    let unknown = ["num.partition", "zookeeper.connect", "listener.name.plaintext.nonsense"];
    let lines: Vec<_> =
        known.iter().chain(&unknown).map(|name| format!("{name}=hunter2")).collect();
    let config = read(COMBINED, &lines.join(" ")).unwrap();
    let warning = config.ignored_warning().unwrap();
    let error = config.check_strict().unwrap_err();
    for text in [warning, error.to_string()] {
        assert!(known.iter().chain(&unknown).all(|name| text.contains(name)), "{text}");
        assert!(text.contains("num.partitions") && !text.contains("hunter2"), "{text}");
    }
    let is_unknown = |fault: &&ConfigFault| matches!(fault, ConfigFault::UnknownKey { .. });
    assert_eq!(error.faults().iter().filter(is_unknown).count(), unknown.len());
    DynamicConfig::with_changes(&config, Properties::new(), Properties::new()).unwrap();
}

#[test]
fn settings_that_protect_data_or_restrict_access_are_refused() {
    for line in [
        "authorizer.class.name=a.B",
        "alter.config.policy.class.name=a.B",
        "create.topic.policy.class.name=a.B",
        "principal.builder.class=a.B",
        "listener.name.plaintext.principal.builder.class=a.B",
        "config.providers=file",
        "remote.log.storage.system.enable=true",
        "max.connections.per.ip=0",
        "max.connections.per.ip.overrides=a:5,b",
        "security.inter.broker.protocol=SSL",
        "log.dirs=/a,/b",
        "log.dir=/a,/b",
    ] {
        assert_refused(BROKER, line, line.split_once('=').unwrap().0);
    }
    read(BROKER, "authorizer.class.name= remote.log.storage.system.enable=false").unwrap();
    read(BROKER, "listener.security.protocol.map=CONTROLLER:PLAINTEXT,SSL:SSL").unwrap();
}
