//! Decides whether one JSON schema accepts every value that another one accepts.
//!
//! Each type of value is considered separately. This file takes combinations of schemas apart, and
//! `rules` compares their keywords. Like Confluent's registry, it assumes that the alternatives of
//! a `oneOf` do not overlap. Finally, `forms` refuses what only that registry objects to.

use std::collections::{HashMap, HashSet};
use std::{mem, ptr};

use super::graph::{ANYTHING, Graph, IN_PLACE, NOTHING, SchemaNode};
use super::validate::STEP_BYTES;
use crate::document::shorten;
use crate::{Incompatibility, Policy};

/// Fits a stack of 2 MB in a debug build.
const MAX_DEPTH: usize = 200;
const MAX_STEPS: usize = 500_000;

pub(super) type SchemaVerdict = Result<(), Incompatibility>;
/// A reader's node, a writer's node, a type of value, and whether the comparison is exact.
type Question = (*const SchemaNode, *const SchemaNode, &'static str, bool);

pub(super) struct SchemaComparison<'a> {
    pub reader: &'a Graph,
    pub writer: &'a Graph,
    pub policy: Policy,
    /// Set where a match makes a value invalid, so that defaults must not make up for anything.
    pub is_exact: bool,
    /// A question counts as answered with yes while it is open, which ends recursive schemas.
    assumed: HashSet<Question>,
    /// The assumptions in order. If one proves wrong, the later ones may have depended on it.
    trail: Vec<Question>,
    refuted: HashMap<Question, Incompatibility>,
    /// The verdicts on the forms of a reader's and a writer's node.
    pub forms: HashMap<(usize, usize), SchemaVerdict>,
    pub path: Vec<String>,
    pub depth: usize,
    steps: usize,
}

/// One of the conditions that a reader's node imposes.
#[derive(Clone, Copy)]
enum Condition {
    Keywords,
    /// Holds `anyOf` or `oneOf`.
    Choice(&'static str),
}

pub(super) fn check(reader: &Graph, writer: &Graph, policy: Policy) -> SchemaVerdict {
    let mut comparison = SchemaComparison {
        reader,
        writer,
        policy,
        is_exact: false,
        assumed: HashSet::new(),
        trail: Vec::new(),
        refuted: HashMap::new(),
        forms: HashMap::new(),
        path: Vec::new(),
        depth: 0,
        steps: 0,
    };
    let verdict = comparison.reads(reader.root, writer.root);
    comparison.spend(0).and(verdict)?;
    comparison.steps = 0;
    let verdict = comparison.keeps_form(reader.root, writer.root);
    comparison.spend(0).and(verdict)
}

impl<'a> SchemaComparison<'a> {
    pub fn reads(&mut self, read: usize, written: usize) -> SchemaVerdict {
        if read == ANYTHING || written == NOTHING || self.is_unchanged(read, written)? {
            return Ok(());
        }
        let writer = &self.writer.nodes[written];
        let is_plain = !writer.has("enum") && !IN_PLACE.iter().any(|keyword| writer.has(keyword));
        for kind in &writer.types {
            let family = if *kind == "integer" { "number" } else { kind };
            // A reader may declare the type that the writer only implies.
            let is_unintended =
                is_plain && writer.implied_type.is_some_and(|implied| implied != family);
            if !is_unintended || self.reader.nodes[read].types.contains(kind) {
                self.reads_type(read, written, kind)?;
            }
        }
        Ok(())
    }

    /// Compares the subschemas for a property or an item.
    pub fn reads_part(&mut self, name: &str, read: usize, written: usize) -> SchemaVerdict {
        self.path.push(shorten(name));
        let verdict = self.reads(read, written);
        self.path.pop();
        verdict
    }

    /// Compares in the other direction, as `not` requires.
    pub fn is_read_by(&mut self, read: usize, written: usize, kind: &'static str) -> bool {
        mem::swap(&mut self.reader, &mut self.writer);
        let was_exact = mem::replace(&mut self.is_exact, true);
        let is_read = self.reads_type(written, read, kind).is_ok();
        self.is_exact = was_exact;
        mem::swap(&mut self.reader, &mut self.writer);
        is_read
    }

    pub fn reads_type(
        &mut self,
        read: usize,
        written: usize,
        kind: &'static str,
    ) -> SchemaVerdict {
        self.spend(1)?;
        let reader = &self.reader.nodes[read];
        let writer = &self.writer.nodes[written];
        if !writer.types.contains(&kind) {
            return Ok(());
        }
        if !reader.types.contains(&kind) {
            return Err(self.breaking(&match read {
                NOTHING => "the writer may have a value here, but the reader allows none".into(),
                _ => format!("the writer allows the type {kind}, but the reader does not"),
            }));
        }
        let question = (ptr::from_ref(reader), ptr::from_ref(writer), kind, self.is_exact);
        if let Some(problem) = self.refuted.get(&question) {
            return Err(problem.clone());
        }
        if !self.assumed.insert(question) {
            return Ok(());
        }
        let mark = self.trail.len();
        self.trail.push(question);
        self.depth += 1;
        let verdict = self.meets_all(read, written, kind);
        self.depth -= 1;
        if let Err(problem) = &verdict {
            for doubtful in self.trail.drain(mark..) {
                self.assumed.remove(&doubtful);
            }
            self.spend(problem.to_string().len() / STEP_BYTES)?;
            self.refuted.insert(question, problem.clone());
        }
        verdict
    }

    fn meets_all(&mut self, read: usize, written: usize, kind: &'static str) -> SchemaVerdict {
        let reader = &self.reader.nodes[read];
        self.meets(Condition::Keywords, read, written, kind)?;
        for member in reader.members("allOf") {
            self.reads_type(member, written, kind)?;
        }
        for keyword in ["anyOf", "oneOf"] {
            if reader.has(keyword) {
                self.meets(Condition::Choice(keyword), read, written, kind)?;
            }
        }
        Ok(())
    }

    /// A writer meets a condition by itself, through one member of its `allOf`, or through all
    /// alternatives of a choice.
    fn meets(
        &mut self,
        condition: Condition,
        read: usize,
        written: usize,
        kind: &'static str,
    ) -> SchemaVerdict {
        self.spend(1)?;
        let writer = &self.writer.nodes[written];
        if !writer.types.contains(&kind) {
            return Ok(());
        }
        self.depth += 1;
        let mut verdict = match condition {
            Condition::Keywords => self.keywords(read, written, kind),
            Condition::Choice(keyword) => self.one_alternative(keyword, read, written, kind),
        };
        // If the writer only combines other schemas, their problems say more than its own.
        let own_problem = verdict.clone().err().filter(|_| writer.has("properties"));
        for member in writer.members("allOf") {
            verdict = verdict.or_else(|_| self.meets(condition, read, member, kind));
        }
        for keyword in ["anyOf", "oneOf"] {
            if verdict.is_err() && writer.has(keyword) {
                let mut members = writer.members(keyword);
                verdict = members.try_for_each(|member| self.meets(condition, read, member, kind));
            }
        }
        self.depth -= 1;
        verdict.map_err(|problem| own_problem.unwrap_or(problem))
    }

    fn one_alternative(
        &mut self,
        keyword: &str,
        read: usize,
        written: usize,
        kind: &'static str,
    ) -> SchemaVerdict {
        let mut problems = Vec::new();
        for member in self.reader.nodes[read].members(keyword) {
            self.spend(1)?;
            if self.reader.nodes[member].types.contains(&kind) {
                match self.reads_type(member, written, kind) {
                    Ok(()) => return Ok(()),
                    Err(problem) => problems.push(problem),
                }
            }
        }
        Err(match problems.as_slice() {
            [problem] => problem.clone(),
            _ => self.breaking(&format!(
                "no alternative of the reader's {keyword} can read the writer's {kind}"
            )),
        })
    }

    /// True if two subschemas, and all that they refer to, differ at most in annotations.
    pub fn is_unchanged(&mut self, read: usize, written: usize) -> Result<bool, Incompatibility> {
        let mut pending = vec![(read, written)];
        let mut seen = HashSet::new();
        while let Some((read, written)) = pending.pop() {
            if !seen.insert((read, written)) {
                continue;
            }
            let (reader, writer) = self.visit(read, written)?;
            if reader.types != writer.types
                || reader.is_const != writer.is_const
                || reader.assertions != writer.assertions
                || !reader.children.keys().eq(writer.children.keys())
            {
                return Ok(false);
            }
            for (ours, theirs) in reader.children.values().zip(writer.children.values()) {
                let pairs = || ours.iter().zip(theirs);
                if ours.len() != theirs.len() || pairs().any(|pair| pair.0.name != pair.1.name) {
                    return Ok(false);
                }
                pending.extend(pairs().map(|pair| (pair.0.index, pair.1.index)));
            }
        }
        Ok(true)
    }

    /// Looks up two nodes, and accounts for the work of comparing them.
    pub fn visit(
        &mut self,
        read: usize,
        written: usize,
    ) -> Result<(&'a SchemaNode, &'a SchemaNode), Incompatibility> {
        let reader = &self.reader.nodes[read];
        let writer = &self.writer.nodes[written];
        self.spend(1 + (reader.bytes + writer.bytes) / STEP_BYTES)?;
        Ok((reader, writer))
    }

    /// Once this has failed, it always fails.
    pub fn spend(&mut self, steps: usize) -> SchemaVerdict {
        self.steps += if self.depth > MAX_DEPTH { MAX_STEPS } else { steps };
        if self.steps >= MAX_STEPS {
            return Err(Incompatibility::too_complex());
        }
        Ok(())
    }

    pub fn breaking(&self, problem: &str) -> Incompatibility {
        Incompatibility::Breaking(self.locate(problem))
    }

    pub fn cannot_judge(&self, reason: &str) -> Incompatibility {
        Incompatibility::CannotJudge(self.locate(reason))
    }

    fn locate(&self, problem: &str) -> String {
        if self.path.is_empty() {
            return problem.to_owned();
        }
        format!("field {}: {problem}", self.path.join(".").replace(".[", "["))
    }
}
