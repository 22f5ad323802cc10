//! Writes out the types that a schema takes from its references, each where it is first used.

use std::collections::HashMap;

use super::rewrite::{AliasOrder, MAX_DEPTH, PRIMITIVES, rewrite};
use super::split_name;
use crate::document::SchemaDocument;
use crate::{Dependency, Error};

/// The definitions of named types, by `NAMESPACE.NAME`. The namespace may be empty.
type Definitions = HashMap<String, SchemaDocument>;

/// Returns a text that needs no references. The schema must be valid.
pub(super) fn inline(text: &str, dependencies: &[Dependency]) -> Result<String, Error> {
    let mut definitions = Definitions::new();
    for dependency in dependencies {
        extract(&mut SchemaDocument::parse(&dependency.text)?, "", &mut definitions);
    }
    let mut root = SchemaDocument::parse(text)?;
    extract(&mut root, "", &mut definitions);
    insert(&mut root, &mut definitions, 0)?;
    Ok(rewrite(&root.to_string(), &[], AliasOrder::Declared)?.document.to_string())
}

/// Moves every named type into `definitions`, and leaves its key wherever the type is used.
fn extract(node: &mut SchemaDocument, enclosing: &str, definitions: &mut Definitions) {
    match (node.as_str().or(node.get_str("type")), node.get_str("name")) {
        (Some(kind), _) if PRIMITIVES.contains(&kind) => {}
        (Some("record" | "error" | "enum" | "fixed"), Some(name)) => {
            let key = qualify(name, node.get_str("namespace").unwrap_or(enclosing));
            let mut definition = std::mem::replace(node, key.as_str().into());
            if let Some(name) = get_mut(&mut definition, "name") {
                *name = node.clone();
            }
            // A record may use its own name.
            definitions.insert(key.clone(), node.clone());
            for inner in inner_types(&mut definition) {
                extract(inner, split_name(&key).0, definitions);
            }
            definitions.insert(key, definition);
        }
        (Some("array" | "map") | None, _) => {
            for inner in inner_types(node) {
                extract(inner, enclosing, definitions);
            }
        }
        (Some(name), _) => {
            let key = Some(qualify(name, enclosing)).filter(|key| definitions.contains_key(key));
            *node = SchemaDocument::String(key.unwrap_or_else(|| qualify(name, "")));
        }
    }
}

/// Moves each definition to the first place that uses it.
fn insert(
    node: &mut SchemaDocument,
    definitions: &mut Definitions,
    depth: usize,
) -> Result<(), Error> {
    if depth == MAX_DEPTH {
        return Err(Error::schema(format!("types are nested more than {MAX_DEPTH} levels deep")));
    }
    if let Some(definition) = node.as_str().and_then(|key| definitions.remove(key)) {
        *node = definition;
    }
    inner_types(node).into_iter().try_for_each(|inner| insert(inner, definitions, depth + 1))
}

fn inner_types(node: &mut SchemaDocument) -> Vec<&mut SchemaDocument> {
    if let SchemaDocument::Array(branches) = node {
        return branches.iter_mut().collect();
    }
    match node.get_str("type") {
        Some("array") => get_mut(node, "items").into_iter().collect(),
        Some("map") => get_mut(node, "values").into_iter().collect(),
        Some("record" | "error") => {
            let Some(SchemaDocument::Array(fields)) = get_mut(node, "fields") else {
                return Vec::new();
            };
            fields.iter_mut().filter_map(|field| get_mut(field, "type")).collect()
        }
        _ => Vec::new(),
    }
}

fn get_mut<'a>(node: &'a mut SchemaDocument, key: &str) -> Option<&'a mut SchemaDocument> {
    let SchemaDocument::Object(entries) = node else { return None };
    entries.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
}

fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") }
}
