//! Shows the progress of a long step: a bar on a terminal, an occasional line elsewhere.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use net::task;
use tokio::task::JoinHandle;
use wording::importance::Verbosity;

/// The usual interval between lines of progress.
pub const LINE_PERIOD: Duration = Duration::from_secs(10);

/// The progress of one step.
#[derive(Debug)]
pub enum StepProgress {
    /// On a terminal.
    Bar(ProgressBar),
    /// In a file or a pipe.
    Lines {
        /// At least this long passes between two lines.
        period: Duration,
        /// When the last line was printed.
        last: Option<Instant>,
        /// Where lines go.
        print: fn(&str),
    },
}

impl StepProgress {
    /// `label` stands before the bar; lines go to `print`.
    pub fn new(label: &str, period: Duration, print: fn(&str)) -> StepProgress {
        if !std::io::stderr().is_terminal() {
            return StepProgress::Lines { period, last: None, print };
        }
        let template = format!("  {label} {{bar:20}} {{wide_msg}}");
        let style = ProgressStyle::with_template(&template).expect("labels hold no braces");
        StepProgress::Bar(ProgressBar::new(1).with_style(style))
    }

    /// Progress on standard error. Without a terminal, it is shown only if verbose.
    pub fn on_stderr(label: &str, period: Duration, verbosity: Verbosity) -> StepProgress {
        match verbosity {
            Verbosity::Normal => StepProgress::new(label, period, |_| {}),
            Verbosity::Verbose => StepProgress::new(label, period, |line| eprint!("{line}")),
        }
    }

    /// Shows that `done` of `total` is done. The last line is never left out.
    pub fn show(&mut self, done: i64, total: i64, text: &str) {
        let total = total.max(1);
        match self {
            StepProgress::Bar(bar) => {
                bar.set_length(u64::try_from(total).unwrap_or(1));
                bar.set_position(u64::try_from(done.min(total)).unwrap_or(0));
                bar.set_message(text.to_owned());
            }
            StepProgress::Lines { period, last, print } => {
                if done >= total || last.is_none_or(|last| last.elapsed() >= *period) {
                    *last = Some(Instant::now());
                    print(&format!("  {text}\n"));
                }
            }
        }
    }

    /// Leaves the bar as it is.
    pub fn finish(self) {
        if let StepProgress::Bar(bar) = self {
            bar.abandon();
            // A bar leaves the cursor at the end of its line.
            eprintln!();
        }
    }
}

/// A spinner that appears on a terminal after a second, and is erased when it is dropped.
pub struct Spinner {
    bar: ProgressBar,
    delay: JoinHandle<()>,
}

impl Spinner {
    pub fn start(label: &str) -> Spinner {
        let style = ProgressStyle::with_template("{spinner} {msg} ({elapsed})");
        let bar = ProgressBar::hidden()
            .with_style(style.expect("the template is valid"))
            .with_message(label.to_owned());
        let hidden = bar.clone();
        let delay = task::spawn(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            hidden.reset_elapsed();
            hidden.set_draw_target(ProgressDrawTarget::stderr());
            hidden.enable_steady_tick(Duration::from_millis(100));
        });
        Spinner { bar, delay }
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.delay.abort();
        self.bar.finish_and_clear();
    }
}

/// Shows a spinner on a terminal once `work` has taken a second.
pub async fn with_spinner<T>(label: &str, work: impl Future<Output = T>) -> T {
    let _spinner = Spinner::start(label);
    Box::pin(work).await
}
