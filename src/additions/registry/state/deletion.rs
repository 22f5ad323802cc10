//! Soft deletion, permanent deletion and the reset. None of them frees an id.

use std::collections::{BTreeMap, BTreeSet};

use super::{ARCHIVE, LATEST, RegistryDecision, RegistryState, SoftDeleted, Version};
use crate::error::{
    Error, REFERENCE_EXISTS, SUBJECT_NOT_SOFT_DELETED, SUBJECT_SOFT_DELETED,
    VERSION_NOT_SOFT_DELETED, VERSION_SOFT_DELETED,
};
use crate::record::{Record, Reference};

/// The two steps in which a client deletes a subject or a version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deletion {
    Soft,
    /// Only allowed after a soft deletion.
    Permanent,
}

/// Why versions are moved to the archive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// Their schemas are still served by id.
    Reset,
    /// Their ids only stay taken.
    Purge,
}

impl RegistryState {
    /// Removes all subjects, configs and modes. Ids are still served, because clients cache them.
    pub fn decide_reset(&self) -> RegistryDecision<()> {
        let mut records = self.archive(&self.versions_in_scope(None), Removal::Reset);
        records.extend(self.configs.keys().map(|scope| Record::config(scope.as_deref(), None)));
        records.extend(self.modes.keys().map(|scope| Record::mode(scope.as_deref(), None)));
        RegistryDecision { records, response: () }
    }

    /// Responds with the numbers of the versions that it deletes.
    pub(crate) fn decide_delete_subject(
        &self,
        subject: &str,
        deletion: Deletion,
    ) -> Result<RegistryDecision<Vec<i32>>, Error> {
        let highest = self.find_version(subject, LATEST, SoftDeleted::Include)?.version;
        self.check_writable(Some(subject))?;
        let lookup = SoftDeleted::include_if(deletion == Deletion::Permanent);
        let versions = self.versions_of(subject, lookup);
        let name = format!("Subject '{subject}'");
        let is_soft_deleted = versions.iter().all(|version| version.is_deleted);
        let records = match (deletion, is_soft_deleted) {
            (Deletion::Permanent, true) => self.decide_purge(&versions)?,
            (Deletion::Permanent, false) => {
                return Err(not_soft_deleted(SUBJECT_NOT_SOFT_DELETED, &name));
            }
            (Deletion::Soft, true) => return Err(soft_deleted(SUBJECT_SOFT_DELETED, &name)),
            (Deletion::Soft, false) => {
                self.check_unreferenced(&versions, SoftDeleted::Exclude)?;
                let mut records = vec![Record::delete_subject(subject, highest)];
                records.extend(self.remove_settings(subject));
                records
            }
        };
        Ok(RegistryDecision {
            records,
            response: versions.iter().map(|version| version.version).collect(),
        })
    }

    /// Responds with the number of the version that it deletes.
    pub(crate) fn decide_delete_version(
        &self,
        subject: &str,
        number: i32,
        deletion: Deletion,
    ) -> Result<RegistryDecision<i32>, Error> {
        let lookup = SoftDeleted::include_if(deletion == Deletion::Permanent || number != LATEST);
        let version = self.find_version(subject, number, lookup)?;
        if version.is_archived() {
            return Err(Error::subject_not_found(subject));
        }
        self.check_writable(Some(subject))?;
        let name = format!("Subject '{subject}' Version {}", version.version);
        let records = match (deletion, version.is_deleted) {
            (Deletion::Permanent, true) => self.decide_purge(&[version])?,
            (Deletion::Permanent, false) => {
                return Err(not_soft_deleted(VERSION_NOT_SOFT_DELETED, &name));
            }
            (Deletion::Soft, true) => return Err(soft_deleted(VERSION_SOFT_DELETED, &name)),
            (Deletion::Soft, false) => {
                self.check_unreferenced(&[version], SoftDeleted::Exclude)?;
                let deleted = Version { is_deleted: true, ..version.clone() };
                let mut records = vec![Record::schema(&deleted)];
                if self.versions_of(subject, SoftDeleted::Exclude).len() == 1 {
                    records.extend(self.remove_settings(subject));
                }
                records
            }
        };
        Ok(RegistryDecision { records, response: version.version })
    }

    /// Deletes versions permanently.
    pub(super) fn decide_purge(&self, versions: &[&Version]) -> Result<Vec<Record>, Error> {
        // A soft-deleted schema is still served by its id, so it still needs its references.
        self.check_unreferenced(versions, SoftDeleted::Include)?;
        Ok(self.archive(versions, Removal::Purge))
    }

    fn check_unreferenced(&self, versions: &[&Version], users: SoftDeleted) -> Result<(), Error> {
        let keys: BTreeSet<_> = versions.iter().map(|version| version.key()).collect();
        for user in self.all_versions(users) {
            if let Some(target) = self.targets(user).find(|target| keys.contains(&target.key()))
                && !keys.contains(&user.key())
            {
                let message = format!(
                    "One or more references exist to the schema \
                     {{magic=1,keytype=SCHEMA,subject={},version={}}}.",
                    target.subject, target.version
                );
                return Err(Error::new(REFERENCE_EXISTS, message));
            }
        }
        Ok(())
    }

    fn remove_settings(&self, subject: &str) -> Vec<Record> {
        let subject = Some(subject);
        let mode = self.mode(subject).map(|_| Record::mode(subject, None));
        let config = self.config(subject).map(|_| Record::config(subject, None));
        mode.into_iter().chain(config).collect()
    }

    /// Copies versions and their dependencies to the archive, and then removes the versions. In
    /// this order, a crash between two records loses no id.
    fn archive(&self, versions: &[&Version], removal: Removal) -> Vec<Record> {
        let is_purged = removal == Removal::Purge;
        let mut copies = BTreeMap::new();
        let mut pending = versions.to_vec();
        while let Some(version) = pending.pop() {
            let version = self.definition(version.context(), version.id).unwrap_or(version);
            let copy = Version {
                subject: archive_of(version),
                version: version.id,
                references: self.archived_references(&version.subject, &version.references),
                is_deleted: true,
                is_purged,
                ..version.clone()
            };
            if copies.insert(copy.key(), copy).is_none() {
                pending.extend(self.targets(version));
            }
        }
        copies
            .retain(|key, _| self.versions.get(key).is_none_or(|old| old.is_purged != is_purged));
        let tombstones = versions.iter().copied().map(Record::tombstone);
        copies.values().map(Record::schema).chain(tombstones).collect()
    }

    /// Points references at the archive, because their subjects may get other schemas later.
    pub(super) fn archived_references(&self, subject: &str, all: &[Reference]) -> Vec<Reference> {
        let mut references = all.to_vec();
        for reference in &mut references {
            if let Ok(target) = self.target(subject, reference) {
                reference.subject = archive_of(target);
                reference.version = target.id;
            }
        }
        references
    }
}

fn archive_of(version: &Version) -> String {
    format!("{}{ARCHIVE}", version.context())
}

fn soft_deleted(code: u32, name: &str) -> Error {
    // Confluent's registry and Karapace both omit this space for a subject.
    let space = if code == SUBJECT_SOFT_DELETED { "" } else { " " };
    Error::new(
        code,
        format!("{name} was soft deleted.{space}Set permanent=true to delete permanently"),
    )
}

fn not_soft_deleted(code: u32, name: &str) -> Error {
    Error::new(code, format!("{name} was not deleted first before being permanently deleted"))
}
