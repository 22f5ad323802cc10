//! The configs and modes of subjects. A subject of `None` stands for the whole registry.

use schemas::Policy;
use serde_json::Value;

use super::compatibility::{Level, parse_level};
use super::registration::check_subject;
use super::{RegistryDecision, RegistryState, split_context};
use crate::error::{Error, INVALID_MODE, NOT_PERMITTED, UNPROCESSABLE};
use crate::record::{Object, Record, is_set};

/// The name of the level in records and responses. Requests call it `compatibility`.
const LEVEL: &str = "compatibilityLevel";
const POLICY: &str = "compatibilityPolicy";

// Modes stay strings, because another registry may have stored one that is not among these.
const READWRITE: &str = "READWRITE";
const READONLY: &str = "READONLY";
const READONLY_OVERRIDE: &str = "READONLY_OVERRIDE";
const IMPORT: &str = "IMPORT";
const MODES: [&str; 4] = [READWRITE, READONLY, READONLY_OVERRIDE, IMPORT];

impl RegistryState {
    /// The config that is set for exactly this subject.
    pub(crate) fn config(&self, subject: Option<&str>) -> Option<&Object> {
        self.configs.get(&subject.map(str::to_owned))
    }

    /// The compatibility level that is set for exactly this subject.
    pub fn own_level(&self, subject: &str) -> Option<&str> {
        self.config(Some(subject))?.get(LEVEL)?.as_str()
    }

    /// Whether normalization is turned on for exactly this subject.
    pub fn has_own_normalize(&self, subject: &str) -> bool {
        self.config(Some(subject)).and_then(|config| config.get("normalize")).is_some_and(is_set)
    }

    pub(crate) fn effective_config(&self, subject: Option<&str>) -> Object {
        let mut config: Object =
            [(LEVEL.to_owned(), Level::Backward.name().into())].into_iter().collect();
        for scope in scopes(subject).into_iter().rev() {
            config.extend(self.config(scope).cloned().unwrap_or_default());
        }
        config
    }

    /// The level for new schemas. Fails if another registry has stored further rules for them.
    pub(super) fn level(&self, subject: &str) -> Result<Level, Error> {
        let config = self.effective_config(Some(subject));
        for (name, field) in &config {
            if ![LEVEL, POLICY, "normalize"].contains(&name.as_str()) && is_set(field) {
                let message = format!(
                    "The config of '{subject}' has '{name}', which this registry does not \
                     support. Remove it with DELETE /config/{subject} or DELETE /config."
                );
                return Err(Error::new(NOT_PERMITTED, message));
            }
        }
        parse_level(config.get(LEVEL).and_then(Value::as_str).unwrap_or_default())
    }

    pub(super) fn policy(&self, subject: &str) -> Policy {
        let config = self.effective_config(Some(subject));
        config.get(POLICY).and_then(parse_policy).unwrap_or(Policy::Strict)
    }

    /// Sets the compatibility level, unless it is set to `level` already.
    pub fn decide_compatibility(
        &self,
        subject: Option<&str>,
        level: &str,
    ) -> Result<RegistryDecision<()>, Error> {
        let update: Object = [("compatibility".to_owned(), level.into())].into_iter().collect();
        Ok(RegistryDecision { records: self.decide_config(subject, &update)?, response: () })
    }

    /// Sets whether the subject's schemas are normalized, unless it is set so already.
    pub fn decide_normalize(
        &self,
        subject: &str,
        normalize: bool,
    ) -> Result<RegistryDecision<()>, Error> {
        let update: Object = [("normalize".to_owned(), normalize.into())].into_iter().collect();
        Ok(RegistryDecision { records: self.decide_config(Some(subject), &update)?, response: () })
    }

    /// Changes the fields that a request names, and keeps the others.
    pub(crate) fn decide_config(
        &self,
        subject: Option<&str>,
        update: &Object,
    ) -> Result<Vec<Record>, Error> {
        if let Some(subject) = subject {
            check_subject(subject)?;
        }
        let mut changes = Object::new();
        for (name, field) in update.iter().filter(|(_, field)| !field.is_null()) {
            if name == "compatibility" || name == LEVEL {
                let level = parse_level(field.as_str().unwrap_or_default())?;
                changes.entry(LEVEL).or_insert(level.name().into());
            } else if (name == "normalize" && field.is_boolean())
                || (name == POLICY && parse_policy(field).is_some())
            {
                changes.insert(name.clone(), field.clone());
            } else if name == POLICY {
                let message = format!("'{POLICY}' must be STRICT or LENIENT.");
                return Err(Error::new(UNPROCESSABLE, message));
            } else if is_set(field) {
                return Err(Error::unsupported(name));
            }
        }
        if changes.is_empty() {
            let message = format!("Give 'compatibility', '{POLICY}' or 'normalize'.");
            return Err(Error::new(UNPROCESSABLE, message));
        }
        let mut config = self.config(subject).cloned().unwrap_or_default();
        config.extend(changes);
        if self.config(subject) == Some(&config) {
            return Ok(Vec::new());
        }
        self.check_writable(subject)?;
        Ok(vec![Record::config(subject, Some(config))])
    }

    /// The mode that is set for exactly this subject.
    pub(crate) fn mode(&self, subject: Option<&str>) -> Option<&str> {
        self.modes.get(&subject.map(str::to_owned)).map(String::as_str)
    }

    pub(crate) fn effective_mode(&self, subject: Option<&str>) -> &str {
        self.mode(None)
            .filter(|mode| *mode == READONLY_OVERRIDE)
            .or_else(|| scopes(subject).into_iter().find_map(|scope| self.mode(scope)))
            .unwrap_or(READWRITE)
    }

    /// Without `force`, an import needs an empty subject, and removes its soft-deleted versions.
    pub(crate) fn decide_mode(
        &self,
        subject: Option<&str>,
        mode: &str,
        force: bool,
    ) -> Result<Vec<Record>, Error> {
        if let Some(subject) = subject {
            check_subject(subject)?;
        }
        let Some(mode) = MODES.into_iter().find(|known| known.eq_ignore_ascii_case(mode)) else {
            let message = format!("Invalid mode. Valid values are {}.", MODES.join(", "));
            return Err(Error::new(INVALID_MODE, message));
        };
        let mut records = Vec::new();
        if mode == IMPORT && self.effective_mode(subject) != mode && !force {
            let versions = self.versions_in_scope(subject);
            if versions.iter().any(|version| !version.is_deleted) {
                let message = "Cannot import since found existing subjects. Delete them, or add \
                               force=true.";
                return Err(Error::new(NOT_PERMITTED, message));
            }
            records = self.decide_purge(&versions)?;
        }
        records.push(Record::mode(subject, Some(mode)));
        Ok(records)
    }

    pub(crate) fn check_writable(&self, subject: Option<&str>) -> Result<(), Error> {
        if matches!(self.effective_mode(subject), READWRITE | IMPORT) {
            return Ok(());
        }
        let scope = subject.map_or("The registry".to_owned(), |name| format!("Subject {name}"));
        let message = format!("{scope} is in read-only mode. Set the mode to READWRITE first.");
        Err(Error::new(NOT_PERMITTED, message))
    }

    /// Checks that the mode permits a new schema, which has an id exactly if it is imported.
    pub(super) fn check_mode(&self, subject: &str, has_id: bool) -> Result<(), Error> {
        self.check_writable(Some(subject))?;
        let is_importing = self.effective_mode(Some(subject)) == IMPORT;
        let reason = match (is_importing, has_id) {
            (true, false) => {
                "read-write mode. Give the schema an id, or set the mode to READWRITE"
            }
            (false, true) => "import mode. Leave out the id, or set the mode to IMPORT",
            (true, true) | (false, false) => return Ok(()),
        };
        Err(Error::new(NOT_PERMITTED, format!("Subject {subject} is not in {reason}.")))
    }
}

fn parse_policy(field: &Value) -> Option<Policy> {
    match field.as_str()?.to_ascii_uppercase().as_str() {
        "STRICT" => Some(Policy::Strict),
        "LENIENT" => Some(Policy::Lenient),
        _ => None,
    }
}

/// Where a subject's settings come from, in order of precedence.
fn scopes(subject: Option<&str>) -> [Option<&str>; 3] {
    [subject, subject.map(|subject| split_context(subject).0), None]
}
