//! `--describe --watch`: shows mirroring progress at intervals until Ctrl-C. On a terminal the
//! table is redrawn in place; elsewhere each table is printed as a separate block.

mod rates;
mod view;

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::Result;
use operations::admin::MirrorAdmin;
use operations::description::Description;
use operations::selection::Filter;
use terminal::Term;
use wording::importance::Verbosity;
use wording::timestamp::utc;

use self::rates::Rates;
use self::view::Size;
use super::printout::{Printout, success};
use super::render;
use crate::interrupt::Interrupt;

/// Refresh interval.
const PERIOD: Duration = Duration::from_secs(2);

/// Shows one mirror, or all, until the process is interrupted. Lines of JSON if `json` is set.
pub(super) async fn run(
    admin: &MirrorAdmin,
    filter: Filter<'_>,
    json: bool,
    verbosity: Verbosity,
) -> Result<Printout> {
    let interrupt = Interrupt::listen(|| {})?;
    tokio::select! {
        outcome = watch(admin, filter, json, verbosity) => outcome?,
        () = interrupt.received() => {}
    }
    Ok(success(String::new()))
}

/// Returns when the output cannot be written, as after a closed pipe.
async fn watch(
    admin: &MirrorAdmin,
    filter: Filter<'_>,
    json: bool,
    verbosity: Verbosity,
) -> Result<()> {
    let mut screen = Screen { terminal: Term::buffered_stdout(), lines: 0, verbosity };
    let mut rates = Rates::default();
    let mut last = None::<Description>;
    let mut responded_at = Instant::now();
    loop {
        let next = tokio::time::Instant::now() + PERIOD;
        let problem = match filter.describe(admin).await {
            Ok((description, unmatched)) => {
                let unmatched = wording::outcome::unmatched_filters(&unmatched);
                anyhow::ensure!(last.is_some() || unmatched.is_empty(), unmatched.join(" "));
                responded_at = Instant::now();
                rates.add(Instant::now(), &description.rows);
                last = Some(description);
                None
            }
            Err(error) if last.is_none() || error.refusal_code().is_some() => {
                return Err(error.into());
            }
            Err(error) => {
                let age = responded_at.elapsed().as_secs();
                Some(format!("The cluster does not answer, so this is {age} s old: {error:#}"))
            }
        };
        let Some(description) = &last else { continue };
        let shown = match (json, problem) {
            (true, None) => screen.print(&render::json(&description.rows)?),
            // Old rows would look like new ones.
            (true, Some(problem)) => writeln!(std::io::stderr(), "{problem}"),
            (false, problem) => screen.show(description, &rates, problem),
        };
        if shown.is_err() {
            return Ok(());
        }
        tokio::time::sleep_until(next).await;
    }
}

/// Where the table is drawn.
struct Screen {
    terminal: Term,
    /// Lines of the last table, which the next one replaces.
    lines: usize,
    verbosity: Verbosity,
}

impl Screen {
    fn show(
        &mut self,
        description: &Description,
        rates: &Rates,
        problem: Option<String>,
    ) -> std::io::Result<()> {
        let size = self.terminal.size_checked().filter(|_| self.terminal.is_term());
        let size = size.map(|(rows, columns)| Size { rows: rows.into(), columns: columns.into() });
        let text = view::text(description, rates, problem, size, self.verbosity);
        if size.is_none() {
            return self.print(&format!("{}\n{text}\n", utc(crate::now().0)));
        }
        self.terminal.clear_last_lines(self.lines)?;
        self.lines = text.lines().count();
        self.print(&text)
    }

    fn print(&mut self, text: &str) -> std::io::Result<()> {
        self.terminal.write_all(text.as_bytes())?;
        self.terminal.flush()
    }
}
