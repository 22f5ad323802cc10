//! One run of `heliograph chaos test`: the cluster, the round without faults, and the scenarios.

mod baseline;
mod rounds;

use std::cell::RefCell;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, anyhow};
use chaos::Command;
use embedded::builder::ClusterBuilder;
use embedded::cluster::Cluster;
use tools::interrupt::Interrupt;

use crate::application::Application;
use crate::history::{History, Sink};
use crate::options::Options;
use crate::report::Report;
use crate::samples::{Ids, Sample};
use crate::scenario::Scenario;
use crate::stage::{self, Stage, Subject};

use rounds::Rounds;

const SETTINGS: [(&str, &str); 5] = [
    // Otherwise a correct producer would lose records too.
    ("min.insync.replicas", "2"),
    // A busy machine must not cause faults of its own.
    ("broker.session.timeout.ms", "2000"),
    ("controller.quorum.election.timeout.ms", "600"),
    ("replica.lag.time.max.ms", "10000"),
    ("log.cleaner.enable", "false"),
];

/// Tests an application, prints what it finds as text or as lines of JSON, and returns the exit
/// code.
pub fn run(options: &Options, is_json: bool) -> ExitCode {
    let mut report = Report::new(options, is_json);
    let outcome = test(options, &mut report);
    report.finish(outcome.err())
}

fn test(options: &Options, report: &mut Report<'_>) -> Result<()> {
    options.validate()?;
    let samples = Sample::read_all(options)?;
    let runtime = embedded::cluster::main_runtime()?;
    let interrupt = runtime.block_on(async { Interrupt::listen(|| {}) })?;
    let cluster = topics(options, builder(options)).port(options.port.unwrap_or(0)).start()?;
    let is_rehearsal = options.scenarios().contains(&Scenario::Failover);
    let standby = is_rehearsal.then(|| builder(options).name("standby").start()).transpose()?;
    let directory = directory(options)?;
    let names = options.output.iter().cloned();
    let names =
        names.chain(options.results.as_ref().map(|_| "the output of --results".to_owned()));
    let sinks = names.map(|name| Sink { name, ..Sink::default() }).collect();
    let subject = Subject {
        options,
        samples,
        ids: Ids::random(),
        application: RefCell::new(Application::new(
            &options.command,
            options.instances.into(),
            &directory,
        )?),
        history: RefCell::new(History { sinks, ..History::default() }),
        lag: RefCell::default(),
    };
    report.directory = Some(directory.clone());
    let outcome = runtime.block_on(async {
        let rounds = all_rounds(&subject, (&cluster, standby.as_ref()), &directory, report);
        tokio::select! {
            biased;
            () = interrupt.received() => Err(anyhow!("interrupted")),
            outcome = Box::pin(rounds) => outcome,
        }
    });
    subject.application.borrow_mut().kill();
    report.keep_timeline(&subject);
    // A rule that is left would be reported as one that has not hit.
    for cluster in standby.iter().chain([&cluster]) {
        runtime.block_on(stage::execute(cluster, Command::UndoAll { timeout_ms: Some(0) })).ok();
    }
    outcome
}

fn builder(options: &Options) -> ClusterBuilder {
    let builder = Cluster::builder().setting("num.partitions", options.partitions());
    SETTINGS.into_iter().fold(builder, |builder, (key, value)| builder.setting(key, value))
}

fn topics(options: &Options, builder: ClusterBuilder) -> ClusterBuilder {
    let written = options.output.iter().chain(&options.dead_letters).map(String::as_str);
    let partitions = options.partitions().into();
    options.input_topics().chain(written).fold(builder, |it, name| it.topic(name, partitions))
}

/// Where the application's output goes. It is kept after the run.
fn directory(options: &Options) -> Result<PathBuf> {
    let Some(path) = &options.report else {
        return Ok(tempfile::Builder::new().prefix("chaos-test-").tempdir()?.keep());
    };
    std::fs::create_dir_all(path).with_context(|| format!("--report {}", path.display()))?;
    Ok(path.clone())
}

async fn all_rounds(
    subject: &Subject<'_>,
    (cluster, standby): (&Cluster, Option<&Cluster>),
    directory: &Path,
    report: &mut Report<'_>,
) -> Result<()> {
    let (options, began, stage) = (subject.options, Instant::now(), Stage::new(subject, cluster));
    let mut rounds = Rounds::new(directory);
    let mut scenarios = options.scenarios();
    scenarios.retain(|scenario| *scenario != Scenario::Failover);
    let ordinary = async {
        report.add_baseline(Box::pin(baseline::run(&stage, &mut rounds)).await?);
        for scenario in &scenarios {
            report.add(Box::pin(rounds.run(&stage, *scenario)).await?);
        }
        let Some(duration) = options.duration else { return Ok(()) };
        let seed = options.seed.unwrap_or_else(|| RandomState::new().hash_one(0) % 1_000_000);
        report.add_seed(seed);
        // Each new partition would stay, and what has had no moment will have none.
        scenarios.retain(|it| *it != Scenario::NewPartition && report.has_hit(*it));
        for turn in (0..).take_while(|_| began.elapsed() < duration && !scenarios.is_empty()) {
            if stage.history(|history| history.is_blocked) {
                break;
            }
            report.add(Box::pin(rounds.run(&stage, choose(&scenarios, seed, turn))).await?);
        }
        Ok(())
    };
    stage.observing(ordinary).await?;
    if let Some(standby) = standby {
        report.add(Box::pin(rounds.rehearse_failover(stage, standby)).await?);
    }
    report.is_order_unchecked = options.ordered && !rounds.judge.has_compared_order;
    Ok(())
}

fn choose(scenarios: &[Scenario], seed: u64, turn: u64) -> Scenario {
    let mut hasher = DefaultHasher::new();
    (seed, turn).hash(&mut hasher);
    scenarios[usize::try_from(hasher.finish() % scenarios.len() as u64).unwrap_or_default()]
}
