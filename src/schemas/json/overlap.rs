//! Requires that a change lets no two alternatives of a `oneOf` accept the same value.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::compatibility::{Comparison, Verdict};
use super::graph::{Graph, Node, type_of};
use super::rules::{guarantees, limit};
use super::validate::STEP_BYTES;
use crate::Incompatibility;

impl<'a> Comparison<'a> {
    /// Objects are exempt: Confluent's registry lets a topic's `oneOf` gain a type of event, and
    /// such types seldom exclude each other formally.
    pub fn check_disjoint(&mut self, read: usize, written: usize, kind: &str) -> Verdict {
        let reader = self.reader;
        let mut members = Vec::from_iter(reader.nodes[read].members("oneOf"));
        members.retain(|member| reader.nodes[*member].types.contains(&kind));
        if kind == "object" || members.len() < 2 {
            return Ok(());
        }
        let writers = self.conjuncts(self.writer, written)?;
        let choice = writers.into_iter().find(|node| node.has("oneOf"));
        let mut earlier = Vec::from_iter(choice.into_iter().flat_map(|it| it.members("oneOf")));
        // The writer excludes whatever two of its own alternatives share.
        let (mut alternatives, mut changed) = (Vec::new(), Vec::new());
        for member in members {
            let nodes = self.conjuncts(reader, member)?;
            match self.position_of(member, &earlier)? {
                Some(position) => {
                    earlier.remove(position);
                    alternatives.push(nodes);
                }
                None => changed.push(nodes),
            }
        }
        for nodes in changed {
            for others in &alternatives {
                if !self.are_disjoint(&nodes, others, kind)? {
                    return Err(self.cannot_judge(&format!(
                        "the writer's {kind} may match two alternatives of the reader's oneOf, \
                         which then refuses it; use anyOf"
                    )));
                }
            }
            alternatives.push(nodes);
        }
        Ok(())
    }

    fn position_of(
        &mut self,
        read: usize,
        written: &[usize],
    ) -> Result<Option<usize>, Incompatibility> {
        for (position, written) in written.iter().enumerate() {
            if self.is_unchanged(read, *written)? {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// A node and all that it includes through `allOf` or `$ref`.
    fn conjuncts(
        &mut self,
        graph: &'a Graph,
        index: usize,
    ) -> Result<Vec<&'a Node>, Incompatibility> {
        let (mut pending, mut seen) = (vec![index], BTreeSet::new());
        while let Some(index) = pending.pop() {
            self.spend(1)?;
            if seen.insert(index) {
                pending.extend(graph.nodes[index].members("allOf"));
            }
        }
        Ok(seen.into_iter().map(|index| &graph.nodes[index]).collect())
    }

    fn are_disjoint(
        &mut self,
        left_nodes: &[&Node],
        right_nodes: &[&Node],
        kind: &str,
    ) -> Result<bool, Incompatibility> {
        for left in left_nodes {
            for right in right_nodes {
                self.spend(1 + (left.bytes + right.bytes) / STEP_BYTES)?;
                if list_different_values(left, right, kind)
                    || is_below(left, right, kind)
                    || is_below(right, left, kind)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn list_different_values(left: &Node, right: &Node, kind: &str) -> bool {
    let values = |node: &Node| {
        let listed = node.assertion("enum").as_array()?.iter();
        // As doubles, 1 and 1.0 are equal.
        let comparable = |value: &Value| value.as_f64().map_or_else(|| value.clone(), Value::from);
        Some(listed.filter(|it| type_of(it) == kind).map(comparable).collect::<HashSet<_>>())
    };
    values(left).zip(values(right)).is_some_and(|(left, right)| left.is_disjoint(&right))
}

/// True if every value of `low` is smaller or shorter than every value of `high`.
fn is_below(low: &Node, high: &Node, kind: &str) -> bool {
    let is_within =
        |upper, lower| limit(high, lower).is_some_and(|it| guarantees(low, upper, &it));
    let is_shorter = |most, least| {
        limit(low, most).zip(limit(high, least)).is_some_and(|(most, least)| most < least)
    };
    match kind {
        "integer" | "number" => {
            is_within("exclusiveMaximum", "minimum") || is_within("maximum", "exclusiveMinimum")
        }
        "string" => is_shorter("maxLength", "minLength"),
        "array" => is_shorter("maxItems", "minItems"),
        _ => false,
    }
}
