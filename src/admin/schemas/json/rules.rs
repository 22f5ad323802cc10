//! The rule of compatibility for each keyword of JSON Schema.

use std::collections::{BTreeSet, HashSet};

use apache_avro::BigDecimal;
use serde_json::Value;

use super::compatibility::{SchemaComparison, SchemaVerdict};
use super::graph::{ANYTHING, NOTHING, SchemaNode, type_of};
use crate::document::{describe, shorten};
use crate::{Incompatibility, Policy};

impl SchemaComparison<'_> {
    /// Checks that the writer's own keywords imply the reader's, for values of one type.
    pub fn keywords(&mut self, read: usize, written: usize, kind: &'static str) -> SchemaVerdict {
        let (reader, writer) = self.visit(read, written)?;
        self.allowed_values(reader, writer, kind)?;
        match kind {
            "string" => {
                self.limits(reader, writer, &["minLength", "maxLength"])?;
                self.unchanged(reader, writer, &["pattern"])?;
            }
            "integer" | "number" => {
                let limits =
                    ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"];
                self.limits(reader, writer, &limits)?;
            }
            "array" => {
                self.limits(reader, writer, &["minItems", "maxItems", "uniqueItems"])?;
                self.items(reader, writer)?;
                self.unchanged(reader, writer, &["contains"])?;
                self.limits(reader, writer, &["minContains", "maxContains"])?;
            }
            "object" => {
                self.limits(reader, writer, &["minProperties", "maxProperties"])?;
                self.required(reader, writer)?;
                self.declared_properties(reader, writer)?;
                self.other_properties(reader, writer)?;
                self.dependencies(reader, writer)?;
                self.unchanged(reader, writer, &["propertyNames"])?;
            }
            _ => {}
        }
        if reader.has("not") {
            let excluded = writer.members("not").next().unwrap_or(NOTHING);
            if !self.is_read_by(reader.single("not"), excluded, kind) {
                return Err(self.no_rule("not"));
            }
        }
        // What these mean depends on every other keyword.
        for keyword in ["unevaluatedProperties", "unevaluatedItems"] {
            if reader.single(keyword) != ANYTHING && !self.is_unchanged(read, written)? {
                return Err(self.no_rule(keyword));
            }
        }
        self.unchanged(reader, writer, &["const"])?;
        self.unchanged(reader, writer, &["if", "then", "else"])
    }

    /// For keywords that may be removed, but for whose other changes we have no rule.
    fn unchanged(
        &mut self,
        reader: &SchemaNode,
        writer: &SchemaNode,
        group: &[&str],
    ) -> SchemaVerdict {
        for keyword in group.iter().filter(|keyword| reader.has(keyword)) {
            if !writer.has(keyword)
                || reader.assertion(keyword) != writer.assertion(keyword)
                || !self.is_unchanged(reader.single(keyword), writer.single(keyword))?
            {
                return Err(self.no_rule(keyword));
            }
        }
        Ok(())
    }

    fn no_rule(&self, keyword: &str) -> Incompatibility {
        self.cannot_judge(&format!(
            "it is unknown whether all of the writer's values satisfy the reader's \"{keyword}\""
        ))
    }

    fn allowed_values(
        &self,
        reader: &SchemaNode,
        writer: &SchemaNode,
        kind: &str,
    ) -> SchemaVerdict {
        let Some(allowed) = reader.assertion("enum").as_array().filter(|_| kind != "null") else {
            return Ok(());
        };
        let Some(values) = writer.assertion("enum").as_array() else {
            return Err(self.breaking("only the reader limits the value with enum or const"));
        };
        let allowed: HashSet<_> = allowed.iter().collect();
        match values.iter().find(|value| type_of(value) == kind && !allowed.contains(value)) {
            None => Ok(()),
            Some(value) => Err(self.breaking(&format!(
                "the writer allows {}, but the reader does not",
                describe(value)
            ))),
        }
    }

    fn limits(
        &self,
        reader: &SchemaNode,
        writer: &SchemaNode,
        keywords: &[&str],
    ) -> SchemaVerdict {
        for keyword in keywords {
            if let Some(limit) = limit(reader, keyword)
                && !guarantees(writer, keyword, &limit)
            {
                let limit = reader.assertions.get(*keyword).map_or(limit.to_string(), describe);
                return Err(self.breaking(&format!(
                    "the reader's \"{keyword}\": {limit} is stricter than the writer's schema"
                )));
            }
        }
        Ok(())
    }

    fn items(&mut self, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        let read_count = reader.children("prefixItems").len();
        let written_count = writer.children("prefixItems").len();
        // Confluent's registry and Karapace both refuse this, whatever the items are.
        if read_count > 0 && written_count == 0 && ![ANYTHING, NOTHING].contains(&writer.item(0)) {
            return Err(self.breaking("the reader has a tuple, but the writer has a list"));
        }
        for index in 0..read_count.max(written_count) {
            self.reads_part(&format!("[{index}]"), reader.item(index), writer.item(index))?;
        }
        self.reads_part("[]", reader.single("items"), writer.single("items"))
    }

    /// Whether the policy lets the reader restrict the properties that the writer leaves open.
    fn may_restrict(&self, writer: &SchemaNode) -> bool {
        self.policy == Policy::Lenient && writer.single("additionalProperties") == ANYTHING
    }

    /// As in Confluent's registry, a default makes up for a required property that is missing.
    fn required(&self, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        let present = names(writer.assertion("required"));
        for name in names(reader.assertion("required")).difference(&present) {
            let property = reader.named("properties", name).unwrap_or(ANYTHING);
            let is_exempt =
                self.may_restrict(writer) && writer.named("properties", name).is_none();
            if self.is_exact || !(is_exempt || self.reader.nodes[property].has_default) {
                return Err(self.breaking(&format!(
                    "the reader requires the property {} and has no default for it, but the \
                     writer may leave it out",
                    shorten(name)
                )));
            }
        }
        Ok(())
    }

    fn declared_properties(&mut self, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        let declared = reader.children("properties").iter().chain(writer.children("properties"));
        for name in declared.map(|child| &*child.name).collect::<BTreeSet<_>>() {
            self.spend(self.reader.property_steps(reader, name))?;
            self.spend(self.writer.property_steps(writer, name))?;
            let unknown = |reason: String| self.cannot_judge(&reason);
            let demands = self.reader.property_schemas(reader, name).map_err(unknown)?;
            let promises = self.writer.property_schemas(writer, name).map_err(unknown)?;
            let is_open = promises == [ANYTHING] && writer.named("properties", name).is_none();
            if is_open && self.may_restrict(writer) {
                continue;
            }
            for read in demands {
                let mut verdict = self.reads_part(name, read, promises[0]);
                for written in &promises[1..] {
                    verdict = verdict.or_else(|_| self.reads_part(name, read, *written));
                }
                if verdict.is_err() && is_open {
                    return Err(self.breaking(&format!(
                        "only the reader declares the property {}, and the writer may give it \
                         any value, because it lacks \"additionalProperties\": false",
                        shorten(name)
                    )));
                }
                verdict?;
            }
        }
        Ok(())
    }

    /// Compares the properties that neither schema declares by name.
    fn other_properties(&mut self, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        const PATTERNS: &str = "patternProperties";
        let read_rest = reader.single("additionalProperties");
        let written_rest = writer.single("additionalProperties");
        let is_closed_leniently = self.policy == Policy::Lenient && read_rest == NOTHING;
        let written_rest =
            if is_closed_leniently || self.may_restrict(writer) { NOTHING } else { written_rest };
        if read_rest == NOTHING && written_rest != NOTHING {
            return Err(
                self.breaking("the writer allows additional properties, but the reader does not")
            );
        }
        self.reads_part("*", read_rest, written_rest)?;
        for pattern in reader.children(PATTERNS) {
            if let Some(written) = writer.named(PATTERNS, &pattern.name) {
                self.reads_part(&pattern.name, pattern.index, written)?;
                continue;
            }
            // The new pattern might overlap with any of the writer's.
            for written in writer.members(PATTERNS).chain([written_rest]) {
                self.spend(1)?;
                self.reads_part("*", pattern.index, written)
                    .map_err(|_| self.no_rule(PATTERNS))?;
            }
        }
        for pattern in writer.children(PATTERNS) {
            if reader.named(PATTERNS, &pattern.name).is_none() {
                self.reads_part("*", read_rest, pattern.index)
                    .map_err(|_| self.no_rule("additionalProperties"))?;
            }
        }
        Ok(())
    }

    fn dependencies(&mut self, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        let lists = reader.assertion("dependentRequired").as_object();
        for (name, required) in lists.into_iter().flatten() {
            let present = names(&writer.assertion("dependentRequired")[name]);
            if let Some(missing) = names(required).difference(&present).next() {
                return Err(self.breaking(&format!(
                    "only the reader makes the property {} depend on {}",
                    shorten(name),
                    shorten(missing)
                )));
            }
        }
        for child in reader.children("dependentSchemas") {
            let written = writer.named("dependentSchemas", &child.name);
            self.reads_type(child.index, written.unwrap_or(ANYTHING), "object")?;
        }
        Ok(())
    }
}

/// A keyword's exact number, with 1 for `true`, or nothing if the keyword restricts nothing.
fn limit(node: &SchemaNode, keyword: &str) -> Option<BigDecimal> {
    match (keyword, node.assertion(keyword)) {
        ("minLength" | "minItems" | "minProperties", value) if value == 0 => None,
        (_, Value::Number(number)) => number.to_string().parse().ok(),
        ("uniqueItems", Value::Bool(true)) => Some(1.into()),
        ("minContains", _) if node.has("contains") => Some(1.into()),
        _ => None,
    }
}

/// True if the writer's values stay within a limit of the reader.
fn guarantees(writer: &SchemaNode, keyword: &str, wanted: &BigDecimal) -> bool {
    let is = |keyword, relation: fn(&BigDecimal, &BigDecimal) -> bool| {
        limit(writer, keyword).is_some_and(|given| relation(&given, wanted))
    };
    match keyword {
        "minimum" => is(keyword, PartialOrd::ge) || is("exclusiveMinimum", PartialOrd::ge),
        "maximum" => is(keyword, PartialOrd::le) || is("exclusiveMaximum", PartialOrd::le),
        "exclusiveMinimum" => is(keyword, PartialOrd::ge) || is("minimum", PartialOrd::gt),
        "exclusiveMaximum" => is(keyword, PartialOrd::le) || is("maximum", PartialOrd::lt),
        // The metaschema has refused a divisor of zero.
        "multipleOf" => is(keyword, |given, wanted| given % wanted == BigDecimal::default()),
        _ if keyword.starts_with("max") => is(keyword, PartialOrd::le),
        _ => is(keyword, PartialOrd::ge),
    }
}

fn names(list: &Value) -> BTreeSet<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}
