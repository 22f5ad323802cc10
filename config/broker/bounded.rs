//! The numbers that a group may set for itself, within bounds that each broker sets.
//!
//! For a group's `share.session.timeout.ms`, for example, a broker has the default
//! `group.share.session.timeout.ms`, and the bounds `group.share.min.session.timeout.ms` and
//! `group.share.max.session.timeout.ms`.

use std::time::Duration;

use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::syntax::properties::Properties;

/// The timing in force for one consumer group, share group or streams group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTimingSettings {
    /// `*.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `*.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `*.assignment.interval.ms`.
    pub assignment_interval: Duration,
}

/// A broker's default and its inclusive bounds for one setting of groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounded {
    /// The name of the group's setting.
    pub name: &'static str,
    pub default: i64,
    pub min: i64,
    pub max: i64,
}

impl Bounded {
    pub fn allows(&self, value: i64) -> bool {
        (self.min..=self.max).contains(&value)
    }

    fn own_value(&self, own: &Properties) -> Option<i64> {
        own.get(self.name)?.trim().parse().ok()
    }

    fn check(&self, own: &Properties) -> Result<(), ConfigFault> {
        let Bounded { name, default, min, max } = *self;
        let own_value = self.own_value(own);
        if self.allows(own_value.unwrap_or(default)) {
            return Ok(());
        }
        // If the group has no value of its own, the broker's setting is at fault.
        let prefix = if own_value.is_some() { "" } else { "group." };
        let range = if max == i64::MAX {
            format!("greater than or equal to {min}")
        } else if name.ends_with(".replicas") {
            format!("less than or equal to {max}")
        } else {
            format!("in the range {min} to {max} inclusive")
        };
        Err(ConfigFault::conflict(format!("{prefix}{name} must be {range}")))
    }
}

/// All bounded settings of one kind of group, in the order in which they are checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BoundedSettings(Vec<Bounded>);

impl BoundedSettings {
    /// Reads the default and the bounds for each of `group_keys`. A bound that is not among
    /// `broker_keys` does not restrict the setting.
    pub fn read(
        values: &Resolved,
        group_keys: &[SettingKey],
        broker_keys: &[SettingKey],
    ) -> BoundedSettings {
        let bound = |name: String| {
            let exists = broker_keys.iter().any(|key| key.name == name);
            exists.then(|| values.number(&name))
        };
        let settings = group_keys.iter().map(|key| Bounded {
            name: key.name,
            default: values.number(broker_default(key).name),
            min: bound(bound_name(key.name, "min")).unwrap_or(0),
            max: bound(bound_name(key.name, "max")).unwrap_or(i64::MAX),
        });
        BoundedSettings(settings.collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Bounded> {
        self.0.iter()
    }

    pub fn get(&self, key: &SettingKey) -> &Bounded {
        self.iter().find(|setting| setting.name == key.name).expect("the key is a bounded one")
    }

    /// The value in force for a group that has set `own`. A value that was stored under other
    /// bounds is capped.
    pub fn number(&self, key: &SettingKey, own: &Properties) -> i64 {
        let setting = self.get(key);
        setting.own_value(own).unwrap_or(setting.default).max(setting.min).min(setting.max)
    }

    /// Like [`BoundedSettings::number`], for a setting in milliseconds.
    pub fn millis(&self, key: &SettingKey, own: &Properties) -> Duration {
        Duration::from_millis(self.number(key, own).unsigned_abs())
    }

    /// Refuses the first value that lies outside its bounds, whether it is the group's own or the
    /// broker's default.
    pub fn check(&self, own: &Properties) -> Result<(), ConfigFault> {
        self.iter().try_for_each(|setting| setting.check(own))
    }
}

/// The broker setting that supplies the default for a setting of groups.
pub(super) const fn broker_default(group_key: &SettingKey) -> SettingKey {
    SettingKey { name: group_key.synonyms[0], synonyms: &[], ..*group_key }
}

/// The name of the broker setting that bounds a setting of groups. `end` is `min` or `max`.
pub(super) fn bound_name(name: &str, end: &str) -> String {
    let (kind, setting) = name.split_once('.').expect("the name begins with the kind of group");
    // Kafka bounds `num.standby.replicas` with `max.standby.replicas`.
    format!("group.{kind}.{end}.{}", setting.trim_start_matches("num."))
}
