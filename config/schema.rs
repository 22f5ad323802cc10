//! The types that the settings tables are built from (a setting's type, default, valid values,
//! scope, and whether it is built), and the parser for a single value.

use crate::error::ConfigFault;
use crate::security::redaction::has_swallowed_secret;
use crate::syntax::throttled_replicas::ThrottledReplicas;

/// Kafka's type of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingKind {
    /// `true` or `false`.
    Boolean = 1,
    /// Free text.
    String = 2,
    /// A 32-bit number.
    Int = 3,
    /// A 16-bit number.
    Short = 4,
    /// A 64-bit number.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// Comma-separated texts.
    List = 7,
    /// The name of a Java class: never supported.
    Class = 8,
    /// A secret: never shown, logged or dumped.
    Password = 9,
}

impl SettingKind {
    /// The type's number in DescribeConfigs responses.
    pub const fn id(self) -> i8 {
        self as i8
    }
}

/// Where a setting may be changed while brokers run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingScope {
    /// Only in the settings a node starts with.
    ReadOnly,
    /// For one broker or for the cluster's default at run time.
    ClusterWide,
    /// For the cluster's default at run time, but not for one broker.
    ClusterDefault,
}

/// Whether the setting has any effect here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    /// Acted on.
    Built,
    /// Accepted and shown, but without effect, which is harmless.
    Stored,
    /// A Kafka setting that is refused here at any value but its default.
    NotBuilt,
}

/// Which values of the right type are valid.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Valid {
    /// All of them.
    Any,
    /// Numbers from the first to the second, both included.
    Between(i64, i64),
    /// The first number, or any from the second to the third.
    EitherOr(i64, i64, i64),
    /// Fractions from 0 to 1.
    Fraction,
    /// One of these texts; for a list, each entry is one of them.
    OneOf(&'static [&'static str]),
    /// Regular expressions. The controller checks them, by compiling them as brokers will.
    Regex,
    /// Text or list that is not empty.
    NotEmpty,
    /// `partition:broker` pairs, or `*`.
    Replicas,
    /// `host:count` pairs.
    HostCounts,
}

/// One setting.
#[derive(Debug, Clone, Copy)]
pub struct SettingKey {
    /// Kafka's name.
    pub name: &'static str,
    pub kind: SettingKind,
    /// The default as text; `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// Valid values.
    pub valid: Valid,
    /// For broker settings: where it may be changed.
    pub scope: SettingScope,
    /// Whether it does anything.
    pub function: Function,
    /// For topic settings: the broker settings that supply the default; the first one set wins.
    pub synonyms: &'static [&'static str],
    /// The setting's meaning, in one or two sentences.
    pub doc: &'static str,
}

impl SettingKey {
    /// A built, read-only setting that accepts any value.
    pub const fn new(
        name: &'static str,
        kind: SettingKind,
        default: Option<&'static str>,
        doc: &'static str,
    ) -> SettingKey {
        SettingKey {
            name,
            kind,
            default,
            valid: Valid::Any,
            scope: SettingScope::ReadOnly,
            function: Function::Built,
            synonyms: &[],
            doc,
        }
    }

    /// Accepts only numbers of at least `low`.
    pub const fn at_least(mut self, low: i64) -> SettingKey {
        self.valid = Valid::Between(low, i64::MAX);
        self
    }

    /// Restricts the valid values.
    pub const fn valid(mut self, valid: Valid) -> SettingKey {
        self.valid = valid;
        self
    }

    /// Changeable at run time for one broker or all.
    pub const fn cluster_wide(mut self) -> SettingKey {
        self.scope = SettingScope::ClusterWide;
        self
    }

    /// Changeable at run time, but only for all brokers together.
    pub const fn cluster_default(mut self) -> SettingKey {
        self.scope = SettingScope::ClusterDefault;
        self
    }

    /// Accepted and shown, not acted on.
    pub const fn stored(mut self) -> SettingKey {
        self.function = Function::Stored;
        self
    }

    /// Refused at any value but the default.
    pub const fn not_built(mut self) -> SettingKey {
        self.function = Function::NotBuilt;
        self
    }

    /// Takes its default from these broker settings.
    pub const fn from_broker(mut self, synonyms: &'static [&'static str]) -> SettingKey {
        self.synonyms = synonyms;
        self
    }

    /// True for secrets.
    pub const fn is_sensitive(&self) -> bool {
        matches!(self.kind, SettingKind::Password)
    }

    /// Parses a value and checks it against the type and the valid values.
    pub fn parse(&self, raw: &str) -> Result<Value, ConfigFault> {
        let raw = raw.trim();
        // Any message may quote a value that is not secret.
        if !self.is_sensitive() && has_swallowed_secret(raw) {
            let reason = "it has another setting in it: remove the backslash before that";
            return Err(self.invalid(raw, reason.to_owned()));
        }

        let value = self.parse_kind(raw).map_err(|reason| self.invalid(raw, reason))?;
        self.check(&value).map_err(|reason| self.invalid(raw, reason))?;
        Ok(value)
    }

    /// The default as a value; `None` where Kafka's default is null.
    pub fn default_value(&self) -> Option<Value> {
        let raw = self.default?;
        Some(self.parse_kind(raw).expect("a default in the table has the setting's type"))
    }

    /// Refuses a setting that is not built, unless the value changes nothing.
    pub fn refuse_if_not_built(&self, raw: &str) -> Result<(), ConfigFault> {
        match self.function {
            Function::Built | Function::Stored => Ok(()),
            Function::NotBuilt => self.refuse_change(raw),
        }
    }

    /// True if the value changes nothing.
    pub(crate) fn is_default(&self, raw: &str) -> bool {
        let requested = self.parse_kind(raw.trim()).ok();
        let empty = raw.trim().is_empty() && self.default.unwrap_or("").is_empty();
        let default = self.default.and_then(|raw| self.parse_kind(raw).ok());
        empty || (requested.is_some() && requested == default)
    }

    fn refuse_change(&self, raw: &str) -> Result<(), ConfigFault> {
        if self.is_default(raw) {
            return Ok(());
        }
        Err(ConfigFault::NotBuilt {
            name: self.name.to_owned(),
            default: self.default.map(str::to_owned),
        })
    }

    fn invalid(&self, raw: &str, reason: String) -> ConfigFault {
        let value = if self.is_sensitive() { "[hidden]" } else { raw };
        ConfigFault::InvalidValue { name: self.name.to_owned(), value: value.to_owned(), reason }
    }

    fn parse_kind(&self, raw: &str) -> Result<Value, String> {
        match self.kind {
            SettingKind::Boolean if raw.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
            SettingKind::Boolean if raw.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
            SettingKind::Boolean => Err("it must be true or false".to_owned()),
            SettingKind::String | SettingKind::Class | SettingKind::Password => {
                Ok(Value::Text(raw.to_owned()))
            }
            SettingKind::Int => number(raw, i64::from(i32::MIN), i64::from(i32::MAX)),
            SettingKind::Short => number(raw, i64::from(i16::MIN), i64::from(i16::MAX)),
            SettingKind::Long => number(raw, i64::MIN, i64::MAX),
            SettingKind::Double => raw
                .parse::<f64>()
                .ok()
                .filter(|number| number.is_finite())
                .map(Value::Double)
                .ok_or_else(|| "it must be a number".to_owned()),
            SettingKind::List => Ok(Value::List(split_list(raw))),
        }
    }

    fn check(&self, value: &Value) -> Result<(), String> {
        match (self.valid, value) {
            (Valid::Between(low, high), Value::Number(n)) if *n < low || *n > high => {
                Err(if high == i64::MAX {
                    format!("it must be at least {low}")
                } else {
                    format!("it must be between {low} and {high}")
                })
            }
            (Valid::EitherOr(one, low, high), Value::Number(n))
                if *n != one && (*n < low || *n > high) =>
            {
                Err(format!("it must be {one}, or between {low} and {high}"))
            }
            (Valid::Fraction, Value::Double(n)) if !(0.0..=1.0).contains(n) => {
                Err("it must be between 0 and 1".to_owned())
            }
            (Valid::OneOf(allowed), Value::Text(text)) => one_of(text, allowed),
            (Valid::OneOf(allowed), Value::List(entries)) => {
                entries.iter().try_for_each(|entry| one_of(entry, allowed))
            }
            (Valid::NotEmpty, Value::Text(text)) if text.is_empty() => {
                Err("it must not be empty".to_owned())
            }
            (Valid::NotEmpty, Value::List(entries)) if entries.is_empty() => {
                Err("it needs at least one entry".to_owned())
            }
            (Valid::HostCounts, Value::Text(text)) => host_counts(text).map(drop),
            (Valid::Replicas, Value::List(entries)) => ThrottledReplicas::parse(entries).map(drop),
            _ => Ok(()),
        }
    }
}

/// A parsed value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// Of [`SettingKind::Boolean`].
    Boolean(bool),
    /// Of [`SettingKind::Int`], [`SettingKind::Short`] and [`SettingKind::Long`].
    Number(i64),
    /// Of [`SettingKind::Double`].
    Double(f64),
    /// Of [`SettingKind::String`], [`SettingKind::Class`] and [`SettingKind::Password`].
    Text(String),
    /// Of [`SettingKind::List`].
    List(Vec<String>),
}

/// Splits a comma-separated list; ignores empty entries and blanks around entries.
/// The comma in a pattern's repetition, such as `{1,3}`, separates nothing.
pub fn split_list(raw: &str) -> Vec<String> {
    let commas = raw.match_indices(',').map(|(index, _)| index);
    let ends = commas.filter(|index| !is_in_quantifier(raw, *index)).chain([raw.len()]);
    let mut start = 0;
    let entries = ends.map(|end| raw[std::mem::replace(&mut start, end + 1)..end].trim());
    entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
}

fn number(raw: &str, low: i64, high: i64) -> Result<Value, String> {
    let number: i64 = raw.parse().map_err(|_| "it must be a whole number".to_owned())?;
    if number < low || number > high {
        return Err(format!("it must be between {low} and {high}"));
    }
    Ok(Value::Number(number))
}

fn one_of(text: &str, allowed: &[&str]) -> Result<(), String> {
    if allowed.contains(&text) {
        return Ok(());
    }
    Err(format!("it must be one of {}", allowed.join(", ")))
}

/// Parses `host:count,host:count`.
pub(crate) fn host_counts(text: &str) -> Result<Vec<(String, usize)>, String> {
    let pairs: Option<_> = split_list(text)
        .iter()
        .map(|entry| {
            let (host, count) = entry.rsplit_once(':')?;
            let host =
                Some(host.trim().trim_matches(['[', ']'])).filter(|host| !host.is_empty())?;
            Some((host.to_owned(), count.trim().parse().ok()?))
        })
        .collect();
    pairs.ok_or_else(|| "it must be a list of host:count".to_owned())
}

/// Whether a boolean setting is set to `true`.
pub(crate) fn is_true(raw: Option<&String>) -> bool {
    raw.is_some_and(|raw| raw.trim().eq_ignore_ascii_case("true"))
}

/// Whether the comma at this index is part of a regular expression's quantifier, such as `{1,3}`.
fn is_in_quantifier(text: &str, comma: usize) -> bool {
    let before = text[..comma].trim_end_matches(|c: char| c.is_ascii_digit());
    let after = text[comma + 1..].trim_start_matches(|c: char| c.is_ascii_digit());
    before.ends_with('{') && after.starts_with('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_not_split_inside_a_repetition() {
        assert_eq!(
            split_list(" a{1,3}, ,b{2,},c{1},{x,y},"),
            ["a{1,3}", "b{2,}", "c{1}", "{x", "y}"]
        );
    }

    #[test]
    fn numbers_are_checked_against_their_range() {
        let key = SettingKey::new("n", SettingKind::Short, Some("3"), "").at_least(1);
        assert_eq!(key.parse(" 7 ").unwrap(), Value::Number(7));
        assert!(key.parse("0").unwrap_err().to_string().contains("at least 1"));
        assert!(key.parse("40000").unwrap_err().to_string().contains("32767"));
        assert!(key.parse("seven").is_err());
    }

    #[test]
    fn error_messages_omit_secrets() {
        let key =
            SettingKey::new("p", SettingKind::Password, None, "").valid(Valid::OneOf(&["x"]));
        let fault = key.parse("hunter2").unwrap_err().to_string();
        assert!(!fault.contains("hunter2"), "{fault}");
    }

    #[test]
    fn unimplemented_settings_are_accepted_only_at_their_default() {
        let key = SettingKey::new("n", SettingKind::Int, Some("8"), "").not_built();
        assert!(key.refuse_if_not_built(" 8").is_ok());
        assert!(key.refuse_if_not_built("9").is_err());
        let key = SettingKey::new("s", SettingKind::String, None, "").not_built();
        assert!(key.refuse_if_not_built("").is_ok());
        assert!(key.refuse_if_not_built("x").is_err());
    }
}
