//! The subjects, versions and settings that result from replaying `_schemas`.
//!
//! The `decide_` functions return records and change nothing. A subject named `:.CONTEXT:NAME`
//! belongs to one of Confluent's contexts, each of which has ids of its own.

mod compatibility;
mod deletion;
mod references;
mod registration;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use schemas::{Format, Guid, Schema};
use serde_json::{Value, json};

use crate::error::{Error, SCHEMA_NOT_FOUND};
use crate::record::{Object, Record, Reference, RegistryChange};
pub(crate) use deletion::Deletion;
pub(crate) use registration::Submission;

/// The version number that stands for a subject's latest version.
pub(crate) const LATEST: i32 = -1;

/// The unlisted subject that keeps the ids of removed schemas taken, even after compaction. Each
/// is a soft-deleted version whose number is the id, so other registries can read the topic too.
const ARCHIVE: &str = "_heliograph-archive";

/// A subject and a version number.
type VersionKey = (String, i32);

/// Everything that the registry knows.
#[derive(Debug, Default)]
pub struct RegistryState {
    versions: BTreeMap<VersionKey, Version>,
    /// The versions that have each id, in any context, in the order of their records.
    ids: BTreeMap<i32, Vec<VersionKey>>,
    /// By subject; `None` is the whole registry.
    configs: BTreeMap<Option<String>, Object>,
    modes: BTreeMap<Option<String>, String>,
    highest_id: i32,
    first_free_id: i32,
    /// Schemas are parsed on first use, so that a large topic replays quickly.
    parsed: Mutex<BTreeMap<VersionKey, ParsedVersion>>,
}

/// The outcome of parsing a version.
#[derive(Debug)]
struct ParsedVersion {
    schema: Result<Arc<Schema>, Error>,
    /// The versions that it refers to, directly or not.
    dependencies: BTreeSet<VersionKey>,
}

/// Whether a lookup also finds soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SoftDeleted {
    Include,
    Exclude,
}

impl SoftDeleted {
    pub(crate) fn include_if(condition: bool) -> SoftDeleted {
        if condition { SoftDeleted::Include } else { SoftDeleted::Exclude }
    }
}

/// A schema to register.
#[derive(Clone, Debug)]
pub struct NewSchema {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
}

/// One version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: Guid,
    pub format: Format,
    pub text: Arc<str>,
    pub references: Vec<Reference>,
    /// The fields `metadata` and `ruleSet`, if the schema has them.
    pub(crate) contract: Object,
    pub(crate) is_deleted: bool,
    /// Marks a schema that a permanent deletion archived, which is no longer served by its id.
    pub(crate) is_purged: bool,
}

/// The records to write, and the response to give once they are written.
#[derive(Debug)]
pub struct RegistryDecision<T> {
    pub records: Vec<Record>,
    pub response: T,
}

impl RegistryState {
    /// Applies one record. An unreadable record changes nothing.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        match RegistryChange::decode(key, value)? {
            RegistryChange::PutVersion(version) => self.put(version),
            RegistryChange::RemoveVersion { subject, version } => self.remove(&(subject, version)),
            RegistryChange::SoftDeleteSubject { subject, up_to_version } => {
                let range = (subject.clone(), i32::MIN)..=(subject, up_to_version);
                for (_, version) in self.versions.range_mut(range) {
                    version.is_deleted = true;
                }
            }
            RegistryChange::RemoveSoftDeleted { subject } => {
                let versions = self.versions_in_scope(subject.as_deref()).into_iter();
                let deleted = versions.filter(|version| version.is_deleted).map(Version::key);
                for key in &deleted.collect::<Vec<_>>() {
                    self.remove(key);
                }
            }
            RegistryChange::SetConfig { subject, config } => {
                set(&mut self.configs, subject, config)
            }
            RegistryChange::SetMode { subject, mode } => set(&mut self.modes, subject, mode),
            RegistryChange::Nothing => {}
        }
        Ok(())
    }

    fn put(&mut self, version: Version) {
        let key = version.key();
        if self.versions.get(&key).is_none_or(|old| old.id != version.id) {
            self.remove(&key);
            self.ids.entry(version.id).or_default().push(key.clone());
        }
        // A schema may have failed to parse for lack of this version.
        self.parsed.get_mut().retain(|other, parsed| parsed.schema.is_ok() && *other != key);
        self.highest_id = self.highest_id.max(version.id);
        self.versions.insert(key, version);
    }

    fn remove(&mut self, key: &VersionKey) {
        if let Some(version) = self.versions.remove(key) {
            self.ids.entry(version.id).or_default().retain(|other| other != key);
            let parsed = self.parsed.get_mut();
            parsed.retain(|other, parsed| other != key && !parsed.dependencies.contains(key));
        }
    }

    /// Makes new ids begin at `id`, or above.
    pub fn set_first_free_id(&mut self, id: i32) {
        self.first_free_id = id;
    }

    /// The highest id in any replayed record, or 0.
    pub fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// The schema that has this id in the default context.
    pub fn schema(&self, id: i32) -> Result<Arc<Schema>, Error> {
        self.parse_version(self.find_id(id, "")?)
    }

    /// The id that a guid has in the default context, if it has one.
    pub fn id_of_guid(&self, guid: Guid) -> Option<i32> {
        let found = self.find_guid(guid).ok()?;
        found.context().is_empty().then_some(found.id)
    }

    /// The version that says what a guid means. One in the default context is preferred.
    pub fn find_guid(&self, guid: Guid) -> Result<&Version, Error> {
        let versions =
            self.versions.values().filter(|version| version.guid == guid && !version.is_purged);
        let found = versions.min_by_key(|version| (version.context(), version.is_archived()));
        found.ok_or_else(|| Error::new(SCHEMA_NOT_FOUND, format!("Schema {guid} not found")))
    }

    /// The subjects that have a version that is not deleted, sorted.
    pub fn subjects(&self) -> Vec<String> {
        let mut subjects: Vec<_> = self
            .all_versions(SoftDeleted::Exclude)
            .map(|version| version.subject.clone())
            .collect();
        subjects.dedup();
        subjects
    }

    /// The subject's versions that are not deleted, oldest first.
    pub fn versions(&self, subject: &str) -> Vec<Version> {
        self.versions_of(subject, SoftDeleted::Exclude).into_iter().cloned().collect()
    }

    /// The versions of all subjects, sorted by subject and version.
    pub(crate) fn all_versions(
        &self,
        soft_deleted: SoftDeleted,
    ) -> impl Iterator<Item = &Version> {
        self.versions.values().filter(move |version| version.is_listed(soft_deleted))
    }

    pub(crate) fn versions_of(&self, subject: &str, soft_deleted: SoftDeleted) -> Vec<&Version> {
        let range = (subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX);
        let versions = self.versions.range(range).map(|(_, version)| version);
        versions.filter(|version| version.is_listed(soft_deleted)).collect()
    }

    /// The versions of a subject, a context or the whole registry, including soft-deleted ones.
    fn versions_in_scope(&self, scope: Option<&str>) -> Vec<&Version> {
        self.all_versions(SoftDeleted::Include)
            .filter(|version| {
                scope.is_none_or(|scope| scope == version.subject || scope == version.context())
            })
            .collect()
    }

    /// Finds a version by its number, which may be [`LATEST`].
    pub(crate) fn find_version(
        &self,
        subject: &str,
        number: i32,
        soft_deleted: SoftDeleted,
    ) -> Result<&Version, Error> {
        // Clients follow the references of an archived schema without asking for deleted ones.
        if let Some(version) = self.versions.get(&(subject.to_owned(), number))
            && (version.is_listed(soft_deleted) || version.is_archived())
        {
            return Ok(version);
        }
        match self.versions_of(subject, soft_deleted).pop() {
            Some(latest) if number == LATEST => Ok(latest),
            Some(_) => Err(Error::version_not_found(number)),
            None => Err(Error::subject_not_found(subject)),
        }
    }

    /// Finds an id in the context of `subject`, or else under that subject in another context.
    pub(crate) fn find_id(&self, id: i32, subject: &str) -> Result<&Version, Error> {
        self.definition(split_context(subject).0, id)
            .or_else(|| self.with_id(id).find(|v| split_context(&v.subject).1 == subject))
            .filter(|version| !version.is_purged)
            .ok_or_else(|| Error::new(SCHEMA_NOT_FOUND, format!("Schema {id} not found")))
    }

    /// The version that says what an id means. If a damaged topic gives the id to several schemas,
    /// the first one counts, as in Confluent's registry.
    fn definition(&self, context: &str, id: i32) -> Option<&Version> {
        let versions = self.with_id(id).filter(|version| version.context() == context);
        versions.min_by_key(|version| version.is_archived())
    }

    /// Sorts versions by their ids, and those with the same id by the order of their records.
    pub(crate) fn registration_order(&self, version: &Version) -> (i32, Option<usize>) {
        let key = version.key();
        let mut keys = self.ids.get(&version.id).into_iter().flatten();
        (version.id, keys.position(|other| *other == key))
    }

    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.ids.get(&id).into_iter().flatten().filter_map(|key| self.versions.get(key))
    }
}

impl Version {
    fn key(&self) -> VersionKey {
        (self.subject.clone(), self.version)
    }

    /// Empty for the default context, and otherwise of the form `:.NAME:`.
    pub fn context(&self) -> &str {
        split_context(&self.subject).0
    }

    fn is_archived(&self) -> bool {
        split_context(&self.subject).1 == ARCHIVE
    }

    pub(crate) fn is_listed(&self, soft_deleted: SoftDeleted) -> bool {
        (soft_deleted == SoftDeleted::Include || !self.is_deleted) && !self.is_archived()
    }

    /// The fields that describe the schema. Defaults are left out, as old clients require.
    pub(crate) fn schema_to_json(&self) -> Value {
        let mut fields = Value::Object(self.contract.clone());
        fields["schema"] = (*self.text).into();
        fields["guid"] = self.guid.to_string().into();
        if self.format != Format::Avro {
            fields["schemaType"] = self.format.name().into();
        }
        if !self.references.is_empty() {
            fields["references"] = json!(self.references);
        }
        fields
    }

    /// The fields of a response. A record has them too, except for the guid.
    pub(crate) fn to_json(&self) -> Value {
        let mut fields = self.schema_to_json();
        fields["subject"] = self.subject.as_str().into();
        fields["version"] = self.version.into();
        fields["id"] = self.id.into();
        fields
    }
}

/// Splits `:.test:orders` into `:.test:` and `orders`. The default context, `:.:`, becomes empty.
pub(crate) fn split_context(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')) {
        Some(("", name)) => ("", name),
        Some((_, name)) => subject.split_at(subject.len() - name.len()),
        None => ("", subject),
    }
}

fn set<T>(settings: &mut BTreeMap<Option<String>, T>, subject: Option<String>, value: Option<T>) {
    match value {
        Some(value) => settings.insert(subject, value),
        None => settings.remove(&subject),
    };
}
