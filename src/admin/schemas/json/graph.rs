//! A JSON schema as a flat list of subschemas, with references resolved, in the keywords of
//! draft 2020-12. Comparison and validation therefore need to know only one draft.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

use boon::Draft;
use regex_automata::meta::Regex;
use serde_json::{Map, Value, json};

use super::references::References;
use super::validate::{STEP_BYTES, check_keywords, compile_patterns};
use crate::document::{describe, shorten};

/// The indexes of the schemas `true` and `false` in every graph.
pub(super) const ANYTHING: usize = 0;
pub(super) const NOTHING: usize = 1;
/// The types of values. Here, `number` means those numbers that are not integers.
const TYPES: [&str; 7] = ["object", "array", "string", "number", "integer", "boolean", "null"];
const MAX_NODES: usize = 20_000;
/// Limits a chain of subschemas that all apply to the same value.
const MAX_CHAIN: usize = 32;
/// In bytes of a compiled pattern, multiplied by bytes of text.
const MATCH_WORK_PER_STEP: usize = 16 << 10;

/// The keywords that restrict a value without a subschema.
const ASSERTIONS: &[&str] = &[
    "type",
    "enum",
    "const",
    "format",
    "pattern",
    "minLength",
    "maxLength",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minItems",
    "maxItems",
    "uniqueItems",
    "minContains",
    "maxContains",
    "minProperties",
    "maxProperties",
    "required",
    "dependentRequired",
];
/// The keywords that suggest a type.
const TYPE_KEYWORDS: [(&str, &[&str]); 4] = [
    (
        "object",
        &[
            "properties",
            "required",
            "additionalProperties",
            "patternProperties",
            "dependentSchemas",
        ],
    ),
    ("array", &["items", "prefixItems", "additionalItems", "minItems", "maxItems"]),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
];
/// The keywords whose subschemas apply to the value itself, and not to a part of it.
pub(super) const IN_PLACE: &[&str] =
    &["allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas"];

pub(super) struct Graph {
    pub nodes: Vec<SchemaNode>,
    pub root: usize,
    pub draft: Draft,
    /// Whether the source has keywords that restrict no value in its draft.
    pub has_foreign_keywords: bool,
    patterns: OnceLock<HashMap<String, Regex>>,
}

#[derive(Default)]
pub(super) struct SchemaNode {
    pub assertions: Map<String, Value>,
    /// The size of the assertions and of `children`, as a measure of the work that they cause.
    pub bytes: usize,
    /// The subschemas, by keyword. The target of a `$ref` is a member of `allOf`.
    pub children: BTreeMap<String, Vec<Child>>,
    /// A value of any other type is certainly invalid.
    pub types: Vec<&'static str>,
    pub has_default: bool,
    /// Whether its `enum` was written as `const`.
    pub is_const: bool,
    /// Without a `type`, Confluent's registry takes the type that the other keywords are about.
    pub implied_type: Option<&'static str>,
}

pub(super) struct Child {
    /// Empty unless the keyword holds a map, whose children are sorted by name.
    pub name: String,
    pub index: usize,
}

/// How a keyword holds its subschemas.
pub(super) enum Shape {
    Single,
    List,
    Map,
}

struct Builder<'a> {
    references: References<'a>,
    /// The source of each node, and its path for messages.
    sources: Vec<(&'a Value, String)>,
    indexes: HashMap<*const Value, usize>,
    skips_foreign_keywords: bool,
    has_foreign_keywords: bool,
}

/// How a graph treats keywords that belong to another draft than the schema's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ForeignKeywords {
    Keep,
    Skip,
}

impl Graph {
    /// The first document is the schema, and the others are its dependencies, with their names.
    pub fn build(
        documents: &[(&str, Value)],
        foreign_keywords: ForeignKeywords,
    ) -> Result<Self, String> {
        let mut builder = Builder {
            references: References::new(documents)?,
            sources: vec![(&Value::Null, String::new()); 2],
            indexes: HashMap::new(),
            skips_foreign_keywords: foreign_keywords == ForeignKeywords::Skip,
            has_foreign_keywords: false,
        };
        let schema = &documents[0].1;
        let mut graph = Self {
            nodes: vec![SchemaNode::default(), SchemaNode::default()],
            root: builder.enqueue(schema, "#")?,
            draft: builder.references.draft(schema),
            has_foreign_keywords: false,
            patterns: OnceLock::new(),
        };
        graph.nodes[ANYTHING].types = TYPES.to_vec();
        while let Some((source, path)) = builder.sources.get(graph.nodes.len()).cloned() {
            let node = builder.node(source, &path);
            graph.nodes.push(node.map_err(|problem| format!("at {path}: {problem}"))?);
        }
        graph.has_foreign_keywords = builder.has_foreign_keywords;
        let mut chains = vec![None; graph.nodes.len()];
        for (index, (_, path)) in builder.sources.iter().enumerate() {
            graph.narrow_types(index, 0, &mut chains).ok_or_else(|| {
                format!(
                    "at {path}: references and combinations form a cycle, or a chain of more \
                     than {MAX_CHAIN} schemas"
                )
            })?;
        }
        Ok(graph)
    }

    /// Removes the types that a node's combinations exclude. Returns the length of its longest
    /// chain of in-place subschemas, unless that is too long.
    fn narrow_types(
        &mut self,
        index: usize,
        depth: usize,
        chains: &mut [Option<usize>],
    ) -> Option<usize> {
        if depth > MAX_CHAIN || chains[index].is_some() {
            return chains[index];
        }
        let mut chain = 0;
        let mut types = self.nodes[index].types.clone();
        for &keyword in IN_PLACE {
            let members: Vec<_> = self.nodes[index].members(keyword).collect();
            for &member in &members {
                chain = chain.max(1 + self.narrow_types(member, depth + 1, chains)?);
            }
            types.retain(|kind| {
                let allows = |member: &usize| self.nodes[*member].types.contains(kind);
                match keyword {
                    "allOf" => members.iter().all(allows),
                    "anyOf" | "oneOf" => members.is_empty() || members.iter().any(allows),
                    _ => true,
                }
            });
        }
        self.nodes[index].types = types;
        chains[index] = (chain <= MAX_CHAIN).then_some(chain);
        chains[index]
    }

    pub fn patterns(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().flat_map(|node| {
            let names = node.children("patternProperties").iter().map(|child| &*child.name);
            names.chain(node.assertion("pattern").as_str())
        })
    }

    pub fn regex(&self, pattern: &str) -> Result<&Regex, String> {
        let compiled = self.patterns.get_or_init(|| compile_patterns(self));
        compiled.get(pattern).ok_or_else(|| {
            let pattern = shorten(pattern);
            format!("the pattern {pattern} is invalid, too large, or needs backtracking")
        })
    }

    /// At worst, a match visits each state of the pattern for each byte of the text.
    pub fn match_steps(&self, pattern: &str, text: &str) -> usize {
        let size = self.regex(pattern).map_or(0, Regex::memory_usage);
        1 + text.len() / STEP_BYTES + size.saturating_mul(text.len() + 1) / MATCH_WORK_PER_STEP
    }

    /// The work of [`Self::property_schemas`].
    pub fn property_steps(&self, node: &SchemaNode, name: &str) -> usize {
        let patterns = node.children("patternProperties").iter();
        patterns.map(|pattern| self.match_steps(&pattern.name, name)).sum()
    }

    /// The subschemas that a property must match. There is at least one.
    pub fn property_schemas(&self, node: &SchemaNode, name: &str) -> Result<Vec<usize>, String> {
        let mut schemas: Vec<_> = node.named("properties", name).into_iter().collect();
        for child in node.children("patternProperties") {
            if self.regex(&child.name)?.is_match(name) {
                schemas.push(child.index);
            }
        }
        if schemas.is_empty() {
            schemas.push(node.single("additionalProperties"));
        }
        Ok(schemas)
    }
}

impl SchemaNode {
    /// Null if the keyword is absent.
    pub fn assertion(&self, keyword: &str) -> &Value {
        self.assertions.get(keyword).unwrap_or(&Value::Null)
    }

    pub fn has(&self, keyword: &str) -> bool {
        self.children.contains_key(keyword) || self.assertions.contains_key(keyword)
    }

    pub fn children(&self, keyword: &str) -> &[Child] {
        self.children.get(keyword).map_or(&[], Vec::as_slice)
    }

    pub fn members(&self, keyword: &str) -> impl Iterator<Item = usize> {
        self.children(keyword).iter().map(|child| child.index)
    }

    /// [`ANYTHING`] if the keyword is absent.
    pub fn single(&self, keyword: &str) -> usize {
        self.members(keyword).next().unwrap_or(ANYTHING)
    }

    pub fn named(&self, keyword: &str, name: &str) -> Option<usize> {
        let children = self.children(keyword);
        let position = children.binary_search_by_key(&name, |child| &child.name).ok()?;
        Some(children[position].index)
    }

    /// The subschema for an array's item.
    pub fn item(&self, position: usize) -> usize {
        let child = self.children("prefixItems").get(position);
        child.map_or(self.single("items"), |child| child.index)
    }

    fn add(&mut self, keyword: &str, name: &str, index: usize) {
        let children = self.children.entry(keyword.to_owned()).or_default();
        children.push(Child { name: name.to_owned(), index });
    }

    /// Chooses one of several ways to say the same thing.
    fn normalize(&mut self) {
        for (flag, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
            if let Some(is_exclusive) = self.assertion(flag).as_bool() {
                self.assertions.remove(flag);
                if is_exclusive && let Some(limit) = self.assertions.remove(bound) {
                    self.assertions.insert(flag.to_owned(), limit);
                }
            }
        }
        if !self.has("enum")
            && let Some(value) = self.assertions.remove("const")
        {
            self.assertions.insert("enum".to_owned(), json!([value]));
            self.is_const = true;
        }
        if !self.has("contains") && !IN_PLACE.iter().any(|keyword| self.has(keyword)) {
            for (from, to) in
                [("unevaluatedProperties", "additionalProperties"), ("unevaluatedItems", "items")]
            {
                if let Some(children) = self.children.remove(from) {
                    self.children.entry(to.to_owned()).or_insert(children);
                }
            }
        }
        self.implied_type = TYPE_KEYWORDS
            .into_iter()
            .find(|(_, keywords)| !self.has("type") && keywords.iter().any(|name| self.has(name)))
            .map(|(kind, _)| kind);
        for children in self.children.values_mut() {
            children.sort_by(|left, right| left.name.cmp(&right.name));
        }
    }

    fn allows(&self, kind: &str) -> bool {
        let covers = |name: &Value| name == kind || (name == "number" && kind == "integer");
        let declared = self.assertion("type");
        let is_listed = declared.as_array().is_some_and(|names| names.iter().any(covers));
        let values = self.assertion("enum").as_array();
        (declared.is_null() || covers(declared) || is_listed)
            && values.is_none_or(|values| values.iter().any(|value| type_of(value) == kind))
    }
}

impl Shape {
    pub fn of(keyword: &str) -> Option<Self> {
        match keyword {
            "not"
            | "if"
            | "then"
            | "else"
            | "items"
            | "additionalItems"
            | "contains"
            | "unevaluatedItems"
            | "propertyNames"
            | "additionalProperties"
            | "unevaluatedProperties" => Some(Self::Single),
            "allOf" | "anyOf" | "oneOf" | "prefixItems" => Some(Self::List),
            "properties" | "patternProperties" | "dependentSchemas" => Some(Self::Map),
            _ => None,
        }
    }
}

impl<'a> Builder<'a> {
    /// Returns the index that a subschema has or will have.
    fn enqueue(&mut self, source: &'a Value, path: &str) -> Result<usize, String> {
        if let Some(accepts) = source.as_bool() {
            return Ok(if accepts { ANYTHING } else { NOTHING });
        }
        if self.sources.len() > MAX_NODES {
            return Err(format!("the schema has more than {MAX_NODES} subschemas"));
        }
        Ok(*self.indexes.entry(source).or_insert_with(|| {
            self.sources.push((source, shorten(path)));
            self.sources.len() - 1
        }))
    }

    fn node(&mut self, source: &'a Value, path: &str) -> Result<SchemaNode, String> {
        let keywords = source.as_object().ok_or_else(|| {
            format!("a schema must be an object or a boolean, not {}", describe(source))
        })?;
        let mut node =
            SchemaNode { has_default: keywords.contains_key("default"), ..SchemaNode::default() };
        let draft = self.references.draft(source);
        let ignores_siblings = keywords.contains_key("$ref") && draft <= Draft::V7;
        let is_old_tuple = source["items"].is_array();
        for (keyword, value) in keywords {
            let is_foreign = is_foreign(keyword, draft);
            self.has_foreign_keywords |= is_foreign;
            match keyword.as_str() {
                _ if is_foreign && self.skips_foreign_keywords => {}
                "$ref" | "$dynamicRef" | "$recursiveRef" => {
                    let reference = value.as_str().ok_or("a reference must be a string")?;
                    let target = self.references.resolve(source, reference)?;
                    node.has_default |= target.get("default").is_some();
                    node.add("allOf", "", self.enqueue(target, reference)?);
                }
                _ if ignores_siblings => {}
                "items" if is_old_tuple => self.keyword(&mut node, "prefixItems", value, path)?,
                "additionalItems" if is_old_tuple => {
                    self.keyword(&mut node, "items", value, path)?
                }
                "dependencies" => self.keyword(&mut node, "dependentSchemas", value, path)?,
                _ => self.keyword(&mut node, keyword, value, path)?,
            }
        }
        node.normalize();
        let assertions = Value::Object(node.assertions.clone());
        let children = node.children.values().flatten();
        let sizes = children.map(|child| size_of::<Child>() + child.name.len());
        node.bytes = assertions.to_string().len() + sizes.sum::<usize>();
        check_keywords(&assertions)?;
        node.types = TYPES.into_iter().filter(|kind| node.allows(kind)).collect();
        Ok(node)
    }

    fn keyword(
        &mut self,
        node: &mut SchemaNode,
        keyword: &str,
        value: &'a Value,
        path: &str,
    ) -> Result<(), String> {
        let path = format!("{path}/{keyword}");
        match (Shape::of(keyword), value) {
            (Some(Shape::Single), _) => node.add(keyword, "", self.enqueue(value, &path)?),
            (Some(Shape::List), Value::Array(members)) => {
                if members.is_empty() && matches!(keyword, "anyOf" | "oneOf") {
                    node.add(keyword, "", NOTHING);
                }
                for (position, member) in members.iter().enumerate() {
                    node.add(keyword, "", self.enqueue(member, &format!("{path}/{position}"))?);
                }
            }
            (Some(Shape::Map), Value::Object(members)) => {
                // Even an empty map of properties implies a type.
                if keyword == "properties" {
                    node.children.entry(keyword.to_owned()).or_default();
                }
                for (name, member) in members {
                    // The old keyword `dependencies` also holds lists of required properties.
                    if keyword == "dependentSchemas"
                        && member.is_array()
                        && let Value::Object(lists) =
                            node.assertions.entry("dependentRequired").or_insert(json!({}))
                    {
                        lists.insert(name.clone(), member.clone());
                    } else {
                        node.add(keyword, name, self.enqueue(member, &format!("{path}/{name}"))?);
                    }
                }
            }
            (Some(Shape::List), _) => return Err(format!("{keyword} must be a list of schemas")),
            (Some(Shape::Map), _) => return Err(format!("{keyword} must be an object")),
            (None, _) if ASSERTIONS.contains(&keyword) => {
                if node.assertions.insert(keyword.to_owned(), value.clone()).is_some() {
                    return Err(format!("use either dependencies or {keyword}, but not both"));
                }
            }
            // Every other keyword is an annotation, which restricts no value.
            (None, _) => {}
        }
        Ok(())
    }
}

/// True if the keyword restricts values only in other drafts.
fn is_foreign(keyword: &str, draft: Draft) -> bool {
    match keyword {
        "const" | "contains" | "propertyNames" => draft < Draft::V6,
        "if" | "then" | "else" => draft < Draft::V7,
        "unevaluatedProperties"
        | "unevaluatedItems"
        | "dependentRequired"
        | "dependentSchemas"
        | "minContains"
        | "maxContains" => draft < Draft::V2019_09,
        "prefixItems" | "$dynamicRef" => draft < Draft::V2020_12,
        "$recursiveRef" => draft != Draft::V2019_09,
        "dependencies" | "format" => draft > Draft::V7,
        "additionalItems" => draft > Draft::V2019_09,
        _ => false,
    }
}

pub(super) fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().map(f64::fract) == Some(0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
