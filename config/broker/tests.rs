//! Tests of broker and topic settings: what is accepted, what is refused, what is shown.

mod startup;

use std::collections::BTreeMap;

use crate::*;

fn settings(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

fn minimal(more: &[(&str, &str)]) -> Properties {
    let mut all = settings(&[
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", "1@127.0.0.1:0"),
        ("log.dirs", "/tmp/a"),
    ]);
    all.extend(settings(more));
    all
}

fn broker(more: &[(&str, &str)]) -> BrokerConfig {
    BrokerConfig::from_settings(minimal(more), Profile::Server).unwrap()
}

fn in_force(more: &[(&str, &str)]) -> DynamicConfig {
    DynamicConfig::at_start(&broker(more))
}

#[test]
fn defaults_match_kafka() {
    let config = broker(&[]);
    assert_eq!(
        config.timing,
        Timing { raft_heartbeat: config.timing.raft_heartbeat, ..Timing::server() }
    );
    let topic = DynamicConfig::at_start(&config).topic_defaults;
    assert_eq!((topic.segment_bytes, topic.max_message_bytes), (1 << 30, 1_048_588));
    assert_eq!((topic.segment_ms, topic.flush_messages), (604_800_000, i64::MAX));
    assert_eq!((topic.min_insync_replicas, topic.index_interval_bytes), (1, 4_096));
    assert_eq!(config.network.request_max_bytes, 104_857_600);
    assert_eq!(config.groups.offsets_topic_num_partitions, 50);
    assert_eq!(config.mirror.topic_num_partitions, 50);
    assert_eq!(config.inter_broker_listener.as_deref(), Some("PLAINTEXT"));
    assert_eq!(config.listeners[1].kind, ListenerKind::Controller);
}

#[test]
fn broker_topic_defaults_match_the_topic_defaults() {
    let all: BTreeMap<String, String> = topic_keys()
        .iter()
        .filter_map(|key| Some((key.name.to_owned(), key.default?.to_owned())))
        .collect();
    let broker = in_force(&[]);
    assert_eq!(TopicConfig::effective(&all, &broker).0, broker.topic_defaults);
}

#[test]
fn dev_profile_uses_the_dev_timing() {
    let config = BrokerConfig::from_settings(minimal(&[]), Profile::Dev).unwrap();
    assert_eq!(config.timing, Timing::dev());
}

#[test]
fn the_sample_file_is_valid() {
    let sample = parse_properties(include_str!("../samples/cluster/node-1.properties")).unwrap();
    let config = BrokerConfig::from_settings(sample, Profile::Server).unwrap();
    assert_eq!(config.timing, Timing::server());
    assert_eq!(config.voters.len(), 3);
}

#[test]
fn all_config_errors_are_reported_together() {
    let error = BrokerConfig::from_settings(
        settings(&[
            ("process.roles", "broker"),
            ("listeners", "PLAINTEXT://:9092,INTERNAL://:9093"),
            ("num.partition", "3"),
            ("min.insync.replicas", "0"),
            ("log.preallocate", "true"),
            ("ssl.keystore.password", "hunter2"),
        ]),
        Profile::Server,
    )
    .unwrap_err();
    let text = error.to_string();
    for part in [
        "Invalid value '0' for 'min.insync.replicas': it must be at least 1.",
        "Listener INTERNAL has no security protocol",
        "'node.id' is required",
        "'controller.listener.names' is required",
        "'controller.quorum.voters' is required",
    ] {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
    assert_eq!(error.faults().len(), 5, "{text}");
    assert!(!text.contains("hunter2"));
}

#[test]
fn dynamic_connection_limit_that_admits_nobody_is_reported_and_not_applied() {
    let applied = |overrides| {
        let (config, faults) = DynamicConfig::with_readable_changes(
            &broker(&[("max.connections.per.ip", "7")]),
            settings(&[("max.connections.per.ip", "0")]),
            settings(&[("max.connections.per.ip.overrides", overrides)]),
        );
        (config.address_limits.connections_max, faults.len())
    };
    assert_eq!([applied(""), applied("a:0"), applied("a:1")], [(7, 1), (7, 1), (0, 0)]);
}

#[test]
fn dynamic_values_override_static_ones() {
    let config = DynamicConfig::with_changes(
        &broker(&[("message.max.bytes", "2000")]),
        settings(&[("message.max.bytes", "3000"), ("log.segment.bytes", "2097152")]),
        settings(&[("message.max.bytes", "4000")]),
    )
    .unwrap();
    assert_eq!(config.topic_defaults.max_message_bytes, 4000);
    assert_eq!(config.topic_defaults.segment_bytes, 2_097_152);
    let shown = describe_broker(&config);
    let entry = shown.iter().find(|entry| entry.name == "message.max.bytes").unwrap();
    assert_eq!(
        (entry.value.as_deref(), entry.source),
        (Some("4000"), SettingSource::DynamicBroker)
    );
    let sources: Vec<i8> = entry.synonyms.iter().map(|synonym| synonym.source.id()).collect();
    assert_eq!(sources, [2, 3, 4, 5]);
}

#[test]
fn static_settings_cannot_change_at_run_time() {
    let fault = validate_broker_change(ChangeScope::Broker, "node.id", "2").unwrap_err();
    assert!(matches!(fault, ConfigFault::ReadOnly { .. }));
    let fault = validate_broker_change(ChangeScope::Broker, "queued.max.requests", "1");
    assert!(matches!(fault, Err(ConfigFault::NotBuilt { .. })), "{fault:?}");
    assert!(validate_broker_change(ChangeScope::Cluster, "message.max.bytes", "1").is_ok());
    assert!(validate_broker_change(ChangeScope::Cluster, "message.max.bytes", "x").is_err());
    assert!(validate_broker_change(ChangeScope::Cluster, "nonsense", "1").is_err());
}

#[test]
fn startup_setting_gets_a_warning_if_another_value_is_stored() {
    let name = "min.insync.replicas";
    let warnings = |stored| {
        let broker = broker(&[(name, "2")]);
        let cluster = settings(&[(name, stored)]);
        DynamicConfig::with_changes(&broker, cluster, settings(&[])).unwrap().overridden_warnings()
    };
    assert!(warnings("2").is_empty());
    assert!(warnings("1")[0].starts_with("min.insync.replicas=2 has no effect"));
}

#[test]
fn unclean_elections_are_allowed_for_all_brokers_or_none() {
    let name = "unclean.leader.election.enable";
    assert!(validate_broker_change(ChangeScope::Cluster, name, "true").is_ok());
    let fault = validate_broker_change(ChangeScope::Broker, name, "true").unwrap_err();
    assert!(matches!(fault, ConfigFault::ClusterDefaultOnly { .. }), "{fault}");
    assert_eq!(broker(&[(name, "true")]).ignored_warning(), None);
    assert!(check_topic_setting(name, "true").is_ok());
}

#[test]
fn topic_settings_are_checked_one_by_one() {
    assert!(check_topic_setting("retention.ms", "-1").is_ok());
    assert!(check_topic_setting("retention.ms", "604800000").is_ok());
    assert!(check_topic_setting("cleanup.policy", "delete").is_ok());
    assert!(check_topic_setting("remote.storage.enable", "false").is_ok());
    for (name, value) in [
        ("retention.ms", "-2"),
        ("cleanup.policy", "shred"),
        ("segment.bytes", "14"),
        ("remote.storage.enable", "true"),
        ("no.such.key", "1"),
        ("compression.gzip.level", "0"),
    ] {
        assert!(check_topic_setting(name, value).is_err(), "{name}={value}");
    }
}

#[test]
fn harmless_settings_are_accepted_and_described_while_they_are_set() {
    for (name, value) in
        [("compression.lz4.level", "2"), ("preallocate", "true"), ("local.retention.ms", "2")]
    {
        assert!(check_topic_setting(name, value).is_ok(), "{name}={value}");
    }
    let described = |own| {
        let config = DynamicConfig::with_changes(&broker(&[]), settings(&[]), own).unwrap();
        describe_broker(&config)
            .into_iter()
            .find(|entry| entry.name == "num.network.threads")?
            .value
    };
    assert_eq!(described(settings(&[("num.network.threads", "9")])).as_deref(), Some("9"));
    assert_eq!(described(settings(&[])), None);
}

#[test]
fn retention_is_in_milliseconds_minutes_or_hours() {
    for (given, expected) in [
        (&[][..], 168 * 3_600_000),
        (&[("log.retention.hours", "2")], 7_200_000),
        (&[("log.retention.hours", "2"), ("log.retention.minutes", "3")], 180_000),
        (&[("log.retention.minutes", "3"), ("log.retention.ms", "4")], 4),
        (&[("log.retention.hours", "-1")], -1),
    ] {
        assert_eq!(in_force(given).topic_defaults.retention_ms, expected, "{given:?}");
    }
}

#[test]
fn min_compaction_lag_must_not_exceed_max_compaction_lag() {
    let lags = |shortest, longest| {
        let lags = [("min.compaction.lag.ms", shortest), ("max.compaction.lag.ms", longest)];
        check_topic_settings(&settings(&lags))
    };
    assert!(lags("5", "5").is_ok());
    assert!(lags("6", "5").unwrap_err().to_string().contains("must not be above"));
    assert!(check_topic_settings(&settings(&[("min.compaction.lag.ms", "6")])).is_ok());
}

#[test]
fn described_topic_settings_include_their_source() {
    let config = in_force(&[("log.segment.bytes", "2097152"), ("log.roll.hours", "2")]);
    let own = settings(&[("retention.ms", "1000")]);
    let shown = describe_topic(&own, &config);
    let find = |name: &str| shown.iter().find(|entry| entry.name == name).unwrap();
    let retention = find("retention.ms");
    assert_eq!(
        (retention.value.as_deref(), retention.source),
        (Some("1000"), SettingSource::DynamicTopic)
    );
    let segment = find("segment.bytes");
    assert_eq!(
        (segment.value.as_deref(), segment.source),
        (Some("2097152"), SettingSource::StaticBroker)
    );
    assert_eq!(segment.synonyms[0].name, "log.segment.bytes");
    assert_eq!(find("segment.ms").value.as_deref(), Some("7200000"));
    assert_eq!(find("flush.ms").value.as_deref(), Some("9223372036854775807"));
    assert_eq!(find("flush.ms").source, SettingSource::Default);
    let effective = TopicConfig::effective(&own, &config).0;
    assert_eq!(effective.segment_ms, 7_200_000);
}

/// All built settings as a properties text.
fn dump(config: &BrokerConfig) -> String {
    let settings = describe_broker(&DynamicConfig::at_start(config)).into_iter();
    settings.filter_map(|entry| Some(format!("{}={}\n", entry.name, entry.value?))).collect()
}

#[test]
fn dumped_config_round_trips() {
    let config = broker(&[("message.max.bytes", "2000")]);
    let again =
        BrokerConfig::from_settings(parse_properties(&dump(&config)).unwrap(), Profile::Server)
            .unwrap();
    let defaults = |config| DynamicConfig::at_start(config).topic_defaults;
    assert_eq!(defaults(&again), defaults(&config));
    assert_eq!(again.listeners, config.listeners);
}

#[test]
fn every_default_parses_as_its_type() {
    for name in crate::broker::table::names() {
        let key = crate::broker::table::find(name).unwrap();
        let _ = key.default_value();
    }
    for key in topic_keys().iter().chain(mirror_keys()) {
        let _ = key.default_value();
        for synonym in key.synonyms {
            assert!(crate::broker::table::find(synonym).is_some(), "{synonym}");
        }
    }
}

/// A newer version may have written values that this one cannot read.
#[test]
fn unparsable_retention_setting_disables_deletion() {
    let broker = broker(&[]);
    let readable = DynamicConfig::at_start(&broker);
    let deletes = |name: &str, value: &str, broker: &DynamicConfig| {
        TopicConfig::effective(&settings(&[(name, value)]), broker).0.cleanup_policy.delete
    };
    assert!(deletes("segment.ms", "soon", &readable));
    assert!(!deletes("retention.ms", "soon", &readable));
    assert!(!deletes("cleanup.policy", "delete,archive", &readable));
    for (name, keeps) in [("log.roll.ms", false), ("log.retention.ms", true)] {
        let cluster = settings(&[(name, "soon")]);
        let (config, faults) =
            DynamicConfig::with_readable_changes(&broker, cluster, Properties::new());
        assert_eq!(faults.len(), 1, "{name}");
        assert_eq!(config.topic_defaults.cleanup_policy.delete, !keeps, "{name}");
        assert_eq!(deletes("segment.ms", "7000", &config), !keeps, "{name}");
    }
}

#[test]
fn only_a_server_leaves_the_number_of_replica_fetchers_to_its_cores() {
    let fetchers = |more: &[(&str, &str)], profile| {
        BrokerConfig::from_settings(minimal(more), profile).unwrap().num_replica_fetchers
    };
    assert_eq!(fetchers(&[], Profile::Server), None);
    assert_eq!(fetchers(&[], Profile::Dev), Some(1));
    for profile in [Profile::Server, Profile::Dev] {
        assert_eq!(fetchers(&[("num.replica.fetchers", "3")], profile), Some(3));
    }
}
