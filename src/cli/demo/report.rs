//! Formats the demo's report: the measurements, and whether each guarantee held.

use std::io::IsTerminal;
use std::time::Duration;

use comfy_table::{Attribute, Cell, Color, ContentArrangement, Table, presets};
use wording::text::thousands;

use super::checks::{Check, Outcome};
use super::findings::Missing;
use super::segments::Equal;

/// What was measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Records the source acknowledged.
    pub acknowledged: u64,
    /// Largest lag under the steady load, in records.
    pub lag_max: i64,
    /// What the standby does not have.
    pub missing: Missing,
    /// What was compared with the source.
    pub equal: Equal,
    /// From the start of the failover command to a write on every partition.
    pub writable_after: Duration,
    /// How long the running producer and consumer stood still once the source was lost.
    pub pauses: (Duration, Duration),
}

impl Figures {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let Missing { before_the_loss, after_the_loss } = self.missing;
        let (batches, compared) = (thousands(self.equal.batches), thousands(self.equal.bytes));
        vec![
            ("acknowledged by Kafka", format!("{} records", thousands(self.acknowledged))),
            ("largest lag under steady load", format!("{} records", thousands(self.lag_max))),
            ("lag when Kafka was lost", format!("{} records", thousands(before_the_loss))),
            ("written to Kafka after that", format!("{} records", thousands(after_the_loss))),
            ("compared after the failover", format!("{batches} batches, {compared} bytes")),
            ("from the command to writable topics", millis(self.writable_after)),
            ("pause of the running producer", millis(self.pauses.0)),
            ("pause of the running consumer", millis(self.pauses.1)),
        ]
    }
}

/// Both tables, with a newline at the end.
pub fn text(figures: &Figures, checks: &[Check]) -> String {
    let mut measured = table();
    for (what, value) in figures.rows() {
        measured.add_row([Cell::new(what).add_attribute(Attribute::Bold), Cell::new(value)]);
    }
    let colours = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let mut promised = table();
    for check in checks {
        let (verdict, colour, found) = match &check.outcome {
            Outcome::Kept(found) => ("kept", Color::Green, found),
            Outcome::Broken(why) => ("BROKEN", Color::Red, why),
            Outcome::NotChecked(why) => ("NOT CHECKED", Color::Yellow, why),
        };
        let verdict = Cell::new(verdict);
        let verdict = if colours { verdict.fg(colour) } else { verdict };
        promised.add_row([verdict, Cell::new(check.promise), Cell::new(found)]);
    }
    format!("\n{measured}\n\n{promised}\n")
}

fn table() -> Table {
    let mut table = Table::new();
    table.load_preset(presets::UTF8_BORDERS_ONLY);
    // Cells wrap to the terminal's width, or to the usual one in a file.
    table.set_width(tools::terminal_width().and_then(|it| it.try_into().ok()).unwrap_or(80));
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table
}

fn millis(span: Duration) -> String {
    let micros = span.as_micros();
    format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        assert_eq!(millis(Duration::from_micros(12_345)), "12.3 ms");
    }

    #[test]
    fn report_shows_broken_and_unchecked_promises() {
        let checks = [
            Check { promise: "one", outcome: Outcome::Kept("as it should".to_owned()) },
            Check { promise: "two", outcome: Outcome::Broken("a record is missing".to_owned()) },
            Check { promise: "three", outcome: Outcome::NotChecked("it is gone".to_owned()) },
        ];
        let text = text(&Figures::default(), &checks);
        assert!(text.contains("BROKEN") && text.contains("a record is missing"), "{text}");
        assert!(text.contains("NOT CHECKED") && text.contains("it is gone"), "{text}");
    }
}
