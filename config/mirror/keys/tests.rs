//! Goes through every setting that concerns mirrors, and asks what its default risks.
//!
//! A mirror with no settings but its source must lose, skip, resurrect and expose nothing that we
//! can prevent. So a default is the safest value, or has no bearing on safety, or needs a reason.

use std::collections::BTreeSet;

use super::{MIRROR, TOPIC_PROPERTIES_EXCLUDE};
use crate::broker::table;
use crate::schema::SettingKey;
use crate::standby::recommended_settings;

/// Why a default stays, although another value would be safer.
enum Reason {
    /// KIP-1279 prescribes it: the section, and what that says.
    Kip(&'static str, &'static str),
    /// The safer value would do harm of its own, or needs something that we cannot assume.
    Other(&'static str),
}

/// A setting whose default is the less safe choice.
struct LessSafe {
    name: &'static str,
    default: &'static str,
    risk: &'static str,
    reason: Reason,
}

const LESS_SAFE: &[LessSafe] = &[
    LessSafe {
        name: "mirror.acl.include",
        default: "",
        risk: "After a failover, applications lack their permissions.",
        reason: Reason::Other(
            "Copying ACLs lets the source grant permissions on this cluster, which only an \
             administrator may allow. The verdict is NOT READY while applications are locked out.",
        ),
    },
    LessSafe {
        name: "mirror.admin.listeners",
        default: "",
        risk: "Every client listener accepts the commands that manage mirrors.",
        reason: Reason::Kip(
            "Command-Line",
            "The tool manages mirrors through an ordinary --bootstrap-server. ACLs on the mirror \
             decide who may do so.",
        ),
    },
    LessSafe {
        name: "mirror.deletion.delay.ms",
        default: "0",
        risk: "Records that the source deletes by mistake disappear from the copy too.",
        reason: Reason::Kip(
            "MirrorFetcherThread",
            "A mirror partition's leader acts as a follower of the source. As the prototype \
             shows, that includes moving its log start with the source's.",
        ),
    },
    LessSafe {
        name: "mirror.failed.retry.max.attempts",
        default: "100",
        risk: "A partition that fails for about eight hours waits for an operator.",
        reason: Reason::Other(
            "It is the limit of the KIP's prototype. The copy keeps its records, the verdict is \
             NOT READY, and an unreachable source is retried without limit.",
        ),
    },
    LessSafe {
        name: "mirror.failover.after.ms",
        default: "0",
        risk: "Applications cannot write until an operator fails over.",
        reason: Reason::Other(
            "A silent source may still take writes. Unless writes are forwarded, an automatic \
             failover would lose acknowledged records.",
        ),
    },
    LessSafe {
        name: "mirror.groups.sync.interval.ms",
        default: "1000",
        risk: "After a failover, groups repeat their last second of work.",
        reason: Reason::Other(
            "No interval avoids repeats, and none skips records. A shorter one loads the source.",
        ),
    },
    LessSafe {
        name: "mirror.metadata.refresh.interval.ms",
        default: "30000",
        risk: "A failover misses the topics and partitions of the last 30 seconds.",
        reason: Reason::Kip(
            "MirrorMetadataManager",
            "The source's metadata is read periodically, by default every 30 seconds.",
        ),
    },
    LessSafe {
        name: "mirror.pid.reset",
        default: "always",
        risk: "Applications that wait to read a partition's last offset hang after a failover.",
        reason: Reason::Kip(
            "Idempotent Producer",
            "Each partition gets a MIRROR_PID_RESET record while it is STOPPING, before clients \
             may write to it.",
        ),
    },
    LessSafe {
        name: "mirror.quotas.include",
        default: "",
        risk: "After a failover, clients are not limited as they were at the source.",
        reason: Reason::Other(
            "The KIP copies no quotas. Copying them lets the source throttle this cluster's \
             clients, which only an administrator may allow.",
        ),
    },
    LessSafe {
        name: "mirror.topic.properties.exclude",
        default: TOPIC_PROPERTIES_EXCLUDE,
        risk: "After a failover, topics have this cluster's rules for timestamps and replication.",
        reason: Reason::Kip("Mirror Configuration", "This is its list of settings to leave out."),
    },
    LessSafe {
        name: "mirror.topics.exclude",
        default: "__.*",
        risk: "No pattern selects an application's topic whose name begins with two underscores.",
        reason: Reason::Kip("Mirror Configuration", "Names of internal topics are excluded."),
    },
    LessSafe {
        name: "mirror.topics.include",
        default: "",
        risk: "Topics that nobody has started are not copied.",
        reason: Reason::Kip(
            "StartMirrorTopics",
            "A new mirror has no topics. A start names them, or adds patterns to this list.",
        ),
    },
    LessSafe {
        name: "mirror.transactional.ids",
        default: "",
        risk: "A failover can tear a transaction that spans partitions.",
        reason: Reason::Kip(
            "Exactly-Once Semantics",
            "Transactions are not atomic across clusters. A stop aborts those that are open.",
        ),
    },
    LessSafe {
        name: "mirror.writes",
        default: "refuse",
        risk: "A failover loses the records that the source has acknowledged, but not passed on.",
        reason: Reason::Kip(
            "Idempotent Producer",
            "A partition is read-only while it is mirrored, and has no local producers.",
        ),
    },
    LessSafe {
        name: "sasl.mechanism",
        default: "PLAIN",
        risk: "The source gets the mirror's password itself.",
        reason: Reason::Kip(
            "Mirror Configuration",
            "PLAIN is the default. Only a mechanism that the source offers can work.",
        ),
    },
    LessSafe {
        name: "security.protocol",
        default: "PLAINTEXT",
        risk: "Records cross the network unencrypted.",
        reason: Reason::Kip(
            "Mirror Configuration",
            "PLAINTEXT is the default. It works only if the source's listener is unencrypted.",
        ),
    },
];

/// The settings whose default is the safest value, with that value.
const SAFEST: &[(&str, Option<&str>)] = &[
    ("mirror.allow.open.listeners", Some("false")),
    ("mirror.aws.allowed.hosts", Some("")),
    ("mirror.bootstrap.port", None),
    ("mirror.check.exclude", Some("")),
    ("mirror.follow.truncation", Some("false")),
    ("mirror.groups.exclude", Some("")),
    ("mirror.groups.include", Some(".*")),
    ("mirror.groups.sync.after.records", Some("true")),
    ("mirror.keep.tombstones", Some("true")),
    ("mirror.local.retention", Some("false")),
    ("mirror.offset.topics", Some(".*connect-offsets.*,.*connect.*offsets")),
    // One replica per broker, up to three.
    ("mirror.replication.factor", None),
    ("mirror.replication.throttled.rate", Some("9223372036854775807")),
    ("mirror.replication.throttled.replicas", Some("")),
    ("mirror.secrets.allowed.paths", Some("")),
    ("mirror.start.position", Some("earliest")),
    ("mirror.topic.replication.factor", Some("3")),
    // Only secure suites and versions can be chosen.
    ("ssl.cipher.suites", None),
    ("ssl.enabled.protocols", None),
    ("ssl.endpoint.identification.algorithm", Some("https")),
    ("ssl.protocol", Some("TLSv1.3")),
];

/// The settings that have no safer value: they name the source, hold a login, or tune the speed.
const NEUTRAL: &[&str] = &[
    "bootstrap.servers",
    "mirror.failed.retry.initial.backoff.ms",
    "mirror.failed.retry.max.backoff.ms",
    "mirror.failover.disarmed",
    "mirror.fetch.backoff.ms",
    "mirror.fetch.max.bytes",
    "mirror.fetch.min.bytes",
    "mirror.fetch.response.max.bytes",
    "mirror.fetch.wait.max.ms",
    "mirror.num.replica.fetchers",
    "mirror.topic.num.partitions",
    "sasl.client.callback.handler.class",
    "sasl.jaas.config",
    "sasl.kerberos.service.name",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// All settings of a mirror, and those of the brokers that concern mirrors.
fn all_keys() -> impl Iterator<Item = &'static SettingKey> {
    MIRROR.iter().chain(table::built().filter(|key| key.name.starts_with("mirror.")))
}

fn default_of(name: &str) -> Option<&'static str> {
    all_keys().find(|key| key.name == name).unwrap().default
}

#[test]
fn every_setting_is_in_exactly_one_class() {
    let less_safe = LESS_SAFE.iter().map(|setting| setting.name);
    let safest = SAFEST.iter().map(|(name, _)| *name);
    let listed: Vec<&str> = less_safe.chain(safest).chain(NEUTRAL.iter().copied()).collect();
    let classified: BTreeSet<&str> = listed.iter().copied().collect();
    let existing: BTreeSet<&str> = all_keys().map(|key| key.name).collect();

    let unmatched: Vec<_> = existing.symmetric_difference(&classified).collect();

    assert!(unmatched.is_empty(), "add {unmatched:?} to a list in this file, or remove them");
    assert_eq!(listed.len(), classified.len(), "a setting is listed twice");
}

#[test]
fn protections_are_on_by_default() {
    for (name, safest) in SAFEST {
        assert_eq!(default_of(name), *safest, "a less safe default of {name} needs a reason");
    }
}

#[test]
fn each_less_safe_default_is_the_one_that_its_reason_covers() {
    for LessSafe { name, default, risk, reason } in LESS_SAFE {
        let reason = match reason {
            Reason::Kip(section, statement) => format!("KIP-1279, {section}: {statement}"),
            Reason::Other(reason) => (*reason).to_owned(),
        };

        assert_eq!(default_of(name), Some(*default), "{name}: {risk} {reason}");
    }
}

#[test]
fn standby_sample_changes_only_defaults_that_have_a_reason() {
    for (name, value) in recommended_settings() {
        assert_ne!(default_of(name), Some(value), "the sample repeats the default of {name}");
        assert!(LESS_SAFE.iter().any(|setting| setting.name == name), "turn {name} on by default");
    }
}
