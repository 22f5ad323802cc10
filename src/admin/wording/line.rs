//! A line of text with its role, so that a terminal and the console can each lay it out.

use std::fmt;

use mirror::problem::{Clusters, List, escape};
use operations::notice::Notice;

/// The most characters of an item with several rewinds, so that a terminal wraps none of them.
const REWINDS_WIDTH_MAX: usize = 78;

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
        } else if let Notice::OffsetsReused { rewinds } = notice {
            let heading = Notice::OffsetsReused { rewinds: List::complete([]) };
            lines.push(Line::Plain(heading.text(clusters)));
            lines.extend(rewind_items(&rewinds.items).into_iter().map(Line::Item));
        } else if *notice == Notice::StartNeedsConsent {
            lines.push(Line::Plain(format!("{text} Your choices are:")));
            lines.extend(crate::start::ways_out(clusters).map(Line::Plain));
        } else {
            lines.push(if notice.is_warning() { Line::Warning(text) } else { Line::Plain(text) });
        }
    }
    lines
}

/// An item for each topic, or several if it has many partitions.
fn rewind_items(rewinds: &[Notice]) -> Vec<String> {
    let by_topic = rewinds.chunk_by(|a, b| {
        matches!(
            (a, b),
            (Notice::PartitionRewind { topic: a, .. }, Notice::PartitionRewind { topic: b, .. })
                if a == b
        )
    });

    let mut all = Vec::new();
    for of_topic in by_topic {
        let mut items: Vec<String> = Vec::new();
        for rewind in of_topic.iter().map(Notice::to_string) {
            let next = format!(", {rewind}");
            match items.last_mut().filter(|item| item.len() + next.len() <= REWINDS_WIDTH_MAX) {
                Some(item) => item.push_str(&next),
                None => items.push(format!("rewind {rewind}")),
            }
        }
        all.extend(items);
    }
    all
}

/// The notices as a terminal shows them.
pub fn printed(notices: &[Notice], clusters: Clusters) -> Vec<String> {
    texts(&lay_out(notices, clusters))
}

/// The lines as a terminal shows them.
pub fn texts(lines: &[Line]) -> Vec<String> {
    lines.iter().map(Line::to_string).collect()
}
