//! Prints the demo: its steps, its commands, and the results of its checks.

use std::cell::Cell;

use anyhow::{Context, Result};
use terminal::style;
use tools::layout::fit;
use tools::{say, terminal_width};

/// Sets a command's output apart from the demo's own.
const MARGIN: &str = "  │ ";

/// How much is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The steps, the commands and the checks.
    Story,
    /// The story, and each command's output.
    Output,
}

/// Prints the lines, and counts the steps and the checks.
#[derive(Debug)]
pub struct Narrator {
    detail: Detail,
    steps: Cell<u8>,
    passed_checks: Cell<u8>,
}

impl Narrator {
    pub fn new(detail: Detail) -> Narrator {
        Narrator { detail, steps: Cell::new(0), passed_checks: Cell::new(0) }
    }

    /// Begins the next step of the story.
    pub fn step(&self, heading: &str) {
        let number = self.steps.get() + 1;
        self.steps.set(number);
        if number > 1 {
            say("\n");
        }
        let heading = fit(&format!("{number}. {heading}"), terminal_width());
        say(&format!("{}\n", style(heading.trim_end()).bold()));
    }

    /// Adds a sentence to the current step.
    pub fn explain(&self, sentence: &str) {
        say(&fit(&format!("  {sentence}"), terminal_width()));
    }

    /// Shows a command. It is never wrapped, so that it can be copied.
    pub fn command(&self, line: &str) {
        say(&format!("  $ {}\n", style(line).cyan()));
    }

    /// Shows what a command has printed, if that was asked for.
    pub fn output(&self, text: &str) {
        if self.detail == Detail::Story {
            return;
        }
        let width = terminal_width().map(|width| width.saturating_sub(MARGIN.chars().count()));
        for line in fit(text, width).lines() {
            say(&format!("{MARGIN}{line}\n"));
        }
    }

    /// Shows the claim that a check has confirmed, or returns the reason why it has failed.
    pub fn check(&self, claim: Result<String>) -> Result<()> {
        let claim = claim.context("a check has failed")?;
        self.passed_checks.set(self.passed_checks.get() + 1);
        say(&format!("  {} {claim}\n", style("✓").green()));
        Ok(())
    }

    /// Ends the story, and names the command to try next.
    pub fn conclude(&self, next_command: &str) {
        let passed = self.passed_checks.get();
        say(&format!("\n{} all {passed} checks. Next: {next_command}\n", style("PASSED").bold()));
    }
}
