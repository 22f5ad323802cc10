//! Carries a plan out: the cluster, the round without faults, and the scenarios. Its only results
//! are the events that it records.

mod baseline;
mod exits;
mod failover;
mod fixed_port;
mod forecast;
mod observation;
mod other_services;
mod recovery;
mod rounds;
mod settling;
mod start;
mod trials;
mod verification;

use std::cell::RefCell;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Result, ensure};
use chaos_api::Command;
use embedded::cluster::Cluster;
use embedded::file::ClusterFile;
use futures_util::future::try_join_all;
use tokio::runtime::Runtime;
use tools::interrupt::Interrupt;

use crate::application::Application;
use crate::cluster_file;
use crate::compose::{self, Project};
use crate::dependencies::Dependency;
use crate::history::event::Event;
use crate::ids::Ids;
use crate::inputs::samples::InputSample;
use crate::launcher::Launcher;
use crate::plan::TestPlan;
use crate::recorder::Recorder;
use crate::scenarios::{self, Choice, ScenarioKind};
use crate::stage::{self, Stage, TestSubject};
use forecast::Forecast;

#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// The application's output goes to `directory`.
pub fn run(mut plan: TestPlan, recorder: &Rc<Recorder>, directory: &Path) -> Result<()> {
    let samples = InputSample::read_all(&plan)?;
    let ids = Ids::random();
    recorder.record(Event::Began {
        plan: Box::new(plan.clone()),
        ids: ids.clone(),
        samples: samples.len(),
    });
    let runtime = embedded::cluster::main_runtime()?;
    let interrupt = runtime.block_on(async { Interrupt::listen(|| {}) })?;
    let driver = Driver { runtime, interrupt };
    let has_containers = plan.has_containers();
    let mut project =
        has_containers.then(|| driver.run(Project::prepare(&mut plan, directory))).transpose()?;
    let launcher = Launcher::new(&plan, project.as_ref().map(|project| project.name.clone()));
    let subject = TestSubject {
        application: RefCell::new(Application::new(
            &plan,
            launcher,
            directory,
            Rc::clone(recorder),
        )),
        dependencies: driver.run(Dependency::start_all(&plan, &ids))?,
        compose_environment: project.iter().flat_map(Project::environment).collect(),
        other_services: project.as_ref().map(|own| Rc::clone(&own.others)).unwrap_or_default(),
        plan,
        samples,
        encoded_output: Vec::new(),
        ids,
        directory: directory.to_owned(),
        recorder: Rc::clone(recorder),
    };
    // That ends the application, and runs `--mend`, while the other services are still there.
    let outcome = with_clusters(&driver, subject, project.as_mut());
    let removed = project.map_or(Ok(()), |project| driver.runtime.block_on(project.remove()));
    outcome.and(removed)
}

/// Runs the steps of a test, each until it ends or the user interrupts it.
struct Driver {
    runtime: Runtime,
    interrupt: Interrupt,
}

impl Driver {
    fn run<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.interrupt.received() => Err(Interrupted.into()),
                outcome = Box::pin(step) => outcome,
            }
        })
    }
}

fn with_clusters(
    driver: &Driver,
    mut subject: TestSubject,
    project: Option<&mut Project>,
) -> Result<()> {
    let (mut file, warning) = cluster_file::read(&subject.plan)?;
    let warnings =
        warning.into_iter().chain(project.iter().flat_map(|project| project.warnings()));
    for warning in warnings {
        subject.recorder.record(Event::Warning(warning));
    }
    if let Some(names) =
        project.as_deref().map(Project::left_out).filter(|names| !names.is_empty())
    {
        subject.recorder.record(Event::LeftOut(names));
    }
    file.schema_registry |= project.as_ref().is_some_and(|project| project.has_registry());
    let builder = |file| Cluster::builder().parsed_file(file);
    let host = project.as_ref().map(|_| compose::HOST.to_owned());
    let cluster = match subject.plan.port {
        Some(port) => fixed_port::start(&file, port, host, &subject.recorder)?,
        None => builder(file.clone()).container_host(host).start()?,
    };
    bind_samples(driver, &mut subject, &cluster, &file)?;
    subject.encoded_output = encoded_output(&subject.plan, &file);
    let standby = builder(file.without_contents()).name("standby");
    let standby = scenarios::failover(&subject.plan).map(|_| standby.start()).transpose()?;
    let outcome = driver.run(async {
        if let Some(project) = project {
            let TestSubject { plan, dependencies, recorder, .. } = &subject;
            Box::pin(project.start(plan, &cluster, dependencies, recorder)).await?;
        }
        try_join_all(subject.dependencies.iter().map(Dependency::check)).await?;
        Box::pin(all_rounds(&subject, &cluster, standby.as_ref())).await
    });
    let outcome = driver.run(other_services::explain(&subject, outcome));
    subject.application.borrow_mut().target = None;
    let killed = subject.application.borrow_mut().kill();
    // A rule that is left would be reported as one that has not hit.
    for cluster in standby.iter().chain([&cluster]) {
        let undo = subject.execute(cluster, Command::UndoAll { timeout_ms: Some(0) });
        driver.runtime.block_on(undo).ok();
    }
    outcome.and(killed)
}

fn bind_samples(
    driver: &Driver,
    subject: &mut TestSubject,
    cluster: &Cluster,
    file: &ClusterFile,
) -> Result<()> {
    let TestSubject { plan, samples, ids, .. } = subject;
    if plan.requests.is_some() {
        return Ok(());
    }
    let admin = stage::admin(cluster).with_timeout(stage::RECOVERY_TIMEOUT);
    let names: Vec<_> = plan.input_topics().map(str::to_owned).collect();
    let topics = driver.runtime.block_on(Box::pin(admin.topics(&names)))?;
    for sample in samples.iter_mut() {
        sample.bind(cluster, (&topics, &file.topics), &ids.of(0))?;
    }
    // A fault that hits an idle instance would test nothing.
    ensure!(
        samples.iter().any(|sample| sample.partitions >= plan.instances.into()),
        "each instance needs a partition: lower --instances, or give the input more in --file"
    );
    Ok(())
}

/// The output topics for whose values the file declares a schema.
fn encoded_output(plan: &TestPlan, file: &ClusterFile) -> Vec<String> {
    let encoded = file.topics.iter().filter(|declared| declared.value_schema.is_some());
    let names = encoded.map(|declared| declared.topic.name.clone());
    names.filter(|name| plan.output_topics().contains(name)).collect()
}

async fn all_rounds(
    subject: &TestSubject,
    cluster: &Cluster,
    standby: Option<&Cluster>,
) -> Result<()> {
    let plan = &subject.plan;
    let began = Instant::now();
    let stage = Stage::new(subject, cluster);
    let ordinary = async {
        stage.start_time.set(Box::pin(baseline::run(&stage)).await?);
        other_services::note_exits(subject).await;
        let choices =
            scenarios::planned(plan).filter(|choice| choice.row.kind != ScenarioKind::Failover);
        let choices: Vec<_> = choices.collect();
        let end = began + plan.duration.unwrap_or_default();
        let forecast = Forecast::new(&stage, &choices, end);
        tokio::select! {
            biased;
            never = forecast.report() => match never {},
            outcome = Box::pin(all_scenarios(&stage, &forecast, &choices, end)) => outcome?,
        }
        stage.refresh().await
    };
    observation::observing(&stage, ordinary).await?;
    let Some((choice, standby)) = scenarios::failover(plan).zip(standby) else { return Ok(()) };
    Box::pin(failover::rehearse(&stage, choice, standby)).await
}

/// Runs the planned scenarios, and with `--duration` a random mix until the `end`.
async fn all_scenarios(
    stage: &Stage<'_>,
    forecast: &Forecast<'_>,
    choices: &[Choice<'_>],
    end: Instant,
) -> Result<()> {
    // The mix comes before the scenarios that leave the application far behind.
    let mix_index = choices.partition_point(|choice| choice.row.kind != ScenarioKind::Last);
    for _ in 0..mix_index {
        forecast.run_next().await?;
    }
    if stage.plan.duration.is_some() {
        Box::pin(mix(stage, forecast, choices.to_vec(), end)).await?;
    }
    for _ in mix_index..choices.len() {
        forecast.run_next().await?;
    }
    Ok(())
}

/// Runs scenarios in a random order until the `end`.
async fn mix(
    stage: &Stage<'_>,
    forecast: &Forecast<'_>,
    mut choices: Vec<Choice<'_>>,
    end: Instant,
) -> Result<()> {
    let seed = stage.plan.seed.unwrap_or_else(|| RandomState::new().hash_one(0) % 1_000_000);
    stage.record(Event::MixBegan { seed });
    // What has had no moment will have none.
    choices.retain(|choice| {
        !matches!(choice.row.kind, ScenarioKind::Lasting | ScenarioKind::Last)
            && stage.subject.recorder.judge().outcome().has_hit(&choice.planned.name)
    });
    for turn in (0..).take_while(|_| Instant::now() < end && !choices.is_empty()) {
        if stage.history(|history| history.is_blocked) {
            break;
        }
        let choice = choices[choose(choices.len(), seed, turn)];
        forecast.run(choice).await?;
    }
    Ok(())
}

/// An index below `count`.
fn choose(count: usize, seed: u64, turn: u64) -> usize {
    let mut hasher = DefaultHasher::new();
    (seed, turn).hash(&mut hasher);
    usize::try_from(hasher.finish() % count as u64).unwrap_or_default()
}
