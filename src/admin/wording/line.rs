//! A line of text with its role, so that a terminal and the console can each lay it out.

use std::fmt;

use mirror::problem::{Clusters, escape};
use operations::notice::Notice;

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

/// Lays notices out. Most take one line, and some are followed by a list.
pub fn lay_out(notices: &[Notice], clusters: Clusters) -> Vec<Line> {
    let mut lines = Vec::new();
    for notice in notices {
        let text = notice.text(clusters);
        if let Notice::DrainInterrupted { activities } | Notice::DrainTimedOut { activities } =
            notice
        {
            lines.push(Line::Plain(format!("{text} The drain was waiting for:")));
            lines.extend(activities.items.iter().map(|item| Line::Item(item.text(clusters))));
        } else if *notice == Notice::StartNeedsConsent {
            lines.push(Line::Plain(format!("{text} Your choices are:")));
            lines.extend(crate::start::ways_out(clusters).map(Line::Plain));
        } else {
            lines.push(if notice.is_warning() { Line::Warning(text) } else { Line::Plain(text) });
        }
    }
    lines
}

/// The notices as a terminal shows them.
pub fn printed(notices: &[Notice], clusters: Clusters) -> Vec<String> {
    texts(&lay_out(notices, clusters))
}

/// The lines as a terminal shows them.
pub fn texts(lines: &[Line]) -> Vec<String> {
    lines.iter().map(Line::to_string).collect()
}
