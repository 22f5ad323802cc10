//! Follows the references between schemas, within limits, and parses a schema with their help.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use schemas::{Dependency, Format, NearestTargets, Schema};

use super::{
    LATEST, NewSchema, ParsedVersion, RegistryState, SoftDeleted, Version, VersionKey,
    split_context,
};
use crate::error::{Error, INVALID_SCHEMA};
use crate::record::Reference;

const DEPTH_MAX: usize = 100;
const DEPENDENCIES_MAX: usize = 1000;
const DEPENDENCY_MEGABYTES_MAX: usize = 16;

/// The version that each name stands for.
type Targets<'a> = BTreeMap<String, &'a Version>;

/// A depth-first walk over the schemas that one schema depends on.
struct Walk<'a> {
    state: &'a RegistryState,
    format: Format,
    /// The versions chosen in advance. Any other name resolves to the target of the first
    /// reference with that name that the walk meets.
    targets: Targets<'a>,
    names: BTreeSet<String>,
    bytes: usize,
    dependencies: Vec<Dependency>,
    visited: &'a mut BTreeSet<VersionKey>,
}

impl RegistryState {
    /// Parses a stored version on first use. The cache is not locked meanwhile.
    pub(crate) fn parse_version(&self, version: &Version) -> Result<Arc<Schema>, Error> {
        let key = version.key();
        if let Some(cached) = self.parsed.lock().get(&key) {
            return cached.schema.clone();
        }
        let parsed = self.parse_uncached(version);
        self.parsed.lock().entry(key).or_insert(parsed).schema.clone()
    }

    fn parse_uncached(&self, version: &Version) -> ParsedVersion {
        let subject = &version.subject;
        let schema = NewSchema {
            format: version.format,
            text: version.text.to_string(),
            references: version.references.clone(),
        };
        let mut dependencies = BTreeSet::new();
        let nearest = self.nearest_targets(subject, &schema.references);
        let outcome =
            self.parse_with(subject, &schema, nearest, &mut dependencies).or_else(|error| {
                // Another registry may have accepted it by resolving each name at its first use.
                self.parse_with(subject, &schema, Targets::new(), &mut dependencies).or(Err(error))
            });
        ParsedVersion { schema: outcome.map(Arc::new), dependencies }
    }

    pub(super) fn parse(&self, subject: &str, schema: &NewSchema) -> Result<Schema, Error> {
        let targets = self.nearest_targets(subject, &schema.references);
        self.parse_with(subject, schema, targets, &mut BTreeSet::new())
    }

    /// Resolves each name by the reference that is the fewest levels away from the schema.
    fn nearest_targets<'a>(&'a self, subject: &'a str, direct: &'a [Reference]) -> Targets<'a> {
        let mut nearest = NearestTargets::<&Version>::default();
        let mut users = vec![(subject, direct)];
        while !users.is_empty() && nearest.chosen_count() <= DEPENDENCIES_MAX {
            for (user, references) in users {
                for reference in references {
                    let name = reference.name.as_str();
                    if !nearest.is_chosen(name)
                        && let Ok(target) = self.target(user, reference)
                    {
                        nearest.offer(name, target.version.into(), target.id.into(), target);
                    }
                }
            }
            let winners = nearest.finish_level().into_iter();
            users = winners
                .map(|version| (version.subject.as_str(), version.references.as_slice()))
                .collect();
        }
        nearest.into_chosen()
    }

    fn parse_with<'a>(
        &'a self,
        subject: &str,
        schema: &NewSchema,
        targets: Targets<'a>,
        visited: &'a mut BTreeSet<VersionKey>,
    ) -> Result<Schema, Error> {
        let format = schema.format;
        let names = BTreeSet::new();
        let mut walk =
            Walk { state: self, format, targets, names, bytes: 0, dependencies: vec![], visited };
        walk.visit(subject, &schema.references, 1)?;
        Schema::parse(format, &schema.text, &walk.dependencies).map_err(|error| {
            let message = format!("Invalid schema of type {}: {error}", format.name());
            Error { parse_error: Some(Box::new(error)), ..Error::new(INVALID_SCHEMA, message) }
        })
    }

    /// The version that a reference in a schema of `subject` points to. It may be soft-deleted.
    pub(super) fn target(&self, subject: &str, reference: &Reference) -> Result<&Version, Error> {
        let (context, name) = match split_context(&reference.subject) {
            (_, name) if name == reference.subject => (split_context(subject).0, name),
            qualified => qualified,
        };
        let soft_deleted = SoftDeleted::include_if(reference.version != LATEST);
        self.find_version(&format!("{context}{name}"), reference.version, soft_deleted)
            .map_err(|_| missing_target(reference))
    }

    /// Refuses a name with two targets, whose meaning would depend on the order of the list.
    pub(super) fn check_reference_names(
        &self,
        subject: &str,
        references: &[Reference],
    ) -> Result<(), Error> {
        let mut ids = BTreeMap::new();
        for reference in references {
            let name = &reference.name;
            let id = self.target(subject, reference)?.id;
            if ids.insert(name, id).is_some_and(|other| other != id) {
                let message =
                    format!("Two references named '{name}' have different schemas. Keep one.");
                return Err(Error::new(INVALID_SCHEMA, message));
            }
        }
        Ok(())
    }

    /// The versions that refer directly to `target`.
    pub(crate) fn referrers(&self, target: &Version, soft_deleted: SoftDeleted) -> Vec<&Version> {
        self.all_versions(soft_deleted)
            .filter(|version| self.targets(version).any(|other| std::ptr::eq(other, target)))
            .collect()
    }

    /// The versions that `user` refers to directly. References without a target are skipped.
    pub(super) fn targets<'a>(&'a self, user: &'a Version) -> impl Iterator<Item = &'a Version> {
        user.references.iter().filter_map(|reference| self.target(&user.subject, reference).ok())
    }
}

impl Walk<'_> {
    fn visit(
        &mut self,
        subject: &str,
        references: &[Reference],
        depth: usize,
    ) -> Result<(), Error> {
        for reference in references {
            // Each name is visited once, which also ends a cycle.
            if !self.names.insert(reference.name.clone()) {
                continue;
            }
            let target = match self.targets.get(reference.name.as_str()) {
                Some(target) => *target,
                None => self.state.target(subject, reference)?,
            };
            self.visited.insert(target.key());
            if target.format != self.format {
                let name = &reference.name;
                let found = target.format.name();
                let expected = self.format.name();
                let message =
                    format!("The reference '{name}' is {found}, but must be {expected}.");
                return Err(Error::new(INVALID_SCHEMA, message));
            }
            self.bytes += target.text.len();
            if depth > DEPTH_MAX
                || self.names.len() > DEPENDENCIES_MAX
                || self.bytes > DEPENDENCY_MEGABYTES_MAX << 20
            {
                let message = format!(
                    "The schema has too many references. They may be {DEPTH_MAX} levels deep, and \
                     reach {DEPENDENCIES_MAX} schemas of {DEPENDENCY_MEGABYTES_MAX} MB in total."
                );
                return Err(Error::new(INVALID_SCHEMA, message));
            }
            self.visit(&target.subject, &target.references, depth + 1)?;
            let name = reference.name.clone();
            let text = target.text.to_string();
            self.dependencies.push(Dependency { name, text });
        }
        Ok(())
    }
}

pub(super) fn missing_target(Reference { name, subject, version }: &Reference) -> Error {
    let message = format!(
        "The reference '{name}' needs version {version} of the subject '{subject}', which does \
         not exist. Register that schema first."
    );
    Error::new(INVALID_SCHEMA, message)
}
