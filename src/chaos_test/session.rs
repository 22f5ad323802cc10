//! One run of `heliograph chaos test`: the cluster, the round without faults, and the scenarios.

mod baseline;
mod rounds;

use std::cell::RefCell;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use chaos::Command;
use embedded::cluster::Cluster;
use embedded::file::ClusterFile;
use tools::interrupt::Interrupt;

use crate::application::Application;
use crate::cluster_file;
use crate::history::{History, Sink};
use crate::options::Options;
use crate::report::Report;
use crate::samples::{Ids, Sample};
use crate::scenario::Scenario;
use crate::stage::{self, Stage, Subject};

use rounds::Rounds;

/// Tests an application, prints what it finds as text or as lines of JSON, and returns the exit
/// code.
pub fn run(options: &Options, is_json: bool) -> ExitCode {
    let mut report = Report::new(options, is_json);
    let outcome = test(options, &mut report);
    report.finish(outcome.err())
}

fn test(options: &Options, report: &mut Report<'_>) -> Result<()> {
    options.validate()?;
    let (mut samples, ids) = (Sample::read_all(options)?, Ids::random());
    let (file, warning) = cluster_file::read(options)?;
    report.warnings.extend(warning);
    let runtime = embedded::cluster::main_runtime()?;
    let interrupt = runtime.block_on(async { Interrupt::listen(|| {}) })?;
    let builder = |file| Cluster::builder().parsed_file(file);
    let cluster = builder(file.clone()).port(options.port.unwrap_or(0)).start()?;
    for sample in &mut samples {
        sample.bind(&cluster, &file.topics, &ids.of(0))?;
    }
    // A fault that hits an idle instance would test nothing.
    ensure!(
        samples.iter().any(|sample| sample.partitions >= options.instances.into()),
        "each instance needs a partition: lower --instances, or give the input more in --file"
    );
    let encoded_output = encoded_output(options, &file);
    let is_rehearsal = options.scenarios().contains(&Scenario::Failover);
    let standby = builder(file.without_contents()).name("standby");
    let standby = is_rehearsal.then(|| standby.start()).transpose()?;
    let directory = directory(options)?;
    let names = options.output.iter().cloned();
    let names =
        names.chain(options.results.as_ref().map(|_| "the output of --results".to_owned()));
    let sinks = names.map(|name| Sink { name, ..Sink::default() }).collect();
    let subject = Subject {
        options,
        samples,
        encoded_output,
        ids,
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

/// The output topics for whose values the file declares a schema.
fn encoded_output(options: &Options, file: &ClusterFile) -> Vec<String> {
    let encoded = file.topics.iter().filter(|declared| declared.value_schema.is_some());
    encoded.map(|it| it.topic.name.clone()).filter(|name| options.output.contains(name)).collect()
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
