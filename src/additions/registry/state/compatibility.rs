//! The compatibility levels: which versions a new schema is compared with, and in which direction.

use schemas::{Incompatibility, Policy, Schema};

use super::{NewSchema, RegistryState, SoftDeleted, Version};
use crate::error::{Error, INCOMPATIBLE_SCHEMA, INVALID_COMPATIBILITY};

/// How many reasons a refusal lists.
const REASONS_MAX: usize = 10;

/// A subject's compatibility level.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    None,
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    const ALL: [Level; 7] = [
        Level::None,
        Level::Backward,
        Level::BackwardTransitive,
        Level::Forward,
        Level::ForwardTransitive,
        Level::Full,
        Level::FullTransitive,
    ];

    /// The level's name in records and responses.
    pub(super) fn name(self) -> &'static str {
        match self {
            Level::None => "NONE",
            Level::Backward => "BACKWARD",
            Level::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Level::Forward => "FORWARD",
            Level::ForwardTransitive => "FORWARD_TRANSITIVE",
            Level::Full => "FULL",
            Level::FullTransitive => "FULL_TRANSITIVE",
        }
    }
}

/// The result of a compatibility check.
#[derive(Default)]
pub(crate) struct CompatibilityVerdict {
    /// Empty if the schema is compatible.
    pub reasons: Vec<String>,
    /// The schema is refused only because we cannot judge the change.
    pub is_uncertain: bool,
}

impl RegistryState {
    /// Compares a schema with one version, or with those that the subject's level asks for.
    pub(crate) fn test_compatibility(
        &self,
        subject: &str,
        schema: &NewSchema,
        version: Option<&Version>,
    ) -> Result<CompatibilityVerdict, Error> {
        let versions = match version {
            Some(version) => vec![version],
            None => self.versions_of(subject, SoftDeleted::Exclude),
        };
        self.check_reference_names(subject, &schema.references)?;
        let schema = self.parse(subject, schema)?;
        schema.check_new()?;
        self.judge(subject, &schema, &versions)
    }

    pub(super) fn check_compatible(&self, subject: &str, schema: &Schema) -> Result<(), Error> {
        let verdict =
            self.judge(subject, schema, &self.versions_of(subject, SoftDeleted::Exclude))?;
        if verdict.reasons.is_empty() {
            return Ok(());
        }
        let message = format!(
            "Schema being registered {} incompatible with an earlier schema for subject \
             \"{subject}\". {}",
            if verdict.is_uncertain { "may be" } else { "is" },
            verdict.reasons.join(" ")
        );
        Err(Error::new(INCOMPATIBLE_SCHEMA, message))
    }

    fn judge(
        &self,
        subject: &str,
        new: &Schema,
        versions: &[&Version],
    ) -> Result<CompatibilityVerdict, Error> {
        let level = self.level(subject)?;
        let policy = self.policy(subject);
        let count = match level {
            Level::None => 0,
            Level::Backward | Level::Forward | Level::Full => 1,
            Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive => {
                versions.len()
            }
        };
        for version in versions.iter().rev().take(count) {
            let findings = self.findings(level, policy, new, version);
            if findings.is_empty() {
                continue;
            }
            let is_uncertain =
                findings.iter().all(|(_, found)| matches!(found, Incompatibility::CannotJudge(_)));
            let mut reasons = Vec::new();
            for (direction, found) in findings.iter().take(REASONS_MAX) {
                reasons.push(format!("{direction}: {}.", found.to_string().trim_end_matches('.')));
            }
            let level = level.name();
            reasons.push(format!(
                "The subject's compatibility is {level}. To register the schema anyway, set it to \
                 NONE: PUT /config/{subject} with {{\"compatibility\": \"NONE\"}}."
            ));
            return Ok(CompatibilityVerdict { reasons, is_uncertain });
        }
        Ok(CompatibilityVerdict::default())
    }

    /// The incompatibilities with one version, each with the direction in which it occurs.
    fn findings(
        &self,
        level: Level,
        policy: Policy,
        new: &Schema,
        old: &Version,
    ) -> Vec<(String, Incompatibility)> {
        let number = old.version;
        let old = match self.parse_version(old) {
            Ok(old) => old,
            Err(error) => {
                let found = Incompatibility::CannotJudge(error.message);
                return vec![(format!("Parsing version {number}"), found)];
            }
        };
        let mut findings = Vec::new();
        let mut check = |reader: &Schema, writer: &Schema, direction: String| {
            let found = reader.check_reads(writer, policy).into_iter();
            findings.extend(found.map(|found| (direction.clone(), found)));
        };
        if !matches!(level, Level::Forward | Level::ForwardTransitive) {
            check(new, &old, format!("Reading records of version {number} with the new schema"));
        }
        if !matches!(level, Level::Backward | Level::BackwardTransitive) {
            check(&old, new, format!("Reading new records with version {number}"));
        }
        findings
    }
}

pub(super) fn parse_level(text: &str) -> Result<Level, Error> {
    Level::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
        let message = "Invalid compatibility level. Valid values are none, backward, forward, \
                       full, backward_transitive, forward_transitive, and full_transitive";
        Error::new(INVALID_COMPATIBILITY, message)
    })
}
