//! Words the demo's results. The story and the tables take their numbers from the same
//! [`Figures`], so that they agree.

use std::io::IsTerminal;
use std::time::Duration;

use comfy_table::{Attribute, Cell, Color, ContentArrangement, Table, presets};
use wording::text::thousands;

use super::checks::{Check, Outcome, Verdict};
use super::findings::Missing;
use super::segments::Equal;

/// What was measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Orders that the source acknowledged. These are the records of the load.
    pub acknowledged: u64,
    /// Orders that the standby acknowledged after the failover.
    pub written_to_standby: u64,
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
            ("acknowledged by Kafka", format!("{} orders", thousands(self.acknowledged))),
            ("largest lag under steady load", format!("{} orders", thousands(self.lag_max))),
            ("lag when Kafka was lost", format!("{} orders", thousands(before_the_loss))),
            ("written to Kafka after that", format!("{} orders", thousands(after_the_loss))),
            ("compared after the failover", format!("{batches} batches, {compared} bytes")),
            ("from the command to writable topics", millis(self.writable_after)),
            ("pause of the running producer", millis(self.pauses.0)),
            ("pause of the running consumer", millis(self.pauses.1)),
        ]
    }
}

/// The lines about a failover whose checks have passed.
pub fn after_failover(figures: &Figures) -> [String; 3] {
    let missing = figures.missing.before_the_loss + figures.missing.after_the_loss;
    let copied = thousands(figures.acknowledged - missing);
    let pause = thousands(figures.pauses.0.max(figures.pauses.1).as_millis());
    [
        match missing {
            0 => {
                format!("It has all {copied} orders. In another run, it may lack the newest ones.")
            }
            _ => format!(
                "It has {copied} orders. The newest {} were not copied yet.",
                thousands(missing)
            ),
        },
        format!("It is now writable, and accepts {} new orders.", figures.written_to_standby),
        format!("The application carries on after a pause of {pause} ms, without a restart."),
    ]
}

/// The lines about a failback whose checks have passed, and which has `moved` so many orders.
pub fn after_failback(figures: &Figures, moved: usize) -> [String; 3] {
    let (own, new) = (figures.acknowledged, figures.written_to_standby);
    let (all, own) = (thousands(own + new), thousands(own));
    [
        format!("Kafka has all {all} orders: its own {own}, and the {new} new ones."),
        match moved {
            0 => "The new orders have kept their offsets. A failback may change them.".to_owned(),
            _ => format!(
                "{moved} got new offsets, as Kafka had used the old ones before it crashed."
            ),
        },
        "The standby is a read-only copy again, ready for the next outage.".to_owned(),
    ]
}

/// The verdict and the command to try next, after an empty line. `program` is this binary's name.
pub fn conclusion(checks: &[Check], program: &str) -> String {
    let total = checks.len();
    let passed = checks.iter().filter(|check| matches!(check.outcome, Outcome::Kept(_))).count();
    match Verdict::of(checks) {
        Verdict::Kept => format!(
            "\nPASSED all {total} checks (--verbose lists them): no acknowledged order was lost.\n\
             Next, start a cluster for your own application: {program} dev\n"
        ),
        Verdict::Broken | Verdict::NotChecked => {
            format!("\nFAILED: only {passed} of {total} checks have passed.\n")
        }
    }
}

/// The measurements and the checks, with a newline at the end.
pub fn tables(figures: &Figures, checks: &[Check]) -> String {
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
        let text = tables(&Figures::default(), &checks);
        assert!(text.contains("BROKEN") && text.contains("a record is missing"), "{text}");
        assert!(text.contains("NOT CHECKED") && text.contains("it is gone"), "{text}");
        assert_eq!(conclusion(&checks, "h"), "\nFAILED: only 1 of 3 checks have passed.\n");
    }

    #[test]
    fn orders_of_the_story_add_up() {
        let missing = Missing { before_the_loss: 128, after_the_loss: 64 };
        let figures =
            Figures { acknowledged: 9_600, written_to_standby: 6, missing, ..Figures::default() };
        assert_eq!(
            after_failover(&figures)[0],
            "It has 9,408 orders. The newest 192 were not copied yet."
        );
        assert_eq!(
            after_failback(&figures, 0)[0],
            "Kafka has all 9,606 orders: its own 9,600, and the 6 new ones."
        );
    }
}
