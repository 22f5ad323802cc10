//! Refuses the changes of form that Confluent's registry refuses, although they keep all values.
//!
//! That registry sees each subschema as a type, an `enum`, a `const` or a combination of these,
//! and compares only like with like. For example, an `enum` with a `type` is a combination, which
//! cannot follow a bare `enum`.

use std::collections::HashSet;

use serde_json::Value;

use super::compatibility::{SchemaComparison, SchemaVerdict};
use super::graph::{ANYTHING, Graph, NOTHING, SchemaNode};
use crate::document::shorten;

/// Sorting this many members counts as one step.
const MEMBERS_PER_STEP: usize = 16;
/// The keywords whose subschemas are compared if both versions have them, by type.
const PARTS: [(&str, &str); 6] = [
    ("object", "properties"),
    ("object", "additionalProperties"),
    ("object", "dependentSchemas"),
    ("array", "prefixItems"),
    ("array", "items"),
    ("array", "additionalItems"),
];

enum Form<'a> {
    /// The index of a subschema that has not been taken apart yet.
    Subschema(usize),
    Anything,
    Nothing,
    Type(&'a str, &'a SchemaNode),
    /// `enum`, `const`, `not` or `if`.
    Keyword(&'static str),
    /// `allOf`, `anyOf` or `oneOf`, with its members.
    Combination(&'static str, Vec<Form<'a>>),
}

impl<'a> Form<'a> {
    fn of(graph: &'a Graph, index: usize) -> Self {
        if index == NOTHING {
            return Self::Nothing;
        }
        let node = &graph.nodes[index];
        let mut forms = Vec::new();
        if node.has("enum") {
            forms.push(Self::Keyword(if node.is_const { "const" } else { "enum" }));
        }
        forms.extend(["not", "if"].into_iter().filter(|name| node.has(name)).map(Self::Keyword));
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let mut members: Vec<_> = node.members(keyword).collect();
            members
                .dedup_by(|one, other| are_equal_leaves(&graph.nodes[*one], &graph.nodes[*other]));
            match members.into_iter().map(Self::Subschema).collect::<Vec<_>>() {
                // A single member is usually the target of a `$ref`.
                members if members.len() <= usize::from(keyword == "allOf") => {
                    forms.extend(members);
                }
                members => forms.push(Self::Combination(keyword, members)),
            }
        }
        let typed = |kind| Self::Type(if kind == "integer" { "number" } else { kind }, node);
        if let Some(kinds) = node.assertion("type").as_array() {
            let members = kinds.iter().filter_map(Value::as_str).map(typed);
            forms.push(Self::Combination("anyOf", members.collect()));
        } else {
            forms.extend(node.assertion("type").as_str().or(node.implied_type).map(typed));
        }
        match forms.pop() {
            None => Self::Anything,
            Some(Self::Subschema(target)) if forms.is_empty() => Self::of(graph, target),
            Some(only) if forms.is_empty() => only,
            Some(last) => Self::Combination("allOf", forms.into_iter().chain([last]).collect()),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Subschema(_) => "a subschema".to_owned(),
            Self::Anything => "true".to_owned(),
            Self::Nothing => "false".to_owned(),
            Self::Type(name, _) | Self::Keyword(name) => (*name).to_owned(),
            Self::Combination(keyword, members) => {
                let members: Vec<_> = members.iter().take(4).map(Self::describe).collect();
                format!("{keyword}({})", members.join(", "))
            }
        }
    }
}

impl<'a> SchemaComparison<'a> {
    pub fn keeps_form(&mut self, read: usize, written: usize) -> SchemaVerdict {
        if let Some(verdict) = self.forms.get(&(read, written)) {
            return verdict.clone();
        }
        if self.is_unchanged(read, written)? {
            return Ok(());
        }
        // This ends recursive schemas.
        self.forms.insert((read, written), Ok(()));
        let verdict = self.follows(&Form::of(self.reader, read), &Form::of(self.writer, written));
        self.forms.insert((read, written), verdict.clone());
        verdict
    }

    fn follows(&mut self, read: &Form<'a>, written: &Form<'a>) -> SchemaVerdict {
        self.spend(1)?;
        self.depth += 1;
        let verdict = self.compare_forms(read, written);
        self.depth -= 1;
        verdict
    }

    fn compare_forms(&mut self, read: &Form<'a>, written: &Form<'a>) -> SchemaVerdict {
        let is_allowed = match (read, written) {
            (Form::Anything, _) | (_, Form::Nothing) => true,
            // The members of combinations must also be compatible in pairs.
            (Form::Subschema(read), Form::Subschema(written)) => {
                return self
                    .reads(*read, *written)
                    .and_then(|()| self.keeps_form(*read, *written));
            }
            (Form::Subschema(read), _) => {
                return self.follows(&Form::of(self.reader, *read), written);
            }
            (_, Form::Subschema(written)) => {
                return self.follows(read, &Form::of(self.writer, *written));
            }
            (Form::Type(kind, reader), Form::Type(other, writer)) if kind == other => {
                return self.parts(kind, reader, writer);
            }
            (Form::Keyword(keyword), Form::Keyword(other)) => keyword == other,
            (Form::Combination(new, readers), Form::Combination(old, writers)) => {
                let is_wider = new == old
                    || *new == "anyOf"
                    || (*new == "oneOf" && writers.len() == 1)
                    || (*old == "allOf" && readers.len() == 1);
                let needed = match (*new, *old) {
                    ("allOf", _) => readers.len(),
                    (_, "allOf") => readers.len().min(writers.len()),
                    _ => writers.len(),
                };
                if is_wider && self.count_pairs(readers, writers) < needed {
                    return Err(self.breaking(&format!(
                        "as in Confluent's registry, each member of the writer's {old} needs a \
                         counterpart of the same form in the reader's {new}"
                    )));
                }
                is_wider
            }
            (Form::Combination(keyword, members), _) => {
                *keyword != "allOf"
                    && members.iter().any(|member| self.follows(member, written).is_ok())
            }
            (_, Form::Combination(keyword, members)) => {
                (*keyword == "allOf" || members.len() == 1)
                    && members.iter().any(|member| self.follows(read, member).is_ok())
            }
            _ => false,
        };
        if is_allowed {
            return Ok(());
        }
        Err(self.breaking(&format!(
            "like Confluent's registry, this one does not let the form {} read the form {}, even \
             if all values stay valid; write the keywords as in the other version",
            read.describe(),
            written.describe()
        )))
    }

    /// How many of the writer's members can each be read by a member of their own.
    fn count_pairs(&mut self, readers: &[Form<'a>], writers: &[Form<'a>]) -> usize {
        let mut partners = vec![None; readers.len()];
        let paired = writers
            .iter()
            .filter(|written| self.pair(written, readers, &mut partners, &mut HashSet::new()));
        paired.count()
    }

    /// Finds a reader for `written`: a free one, or else one whose partner can move to another.
    fn pair<'f>(
        &mut self,
        written: &'f Form<'a>,
        readers: &[Form<'a>],
        partners: &mut [Option<&'f Form<'a>>],
        tried: &mut HashSet<usize>,
    ) -> bool {
        if self.spend(readers.len() / MEMBERS_PER_STEP).is_err() {
            return false;
        }
        let mut positions: Vec<_> = (0..readers.len()).collect();
        positions.sort_by_key(|position| partners[*position].is_some());
        self.depth += 1;
        let found = positions.into_iter().find(|&position| {
            self.follows(&readers[position], written).is_ok()
                && tried.insert(position)
                && partners[position]
                    .is_none_or(|other| self.pair(other, readers, partners, tried))
        });
        self.depth -= 1;
        found.inspect(|position| partners[*position] = Some(written)).is_some()
    }

    fn parts(&mut self, kind: &str, reader: &SchemaNode, writer: &SchemaNode) -> SchemaVerdict {
        for (_, keyword) in PARTS.into_iter().filter(|part| part.0 == kind) {
            for (position, read) in reader.children(keyword).iter().enumerate() {
                let written = match read.name.as_str() {
                    "" => writer.children(keyword).get(position).map(|child| child.index),
                    name => writer.named(keyword, name),
                };
                let Some(written) = written else { continue };
                // Whether an object may become closed depends on the policy.
                if keyword == "additionalProperties"
                    && (read.index == NOTHING || written == ANYTHING)
                {
                    continue;
                }
                self.path.push(shorten(if read.name.is_empty() { keyword } else { &read.name }));
                let verdict = self.keeps_form(read.index, written);
                self.path.pop();
                verdict?;
            }
        }
        Ok(())
    }
}

/// A repeated member of a combination counts once.
fn are_equal_leaves(first: &SchemaNode, second: &SchemaNode) -> bool {
    first.children.is_empty()
        && second.children.is_empty()
        && first.types == second.types
        && first.assertions == second.assertions
}
