//! A line of text with its role, so that a terminal and the console can each lay it out.

use std::fmt;

use mirror::problem::escape;

/// One paragraph. In a terminal, nothing in its text can begin another line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    Plain(String),
    /// An item of a list.
    Item(String),
    Warning(String),
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Plain(text) => f.write_str(&escape(text)),
            Line::Item(text) => write!(f, "- {}", escape(text)),
            Line::Warning(text) => write!(f, "Warning: {}", escape(text)),
        }
    }
}

/// The lines as a terminal shows them.
pub fn texts(lines: &[Line]) -> Vec<String> {
    lines.iter().map(Line::to_string).collect()
}
