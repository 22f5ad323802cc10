//! `heliograph demo`: creates a standby, loses its source, fails over and fails back, all with the
//! commands of `heliograph standby`. It checks every guarantee along the way.

mod application;
mod checks;
mod consumer;
mod failback;
mod failover;
mod findings;
mod kills;
mod load;
mod narrator;
mod operator;
mod playground;
mod report;
mod segments;
mod stage;
mod story;
mod watch;

use std::hash::{BuildHasher, RandomState};

use anyhow::{Context, Result, bail};
use client::topic;
use embedded::directory::{self, DataDirectory};
use tools::interrupt::Interrupt;

use self::checks::Verdict;
use self::narrator::Narrator;
use self::operator::Operator;
use self::stage::Stage;
use self::story::Story;
use crate::logging;

const EXAMPLES: &str = "\
Examples:
  heliograph demo
  heliograph demo --verbose
  heliograph demo --console
  heliograph demo --source localhost:9092

The demo runs the commands create, status, failover and failback of `heliograph
standby`, and checks the data itself. A producer and a consumer follow the
failover through the standby's bootstrap port. Your own standbys are not used.

Without --source, the demo runs two clusters of three nodes in this process. The
first cluster stands in for Kafka, and the demo crashes all its nodes.

With --source, the demo creates two topics and a group named heliograph-demo-*
on your Kafka. It simulates the outage by cutting its own connections, so your
Kafka keeps running. It deletes the topics at the end.

With --console, nothing is broken or checked for you. Both clusters keep running
with a mirror, producers and a consumer group, until Ctrl-C.

Exit codes:
  0    every check passed; Ctrl-C with --console; also --help
  1    a check failed or could not be completed, or the demo failed or was
       interrupted (the reason is on standard error)
  130  stopped immediately by a second Ctrl-C";

/// The error after Ctrl-C or SIGTERM.
const INTERRUPTED: &str = "interrupted";
/// The name that `standby create` gives to the first mirror of a cluster.
const MIRROR: &str = "main";

/// Demonstrate a standby, a failover and a failback, and check the data.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Mirror from this running Kafka instead of a cluster in this process
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// Keep both clusters running under load, and print the addresses of their consoles
    #[arg(long, conflicts_with = "source")]
    console: bool,
    /// Also show the full output of each command, the measurements, and every check
    #[arg(long, short, conflicts_with = "console")]
    verbose: bool,
}

/// Runs the demo, and fails unless every promise was kept.
pub fn run(arguments: &Arguments) -> Result<()> {
    // The source dies on purpose, so warnings about it would only distract.
    logging::start("error", logging::LogFormat::Text);
    logging::warn_if_unoptimised(logging::LogFormat::Text);
    let runtime = embedded::cluster::main_runtime()?;
    let outcome = runtime.block_on(run_and_clean_up(arguments));
    runtime.shutdown_background();
    match outcome? {
        None | Some(Verdict::Kept) => Ok(()),
        Some(Verdict::Broken) => bail!("a check has failed; see the table above"),
        Some(Verdict::NotChecked) => bail!("a check was not completed; see the table above"),
    }
}

/// Starts the clusters, runs the steps, and always cleans up. `--console` has no verdict.
async fn run_and_clean_up(arguments: &Arguments) -> Result<Option<Verdict>> {
    let directory = DataDirectory::open(None, "demo")?;
    let narrator = Narrator { is_verbose: arguments.verbose || arguments.console };
    let operator = &Operator::new(directory.path(), narrator)?;
    let temporary = directory.temporary();
    let interrupt = Interrupt::listen(move || {
        logging::silence();
        temporary.as_deref().map(directory::remove_at_once);
    })?;
    let mut stage = Stage::set(arguments.source.as_deref(), &directory, &interrupt).await?;
    if arguments.console {
        let outcome = tokio::select! {
            biased;
            () = interrupt.received() => Ok(None),
            Err(error) = Box::pin(playground::run(&stage, operator)) => Err(error),
        };
        stage.tear_down().await;
        return outcome;
    }
    let name = format!("heliograph-demo-{:08x}", RandomState::new().hash_one(0) >> 32);
    let unique_names = [&*name, &format!("{name}-app")];
    let names = if stage.has_primary() { ["orders", "payments"] } else { unique_names };
    let [load_topic, application_topic] = names;
    let story = Story { stage: &mut stage, narrator, operator, load_topic, application_topic };
    let outcome = tokio::select! {
        // Ctrl-C also ends the running command, whose failure is then of no interest.
        biased;
        () = interrupt.received() => Err(anyhow::anyhow!(INTERRUPTED)),
        outcome = Box::pin(story.run()) => outcome,
    };
    let mut cleanup = Ok(());
    if let Some(source) = &arguments.source {
        for name in names {
            let deleted = topic::delete(&stage::client(source), name).await;
            let context = || format!("deleting topic {name} on {source}");
            cleanup = cleanup.and(deleted.with_context(context));
        }
    }
    stage.tear_down().await;
    let verdict = outcome?;
    match cleanup {
        Ok(()) => Ok(Some(verdict)),
        // A bad verdict matters more than a failed cleanup.
        Err(error) if verdict != Verdict::Kept => {
            eprintln!("heliograph demo: {error:#}");
            Ok(Some(verdict))
        }
        Err(error) => Err(error),
    }
}
