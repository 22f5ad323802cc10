//! The DescribeConfigs entry for a setting, and the wire codes of its sources. Secret values are
//! never shown.

use std::borrow::Cow;

use crate::schema::{SettingKey, SettingKind};

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSource {
    /// Set on the topic.
    DynamicTopic = 1,
    /// Set on a subscription to client metrics.
    DynamicClientMetrics = 7,
    /// Set on the group.
    DynamicGroup = 8,
    /// Set at run time on one broker, or on a mirror.
    DynamicBroker = 2,
    /// Set at run time for all brokers.
    DynamicDefaultBroker = 3,
    /// A log level.
    DynamicBrokerLogger = 6,
    /// In the settings the broker was started with.
    StaticBroker = 4,
    /// Not set anywhere.
    Default = 5,
}

impl SettingSource {
    /// The source's number on the wire.
    pub const fn id(self) -> i8 {
        self as i8
    }
}

/// One of the places that give a setting a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The setting's name there, which may differ.
    pub name: String,
    /// Its value there; `None` for a secret or null.
    pub value: Option<String>,
    /// Where it is set.
    pub source: SettingSource,
}

/// One setting as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingDescription {
    /// Kafka's name.
    pub name: Cow<'static, str>,
    /// The value in force; `None` for a secret or null.
    pub value: Option<String>,
    /// The source of the value in force.
    pub source: SettingSource,
    /// True if it cannot be changed at run time.
    pub read_only: bool,
    /// Whether the value is a secret, and therefore hidden.
    pub sensitive: bool,
    /// The type of the value; `kind.id()` is the number on the wire.
    pub kind: SettingKind,
    /// The help text for operators.
    pub documentation: &'static str,
    /// Every place that gives it a value, highest precedence first.
    pub synonyms: Vec<Synonym>,
}

impl SettingDescription {
    /// Describes a writable setting, given its values with the highest precedence first.
    pub(crate) fn new(key: &SettingKey, mut synonyms: Vec<Synonym>) -> SettingDescription {
        if key.is_sensitive() {
            for synonym in &mut synonyms {
                synonym.value = None;
            }
        }
        let (value, source) = match synonyms.first() {
            Some(first) => (first.value.clone(), first.source),
            None => (None, SettingSource::Default),
        };
        SettingDescription {
            name: key.name.into(),
            value,
            source,
            read_only: false,
            sensitive: key.is_sensitive(),
            kind: key.kind,
            documentation: key.doc,
            synonyms,
        }
    }
}

pub(crate) fn synonym(name: &str, raw: &str, source: SettingSource) -> Synonym {
    Synonym { name: name.to_owned(), value: Some(raw.trim().to_owned()), source }
}
