//! Decides whether a schema is known already, and which id and version a new one gets.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use schemas::{Format, Schema, Spelling};

use super::references::missing_target;
use super::{ARCHIVE, NewSchema, RegistryDecision, RegistryState, SoftDeleted, Version};
use crate::error::{
    Error, INVALID_SCHEMA, INVALID_SUBJECT, NOT_PERMITTED, SCHEMA_NOT_FOUND, SCHEMA_TOO_LARGE,
};
use crate::guid::guid;
use crate::record::{Object, Record, Reference, is_set};

/// Leaves room below the default of `max.message.bytes`.
const RECORD_BYTES_MAX: usize = 1_000_000;

/// A schema, with everything else that a request can say about it.
pub(crate) struct Submission {
    pub schema: NewSchema,
    /// The fields `metadata` and `ruleSet`. An absent one is inherited from the latest version.
    pub contract: Object,
    pub normalize: bool,
    pub id: Option<i32>,
    pub version: Option<i32>,
}

/// A submission that is being compared with the stored schemas.
struct Candidate<'a> {
    state: &'a RegistryState,
    subject: &'a str,
    submission: &'a Submission,
    normalize: bool,
    /// With version numbers in place of "latest".
    references: Vec<Reference>,
    /// Parsed on demand, so that a mirrored schema is found even if our parser refuses it.
    parsed: OnceCell<Result<Schema, Error>>,
}

impl RegistryState {
    /// Adds a version to the subject, unless the subject has this schema already.
    pub fn decide_register(
        &self,
        subject: &str,
        schema: &NewSchema,
    ) -> Result<RegistryDecision<Version>, Error> {
        let schema = schema.clone();
        let contract = Object::new();
        let submission =
            Submission { schema, contract, normalize: false, id: None, version: None };
        self.decide_submission(subject, &submission)
    }

    pub(crate) fn decide_submission(
        &self,
        subject: &str,
        submission: &Submission,
    ) -> Result<RegistryDecision<Version>, Error> {
        let candidate = Candidate::new(self, subject, submission)?;
        let mut versions = self.versions_of(subject, SoftDeleted::Exclude);
        versions.retain(|known| {
            submission.id.is_none_or(|id| id == known.id)
                && submission.version.is_none_or(|version| version == known.version)
        });
        if let Some(known) = candidate.find_among(&versions) {
            return Ok(RegistryDecision { records: Vec::new(), response: known.clone() });
        }
        check_subject(subject)?;
        self.check_mode(subject, submission.id.is_some())?;
        for reference in &candidate.references {
            if self.target(subject, reference)?.is_deleted {
                return Err(missing_target(reference));
            }
        }
        self.check_reference_names(subject, &candidate.references)?;
        let schema = candidate.schema()?;
        if submission.id.is_none() {
            schema.check_new()?;
            self.check_compatible(subject, schema)?;
        }
        let version = candidate.new_version()?;
        let record = Record::schema(&version);
        let bytes = record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        if bytes > RECORD_BYTES_MAX {
            let message = format!(
                "The schema takes {bytes} bytes, and the limit is {RECORD_BYTES_MAX}. Divide it \
                 into schemas that refer to each other."
            );
            return Err(Error::new(SCHEMA_TOO_LARGE, message));
        }
        Ok(RegistryDecision { records: vec![record], response: version })
    }

    /// Finds the version of the subject that has this schema.
    pub(crate) fn look_up(
        &self,
        subject: &str,
        submission: &Submission,
        soft_deleted: SoftDeleted,
    ) -> Result<&Version, Error> {
        let versions = self.versions_of(subject, soft_deleted);
        if versions.is_empty() {
            return Err(Error::subject_not_found(subject));
        }
        let candidate = Candidate::new(self, subject, submission)?;
        if let Some(version) = candidate.find_among(&versions) {
            return Ok(version);
        }
        candidate.schema()?;
        Err(Error::new(SCHEMA_NOT_FOUND, "Schema not found"))
    }
}

impl<'a> Candidate<'a> {
    fn new(
        state: &'a RegistryState,
        subject: &'a str,
        submission: &'a Submission,
    ) -> Result<Self, Error> {
        let normalize = submission.normalize
            || state.effective_config(Some(subject)).get("normalize").is_some_and(is_set);
        let mut references = submission.schema.references.clone();
        for reference in &mut references {
            reference.version = state.target(subject, reference)?.version;
        }
        Ok(Candidate {
            state,
            subject,
            submission,
            normalize,
            references,
            parsed: OnceCell::new(),
        })
    }

    fn schema(&self) -> Result<&Schema, Error> {
        self.parsed.get_or_init(|| self.parse()).as_ref().map_err(Error::clone)
    }

    fn parse(&self) -> Result<Schema, Error> {
        let source = &self.submission.schema;
        let schema = self.state.parse(self.subject, source)?;
        if !self.normalize {
            return Ok(schema);
        }
        let text = schema.normalized_text();
        self.state.parse(self.subject, &NewSchema { text, ..source.clone() })
    }

    /// Finds the schema among versions of its subject. The closest match wins, then the latest.
    fn find_among<'v>(&self, versions: &[&'v Version]) -> Option<&'v Version> {
        let find = |is_match: fn(&Self, &Version) -> bool| {
            versions.iter().rev().copied().find(|version| {
                let definition = self.state.definition(version.context(), version.id);
                self.has_contract_of(version)
                    && definition.is_some_and(|definition| is_match(self, definition))
            })
        };
        let found = find(Self::has_same_text)
            .or_else(|| find(|new, stored| new.spelling(stored) == Some(Spelling::Same)))
            .or_else(|| find(Self::is_same))
            .or_else(|| find(Self::is_variant));
        match found {
            Some(found) if self.is_doubtful(found) => {
                self.warn(
                    found,
                    "It is taken for that version, but Confluent's registry may not find it",
                );
            }
            Some(_) => {}
            None => {
                if let Some(similar) = find(|new, stored| new.spelling(stored).is_some()) {
                    self.warn(similar, "As in Confluent's registry, it counts as another schema");
                }
            }
        }
        found
    }

    /// Whether the version agrees with each field of the contract that the submission gives.
    fn has_contract_of(&self, version: &Version) -> bool {
        self.submission.contract.iter().all(|(name, field)| {
            version.contract.get(name).map_or(!is_set(field), |stored| stored == field)
        })
    }

    /// Whether Confluent's registry might miss a match. It never normalizes what it has stored.
    fn is_doubtful(&self, found: &Version) -> bool {
        if self.normalize {
            return self.has_same_basis(found) && !self.is_same(found);
        }
        !self.has_same_text(found) && self.spelling(found) == Some(Spelling::Unknown)
    }

    fn warn(&self, Version { subject, version, .. }: &Version, outcome: &str) {
        tracing::warn!(
            "a schema differs from version {version} of '{subject}' only in how it is written. \
             {outcome}. Normalize it both when you register it and when you look it up: set \
             normalize.schemas=true in clients, or 'normalize: true' in kafka.yaml"
        );
    }

    fn has_same_text(&self, stored: &Version) -> bool {
        *stored.text == self.submission.schema.text && self.has_same_basis(stored)
    }

    fn is_same(&self, stored: &Version) -> bool {
        self.spelling(stored).is_some_and(|spelling| spelling != Spelling::Different)
    }

    /// Returns `None` if the schemas differ in more than their spelling.
    fn spelling(&self, stored: &Version) -> Option<Spelling> {
        let schema = self.has_same_basis(stored).then(|| self.schema().ok())??;
        schema.spelling(&*self.state.parse_version(stored).ok()?)
    }

    fn is_variant(&self, stored: &Version) -> bool {
        if self.has_same_basis(stored) {
            // The stored schema may have been normalized by another registry, in another way.
            return self.normalize
                && self.compare(stored, |a, b| a.normalized_text() == b.normalized_text());
        }
        // Java's Avro serializer sends a schema with the referenced types written out.
        [stored.format, self.submission.schema.format] == [Format::Avro; 2]
            && self.references.is_empty()
            && self.compare(stored, |schema, stored| {
                stored
                    .resolved_text()
                    .and_then(|text| Schema::parse(Format::Avro, &text, &[]))
                    .is_ok_and(|resolved| resolved.normalized_text() == schema.normalized_text())
            })
    }

    fn compare(&self, stored: &Version, are_equal: fn(&Schema, &Schema) -> bool) -> bool {
        let Ok(schema) = self.schema() else { return false };
        self.state.parse_version(stored).is_ok_and(|stored| are_equal(schema, &stored))
    }

    /// Whether the format and the references are the same. Their order does not matter.
    fn has_same_basis(&self, stored: &Version) -> bool {
        if stored.format != self.submission.schema.format {
            return false;
        }
        let stored_references: BTreeSet<_> = stored.references.iter().collect();
        if stored.is_archived() {
            let references = self.state.archived_references(self.subject, &self.references);
            return stored_references == references.iter().collect::<BTreeSet<_>>();
        }
        stored_references == self.references.iter().collect::<BTreeSet<_>>()
    }

    fn new_version(&self) -> Result<Version, Error> {
        let latest = self.state.versions_of(self.subject, SoftDeleted::Exclude).pop();
        let mut contract = latest.map(|latest| latest.contract.clone()).unwrap_or_default();
        contract.extend(self.submission.contract.clone());
        contract.retain(|_, field| is_set(field));
        let id = self.choose_id(&contract)?;
        // Confluent's registry drops a record whose text differs from the first one with its id.
        let text: Arc<str> = match self.state.definition("", id) {
            Some(definition) => definition.text.clone(),
            None => self.schema()?.text().into(),
        };
        Ok(Version {
            subject: self.subject.to_owned(),
            version: self.choose_version_number(id)?,
            id,
            guid: guid(&text, &self.references, &contract),
            format: self.submission.schema.format,
            text,
            references: self.references.clone(),
            contract,
            is_deleted: false,
            is_purged: false,
        })
    }

    fn choose_id(&self, contract: &Object) -> Result<i32, Error> {
        let state = self.state;
        let is_same = |stored: &Version| stored.contract == *contract && self.is_same(stored);
        if let Some(id) = self.submission.id {
            if state.definition("", id).is_none_or(is_same) {
                return Ok(id);
            }
            let message = format!(
                "Overwrite new schema with id {id} is not permitted. Another schema has or had \
                 this id. Choose another id, or import into a new cluster."
            );
            return Err(Error::new(NOT_PERMITTED, message));
        }
        let known = state.ids.keys().find(|id| state.definition("", **id).is_some_and(is_same));
        match known {
            Some(id) => Ok(*id),
            None => Ok(next(state.highest_id, "id")?.max(state.first_free_id)),
        }
    }

    fn choose_version_number(&self, id: i32) -> Result<i32, Error> {
        let versions = self.state.versions_of(self.subject, SoftDeleted::Include);
        let highest = versions.last().map_or(0, |last| last.version);
        let Some(number) = self.submission.version else { return next(highest, "version") };
        if self.submission.id.is_none() && number != next(highest, "version")? {
            let message = format!("Version {number} does not follow {highest}. Leave it out.");
            return Err(Error::new(INVALID_SCHEMA, message));
        }
        if versions.iter().any(|other| other.version == number && other.id != id) {
            let message =
                format!("Version {number} exists with another id. Delete it permanently first.");
            return Err(Error::new(NOT_PERMITTED, message));
        }
        Ok(number)
    }
}

fn next(highest: i32, noun: &str) -> Result<i32, Error> {
    highest.checked_add(1).ok_or_else(|| {
        let message = format!("No {noun} is left above {highest}. Import with a lower {noun}.");
        Error::new(NOT_PERMITTED, message)
    })
}

/// Checks the name of a subject that is about to get a schema or a setting.
pub(super) fn check_subject(subject: &str) -> Result<(), Error> {
    let reason = if subject.starts_with(":.") {
        "This registry only reads contexts. Use a name that does not begin with ':.'"
    } else if subject.is_empty() || subject.contains(char::is_control) {
        "A name must not be empty or have control characters"
    } else if [ARCHIVE, "__GLOBAL", "__EMPTY"].contains(&subject) {
        "The name is reserved"
    } else {
        return Ok(());
    };
    let message = format!("The specified subject '{subject}' is not valid. {reason}.");
    Err(Error::new(INVALID_SUBJECT, message))
}
