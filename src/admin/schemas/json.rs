//! JSON Schema, from draft 4 to 2020-12. A schema that names no draft is taken for draft 7.

mod compatibility;
mod forms;
mod graph;
mod references;
mod rules;
#[cfg(test)]
mod tests;
mod validate;

use std::sync::OnceLock;

use serde_json::Value;

use self::graph::{ForeignKeywords, Graph};
use self::validate::Validator;
use crate::document::{SchemaDocument, shorten};
use crate::{Dependency, Error, Incompatibility, Policy};

pub(crate) struct JsonSchema {
    text: String,
    sorted_text: String,
    graph: Graph,
    /// The graph without the keywords of other drafts, if there are any. Some validators apply
    /// those and others do not, so a change must be compatible either way.
    draft_graph: Option<Box<Graph>>,
    /// Compiled on first use, so that a schema can be registered even if we cannot validate with
    /// it, as when a pattern uses look-ahead.
    validator: OnceLock<Result<Validator, Error>>,
}

impl JsonSchema {
    pub fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, Error> {
        let mut document = SchemaDocument::parse(text)?;
        let mut documents = vec![("", document.to_value())];
        for dependency in dependencies {
            let parsed = SchemaDocument::parse(&dependency.text)
                .map_err(|error| dependency.blame(&error))?;
            documents.push((&dependency.name, parsed.to_value()));
        }
        let graph = Graph::build(&documents, ForeignKeywords::Keep).map_err(Error::schema)?;
        let draft_graph =
            graph.has_foreign_keywords.then(|| Graph::build(&documents, ForeignKeywords::Skip));
        let draft_graph = draft_graph.transpose().map_err(Error::schema)?.map(Box::new);
        let text = document.to_string();
        document.sort_keys();
        Ok(Self {
            text,
            sorted_text: document.to_string(),
            graph,
            draft_graph,
            validator: OnceLock::new(),
        })
    }

    /// Refuses a pattern that Java cannot compile either, such as the glob `*.txt`. Other errors
    /// can be features that only Java has.
    pub fn check_new(&self) -> Result<(), Error> {
        use regex_syntax::ast::ErrorKind::{
            ClassUnclosed, GroupUnclosed, GroupUnopened, RepetitionMissing,
        };
        for pattern in self.graph.patterns() {
            let Err(error) = regex_syntax::ast::parse::Parser::new().parse(pattern) else {
                continue;
            };
            if matches!(
                error.kind(),
                ClassUnclosed | GroupUnclosed | GroupUnopened | RepetitionMissing
            ) {
                let pattern = shorten(pattern);
                let why = error.kind();
                return Err(Error::schema(format!(
                    "the pattern {pattern} is no regular expression: {why}"
                )));
            }
        }
        Ok(())
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The text with sorted keys. Karapace sorts the keys of what it stores, so a client would not
    /// find its schema among mirrored ones if their order mattered.
    pub fn identity(&self) -> &str {
        &self.sorted_text
    }

    pub fn normalized_text(&self) -> String {
        self.sorted_text.clone()
    }

    pub fn check_reads(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        let mut verdict = compatibility::check(&self.graph, &writer.graph, policy);
        if verdict.is_ok() && (self.draft_graph.is_some() || writer.draft_graph.is_some()) {
            let [reader, writer] = [self, writer]
                .map(|schema| schema.draft_graph.as_deref().unwrap_or(&schema.graph));
            verdict = compatibility::check(reader, writer, policy).map_err(|problem| {
                Incompatibility::CannotJudge(format!(
                    "if keywords of other drafts are ignored, {problem}"
                ))
            });
        }
        verdict.err().into_iter().collect()
    }

    pub fn encode(&self, value: &Value) -> Result<Vec<u8>, Error> {
        let validator = self.validator.get_or_init(|| {
            Validator::compile(&self.graph).map_err(|reason| {
                Error::schema(format!(
                    "Heliograph cannot check values against this schema, so write the record \
                     with a client instead: {reason}"
                ))
            })
        });
        let validator = validator.as_ref().map_err(Error::clone)?;
        validator.check(&self.graph, value).map_err(Error::InvalidValue)?;
        Ok(value.to_string().into_bytes())
    }
}
