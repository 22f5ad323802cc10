//! The lines that the commands print, with the role by which the page lays each of them out.

use serde::Serialize;
use utoipa::ToSchema;
use wording::line::Line;

#[derive(Clone, Serialize, ToSchema)]
pub struct Paragraph {
    /// `plain`, `item` or `warning`.
    kind: &'static str,
    text: String,
}

impl From<String> for Paragraph {
    fn from(text: String) -> Paragraph {
        Paragraph { kind: "plain", text }
    }
}

pub fn paragraphs(lines: Vec<Line>) -> Vec<Paragraph> {
    lines
        .into_iter()
        .map(|line| match line {
            Line::Plain(text) => text.into(),
            Line::Item(text) => Paragraph { kind: "item", text },
            Line::Warning(text) => Paragraph { kind: "warning", text },
        })
        .collect()
}
