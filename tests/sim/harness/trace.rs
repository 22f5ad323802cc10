//! The events of a run in order: those of our crates and the notes of a test, with the virtual
//! time, and a mark wherever openraft acted. Its hash shows whether two runs were the same. It
//! holds nothing that differs between runs of one seed: no thread, no span, no actor id. It names
//! an event's crate but not its module, so that moving code leaves the hash as it is.

use std::fmt::{Debug, Write as _};
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The crates whose events are traced. Those of others contain instants of the machine's clock.
const CRATES: [&str; 6] = ["actors", "raft", "storage", "net", "coordinator", "mirror"];

/// The events of this crate are hashed without their text, which contains instants. So two runs
/// can diverge inside it without a difference in our own lines.
const WITHOUT_TEXT: &str = "openraft";

/// Lines kept to show after a failed run.
const KEPT_LINES_MAX: usize = 2_000_000;

/// Number of lines at one moment after which virtual time counts as stuck.
const LINES_OF_A_MOMENT_MAX: usize = 100_000;

/// A growing trace. Clones share it.
#[derive(Clone, Default)]
pub struct Trace {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    started: Option<Instant>,
    hasher: DefaultHasher,
    lines: Vec<String>,
    /// The hash after each line.
    hashes: Vec<u64>,
    /// The moment of the last line, and the number of lines at it.
    moment: (Duration, usize),
    over: bool,
}

impl Trace {
    /// Starts the clock.
    pub fn start(&self) {
        self.state.lock().unwrap().started = Some(Instant::now());
    }

    /// Ignores all later events: the runtime drops what is left in an arbitrary order.
    pub fn end(&self) {
        self.state.lock().unwrap().over = true;
    }

    /// Adds a line.
    pub fn note(&self, text: &str) {
        let mut state = self.state.lock().unwrap();
        let Some(started) = state.started.filter(|_| !state.over) else {
            return;
        };
        let elapsed = started.elapsed();
        let line = format!("{:>9.3} {text}", elapsed.as_secs_f64());
        state.count(elapsed);
        // With constant keys, equal lines give equal hashes in every process of one build.
        state.hasher.write(line.as_bytes());
        state.hasher.write_u8(b'\n');
        if state.lines.len() < KEPT_LINES_MAX {
            state.lines.push(line);
            let hash = state.hasher.finish();
            state.hashes.push(hash);
        }
    }

    /// Hashes an event without its text.
    fn note_without_text(&self, target: &str) {
        let mut state = self.state.lock().unwrap();
        if let Some(started) = state.started.filter(|_| !state.over) {
            state.hasher.write_u128(started.elapsed().as_nanos());
            state.hasher.write(target.as_bytes());
        }
    }

    /// The hash of all lines.
    pub fn hash(&self) -> u64 {
        self.state.lock().unwrap().hasher.finish()
    }

    /// The number of lines.
    pub fn len(&self) -> usize {
        self.state.lock().unwrap().lines.len()
    }

    /// The last lines, for a failed run.
    pub fn tail(&self, lines: usize) -> String {
        let state = self.state.lock().unwrap();
        state.lines[state.lines.len().saturating_sub(lines)..].join("\n")
    }

    /// Where two traces diverge, with a few lines before; `None` if they are equal.
    pub fn difference(&self, other: &Trace) -> Option<String> {
        if self.hash() == other.hash() {
            return None;
        }
        let one = self.state.lock().unwrap();
        let two = other.state.lock().unwrap();
        let hashes = one.hashes.iter().zip(&two.hashes);
        let at = hashes.take_while(|(one, two)| one == two).count();
        let around = |lines: &[String]| {
            lines[at.saturating_sub(8).min(lines.len())..(at + 4).min(lines.len())].join("\n")
        };
        let one = around(&one.lines);
        let two = around(&two.lines);
        Some(format!("line {at}, or in {WITHOUT_TEXT} before it:\n{one}\n--- but ---\n{two}"))
    }
}

impl State {
    /// Ends the process when virtual time is stuck, because no test would end by itself.
    fn count(&mut self, elapsed: Duration) {
        if self.moment.0 == elapsed {
            self.moment.1 += 1;
        } else {
            self.moment = (elapsed, 0);
        }
        if self.moment.1 > LINES_OF_A_MOMENT_MAX {
            let lines = &self.lines[self.lines.len().saturating_sub(40)..];
            eprintln!("virtual time is stuck at {elapsed:?}:\n{}", lines.join("\n"));
            std::process::exit(101);
        }
    }
}

impl<S: Subscriber> Layer<S> for Trace {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let metadata = event.metadata();
        let name = metadata.target().split("::").next().unwrap_or_default();
        if name == WITHOUT_TEXT {
            return self.note_without_text(metadata.target());
        }
        if !CRATES.contains(&name) || *metadata.level() > Level::DEBUG {
            return;
        }
        let mut line = Line(format!("{} {name}:", metadata.level()));
        event.record(&mut line);
        self.note(&line.0);
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, " {}={value:?}", field.name()).unwrap();
    }
}
