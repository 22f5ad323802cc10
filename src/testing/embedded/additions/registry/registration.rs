//! Registers the declared schemas, and names what the registry has from earlier runs instead.

use std::collections::BTreeMap;

use registry::{Error, NewSchema, Registry, RegistryState, Version};

use super::subjects::Subject;

/// The HTTP status for an incompatible schema.
const CONFLICT: u16 = 409;
/// From this HTTP status on, the fault is not the schema's.
const SERVER_ERROR: u16 = 500;

/// Returns the id of the schema of each subject that was not refused, and a sentence for each
/// difference that remains.
pub async fn register(
    registry: &Registry,
    subjects: &[Subject],
) -> Result<(BTreeMap<String, i32>, Vec<String>), Error> {
    let mut versions = BTreeMap::new();
    let mut differences = Vec::new();
    for subject @ Subject { name, place, .. } in subjects {
        let why = match subject.new_schema(&versions) {
            Err(missing) => format!("it refers to '{missing}'"),
            Ok(schema) => match register_one(registry, subject, schema).await {
                Ok(version) => {
                    versions.insert(name.clone(), version);
                    continue;
                }
                Err(refusal) if refusal.status() == CONFLICT => {
                    format!("{} In the file, that is 'compatibility: NONE'.", refusal.message)
                }
                Err(refusal) if refusal.status() < SERVER_ERROR => refusal.message,
                Err(failure) => return Err(failure),
            },
        };
        differences.push(format!("{place}: the schema of '{name}' was not registered: {why}"));
    }
    let subjects = subjects.to_vec();
    let compare = move |state: &RegistryState| {
        for subject in &subjects {
            differences.extend(leftovers(state, subject, versions.get(&subject.name)));
        }
        let ids = versions.into_iter().map(|(subject, version)| (subject, version.id));
        Ok((ids.collect(), differences))
    };
    registry.read(compare).await
}

async fn register_one(
    registry: &Registry,
    subject: &Subject,
    schema: NewSchema,
) -> Result<Version, Error> {
    if let Some(level) = subject.compatibility.clone() {
        let name = subject.name.clone();
        registry.change(move |state| state.decide_compatibility(Some(&name), &level)).await?;
    }
    if let Some(normalize) = subject.normalize {
        let name = subject.name.clone();
        registry.change(move |state| state.decide_normalize(&name, normalize)).await?;
    }
    let name = subject.name.clone();
    registry.change(move |state| state.decide_register(&name, &schema)).await
}

/// Describes what a subject has in the registry beyond its declaration.
fn leftovers(state: &RegistryState, subject: &Subject, declared: Option<&Version>) -> Vec<String> {
    let Subject { name, place, .. } = subject;
    let mut kept = Vec::new();
    if let (Some(declared), Some(latest)) = (declared, state.versions(name).pop())
        && latest.version > declared.version
    {
        let latest = latest.version;
        let declared = declared.version;
        kept.push(format!(
            "version {latest} as its latest, while the file has version {declared}"
        ));
    }
    if let Some(level) = state.own_level(name).filter(|_| subject.compatibility.is_none()) {
        kept.push(format!("the compatibility {level}, which the file does not have"));
    }
    if subject.normalize.is_none() && state.has_own_normalize(name) {
        kept.push("'normalize', which the file does not have".to_owned());
    }
    kept.iter().map(|what| format!("{place}: subject '{name}' keeps {what}")).collect()
}
