//! Prints the demo: always its story, and with `--verbose` also the details.

use tools::layout::fit;
use tools::progress::with_spinner;
use tools::terminal_width;

/// Decides how much is printed.
#[derive(Clone, Copy, Debug)]
pub struct Narrator {
    pub is_verbose: bool,
}

impl Narrator {
    /// Begins a step of the story.
    pub fn step(self, number: u8, heading: &str) {
        let gap = if number > 1 { "\n" } else { "" };
        let heading = fit(&format!("{number}. {heading}"), terminal_width());
        tools::say(&format!("{gap}{}\n", terminal::style(heading.trim_end()).bold()));
    }

    /// Adds a line to the current step.
    pub fn say(self, line: &str) {
        tools::say(&fit(&format!("   {line}"), terminal_width()));
    }

    /// Adds a line only with `--verbose`.
    pub fn detail(self, line: &str) {
        if self.is_verbose {
            self.say(line);
        }
    }

    /// Shows a spinner during `work`, which may print details but no line of the story.
    pub async fn during<T>(self, label: &str, work: impl Future<Output = T>) -> T {
        let work = Box::pin(work);
        if self.is_verbose { work.await } else { with_spinner(label, work).await }
    }
}
