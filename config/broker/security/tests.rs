//! Tests of TLS settings on listeners, and of the logins of nodes.

use crate::*;

const BROKER: &str = r#"
process.roles=broker
node.id=2
listeners=SSL://b:1,LOGIN://b:2
security.inter.broker.protocol=SSL
controller.listener.names=QUORUM
controller.quorum.voters=1@c:1
listener.security.protocol.map=LOGIN:SASL_SSL,QUORUM:sasl_ssl
http.listener=https://b:3
ssl.keystore.location=/all
ssl.truststore.location=/ca
ssl.client.auth=REQUIRED
listener.name.login.ssl.keystore.location=/login
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.controller.protocol=PLAIN
listener.name.quorum.plain.sasl.jaas.config=\
  org.apache.kafka.common.security.plain.PlainLoginModule required \
  username="node" password="hunter2" user_node="hunter2";
"#;

fn read(more: &str) -> Result<BrokerConfig, Error> {
    let settings = parse_properties(&format!("{BROKER}{more}")).unwrap();
    BrokerConfig::from_settings(settings, Profile::Server)
}

fn keystore(listener: &ListenerTls) -> &str {
    match &listener.tls.keystore.as_ref().unwrap().store {
        TlsStore::File { path, .. } => path,
        TlsStore::Pem(text) => text.reveal(),
    }
}

#[test]
fn prefixed_settings_apply_to_their_listener_only() {
    let SecurityConfig { tls, http_tls, to_controllers, to_brokers } = read("").unwrap().security;
    let shown = tls.values().chain(&http_tls);
    let shown = shown.map(|at| (keystore(at), at.is_server, at.is_client, at.client_auth));
    let expected = [
        ("/login", true, false, ClientAuth::None),
        ("/all", false, true, ClientAuth::None),
        ("/all", true, true, ClientAuth::Required),
        ("/all", true, false, ClientAuth::None),
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    let node = Credentials { username: "node".to_owned(), password: Secret::new("hunter2") };
    assert_eq!((to_controllers.login, to_brokers.login), (Some(SaslConfig::Plain(node)), None));
    let both = read("listener.name.login.ssl.client.auth=required").unwrap();
    assert_eq!(both.security.tls["LOGIN"].client_auth, ClientAuth::Required);
}

#[test]
fn incomplete_security_is_refused() {
    for (line, expected) in [
        ("ssl.keystore.location=", "Listener SSL: 'ssl.keystore.location' is required"),
        ("ssl.truststore.location=", "Listener SSL: 'ssl.truststore.location' is required"),
        ("listener.name.ssl.ssl.client.auth=true", "one of required, requested, none"),
        ("sasl.mechanism.controller.protocol=GSSAPI", "nodes log in with one of PLAIN"),
        ("sasl.mechanism.controller.protocol=SCRAM-SHA-256", "'sasl.jaas.config' is required"),
        ("inter.broker.listener.name=LOGIN", "no listener LOGIN with that protocol"),
        ("listener.security.protocol.map=", "Listener QUORUM has no security protocol"),
        ("ssl.principal.mapping.rules=RULE:x", "a rule is DEFAULT or"),
    ] {
        let text = read(line).map(drop).expect_err(line).to_string();
        assert!(text.contains(expected) && !text.contains("hunter2"), "{line}: {text}");
    }
}

#[test]
fn stores_change_at_run_time_for_one_listener_of_one_broker() {
    let name = "listener.name.ssl.ssl.keystore.location";
    assert_eq!(validate_broker_change(ChangeScope::Broker, name, "/new"), Ok(()));
    assert!(validate_broker_change(ChangeScope::Cluster, name, "/new").is_err());
    for other in ["ssl.keystore.location", "listener.name.ssl.ssl.client.auth"] {
        assert!(validate_broker_change(ChangeScope::Broker, other, "none").is_err());
    }
    let tls = read("").unwrap().tls_with([(name.to_owned(), "/new".to_owned())].into()).unwrap();
    assert_eq!(tls.values().map(keystore).collect::<Vec<_>>(), ["/login", "/all", "/new"]);
}

#[test]
fn prefixed_settings_are_described_without_their_secrets() {
    let config = read("").unwrap();
    let described = describe_broker(&DynamicConfig::at_start(&config));
    let own = described.iter().filter(|setting| setting.name.starts_with("listener.name."));
    let own: Vec<_> = own.map(|setting| (setting.value.as_deref(), setting.read_only)).collect();
    assert_eq!(own, [(Some("/login"), false), (None, true)]);
    assert!(!format!("{described:?}{config:?}").contains("hunter2"));
    assert_eq!(loggable("listener.name.ssl.ssl.key.password", "hunter2"), "[hidden]");
}

#[test]
fn misspelt_restriction_is_refused() {
    for name in [
        "authoriser.class.name",
        "ssl.client-auth",
        "listener.name.login.ssl.clientauth",
        "listener.login.ssl.client.auth",
    ] {
        let text = read(&format!("{name}=x")).map(drop).expect_err(name).to_string();
        assert!(text.contains(name) && text.contains("restricts access"), "{text}");
    }
}

#[test]
fn restriction_that_applies_to_nobody_is_reported() {
    assert_eq!(read("").unwrap().ignored_warning(), None);
    let no_ssl = "listeners=PLAINTEXT://b:1,LOGIN://b:2\nsecurity.inter.broker.protocol=PLAINTEXT";
    for (lines, expected) in [
        ("super.users=User:a", "authorizer.class.name"),
        ("allow.everyone.if.no.acl.found=false", "authorizer.class.name"),
        (no_ssl, "the listener's prefix"),
    ] {
        let config = read(lines).unwrap();
        assert!(config.ignored_warning().unwrap().contains(expected), "{lines}");
        assert!(config.check_strict().unwrap_err().to_string().contains(expected), "{lines}");
    }
}
