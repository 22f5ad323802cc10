//! Validates values with `boon`.
//!
//! That library limits neither its recursion nor its work, so both are estimated first. It gets a
//! schema that is generated from the graph, and so cannot follow a reference that we did not see.

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use regex_automata::meta::Regex;
use serde_json::{Value, json};

use super::graph::{ANYTHING, Child, Graph, IN_PLACE, NOTHING, Shape};

/// Fits a stack of 2 MB in a debug build.
const MAX_DEPTH: usize = 64;
const MAX_STEPS: usize = 200_000;
/// Reading this many bytes counts as one step.
pub(super) const STEP_BYTES: usize = 256;
/// The library takes quadratic time to compile subschemas, and to translate a pattern.
const MAX_SUBSCHEMAS: usize = 3_000;
const MAX_PATTERN_BYTES: usize = 1_000;
const MAX_REGEX_MEMORY: usize = 2 << 20;
const MAX_TOTAL_REGEX_MEMORY: usize = 32 << 20;

/// Whether values must match the keyword `format`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Formats {
    Check,
    Ignore,
}

pub(super) struct Validator {
    schemas: Schemas,
    root: SchemaIndex,
}

impl Validator {
    pub fn compile(graph: &Graph) -> Result<Self, String> {
        let children = graph.nodes.iter().flat_map(|node| node.children.values());
        if children.flatten().count() > MAX_SUBSCHEMAS {
            return Err(format!("it has more than {MAX_SUBSCHEMAS} subschemas"));
        }
        let mut memory = 0;
        for pattern in graph.patterns() {
            memory += graph.regex(pattern)?.memory_usage() + pattern.len().pow(2);
        }
        if memory > MAX_TOTAL_REGEX_MEMORY {
            return Err("its patterns are too large".to_owned());
        }
        let mut schema = link(graph.root);
        for index in 0..graph.nodes.len() {
            schema["$defs"][index.to_string()] = generate(graph, index);
        }
        let formats = if graph.draft <= Draft::V7 { Formats::Check } else { Formats::Ignore };
        Self::new(schema, formats)
    }

    fn new(schema: Value, formats: Formats) -> Result<Self, String> {
        const URL: &str = "memory:///schema";
        let mut compiler = Compiler::new();
        // The default loader opens files. This one knows no scheme at all.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler.set_default_draft(Draft::V2020_12);
        if formats == Formats::Check {
            compiler.enable_format_assertions();
        }
        let mut schemas = Schemas::new();
        compiler.add_resource(URL, schema).map_err(|error| format!("{error:#}"))?;
        let root = compiler.compile(URL, &mut schemas).map_err(|error| format!("{error:#}"))?;
        Ok(Self { schemas, root })
    }

    pub fn check(&self, graph: &Graph, value: &Value) -> Result<(), String> {
        estimate(graph, graph.root, value, 0, &mut 0)?;
        self.validate(value, "field")
    }

    fn validate(&self, value: &Value, noun: &str) -> Result<(), String> {
        self.schemas.validate(value, self.root).map_err(|error| {
            let cause = deepest_cause(&error);
            match cause.instance_location.to_string().strip_prefix('/') {
                Some(path) => format!("{noun} {}: {}", path.replace('/', "."), cause.kind),
                None => cause.kind.to_string(),
            }
        })
    }
}

/// Checks the assertions of one subschema against the metaschema, which is built into `boon`.
pub(super) fn check_keywords(assertions: &Value) -> Result<(), String> {
    static METASCHEMA: LazyLock<Validator> = LazyLock::new(|| {
        let schema = json!({"$ref": "https://json-schema.org/draft/2020-12/meta/validation"});
        Validator::new(schema, Formats::Ignore).expect("the built-in metaschema is valid")
    });
    METASCHEMA.validate(assertions, "keyword")
}

/// Compiles those patterns that are supported, as long as the memory for them lasts.
pub(super) fn compile_patterns(graph: &Graph) -> HashMap<String, Regex> {
    let mut builder = Regex::builder();
    builder.configure(Regex::config().nfa_size_limit(Some(MAX_REGEX_MEMORY)));
    let mut compiled = HashMap::new();
    let mut memory = 0;
    for pattern in graph.patterns().collect::<BTreeSet<_>>() {
        if pattern.len() > MAX_PATTERN_BYTES || memory > MAX_TOTAL_REGEX_MEMORY {
            continue;
        }
        // In JSON Schema, these classes are limited to ASCII.
        let translated = pattern
            .replace(r"\\", r"\x5c")
            .replace(r"\d", "[0-9]")
            .replace(r"\D", "[^0-9]")
            .replace(r"\w", "[[:word:]]")
            .replace(r"\W", "[[:^word:]]");
        let regex = builder.build(&translated).ok();
        memory += regex.as_ref().map_or(MAX_REGEX_MEMORY, Regex::memory_usage);
        compiled.extend(regex.map(|regex| (pattern.to_owned(), regex)));
    }
    compiled
}

fn link(index: usize) -> Value {
    json!({"$ref": format!("#/$defs/{index}")})
}

fn generate(graph: &Graph, index: usize) -> Value {
    if index == NOTHING {
        return Value::Bool(false);
    }
    // With a literal `false`, the library's message names the property that is not allowed.
    let subschema = |child: &Child| match child.index {
        NOTHING => Value::Bool(false),
        index => link(index),
    };
    let node = &graph.nodes[index];
    let mut schema = Value::Object(node.assertions.clone());
    for (keyword, children) in &node.children {
        schema[keyword] = match Shape::of(keyword) {
            Some(Shape::List) => children.iter().map(subschema).collect(),
            Some(Shape::Map) => {
                children.iter().map(|child| (child.name.clone(), subschema(child))).collect()
            }
            Some(Shape::Single) | None => subschema(&children[0]),
        };
    }
    schema
}

/// Visits every pair of a subschema and a part of the value that validation might visit.
fn estimate(
    graph: &Graph,
    index: usize,
    value: &Value,
    depth: usize,
    steps: &mut usize,
) -> Result<(), String> {
    let node = &graph.nodes[index];
    *steps += 1 + (node.bytes + value.as_str().map_or(0, str::len)) / STEP_BYTES;
    if let (Some(pattern), Some(text)) = (node.assertion("pattern").as_str(), value.as_str()) {
        *steps += graph.match_steps(pattern, text);
    }
    if let (Some(format), Some(text)) = (node.assertion("format").as_str(), value.as_str())
        && graph.draft <= Draft::V7
    {
        *steps += format_steps(format, text).min(MAX_STEPS);
    }
    for (name, _) in value.as_object().into_iter().flatten() {
        *steps += 1 + graph.property_steps(node, name);
        if *steps > MAX_STEPS {
            break;
        }
    }
    if depth > MAX_DEPTH || *steps > MAX_STEPS {
        return Err("the value is too large or too complex to check against its schema".into());
    }
    if index == ANYTHING {
        return Ok(());
    }
    let mut visit = |index, value: &Value| estimate(graph, index, value, depth + 1, steps);
    for member in IN_PLACE.iter().flat_map(|keyword| node.members(keyword)) {
        visit(member, value)?;
    }
    for (name, property) in value.as_object().into_iter().flatten() {
        let schemas = graph.property_schemas(node, name)?;
        for member in node.members("unevaluatedProperties").chain(schemas) {
            visit(member, property)?;
        }
        for member in node.members("propertyNames") {
            visit(member, &name.as_str().into())?;
        }
    }
    for (position, item) in value.as_array().into_iter().flatten().enumerate() {
        visit(node.item(position), item)?;
        for member in node.members("contains").chain(node.members("unevaluatedItems")) {
            visit(member, item)?;
        }
    }
    Ok(())
}

/// The work of those formats that take quadratic time.
fn format_steps(format: &str, text: &str) -> usize {
    match format {
        // The library parses the whole text again for each escape that it translates.
        "regex" => text.len().saturating_mul(1 + text.matches('\\').count()),
        "idn-hostname" | "idn-email" => text.len().saturating_pow(2) / STEP_BYTES,
        _ => 0,
    }
}

/// Of several alternatives that failed, the one that got furthest was probably intended.
fn deepest_cause<'e, 's, 'v>(error: &'e ValidationError<'s, 'v>) -> &'e ValidationError<'s, 'v> {
    let progress = |cause: &&ValidationError<'_, '_>| {
        let has_right_type = !matches!(cause.kind, boon::ErrorKind::Type { .. });
        (cause.instance_location.tokens.len(), has_right_type)
    };
    error.causes.iter().map(deepest_cause).max_by_key(progress).unwrap_or(error)
}
