//! Tests of the settings of consumer groups: the brokers' own, and those of single groups.

use std::time::Duration;

use crate::*;

fn settings(text: &str) -> Properties {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn broker(more: &str) -> Result<BrokerConfig, Error> {
    let all = format!(
        "node.id=1 process.roles=broker,controller controller.listener.names=CONTROLLER \
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0 \
         controller.quorum.voters=1@127.0.0.1:0 {more}"
    );
    BrokerConfig::from_settings(settings(&all), Profile::Server)
}

fn consumer(more: &str) -> ConsumerGroupConfig {
    broker(more).unwrap().groups.consumer
}

#[test]
fn broker_settings_take_kafkas_spellings() {
    let config = consumer(
        "group.consumer.migration.policy=UPGRADE group.coordinator.rebalance.protocols=classic \
         group.consumer.assignors=org.apache.kafka.coordinator.group.assignor.RangeAssignor",
    );
    assert_eq!(config.migration_policy, MigrationPolicy::Upgrade);
    assert_eq!(config.assignors, ["range"]);
    assert!(!config.is_enabled && consumer("").is_enabled);
}

#[test]
fn contradictory_broker_settings_are_refused() {
    for (setting, expected) in [
        ("group.consumer.session.timeout.ms=1000", "must be between"),
        ("group.consumer.heartbeat.interval.ms=20000", "must be between"),
        (
            "group.consumer.min.session.timeout.ms=1 group.consumer.session.timeout.ms=5000",
            "must be below",
        ),
        ("group.consumer.assignors=com.example.Mine", "only uniform and range"),
        ("group.consumer.migration.policy=sideways", "one of bidirectional"),
        ("group.coordinator.rebalance.protocols=consumer", "must name classic"),
    ] {
        let error = broker(setting).unwrap_err().to_string();
        assert!(error.contains(expected), "{setting}: {error}");
    }
}

#[test]
fn group_setting_without_a_broker_setting_is_described_with_its_own_default() {
    let described =
        describe_group(&Properties::new(), &DynamicConfig::at_start(&broker("").unwrap()));
    for (name, default) in [
        ("share.auto.offset.reset", "latest"),
        ("share.isolation.level", "read_uncommitted"),
        ("share.renew.acknowledge.enable", "true"),
    ] {
        let setting = described.iter().find(|setting| setting.name == name).unwrap();
        assert_eq!(
            (setting.value.as_deref(), setting.source),
            (Some(default), SettingSource::Default)
        );
    }
}

#[test]
fn group_value_outside_the_bounds_is_refused_and_capped() {
    let config = consumer("");
    let valid = settings("consumer.session.timeout.ms=50000");
    assert_eq!(config.check_group(&valid), Ok(()));
    assert_eq!(config.timing_of(&valid).session_timeout, Duration::from_secs(50));
    assert_eq!(config.timing_of(&valid).heartbeat_interval, Duration::from_secs(5));
    let long = settings("consumer.session.timeout.ms=70000");
    assert!(config.check_group(&long).unwrap_err().to_string().contains("45000 to 60000"));
    assert_eq!(config.timing_of(&long).session_timeout, Duration::from_secs(60));
    let short = settings("consumer.session.timeout.ms=5000");
    let error = consumer("group.consumer.min.session.timeout.ms=1").check_group(&short);
    assert!(error.unwrap_err().to_string().contains("must be below"));
}

#[test]
fn share_and_streams_settings_are_checked_against_their_own_bounds() {
    let groups = broker("").unwrap().groups;
    for (name, value, range) in [
        ("share.partition.max.record.locks", 5_000, "in the range 100 to 4000 inclusive"),
        ("streams.num.standby.replicas", 3, "less than or equal to 2"),
        ("streams.task.offset.interval.ms", 1, "greater than or equal to 15000"),
    ] {
        let own = settings(&format!("{name}={value}"));
        let fault = groups.share.check_group(&own).and(groups.streams.check_group(&own));
        assert_eq!(fault.unwrap_err().to_string(), format!("{name} must be {range}."));
        let error = broker(&format!("group.{name}={value}")).unwrap_err();
        assert_eq!(error.to_string(), format!("group.{name} must be {range}."));
    }
}

#[test]
fn settings_of_other_kinds_of_groups_are_not_built() {
    assert_eq!(check_group_setting("consumer.heartbeat.interval.ms", "6000"), Ok(()));
    let fault = |name, raw| check_group_setting(name, raw).unwrap_err();
    assert!(matches!(fault("consumer.session.timeout.ms", "x"), ConfigFault::InvalidValue { .. }));
    assert!(matches!(
        fault("errors.deadletterqueue.topic.name", "a"),
        ConfigFault::NotBuilt { .. }
    ));
    assert!(matches!(fault("session.timeout.ms", "1"), ConfigFault::UnknownKey { .. }));
}

#[test]
fn group_is_described_with_the_brokers_defaults() {
    let broker = broker("group.consumer.heartbeat.interval.ms=6000").unwrap();
    let own = settings("consumer.session.timeout.ms=50000");
    let described = describe_group(&own, &DynamicConfig::at_start(&broker));
    let values: Vec<_> =
        described.iter().map(|entry| (entry.value.as_deref(), entry.source)).collect();
    assert_eq!(
        values[..3],
        [
            (Some("1000"), SettingSource::Default),
            (Some("6000"), SettingSource::StaticBroker),
            (Some("50000"), SettingSource::DynamicGroup)
        ]
    );
}
