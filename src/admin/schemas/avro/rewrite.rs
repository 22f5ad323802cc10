//! Rewrites a schema into the text that Java's Avro prints, and into a layout for `apache-avro`.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use super::{Definition, Member, logical, split_name};
use crate::document::{SchemaDocument, shorten};
use crate::{Dependency, Error};

pub(super) const MAX_DEPTH: usize = 64;
const MAX_NAMES: usize = 50_000;
const MAX_NAME_BYTES: usize = 512;
pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// Java drops these from a type in which they have no meaning. Other keys are custom properties.
const TYPE_ATTRIBUTES: &[&str] = &[
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "size",
    "items",
    "values",
];
const FIELD_ATTRIBUTES: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

pub(super) struct Rewritten {
    pub document: SchemaDocument,
    /// A record with a field for each dependency, and a last one for the schema itself.
    pub layouts: Value,
    pub definitions: HashMap<String, Definition>,
}

/// A type's text and its layout, or what is wrong with it.
type Outcome = Result<(SchemaDocument, Value), String>;

#[derive(Default)]
struct Rewriter {
    sorts_aliases: bool,
    /// Generated names, by full name.
    generated: HashMap<String, String>,
    definitions: HashMap<String, Definition>,
    /// The layouts of named types, with the named types in them replaced by references.
    outlines: HashMap<String, Value>,
    /// The full names that the current document has defined.
    defined_here: HashSet<String>,
    /// The fields that lead to the current type. After an error, they lead to the mistake.
    path: Vec<String>,
    depth: usize,
    name_count: usize,
}

/// The attributes of a type or field, in the order of printing.
#[derive(Default)]
struct Attributes(Vec<(String, SchemaDocument)>);

/// The order in which aliases are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AliasOrder {
    Declared,
    Sorted,
}

pub(super) fn rewrite(
    text: &str,
    dependencies: &[Dependency],
    aliases: AliasOrder,
) -> Result<Rewritten, Error> {
    let sorts_aliases = aliases == AliasOrder::Sorted;
    let mut rewriter = Rewriter { sorts_aliases, ..Rewriter::default() };
    let mut fields = Vec::new();
    for dependency in dependencies {
        let (_, layout) =
            rewriter.document(&dependency.text).map_err(|error| dependency.blame(&error))?;
        fields.push(field_layout(fields.len(), layout));
    }
    let (document, layout) = rewriter.document(text)?;
    fields.push(field_layout(fields.len(), layout));
    let mut layouts = json!({"type": "record", "name": "all"});
    layouts["fields"] = fields.into();
    Ok(Rewritten { document, layouts, definitions: rewriter.definitions })
}

impl Rewriter {
    fn document(&mut self, text: &str) -> Result<(SchemaDocument, Value), Error> {
        self.defined_here.clear();
        self.any_type(&SchemaDocument::parse(text)?, "").map_err(|problem| {
            if self.path.is_empty() {
                Error::schema(problem)
            } else {
                Error::schema(format!("field {}: {problem}", self.path.join(".")))
            }
        })
    }

    fn any_type(&mut self, source: &SchemaDocument, namespace: &str) -> Outcome {
        if self.depth == MAX_DEPTH {
            return Err(format!("types are nested more than {MAX_DEPTH} levels deep"));
        }
        self.depth += 1;
        let outcome = match (source, source.as_str().or(source.get_str("type"))) {
            (SchemaDocument::Array(branches), _) => self.union(branches, namespace),
            (_, Some(kind)) if PRIMITIVES.contains(&kind) => Ok(primitive(source, kind)),
            (SchemaDocument::Object(_), Some(kind @ ("record" | "error" | "enum" | "fixed"))) => {
                self.named(source, kind, namespace)
            }
            (SchemaDocument::Object(_), Some(kind @ ("array" | "map"))) => {
                self.collection(source, kind, namespace)
            }
            (_, Some(name)) => self.reference(name, namespace),
            (_, None) => Err(format!(
                "expected a type's name, a list of types, or an object whose \"type\" is a \
                 name, but found {}",
                shorten(&source.to_string())
            )),
        };
        self.depth -= 1;
        outcome
    }

    fn reference(&mut self, name: &str, namespace: &str) -> Outcome {
        let full_name = self.qualify(name, namespace)?;
        if let Some(generated) = self.generated.get(&full_name) {
            let text = relative_name(&full_name, namespace);
            return Ok((SchemaDocument::String(text), json!(generated)));
        }
        // Java falls back to a type that has no namespace.
        if let Some(generated) = self.generated.get(name) {
            return Ok((name.into(), json!(generated)));
        }
        Err(match name {
            "record" | "enum" | "fixed" | "array" | "map" => {
                format!("the {name} needs an object of its own: {{\"type\": \"{name}\", ...}}")
            }
            _ => format!(
                "the type {name} is unknown: use one of {}, or define it first, or add a \
                 reference to its schema",
                PRIMITIVES.join(", ")
            ),
        })
    }

    fn union(&mut self, branches: &[SchemaDocument], namespace: &str) -> Outcome {
        let mut texts = Vec::new();
        let mut layouts = Vec::new();
        let mut seen = HashSet::new();
        for branch in branches {
            let (text, layout) = self.any_type(branch, namespace)?;
            let label = layout.get("name").or(layout.get("type")).unwrap_or(&layout);
            if !seen.insert(label.to_string()) {
                return Err(format!(
                    "the union has the type {} twice",
                    shorten(&text.to_string())
                ));
            }
            texts.push(text);
            layouts.push(layout);
        }
        Ok((SchemaDocument::Array(texts), layouts.into()))
    }

    fn collection(&mut self, source: &SchemaDocument, kind: &str, namespace: &str) -> Outcome {
        let key = if kind == "array" { "items" } else { "values" };
        let element = source.get(key).ok_or_else(|| format!("the {kind} needs \"{key}\""))?;
        let (element_text, element_layout) = self.any_type(element, namespace)?;
        let mut text = Attributes::default();
        text.add("type", kind.into());
        text.add(key, element_text);
        text.copy_properties(source, TYPE_ATTRIBUTES);
        let mut layout = json!({"type": kind});
        layout[key] = element_layout;
        Ok((SchemaDocument::Object(text.0), layout))
    }

    fn named(&mut self, source: &SchemaDocument, kind: &str, enclosing: &str) -> Outcome {
        let name = source.get_str("name").ok_or_else(|| format!("the {kind} needs a \"name\""))?;
        let full_name = self.qualify(name, source.get_str("namespace").unwrap_or(enclosing))?;
        if PRIMITIVES.contains(&&*full_name) || !self.defined_here.insert(full_name.clone()) {
            return Err(format!("{full_name} is already defined: refer to it by its name"));
        }
        let unused = format!("t{}", self.generated.len());
        let generated = self.generated.entry(full_name.clone()).or_insert(unused).clone();
        let (namespace, name) = split_name(&full_name);
        let mut text = Attributes::default();
        text.add("type", kind.into());
        text.add("name", name.into());
        if namespace != enclosing {
            text.add("namespace", namespace.into());
        }
        text.copy_string(source, "doc");
        let mut definition = Definition { full_name: full_name.clone(), ..Definition::default() };
        let mut layout = match kind {
            "enum" => self.symbols(source, &mut text, &mut definition)?,
            "fixed" => fixed(source, &mut text)?,
            _ => self.fields(source, &mut text, &mut definition)?,
        };
        layout["name"] = json!(generated);
        text.copy_properties(source, TYPE_ATTRIBUTES);
        definition.aliases = self.aliases(source, namespace, &mut text)?;
        Ok((SchemaDocument::Object(text.0), self.define(generated, definition, layout)?))
    }

    /// Several documents may each bring a copy of a type. Later copies become references.
    fn define(
        &mut self,
        generated: String,
        definition: Definition,
        layout: Value,
    ) -> Result<Value, String> {
        let outline = outline(&layout);
        let Some(earlier) = self.definitions.get(&generated) else {
            self.outlines.insert(generated.clone(), outline);
            self.definitions.insert(generated, definition);
            return Ok(layout);
        };
        if *earlier == definition && self.outlines[&generated] == outline {
            Ok(generated.into())
        } else {
            Err(format!("a referenced schema defines {} differently", earlier.full_name))
        }
    }

    fn symbols(
        &mut self,
        source: &SchemaDocument,
        text: &mut Attributes,
        definition: &mut Definition,
    ) -> Result<Value, String> {
        let names = strings(source, "symbols")?;
        let mut symbols = Vec::new();
        for &name in &names {
            self.count_name(name)?;
            symbols.push(format!("s{}", symbols.len()));
            definition.add(Member { name: name.to_owned(), ..Member::default() })?;
        }
        text.add(
            "symbols",
            SchemaDocument::Array(names.into_iter().map(SchemaDocument::from).collect()),
        );
        text.copy_string(source, "default");
        let mut layout = json!({"type": "enum", "symbols": symbols});
        if let Some(default) = source.get_str("default") {
            let position = definition.positions.get(default).ok_or_else(|| {
                format!("the default {} is not one of the symbols", shorten(default))
            })?;
            layout["default"] = json!(symbols[*position]);
        }
        Ok(layout)
    }

    fn fields(
        &mut self,
        source: &SchemaDocument,
        text: &mut Attributes,
        record: &mut Definition,
    ) -> Result<Value, String> {
        let Some(SchemaDocument::Array(fields)) = source.get("fields") else {
            return Err(format!("the record {} needs a list of \"fields\"", record.full_name));
        };
        let mut texts = Vec::new();
        let mut layouts = Vec::new();
        for field in fields {
            let (text, layout) = self.field(field, record)?;
            texts.push(text);
            layouts.push(field_layout(layouts.len(), layout));
        }
        text.add("fields", SchemaDocument::Array(texts));
        let mut layout = json!({"type": "record"});
        layout["fields"] = layouts.into();
        Ok(layout)
    }

    fn field(&mut self, source: &SchemaDocument, record: &mut Definition) -> Outcome {
        let name = source
            .get_str("name")
            .ok_or_else(|| format!("each field of {} needs a \"name\"", record.full_name))?;
        self.count_name(name)?;
        self.path.push(name.to_owned());
        let field_type = source.get("type").ok_or("\"type\" is missing")?;
        let (type_text, layout) = self.any_type(field_type, split_name(&record.full_name).0)?;
        let mut text = Attributes::default();
        text.add("name", name.into());
        text.add("type", type_text);
        text.copy_string(source, "doc");
        if let Some(default) = source.get("default") {
            text.add("default", default.clone());
        }
        match source.get_str("order").map(str::to_lowercase).as_deref() {
            None | Some("ascending") => {}
            Some(order @ ("descending" | "ignore")) => text.add("order", order.into()),
            Some(_) => return Err("\"order\" must be ascending, descending or ignore".to_owned()),
        }
        let aliases = self.aliases(source, "", &mut text)?;
        text.copy_properties(source, FIELD_ATTRIBUTES);
        self.path.pop();
        record.add(Member {
            name: name.to_owned(),
            aliases,
            default: source.get("default").map(SchemaDocument::to_value),
        })?;
        Ok((SchemaDocument::Object(text.0), layout))
    }

    fn aliases(
        &mut self,
        source: &SchemaDocument,
        namespace: &str,
        text: &mut Attributes,
    ) -> Result<Vec<String>, String> {
        let mut aliases = Vec::new();
        if source.get("aliases").is_some() {
            for alias in strings(source, "aliases")? {
                aliases.push(self.qualify(alias, namespace)?);
            }
        }
        if self.sorts_aliases {
            aliases.sort_unstable();
        }
        if !aliases.is_empty() {
            let names = aliases.iter().map(|alias| relative_name(alias, namespace));
            text.add(
                "aliases",
                SchemaDocument::Array(names.map(SchemaDocument::String).collect()),
            );
        }
        Ok(aliases)
    }

    fn qualify(&mut self, name: &str, namespace: &str) -> Result<String, String> {
        let (namespace, name) = name.rsplit_once('.').unwrap_or((namespace, name));
        if name.is_empty() {
            return Err("a name must not be empty, or end with a dot".to_owned());
        }
        let dot = if namespace.is_empty() { "" } else { "." };
        let full_name = format!("{namespace}{dot}{name}");
        self.count_name(&full_name)?;
        Ok(full_name)
    }

    fn count_name(&mut self, name: &str) -> Result<(), String> {
        self.name_count += 1;
        if self.name_count > MAX_NAMES {
            return Err(format!("the schema has more than {MAX_NAMES} names"));
        }
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            let name = shorten(name);
            return Err(format!("the name {name:?} must have 1 to {MAX_NAME_BYTES} bytes"));
        }
        Ok(())
    }
}

impl Definition {
    fn add(&mut self, member: Member) -> Result<(), String> {
        let earlier = self.positions.insert(member.name.clone(), self.members.len());
        if earlier.is_some() {
            return Err(format!("{} declares {} twice", self.full_name, member.name));
        }
        self.members.push(member);
        Ok(())
    }
}

impl Attributes {
    fn add(&mut self, key: &str, value: SchemaDocument) {
        self.0.push((key.to_owned(), value));
    }

    fn copy_string(&mut self, source: &SchemaDocument, key: &str) {
        if let Some(value) = source.get_str(key) {
            self.add(key, value.into());
        }
    }

    fn copy_properties(&mut self, source: &SchemaDocument, reserved: &[&str]) {
        let is_enum = source.get_str("type") == Some("enum");
        for (key, value) in source.entries() {
            let is_reserved = reserved.contains(&key.as_str()) || (is_enum && key == "default");
            if !is_reserved {
                self.add(key, value.clone());
            }
        }
    }
}

fn primitive(source: &SchemaDocument, kind: &str) -> (SchemaDocument, Value) {
    let mut text = Attributes::default();
    text.add("type", kind.into());
    text.copy_properties(source, TYPE_ATTRIBUTES);
    let layout = logical::annotate(json!({"type": kind}), source);
    match text.0.len() {
        1 => (kind.into(), layout),
        _ => (SchemaDocument::Object(text.0), layout),
    }
}

fn fixed(source: &SchemaDocument, text: &mut Attributes) -> Result<Value, String> {
    let size = source
        .get("size")
        .and_then(|size| i32::try_from(size.to_value().as_u64()?).ok())
        .ok_or_else(|| format!("a fixed type needs a \"size\" from 0 to {}", i32::MAX))?;
    text.add("size", SchemaDocument::Literal(size.to_string()));
    Ok(logical::annotate(json!({"type": "fixed", "size": size}), source))
}

fn field_layout(position: usize, layout: Value) -> Value {
    let mut field = json!({"name": format!("f{position}")});
    field["type"] = layout;
    field
}

/// Copies a layout, but replaces the named types inside it with their names.
fn outline(layout: &Value) -> Value {
    match layout {
        Value::Object(entries) => {
            entries.iter().map(|(key, value)| (key.clone(), name_or_outline(value))).collect()
        }
        Value::Array(items) => items.iter().map(name_or_outline).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => layout.clone(),
    }
}

fn name_or_outline(layout: &Value) -> Value {
    let is_named = matches!(layout["type"].as_str(), Some("record" | "enum" | "fixed"));
    if is_named { layout["name"].clone() } else { outline(layout) }
}

fn strings<'a>(source: &'a SchemaDocument, key: &str) -> Result<Vec<&'a str>, String> {
    if let Some(SchemaDocument::Array(items)) = source.get(key)
        && let Some(strings) = items.iter().map(SchemaDocument::as_str).collect()
    {
        return Ok(strings);
    }
    Err(format!("\"{key}\" must be a list of strings"))
}

/// The shortest name that means `full_name` inside the namespace `enclosing`.
fn relative_name(full_name: &str, enclosing: &str) -> String {
    match split_name(full_name) {
        ("", name) if !enclosing.is_empty() => format!(".{name}"),
        (namespace, name) if namespace == enclosing && !PRIMITIVES.contains(&name) => name.into(),
        _ => full_name.to_owned(),
    }
}
