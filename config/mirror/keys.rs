//! The names, types, defaults and descriptions of a mirror's settings (config resource 64).
//! Secrets are of type PASSWORD, so that they are never shown.

use crate::schema::SettingKind::{Boolean, Int, List, Long, Password, String};
use crate::schema::{SettingKey, Valid};
use crate::standby;

/// The setting that gives clients one address for both clusters.
pub const BOOTSTRAP_PORT: &str = "mirror.bootstrap.port";

/// The setting with the names that a check ignores.
pub const CHECK_EXCLUDE: &str = "mirror.check.exclude";

/// The setting that selects the quotas to copy.
pub const QUOTAS_INCLUDE: &str = "mirror.quotas.include";

/// The setting that holds the offsets of groups back until their records have been copied.
pub const AFTER_RECORDS: &str = "mirror.groups.sync.after.records";

/// The setting with the topics in which applications keep their positions.
pub const OFFSET_TOPICS: &str = "mirror.offset.topics";

pub(crate) const KEEP_TOMBSTONES: &str = "mirror.keep.tombstones";

pub(crate) const START_POSITION: &str = "mirror.start.position";

/// The settings of KIP-1279 that say what is copied and how: the name under which Apache Kafka is
/// adopting each, and ours. All other settings that begin with `mirror.` are our own additions.
const KIP_NAMES: [(&str, &str); 12] = [
    ("acls.include", "mirror.acl.include"),
    ("fetch.backoff.ms", "mirror.fetch.backoff.ms"),
    ("fetch.max.bytes", "mirror.fetch.max.bytes"),
    ("fetch.min.bytes", "mirror.fetch.min.bytes"),
    ("fetch.response.max.bytes", "mirror.fetch.response.max.bytes"),
    ("fetch.wait.max.ms", "mirror.fetch.wait.max.ms"),
    ("groups.exclude", "mirror.groups.exclude"),
    ("groups.include", "mirror.groups.include"),
    ("mirror.acls.include", "mirror.acl.include"),
    ("topic.properties.exclude", "mirror.topic.properties.exclude"),
    ("topics.exclude", "mirror.topics.exclude"),
    ("topics.include", "mirror.topics.include"),
];

/// Maps Apache Kafka's newer name of a mirror's setting to ours. Other names stay as they are.
pub fn mirror_key_name(name: &str) -> &str {
    KIP_NAMES.iter().find(|(theirs, _)| *theirs == name).map_or(name, |(_, ours)| ours)
}

/// Whether a mirror's setting says where the source is, or how to connect to it.
pub fn is_connection_setting(name: &str) -> bool {
    !name.starts_with("mirror.")
}

/// Whether KIP-1279 defines this setting of a mirror.
pub fn is_kip_setting(name: &str) -> bool {
    is_connection_setting(name) || KIP_NAMES.iter().any(|(_, ours)| *ours == name)
}

/// Topic settings that are not copied from a source unless a mirror says otherwise.
pub(crate) const TOPIC_PROPERTIES_EXCLUDE: &str = "follower.replication.throttled.replicas,\
leader.replication.throttled.replicas,message.timestamp.difference.max.ms,\
log.message.timestamp.before.max.ms,log.message.timestamp.after.max.ms,message.timestamp.type,\
unclean.leader.election.enable,min.insync.replicas,mirror.name";

const OVERRIDE: &str = "Replaces the brokers' setting of this name for this mirror.";

/// Every mirror setting: first the general ones, then those of the connections' security.
pub(crate) const MIRROR: &[SettingKey] = &[
    SettingKey::new(
        "bootstrap.servers",
        List,
        None,
        "Addresses of the source cluster, host:port each.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        "mirror.acl.include",
        List,
        Some(""),
        "The ACLs to copy from the source. Use * for all, or list filters of the form \
         resourceType;resourceName;operation;permissionType;principal;host.",
    ),
    SettingKey::new(
        BOOTSTRAP_PORT,
        Int,
        None,
        "A port on every broker that clients can use in bootstrap.servers. It sends clients to \
         the source until a failover redirects them to the destination. Brokers on the same host \
         use consecutive ports; 0 picks free ports.",
    )
    .valid(Valid::Between(0, u16::MAX as i64)),
    SettingKey::new(
        CHECK_EXCLUDE,
        List,
        Some(""),
        "Patterns of users, topics, groups and other names that the mirror's check ignores. The \
         literal name of a check, such as check:acls, lets the mirror be READY although that \
         check cannot run.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.deletion.delay.ms",
        Long,
        Some("0"),
        "How long the destination waits before it deletes records that the source has deleted, or \
         copies a setting that keeps fewer records. To keep the records, pause the mirror or \
         fail over within that time.",
    )
    .valid(Valid::Between(0, i64::MAX)),
    standby::FAILOVER_AFTER_KEY,
    standby::FAILOVER_DISARMED_KEY,
    SettingKey::new("mirror.fetch.backoff.ms", Int, None, OVERRIDE).at_least(0),
    SettingKey::new("mirror.fetch.max.bytes", Int, None, OVERRIDE).at_least(1),
    SettingKey::new("mirror.fetch.min.bytes", Int, None, OVERRIDE).at_least(0),
    SettingKey::new("mirror.fetch.response.max.bytes", Int, None, OVERRIDE).at_least(1),
    SettingKey::new("mirror.fetch.wait.max.ms", Int, None, OVERRIDE).at_least(0),
    SettingKey::new(
        "mirror.follow.truncation",
        Boolean,
        Some("false"),
        "If true, the destination at once deletes records that the source has lost, even a whole \
         partition's. If false, the partition keeps the records, and is FAILED until an operator \
         decides.",
    ),
    SettingKey::new(
        "mirror.groups.exclude",
        List,
        Some(""),
        "Groups whose offsets are not copied, as regular expressions. They can commit on the \
         destination, and the source never learns of that.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.groups.include",
        List,
        Some(".*"),
        "Groups whose offsets are copied, as regular expressions. With mirror.writes=forward, \
         their commits on the destination are forwarded to the source.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        AFTER_RECORDS,
        Boolean,
        Some("true"),
        "If true, a group's offset is copied only once the destination has all records that were \
         written before the offset was committed. If false, a failover can lose an application's \
         output while its input counts as processed.",
    ),
    SettingKey::new(
        "mirror.groups.sync.interval.ms",
        Int,
        Some("1000"),
        "How often the offsets of groups are copied. If copying is slow, the interval grows so \
         that copying takes at most a tenth of the time. The brokers' \
         mirror.metadata.refresh.interval.ms applies if it is shorter.",
    )
    .valid(Valid::Between(100, i32::MAX as i64)),
    SettingKey::new(
        "mirror.local.retention",
        Boolean,
        Some("false"),
        "Whether the destination applies its own retention while it mirrors a topic, so that it \
         can keep less than the source. The source's retention.ms and retention.bytes are then \
         not copied.",
    ),
    SettingKey::new(
        KEEP_TOMBSTONES,
        Boolean,
        Some("true"),
        "Whether compaction keeps tombstones that were written after a failover, until the topic \
         is mirrored again or the mirror is deleted. They take disk space, but without them a \
         failback brings deleted keys back.",
    ),
    SettingKey::new(
        OFFSET_TOPICS,
        List,
        Some(".*connect-offsets.*,.*connect.*offsets"),
        "Topics in which applications such as Kafka Connect store their positions, as regular \
         expressions. A position is copied only once the destination has the records that were \
         written before it. With mirror.groups.sync.after.records=false, the default is empty, \
         and no other value is allowed.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.replication.factor",
        Int,
        None,
        "Replication factor of the topics that the mirror creates. The default is the brokers' \
         default.replication.factor if that is set, and otherwise one replica per broker, up to \
         three.",
    )
    .valid(Valid::Between(1, i16::MAX as i64)),
    SettingKey::new(
        START_POSITION,
        String,
        Some("earliest"),
        "Where the copy of a new topic begins: earliest, latest, a duration such as 1h, or a \
         time such as 2026-12-23T21:00:00Z. Compacted topics, and topics and partitions that the \
         source adds later, are copied whole.",
    ),
    SettingKey::new(
        "mirror.replication.throttled.replicas",
        List,
        Some(""),
        "Replicas whose copying is throttled in each topic of the mirror, besides those that the \
         topic names: partition:broker pairs, or * for all.",
    )
    .valid(Valid::Replicas),
    SettingKey::new(
        "mirror.pid.reset",
        String,
        Some("always"),
        "After a failover, each partition gets a control record that expires the source's \
         producers. With always, it is added at once. With on-write, it is added only when an \
         application writes to the partition. Use on-write if an application waits to read a \
         partition's last offset.",
    )
    .valid(Valid::OneOf(&["always", "on-write"])),
    standby::MIRROR_WRITES_KEY,
    SettingKey::new(
        QUOTAS_INCLUDE,
        List,
        Some(""),
        "Patterns of the users, client ids and addresses whose quotas are copied.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.topic.properties.exclude",
        List,
        Some(TOPIC_PROPERTIES_EXCLUDE),
        "Topic settings that are not copied from the source, as regular expressions.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.topics.exclude",
        List,
        Some("__.*"),
        "Source topics that are never mirrored by pattern, as regular expressions.",
    )
    .valid(Valid::Regex),
    SettingKey::new(
        "mirror.topics.include",
        List,
        Some(""),
        "Source topics to mirror as they appear, as regular expressions. The patterns given when \
         topics are started are added.",
    )
    .valid(Valid::Regex),
    standby::TRANSACTIONAL_IDS_KEY,
    SettingKey::new(
        "security.protocol",
        String,
        Some("PLAINTEXT"),
        "Protocol for connections to the source.",
    )
    .valid(Valid::OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])),
    SettingKey::new(
        "sasl.client.callback.handler.class",
        String,
        None,
        "Amazon MSK's callback handler for IAM. A login with IAM also works without this \
         setting.",
    ),
    SettingKey::new(
        "sasl.jaas.config",
        Password,
        None,
        "The login module for the mechanism, with the user and the password.",
    ),
    SettingKey::new("sasl.kerberos.service.name", String, None, "Kerberos is not supported.")
        .not_built(),
    SettingKey::new(
        "sasl.login.callback.handler.class",
        String,
        None,
        "For OAUTHBEARER: Kafka's OAuthBearerLoginCallbackHandler, which is the default, or \
         Amazon MSK's IAMOAuthBearerLoginCallbackHandler.",
    ),
    java_only("sasl.login.class", None),
    SettingKey::new("sasl.mechanism", String, Some("PLAIN"), "How the mirror's user logs in.")
        .valid(Valid::OneOf(&[
            "PLAIN",
            "SCRAM-SHA-256",
            "SCRAM-SHA-512",
            "OAUTHBEARER",
            "AWS_MSK_IAM",
        ])),
    SettingKey::new(
        "sasl.oauthbearer.client.credentials.client.id",
        String,
        None,
        "The client id for the token endpoint; clientId in sasl.jaas.config does the same.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.client.credentials.client.secret",
        Password,
        None,
        "The client's secret; clientSecret in sasl.jaas.config does the same.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.scope",
        String,
        None,
        "The scope to request a token for; scope in sasl.jaas.config does the same.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.token.endpoint.url",
        String,
        None,
        "Where tokens are requested, with the grant type client_credentials. A file: URL names \
         a file with a token, on every broker.",
    ),
    SettingKey::new(
        "ssl.cipher.suites",
        List,
        None,
        "Cipher suites to offer; by default all secure ones.",
    )
    .valid(Valid::OneOf(CIPHER_SUITES)),
    SettingKey::new(
        "ssl.enabled.protocols",
        List,
        None,
        "TLS versions to offer; by default TLSv1.2 and TLSv1.3.",
    )
    .valid(Valid::OneOf(&["TLSv1.2", "TLSv1.3"])),
    SettingKey::new(
        "ssl.endpoint.identification.algorithm",
        String,
        Some("https"),
        "Whether a broker's certificate must name its host: https if so, empty if not.",
    ),
    java_only("ssl.engine.factory.class", None),
    SettingKey::new("ssl.key.password", Password, None, "The password of a PEM or JKS key."),
    java_only("ssl.keymanager.algorithm", Some("SunX509")),
    SettingKey::new(
        "ssl.keystore.certificate.chain",
        Password,
        None,
        "The mirror's certificate and those of its issuers, as PEM text.",
    ),
    SettingKey::new(
        "ssl.keystore.key",
        Password,
        None,
        "The private key of the mirror's certificate, as PEM text.",
    ),
    SettingKey::new(
        "ssl.keystore.location",
        String,
        None,
        "The file with the mirror's private key and certificate, on every broker.",
    ),
    SettingKey::new("ssl.keystore.password", Password, None, "The password of the keystore."),
    SettingKey::new("ssl.keystore.type", String, Some("JKS"), STORE_TYPE).valid(STORE_TYPES),
    SettingKey::new(
        "ssl.protocol",
        String,
        Some("TLSv1.3"),
        "The newest TLS version to use, whatever ssl.enabled.protocols says.",
    )
    .valid(Valid::OneOf(&["TLSv1.3", "TLSv1.2", "TLS"])),
    java_only("ssl.provider", None),
    java_only("ssl.secure.random.implementation", None),
    java_only("ssl.trustmanager.algorithm", Some("PKIX")),
    SettingKey::new(
        "ssl.truststore.certificates",
        Password,
        None,
        "Certificates to trust, as PEM text.",
    ),
    SettingKey::new(
        "ssl.truststore.location",
        String,
        None,
        "The file with the certificates to trust, on every broker. Without one, those of the \
         system are trusted.",
    ),
    SettingKey::new("ssl.truststore.password", Password, None, "The password of the truststore."),
    SettingKey::new("ssl.truststore.type", String, Some("JKS"), STORE_TYPE).valid(STORE_TYPES),
];

/// The SASL mechanisms that listeners support.
pub(crate) const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// Java's names of the cipher suites that are supported.
pub(crate) const CIPHER_SUITES: &[&str] = &[
    "TLS_AES_256_GCM_SHA384",
    "TLS_AES_128_GCM_SHA256",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

pub(crate) const STORE_TYPES: Valid = Valid::OneOf(&["JKS", "PEM", "PKCS12"]);
pub(crate) const STORE_TYPE: &str =
    "JKS, PEM or PKCS12. With the default, the file's content decides.";

/// A setting that selects or configures classes of Java.
const fn java_only(name: &'static str, default: Option<&'static str>) -> SettingKey {
    SettingKey::new(name, String, default, "Only has a meaning in Java.").not_built()
}

pub(crate) fn find(name: &str) -> Option<&'static SettingKey> {
    MIRROR.iter().find(|key| key.name == name)
}

#[cfg(test)]
mod tests;
