//! Fits a list on one screen, by choosing how much to say about each of its entries.

use tools::layout::fit;

/// The rows and columns that are assumed for a file or a pipe.
const USUAL_SIZE: (u16, u16) = (24, 80);
/// The rows for the cursor, and for the command line or the time that `--watch` shows.
const RESERVED_ROWS: usize = 2;

/// The free part of a screen.
#[derive(Clone, Copy)]
pub struct Screen {
    rows: usize,
    columns: usize,
}

/// Three texts for the same entry, from the briefest to the complete one.
pub type Versions = [String; 3];

impl Screen {
    /// The screen on standard output. A low terminal has to scroll, or it would show nothing.
    pub fn of_terminal() -> Screen {
        let (rows, columns) = terminal::Term::stdout().size_checked().unwrap_or(USUAL_SIZE);
        let rows = usize::from(rows.max(USUAL_SIZE.0));
        Screen { rows: rows - RESERVED_ROWS, columns: columns.into() }
    }

    /// The space that remains once `texts` are printed.
    pub fn without(self, texts: &[String]) -> Screen {
        Screen { rows: self.rows.saturating_sub(self.height(texts)), ..self }
    }

    pub fn holds(self, texts: &[String]) -> bool {
        self.height(texts) <= self.rows
    }

    /// Returns as many entries as possible, and uses the remaining rows for their details.
    pub fn abridge(self, entries: &[Versions]) -> Vec<String> {
        let mut shown: Vec<_> = entries.iter().map(|[briefest, ..]| briefest.clone()).collect();
        while !self.holds(&shown) {
            shown.pop();
        }
        for detail in [1, 2] {
            for (index, versions) in entries.iter().enumerate().take(shown.len()) {
                let briefer = std::mem::replace(&mut shown[index], versions[detail].clone());
                if !self.holds(&shown) {
                    shown[index] = briefer;
                }
            }
        }
        shown
    }

    /// A dialog wraps sentences between words, and leaves indented commands to the terminal.
    fn height(self, texts: &[String]) -> usize {
        texts
            .iter()
            .flat_map(|text| text.split('\n'))
            .map(|line| {
                if line.starts_with("  ") {
                    line.chars().count().div_ceil(self.columns)
                } else {
                    fit(line, Some(self.columns)).lines().count().max(1)
                }
            })
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_named_before_any_gets_details() {
        let entries = [["a", "a\n1", "a\n1\n2"], ["b", "b\n1", "b\n1\n2"]];
        let entries = entries.map(|versions| versions.map(str::to_owned));
        let shown = |rows| Screen { rows, columns: 80 }.abridge(&entries);
        assert_eq!(shown(1), ["a"]);
        assert_eq!(shown(3), ["a\n1", "b"]);
        assert_eq!(shown(4), ["a\n1", "b\n1"]);
        assert_eq!(shown(5), ["a\n1\n2", "b\n1"]);
    }
}
