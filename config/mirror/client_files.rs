//! Lets a mirror take a properties file that was written for an ordinary Kafka client: which keys
//! it ignores, which spellings of values it accepts, and what it says about other keys.
//! The tools read such files too, and ignore more.

use std::borrow::Cow;

use crate::error::{ConfigFault, nearest};
use crate::mirror::keys::MIRROR;
use crate::schema::split_list;
use crate::security::redaction::shown_name;
use crate::syntax::properties::Properties;

/// Keys of Kafka's producer, consumer, admin client and mirrors that affect neither what a mirror
/// copies nor how secure its connections are. A mirror's keys are renamed before they are looked
/// up here, so only the tools ignore `fetch.max.bytes` and `fetch.min.bytes`.
const CLIENT_KEYS: &str = "\
    acks allow.auto.create.topics auto.commit.interval.ms auto.include.jmx.reporter
    auto.offset.reset batch.size bootstrap.resolve.timeout.ms buffer.memory
    buffer.memory.allocation.strategy check.crcs client.dns.lookup client.id client.rack
    compression.gzip.level compression.lz4.level compression.type compression.zstd.level
    connections.max.idle.ms default.api.timeout.ms delivery.timeout.ms enable.auto.commit
    enable.idempotence enable.metrics.push exclude.internal.topics fetch.max.bytes
    fetch.max.wait.ms fetch.min.bytes group.id group.instance.id group.protocol
    group.remote.assignor heartbeat.interval.ms interceptor.classes
    internal.throw.on.fetch.stable.offset.unsupported isolation.level key.deserializer
    key.serializer linger.ms max.block.ms max.in.flight.requests.per.connection
    max.partition.fetch.bytes max.poll.interval.ms max.poll.records max.request.size
    metadata.cluster.check.enable metadata.max.age.ms metadata.max.idle.ms
    metadata.recovery.rebootstrap.trigger.ms metadata.recovery.strategy metric.reporters
    metrics.num.samples metrics.recording.level metrics.sample.window.ms
    partition.assignment.strategy partitioner.adaptive.partitioning.enable
    partitioner.availability.timeout.ms partitioner.class partitioner.ignore.keys
    partitioner.rack.aware receive.buffer.bytes reconnect.backoff.max.ms reconnect.backoff.ms
    request.timeout.ms retries retry.backoff.max.ms retry.backoff.ms
    sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds
    sasl.login.refresh.min.period.seconds sasl.login.refresh.window.factor
    sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms sasl.login.retry.backoff.ms
    send.buffer.bytes session.timeout.ms share.acknowledgement.mode share.acquire.mode
    socket.connection.setup.timeout.max.ms socket.connection.setup.timeout.ms
    socket.receive.buffer.bytes socket.timeout.ms
    transaction.timeout.ms transaction.two.phase.commit.enable transactional.id
    value.deserializer value.serializer";

/// Prefixes of the keys that clients pass on to serializers, schema registries and reporters.
const PLUGIN_PREFIXES: [&str; 12] = [
    "auto.register.schemas",
    "basic.auth.",
    "bearer.auth.",
    "key.deserializer.",
    "key.serializer.",
    "metrics.context.",
    "schema.registry.",
    "specific.avro.",
    "use.latest.version",
    "value.deserializer.",
    "value.serializer.",
    "value.subject.",
];

/// Prefixes of Java's keys that a mirror's security would depend on, and that are not supported.
const UNSUPPORTED_PREFIXES: [&str; 8] = [
    "acls.exclude",
    "sasl.kerberos.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.header.",
    "sasl.oauthbearer.jwks.",
    "sasl.oauthbearer.jwt.",
    "security.providers",
    "source.cluster.id",
];

/// Keys of librdkafka, each with the key of the Java clients that takes its place.
const LIBRDKAFKA_KEYS: [(&str, &str); 15] = [
    ("enable.ssl.certificate.verification", "ssl.truststore.location"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
    ("sasl.oauthbearer.extensions", "sasl.jaas.config"),
    ("sasl.oauthbearer.method", "sasl.oauthbearer.token.endpoint.url"),
    ("sasl.password", "sasl.jaas.config"),
    ("sasl.username", "sasl.jaas.config"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.location", "ssl.keystore.location"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.location", "ssl.keystore.location"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// A key with one of these words is about the security of connections.
const SECURITY_WORDS: [&str; 7] =
    ["jaas", "keystore", "sasl", "security", "ssl", "tls", "truststore"];

/// What begins each line in a shell script or a YAML list. Properties take it for the line's key.
const LINE_PREFIXES: [&str; 4] = ["export", "set", "setenv", "-"];

/// Whether this is a key of Kafka's clients that is accepted, but neither used nor stored.
pub fn is_ignored_client_key(name: &str) -> bool {
    CLIENT_KEYS.split_ascii_whitespace().any(|key| key == name)
        // Only brokers read it, but Apache's own example of a client file has it.
        || name == "ssl.client.auth"
        || PLUGIN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// A sentence that names the ignored keys among `names`; `None` if there are none.
pub fn ignored_keys_note<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    note(names.filter(|name| is_ignored_client_key(name)))
}

/// Removes the keys that do not concern the security of a tool's connections, and returns a
/// sentence that names them. Kafka's tools ignore every unknown key. Here, one that resembles a
/// security setting stays and is refused later, or a typo could send records in the clear.
pub fn keep_security_settings(settings: &mut Properties) -> Option<String> {
    let is_unused = |name: &str| is_ignored_client_key(name) || !resembles_security_key(name);
    let unused: Properties = settings.extract_if(.., |name, _| is_unused(name)).collect();
    note(unused.keys())
}

/// Refuses a security setting that has become part of another key's value, as in
/// `export security.protocol=SSL`. It would be ignored with that key.
///
/// # Errors
/// For the first such key.
pub fn check_swallowed_security(settings: &Properties) -> Result<(), ConfigFault> {
    for (name, value) in settings {
        // Only the last line of a key counts, so an earlier one may have been about security.
        if LINE_PREFIXES.iter().any(|prefix| name.eq_ignore_ascii_case(prefix)) {
            return Err(ConfigFault::conflict(format!(
                "A line that begins with '{name}' sets nothing: remove that, and write KEY=VALUE"
            )));
        }

        // The options of a login may have the names of settings.
        if !resembles_security_key(name)
            && let Some(key) = security_keys().find(|key| assigns(value, key))
        {
            return Err(ConfigFault::conflict(format!(
                "'{key}' has no effect, because it is part of the value of '{}': begin a line \
                 with it, and end the line before it without a backslash",
                shown_name(name)
            )));
        }
    }
    Ok(())
}

/// Whether the text has this key with a separator after it, also as an environment variable.
fn assigns(text: &str, key: &str) -> bool {
    let text = text.to_ascii_lowercase().replace('_', ".");
    text.split(key).skip(1).any(|rest| rest.starts_with(['=', ':', ' ', '\t']))
}

fn note<'a>(ignored: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: Vec<String> = ignored.map(|name| shown_name(name)).collect();
    let list = names.join(", ");
    (!names.is_empty()).then(|| format!("These client settings have no effect here: {list}."))
}

fn resembles_security_key(name: &str) -> bool {
    let name = name.to_ascii_lowercase();

    has_security_word(&name)
        || nearest(&name, security_keys()).is_some()
        || ["username", "password"].contains(&name.as_str())
        // Without its provider, a placeholder would be sent as the password.
        || name.starts_with("config.provider")
}

fn has_security_word(name: &str) -> bool {
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| SECURITY_WORDS.contains(&word))
}

fn security_keys() -> impl Iterator<Item = &'static str> {
    MIRROR.iter().map(|key| key.name).filter(|key| has_security_word(key))
}

/// The error for a key that is neither among `known` nor ignored.
pub(crate) fn refusal(name: &str, known: impl Iterator<Item = &'static str>) -> ConfigFault {
    if let Some(&(name, java)) = LIBRDKAFKA_KEYS.iter().find(|(key, _)| *key == name) {
        ConfigFault::LibrdkafkaKey { name, java }
    } else if name.starts_with("config.providers") {
        let name = shown_name(name);
        ConfigFault::conflict(format!(
            "'{name}' works only in a file that Heliograph's tools read, for the providers that \
             it lists. Brokers resolve ${{dir:DIRECTORY:NAME}} and ${{file:FILE:KEY}} without it"
        ))
    } else if UNSUPPORTED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        ConfigFault::NotBuilt { name: name.to_owned(), default: None }
    } else {
        ConfigFault::unknown(name, known.chain(CLIENT_KEYS.split_ascii_whitespace()))
    }
}

/// Normalizes a value to the spelling that the table of mirror settings uses.
pub(crate) fn canonical<'a>(name: &str, raw: &'a str) -> Cow<'a, str> {
    match name {
        "security.protocol" | "ssl.keystore.type" | "ssl.truststore.type" => {
            raw.to_ascii_uppercase().into()
        }
        "ssl.client.auth" | "ssl.endpoint.identification.algorithm" => {
            raw.to_ascii_lowercase().into()
        }
        // Many files repeat Kafka's old default. Java no longer offers these versions either.
        "ssl.enabled.protocols" => {
            let mut versions = split_list(raw);
            versions.retain(|version| version != "TLSv1" && version != "TLSv1.1");
            if versions.is_empty() { raw.into() } else { versions.join(",").into() }
        }
        _ => raw.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MirrorConfig, mirror_keys, parse_properties};

    fn config(lines: &str) -> Result<MirrorConfig, String> {
        let settings = parse_properties(&format!("bootstrap.servers=a:1\n{lines}")).unwrap();
        MirrorConfig::from_settings(&settings).map_err(|error| error.to_string())
    }

    #[test]
    fn client_only_keys_and_java_spellings_have_no_effect() {
        let file = "security.protocol=ssl\nssl.truststore.type=jks\nacks=all\nclient.id=x\n\
                    ssl.endpoint.identification.algorithm=HTTPS\nbasic.auth.user.info=a:b\n\
                    ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1";
        let plain = config("security.protocol=SSL\nssl.enabled.protocols=TLSv1.2").unwrap();
        assert_eq!(config(file), Ok(plain));
        let note = ignored_keys_note(parse_properties(file).unwrap().keys()).unwrap();
        assert!(note.ends_with(": acks, basic.auth.user.info, client.id."), "{note}");
    }

    #[test]
    fn misspelt_unsupported_and_librdkafka_keys_are_refused() {
        for (key, expected) in [
            ("sesion.timeout.ms", "Did you mean 'session.timeout.ms'?"),
            ("sasl.password", "use 'sasl.jaas.config'"),
            ("config.providers", "works only in a file"),
            ("sasl.oauthbearer.assertion.file", "is not built"),
            ("acls.exclude", "is not built"),
        ] {
            let error = config(&format!("{key}=hunter2")).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn tools_ignore_foreign_keys_unless_they_resemble_security_settings() {
        let ignored =
            ["application.id", "ksql.service.id", "db.password", "schema.registry.ssl.x"];
        let kept = [
            "security.protocol",
            "secruity.protocol",
            "securityProtocol",
            "KAFKA_SASL_MECHANISM",
            "producer.ssl.truststore.location",
            "sasl.password",
            "password",
        ];

        for key in ignored.into_iter().chain(kept) {
            let mut settings = Properties::from([(key.to_owned(), "x".to_owned())]);
            let note = keep_security_settings(&mut settings);

            assert_eq!(settings.contains_key(key), kept.contains(&key), "{key}");
            assert_eq!(note.is_some_and(|note| note.contains(key)), ignored.contains(&key));
        }
    }

    #[test]
    fn security_setting_in_the_value_of_another_key_is_refused() {
        let check = |text| check_swallowed_security(&parse_properties(text).unwrap());

        for text in [
            "export security.protocol=SSL",
            "export security.protocol=SSL\nexport client.id=me",
            "ENV KAFKA_SECURITY_PROTOCOL=SSL",
            "client.id=me security.protocol=SSL",
            "acks=all\\\nsecurity.protocol=SSL",
            "acks=all ssl.key.password=hunter2",
        ] {
            assert!(!check(text).unwrap_err().to_string().contains("hunter2"), "{text}");
        }
        for text in ["db.url=jdbc:a://b?ssl=true", "sasl.jaas.config=a.B ssl.protocol=TLS;"] {
            assert_eq!(check(text), Ok(()));
        }
    }

    #[test]
    fn tables_agree_with_the_mirror_settings() {
        assert!(!mirror_keys().iter().any(|key| is_ignored_client_key(key.name)));
        for (_, java) in LIBRDKAFKA_KEYS {
            assert!(mirror_keys().iter().any(|key| key.name == java), "{java}");
        }
    }
}
