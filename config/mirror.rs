//! Validates a mirror's settings (config resource 64), converts them to plain data and describes
//! them. The rules for combining TLS and SASL settings are in `security/connection.rs`.

pub(crate) mod client_files;
pub(crate) mod keys;
pub(crate) mod start_position;

use std::collections::BTreeMap;
use std::time::Duration;

use self::client_files::{canonical, is_ignored_client_key};
use self::keys::{MIRROR, START_POSITION, find, mirror_key_name};
use self::start_position::StartPosition;
use crate::describe::{SettingDescription, SettingSource, Synonym, synonym};
use crate::error::{ConfigFault, Error};
use crate::schema::{Function, SettingKey, split_list};
use crate::security::connection::{self, SourceSecurity};
use crate::security::jaas::restate_login;
use crate::security::protocol::SecurityProtocol;
use crate::standby;
use crate::syntax::host_port::HostPort;
use crate::syntax::throttled_replicas::ThrottledReplicas;
use crate::topic::MIRROR_THROTTLED_REPLICAS;

/// Topic settings that depend on a cluster's own brokers, and so are never copied.
const REPLICATION_SETTINGS: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];

/// A mirror's settings as plain data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorConfig {
    /// `bootstrap.servers`, at least one.
    pub bootstrap_servers: Vec<HostPort>,
    /// `mirror.topics.include`, patterns.
    pub topics_include: Vec<String>,
    /// `mirror.topics.exclude`, patterns.
    pub topics_exclude: Vec<String>,
    /// `mirror.topic.properties.exclude`, patterns. It always includes the replication settings,
    /// and with `mirror.local.retention` also the retention settings.
    pub topic_properties_exclude: Vec<String>,
    /// `mirror.groups.include`, patterns.
    pub groups_include: Vec<String>,
    /// `mirror.groups.exclude`, patterns.
    pub groups_exclude: Vec<String>,
    /// `mirror.check.exclude`, patterns.
    pub check_exclude: Vec<String>,
    /// `mirror.groups.sync.after.records`.
    pub offsets_wait_for_records: bool,
    /// `mirror.offset.topics`, patterns.
    pub offset_topics: Vec<String>,
    /// `mirror.start.position`.
    pub start_position: StartPosition,
    /// `mirror.replication.factor`.
    pub replication_factor: Option<i16>,
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    pub security: SourceSecurity,
}

impl MirrorConfig {
    /// Validates all settings of a mirror and reports every fault.
    pub fn from_settings(settings: &BTreeMap<String, String>) -> Result<MirrorConfig, Error> {
        let renamed =
            settings.iter().map(|(name, raw)| (mirror_key_name(name).into(), raw.clone()));
        let settings: &BTreeMap<String, String> = &renamed.collect();
        let mut faults: Vec<ConfigFault> = settings
            .iter()
            .filter_map(|(name, raw)| check_mirror_setting(name, raw).err())
            .collect();
        if !settings.contains_key("bootstrap.servers") {
            faults.push(ConfigFault::missing(
                "bootstrap.servers",
                "give the addresses of the source cluster, host:port each",
            ));
        }
        faults.extend(standby::faults(settings));
        let offsets_wait_for_records = is_on(settings, keys::AFTER_RECORDS);
        let offset_topics = offset_topics(settings);
        if !offset_topics.is_empty() && !offsets_wait_for_records {
            let why = format!("it needs {}=true; set that, or unset this", keys::AFTER_RECORDS);
            faults.push(ConfigFault::invalid(keys::OFFSET_TOPICS, &offset_topics.join(","), why));
        }
        // Check the combination only if each setting is valid, so that no fault is reported twice.
        let combined = if faults.is_empty() {
            combined_security(settings)
        } else {
            Ok(SourceSecurity::default())
        };
        let security = combined.unwrap_or_else(|fault| {
            faults.push(fault);
            SourceSecurity::default()
        });
        let text = |name: &str| value(settings, name);
        let config = MirrorConfig {
            bootstrap_servers: source_servers(settings),
            topics_include: list_or_default(settings, "mirror.topics.include"),
            topics_exclude: list_or_default(settings, "mirror.topics.exclude"),
            topic_properties_exclude: excluded_topic_settings(settings),
            check_exclude: list_or_default(settings, keys::CHECK_EXCLUDE),
            start_position: text(START_POSITION).parse().unwrap_or_default(),
            replication_factor: text("mirror.replication.factor").parse().ok(),
            groups_include: list_or_default(settings, "mirror.groups.include"),
            groups_exclude: list_or_default(settings, "mirror.groups.exclude"),
            offsets_wait_for_records,
            offset_topics,
            security,
        };
        Error::from_faults(faults).map(|()| config)
    }
}

/// Reads TLS and SASL from the properties of a Java client, such as a tool's `--command-config`.
///
/// # Errors
/// A setting is unknown or invalid, or does not go with the others.
pub fn client_security(settings: &BTreeMap<String, String>) -> Result<SourceSecurity, Error> {
    let mut settings = settings.clone();
    let faults = settings.iter_mut().filter_map(|(name, value)| {
        restate_login(name, value).and_then(|()| check_mirror_setting(name, value)).err()
    });
    Error::from_faults(faults.collect())?;

    Ok(combined_security(&settings)?)
}

/// The value of a setting in force. No default is ever stored with a mirror, so a changed
/// default also applies to the mirrors that exist.
fn value<'a>(settings: &'a BTreeMap<String, String>, name: &str) -> &'a str {
    let own = settings.get(name).map(String::as_str);
    own.or_else(|| default_in(settings, find(name)?)).unwrap_or_default().trim()
}

/// The default of a setting, given the mirror's other settings.
fn default_in(settings: &BTreeMap<String, String>, key: &SettingKey) -> Option<&'static str> {
    // Offset topics are released together with the offsets of groups.
    if key.name == keys::OFFSET_TOPICS && !is_on(settings, keys::AFTER_RECORDS) {
        return Some("");
    }
    key.default
}

fn is_on(settings: &BTreeMap<String, String>, name: &str) -> bool {
    value(settings, name).eq_ignore_ascii_case("true")
}

/// The entries of a list setting, or of its default if it is not set.
fn list_or_default(settings: &BTreeMap<String, String>, name: &str) -> Vec<String> {
    split_list(value(settings, name))
}

fn combined_security(settings: &BTreeMap<String, String>) -> Result<SourceSecurity, ConfigFault> {
    let values =
        settings.iter().map(|(name, raw)| (name.clone(), canonical(name, raw).into_owned()));
    SourceSecurity::from_settings(&values.collect())
}

/// The replicas that a mirror throttles in each of its topics. Reads no other setting, because it
/// is called for every partition.
pub fn throttled_by_mirror(settings: &BTreeMap<String, String>) -> ThrottledReplicas {
    let entries = settings.get(MIRROR_THROTTLED_REPLICAS).map(|raw| split_list(raw));
    entries.and_then(|entries| ThrottledReplicas::parse(&entries).ok()).unwrap_or_default()
}

/// `mirror.bootstrap.port` in a mirror's validated settings.
pub fn bootstrap_port(settings: &BTreeMap<String, String>) -> Option<u16> {
    settings.get(keys::BOOTSTRAP_PORT)?.trim().parse().ok()
}

/// `bootstrap.servers` in a mirror's validated settings.
pub fn source_servers(settings: &BTreeMap<String, String>) -> Vec<HostPort> {
    let list = split_list(settings.get("bootstrap.servers").map_or("", String::as_str));
    list.iter().filter_map(|address| HostPort::parse_server(address).ok()).collect()
}

/// `security.protocol` in a mirror's validated settings.
pub fn source_protocol(settings: &BTreeMap<String, String>) -> SecurityProtocol {
    let raw = settings.get("security.protocol");
    raw.and_then(|raw| SecurityProtocol::from_name(raw.trim())).unwrap_or_default()
}

/// `mirror.groups.sync.interval.ms` in a mirror's validated settings.
pub fn groups_sync_interval(settings: &BTreeMap<String, String>) -> Option<Duration> {
    value(settings, "mirror.groups.sync.interval.ms").parse().ok().map(Duration::from_millis)
}

/// `mirror.offset.topics` in a mirror's validated settings.
pub fn offset_topics(settings: &BTreeMap<String, String>) -> Vec<String> {
    list_or_default(settings, keys::OFFSET_TOPICS)
}

/// `mirror.keep.tombstones` in a mirror's validated settings.
pub fn keeps_tombstones(settings: &BTreeMap<String, String>) -> bool {
    is_on(settings, keys::KEEP_TOMBSTONES)
}

/// `mirror.deletion.delay.ms` in a mirror's validated settings.
pub fn deletion_delay_ms(settings: &BTreeMap<String, String>) -> i64 {
    value(settings, "mirror.deletion.delay.ms").parse().unwrap_or(0)
}

/// Whether `mirror.pid.reset` is `on-write` in a mirror's validated settings.
pub fn defers_pid_reset(settings: &BTreeMap<String, String>) -> bool {
    value(settings, "mirror.pid.reset") == "on-write"
}

/// `mirror.follow.truncation` in a mirror's validated settings.
pub fn follows_truncation(settings: &BTreeMap<String, String>) -> bool {
    is_on(settings, "mirror.follow.truncation")
}

/// The patterns of the topic settings that a mirror with these settings does not copy.
pub fn excluded_topic_settings(settings: &BTreeMap<String, String>) -> Vec<String> {
    let mut excluded = list_or_default(settings, "mirror.topic.properties.exclude");
    for name in REPLICATION_SETTINGS.map(str::to_owned) {
        if !excluded.contains(&name) {
            excluded.push(name);
        }
    }
    if has_local_retention(settings) {
        excluded.push(r"retention\.(ms|bytes)".to_owned());
    }
    excluded
}

/// `mirror.local.retention` in a mirror's validated settings.
pub fn has_local_retention(settings: &BTreeMap<String, String>) -> bool {
    is_on(settings, "mirror.local.retention")
}

/// All settings of a mirror, including those that are not implemented.
pub fn mirror_keys() -> &'static [SettingKey] {
    MIRROR
}

/// Checks one setting of a mirror. A setting that is not implemented is refused, whatever its
/// value.
pub fn check_mirror_setting(name: &str, raw: &str) -> Result<(), ConfigFault> {
    let key = match find(name) {
        Some(key) => key,
        None if is_ignored_client_key(name) => return Ok(()),
        None => return Err(client_files::refusal(name, MIRROR.iter().map(|key| key.name))),
    };
    let raw = &*canonical(name, raw);
    if let Some(reason) = connection::inapplicable(name) {
        return key.refuse_if_not_built(raw).map_err(|_| ConfigFault::invalid(name, raw, reason));
    }
    if key.function == Function::NotBuilt {
        return Err(ConfigFault::NotBuilt { name: name.to_owned(), default: None });
    }
    key.parse(raw)?;
    match name {
        "bootstrap.servers" => split_list(raw).iter().try_for_each(|entry| {
            let address = HostPort::parse_server(entry)
                .map_err(|reason| ConfigFault::invalid(name, raw, reason))?;
            if address.host.is_empty() || address.port == 0 {
                return Err(ConfigFault::invalid(
                    name,
                    raw,
                    "every address needs a host and a port",
                ));
            }
            Ok(())
        }),
        START_POSITION => raw
            .parse::<StartPosition>()
            .map(drop)
            .map_err(|error| ConfigFault::invalid(name, raw, error.to_string())),
        _ => connection::check_setting(name, raw),
    }
}

/// The settings of a mirror as DescribeConfigs shows them: those that are implemented, and any
/// others that are set.
pub fn describe_mirror(settings: &BTreeMap<String, String>) -> Vec<SettingDescription> {
    MIRROR
        .iter()
        .filter(|key| key.function != Function::NotBuilt || settings.contains_key(key.name))
        .map(|key| {
            let own = settings
                .get(key.name)
                .map(|raw| synonym(key.name, raw, SettingSource::DynamicBroker));
            let default = default_in(settings, key);
            let default = default.map(|raw| synonym(key.name, raw, SettingSource::Default));
            let synonyms: Vec<Synonym> = own.into_iter().chain(default).collect();
            SettingDescription::new(key, synonyms)
        })
        .collect()
}

/// A setting's value for logs and debug output: a secret is hidden.
pub fn loggable<'a>(name: &str, value: &'a str) -> &'a str {
    let key = find(name).or_else(|| crate::broker::table::find(name));
    if key.is_some_and(SettingKey::is_sensitive) { "[hidden]" } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn a_plain_mirror_is_valid() {
        let config = MirrorConfig::from_settings(&settings(&[
            ("bootstrap.servers", "a:1, b:2"),
            ("security.protocol", "PLAINTEXT"),
        ]))
        .unwrap();
        assert_eq!(config.bootstrap_servers, vec![HostPort::new("a", 1), HostPort::new("b", 2)]);
        assert_eq!(config.topics_exclude, ["__.*"]);
        assert!(config.topic_properties_exclude.contains(&"min.insync.replicas".to_owned()));
    }

    #[test]
    fn stored_login_keeps_its_meaning_while_a_client_reads_it_as_java_does() {
        let login = format!(r#"{} required username=a password="x\ay";"#, crate::PLAIN_MODULE);
        let all = settings(&[
            ("bootstrap.servers", "a:1"),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.jaas.config", &login),
        ]);
        let with_password = |password: &str| {
            let password = crate::Secret::new(password);
            Some(crate::SaslConfig::Plain(crate::Credentials { username: "a".into(), password }))
        };

        assert_eq!(MirrorConfig::from_settings(&all).unwrap().security.sasl, with_password("xay"));
        assert_eq!(client_security(&all).unwrap().sasl, with_password("x\x07y"));
    }

    #[test]
    fn all_config_errors_are_reported_together() {
        let error = MirrorConfig::from_settings(&settings(&[
            ("sasl.mechanism", "GSSAPI"),
            ("security.protocol", "SASL"),
            ("ssl.truststore.pasword", "secret"),
        ]))
        .unwrap_err();
        assert_eq!(error.faults().len(), 4, "{error}");
        let text = error.to_string();
        assert!(text.contains("'bootstrap.servers' is required"), "{text}");
        assert!(text.contains("Did you mean 'ssl.truststore.password'?"), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }

    #[test]
    fn offset_topics_need_offsets_that_wait_for_records() {
        let mut all = settings(&[("bootstrap.servers", "a:1"), (keys::OFFSET_TOPICS, "offsets")]);
        assert_eq!(MirrorConfig::from_settings(&all).unwrap().offset_topics, ["offsets"]);
        all.insert(keys::AFTER_RECORDS.to_owned(), "false".to_owned());
        MirrorConfig::from_settings(&all).unwrap_err();
    }

    #[test]
    fn offset_topics_have_a_default_unless_offsets_do_not_wait() {
        for (own, waits, expected) in [
            (("mirror.writes", "refuse"), true, ".*connect-offsets.*,.*connect.*offsets"),
            ((keys::AFTER_RECORDS, "true"), true, ".*connect-offsets.*,.*connect.*offsets"),
            ((keys::AFTER_RECORDS, " FALSE"), false, ""),
            ((keys::OFFSET_TOPICS, ""), true, ""),
        ] {
            let all = settings(&[("bootstrap.servers", "a:1"), own]);

            let config = MirrorConfig::from_settings(&all).unwrap();
            let shown = describe_mirror(&all);

            assert_eq!(config.offsets_wait_for_records, waits, "{own:?}");
            assert_eq!(config.offset_topics.join(","), expected, "{own:?}");
            let shown = shown.iter().find(|entry| entry.name == keys::OFFSET_TOPICS).unwrap();
            assert_eq!(shown.value.as_deref(), Some(expected), "{own:?}");
        }
    }

    #[test]
    fn tombstones_are_kept_unless_that_is_turned_off() {
        assert!(keeps_tombstones(&settings(&[])));
        assert!(!keeps_tombstones(&settings(&[(keys::KEEP_TOMBSTONES, "false")])));
    }

    #[test]
    fn secrets_are_never_described() {
        let shown = describe_mirror(&settings(&[
            ("bootstrap.servers", "a:1"),
            ("ssl.key.password", "hunter2"),
        ]));
        let secret = shown.iter().find(|entry| entry.name == "ssl.key.password").unwrap();
        assert!(secret.sensitive && secret.value.is_none());
        assert!(!format!("{shown:?}").contains("hunter2"));
    }
}
