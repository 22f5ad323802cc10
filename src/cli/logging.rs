//! Sets up logging to standard error, quiet unless RUST_LOG says otherwise. This is the only place
//! where the command line sets a filter; operators can change it while nodes run.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use actors::runtime::log_levels::LogLevels;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

/// Set just before an immediate exit: an installed subscriber cannot be removed.
static SILENT: AtomicBool = AtomicBool::new(false);

/// Libraries that warn about what is normal here, such as an election or a union of one type.
const NOISY: [&str; 3] = ["openraft", "sled", "apache_avro"];

/// How log lines are written.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object on each line.
    Json,
}

/// Logs at `level` and above, or whatever RUST_LOG selects. Noisy libraries stay quiet unless it
/// names them.
pub fn start(level: &str, format: LogFormat) {
    let rust_log = std::env::var("RUST_LOG").unwrap_or_default();
    let directives = directives(&rust_log, level);
    // Each call site caches whether it is enabled, so a disabled one never calls the filter.
    let (filter, handle) = reload::Layer::new(EnvFilter::builder().parse_lossy(&directives));
    let filtered = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    let started = match format {
        LogFormat::Text => filtered.with(lines.with_ansi(io::stderr().is_terminal())).try_init(),
        LogFormat::Json => filtered.with(lines.json().flatten_event(true)).try_init(),
    };
    let apply = move |directives: &str| {
        if let Err(error) = handle.reload(EnvFilter::builder().parse_lossy(directives)) {
            eprintln!("heliograph: cannot change the log levels: {error}");
        }
    };
    match started {
        Ok(()) => LogLevels::new(&directives, apply).install(),
        Err(error) => eprintln!("heliograph: cannot set up logging: {error}"),
    }
}

/// Says so if this is a debug build, so that nobody judges Heliograph's speed by it.
pub fn warn_if_unoptimised(format: LogFormat) {
    const NOTICE: &str =
        "This build is unoptimised. For a fast one, run: cargo install --path . --locked";
    if cfg!(debug_assertions) {
        match format {
            LogFormat::Text => eprintln!("{NOTICE}"),
            LogFormat::Json => tracing::warn!("{NOTICE}"),
        }
    }
}

/// Drops all further log lines. Nodes still run during an immediate exit, while their directory is
/// removed, and their errors would only confuse.
pub fn silence() {
    SILENT.store(true, Ordering::Relaxed);
}

fn writer() -> Box<dyn Write> {
    if SILENT.load(Ordering::Relaxed) { Box::new(io::sink()) } else { Box::new(io::stderr()) }
}

fn directives(rust_log: &str, level: &str) -> String {
    let mut directives = if rust_log.is_empty() { level.to_owned() } else { rust_log.to_owned() };
    for library in NOISY {
        if !rust_log.contains(library) {
            let quiet = if matches!(rust_log, "" | "off" | "error") { "off" } else { "warn" };
            directives.push_str(&format!(",{library}={quiet}"));
        }
    }
    if rust_log.is_empty() {
        // Its spans would prefix every line with the number of an actor.
        directives.push_str(",ractor=error");
    }
    directives
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_stay_quiet_unless_they_are_named() {
        for (rust_log, level, expected) in [
            ("", "warn", "warn,openraft=off,sled=off,apache_avro=off,ractor=error"),
            ("error", "info", "error,openraft=off,sled=off,apache_avro=off"),
            ("info", "warn", "info,openraft=warn,sled=warn,apache_avro=warn"),
            ("warn,openraft=debug", "error", "warn,openraft=debug,sled=warn,apache_avro=warn"),
        ] {
            assert_eq!(directives(rust_log, level), expected);
        }
    }
}
