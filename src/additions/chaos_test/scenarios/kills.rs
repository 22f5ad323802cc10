//! The scenarios that end the application's processes. They end all instances of a service,
//! because a request does not say which instance has sent it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_api::{Command, Effect, Rule};
use protocol::api::ApiKey;

use super::{
    Miss, await_commit_hit, brokers, catch_in_batch, commit_apis, hit_commit, hit_output,
    hit_writes, prove, request_timeout,
};
use crate::application::Application;
use crate::dependencies::gate::Fate;
use crate::history::event::FaultKind;
use crate::history::requests::is_commit;
use crate::history::{History, Input, now_ms};
use crate::ids::Number;
use crate::inputs::topic::InputWriter;
use crate::stage::Stage;

/// Longer than the default interval of automatic commits, which an application may have beside its
/// own.
const OUTPUT_HELD_MIN: Duration = Duration::from_millis(6500);

/// Once another scenario has waited for such a commit, only those of its own are left to catch.
const PARTITION_HELD_MIN: Duration = Duration::from_millis(2500);

/// How long a result can take to reach us after the application has sent its commit.
const RESULT_DELAY: Duration = Duration::from_secs(2);

/// Longer than the test usually takes to see a result that is stored.
const READING_MS: f64 = 1000.0;

/// How long the output stays held after the application has been asked to stop.
const HELD_WHILE_STOPPING: Duration = Duration::from_secs(1);

const HELD_FOR_A_PROMISE: Duration = Duration::from_secs(1);

/// How long Kubernetes lets a process stop.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The commit is held until the application is dead, so that this gets no further meanwhile.
///
/// In a chain of services, `groups` has the one whose turn it is: nothing shows which group is
/// that of the service that is killed.
pub async fn at_commit(stage: &Stage<'_>, groups: &[String]) -> Result<()> {
    let (api, _) = commit_apis(stage)?;
    let topics = stage.history(|history| committed_topics(history, groups));
    let committed = || stage.history(|history| sum_of_commits(history, &topics));
    let before = committed();
    let holds = if let [group] = groups {
        let rule = Rule { group: Some(group.clone()), ..Rule::new(api.name(), Effect::Hold) };
        stage.execute(Command::Inject(rule)).await?.hit
    } else {
        stage.inject(api, Effect::Hold).await?
    };
    await_commit_hit(stage, &holds).await?;
    stage.application(Application::kill)?;
    stage.note_fault(
        FaultKind::Process,
        "The application was killed, just as a commit was being stored.",
    );
    for rule in holds {
        // It fails for a hold without requests, but ends that too.
        stage.execute(Command::Release { rule }).await.ok();
    }
    stage.kill(&[]).await?;
    // The markers of a transaction follow its commit.
    let has_advanced = stage.until(RESULT_DELAY, || committed() > before).await;
    ensure!(has_advanced, Miss::WrongMoment("its commit had no new offset"));
    Ok(())
}

/// A correct application does not commit while its results are held, however long that takes.
/// This waits until it does, or has had the time to, and returns whether it has.
pub async fn await_early_commit(stage: &Stage<'_>) -> bool {
    has_early_commit_within(stage, commit_timeout(stage, OUTPUT_HELD_MIN)).await
}

async fn has_early_commit_within(stage: &Stage<'_>, timeout: Duration) -> bool {
    // A result can be stored, but not yet read. Then it is there after a moment.
    let mut suspect = None;
    let mut is_too_far = |history: &History| {
        let is_early = |number: &Number| {
            history.is_committed(*number) && history.lacking_sink(*number).is_some()
        };
        suspect = suspect.filter(|(number, _)| is_early(number));
        suspect = suspect.or_else(|| Some((history.round_inputs().find(is_early)?, now_ms())));
        suspect.is_some_and(|(_, since_ms)| now_ms() - since_ms > READING_MS)
    };
    stage.until(timeout, || stage.history(&mut is_too_far)).await
}

pub async fn before_output(stage: &Stage<'_>, topics: &[String]) -> Result<()> {
    let holds = hit_output(stage, topics, Effect::Hold).await?;
    await_early_commit(stage).await;
    kill_with_held_writes(stage, &holds, &topics[0]).await
}

/// The writes to the other partitions go on, so they end in another order than they began.
pub async fn with_slow_partition(stage: &Stage<'_>, topics: &[String]) -> Result<()> {
    let partition = brokers::isolate_partition(stage, &topics[0]).await?;
    let rule =
        Rule { partition: Some(partition), ..Rule::new(ApiKey::Produce.name(), Effect::Hold) };
    let holds = hit_writes(stage, topics, rule).await?;

    let mut planned = stage.plan.scenarios.iter();
    let has_held_all = planned.any(|scenario| scenario.row_name() == "kill-before-output");
    let held_min = if has_held_all { PARTITION_HELD_MIN } else { OUTPUT_HELD_MIN };
    has_early_commit_within(stage, commit_timeout(stage, held_min)).await;
    kill_with_held_writes(stage, &holds, &format!("{}-{partition}", topics[0])).await
}

async fn kill_with_held_writes(stage: &Stage<'_>, holds: &[String], place: &str) -> Result<()> {
    stage.note_fault(
        FaultKind::Process,
        "The application was killed, and those writes never arrived.",
    );
    stage.kill(holds).await?;
    let sentence = format!("Kafka began to hold back the writes to {place}.");
    prove(
        stage,
        holds,
        |write| write.partitions.iter().any(|entry| !entry.stored),
        FaultKind::Write,
        sentence,
    )
    .await
}

/// Results are stored, and their input will be delivered again.
pub async fn before_commit(stage: &Stage<'_>) -> Result<()> {
    let is_visible =
        stage.history(|history| history.has_ids() && !history.habits.commits_in_transactions);
    let holds = if is_visible {
        hold_commit_of_results(stage).await?
    } else if let Ok((api, _)) = commit_apis(stage) {
        hit_commit(stage, api, Effect::Hold).await?
    } else {
        Vec::new()
    };
    stage.note_fault(
        FaultKind::Process,
        "The application was killed, after its output and before its commit.",
    );
    stage.kill(&holds).await?;
    let has_hit = if is_visible {
        stage.history(has_uncommitted_results)
    } else {
        stage.history(has_uncommitted_input)
    };
    ensure!(has_hit, Miss::WrongMoment("it had committed everything"));
    Ok(())
}

/// Holds the application's commits until a record has its results, but no commit. Returns the
/// holds.
///
/// An application that filters may be waiting for a commit of records that have no results. Then
/// that commit is released, and the next one is held instead.
async fn hold_commit_of_results(stage: &Stage<'_>) -> Result<Vec<String>> {
    let deadline = Instant::now() + request_timeout(stage);
    let mut holds = hold_next_commit(stage).await?;
    loop {
        stage.refresh().await?;
        tokio::select! {
            _ = stage.until_history(request_timeout(stage), has_uncommitted_results) => {}
            true = await_held_commit(stage, &holds) => {}
        }
        if stage.history(has_uncommitted_results) {
            return Ok(holds);
        }
        let can_retry = stage.history(has_uncommitted_filtered_input) && Instant::now() < deadline;
        ensure!(can_retry, Miss::NoMoment("no result came before its commit"));
        // The next hold comes first, so that no commit passes between the two.
        let next_holds = hold_next_commit(stage).await?;
        stage.release(&holds).await?;
        holds = next_holds;
    }
}

/// Returns the holds, or none for an application that does not commit.
async fn hold_next_commit(stage: &Stage<'_>) -> Result<Vec<String>> {
    match commit_apis(stage) {
        Ok((api, _)) => stage.inject(api, Effect::Hold).await,
        Err(_) => Ok(Vec::new()),
    }
}

/// Waits until a commit is held, and the results before it have had the time to reach us. Returns
/// whether a commit has come.
async fn await_held_commit(stage: &Stage<'_>, holds: &[String]) -> bool {
    let is_held = stage.await_hit(holds, request_timeout(stage)).await;
    if !is_held || stage.refresh().await.is_err() {
        return false;
    }
    tokio::time::sleep(RESULT_DELAY).await;
    true
}

/// What the application has only queued by then is lost. Its writes and calls are held for a
/// moment, in which a service that waits for them promises nothing.
pub async fn after_promise(stage: &Stage<'_>) -> Result<()> {
    let topics = stage.history(History::written_topics);
    let mut holds =
        stage.inject_into(&topics, Rule::new(ApiKey::Produce.name(), Effect::Hold)).await?;
    let gates = || stage.subject.dependencies.iter().map(|dependency| &dependency.gate);
    for gate in gates() {
        gate.hold_all();
    }
    let first = stage.history(|history| history.inputs.len());
    let has_promise =
        |history: &History| history.inputs[first..].iter().any(|input| input.offset.is_some());
    if !stage.until_history(HELD_FOR_A_PROMISE, has_promise).await {
        // It may wait for its database, and still not for Kafka.
        for gate in gates() {
            gate.reopen(Fate::Pass);
        }
        if !stage.until_history(HELD_FOR_A_PROMISE, has_promise).await {
            stage.release(&std::mem::take(&mut holds)).await?;
        }
    }
    let is_promised = stage.until_history(stage.plan.stuck_after, has_promise).await;
    ensure!(is_promised, Miss::NoMoment("it has accepted no request"));
    // The journal shows the loss of a write only if that has left the application.
    stage.await_hit(&holds, HELD_FOR_A_PROMISE).await;
    stage.application(Application::kill)?;
    let sentence = "The application was killed, just after a request had been confirmed.";
    stage.note_fault(FaultKind::Process, sentence);
    for gate in gates() {
        gate.reopen(Fate::Reset);
    }
    stage.kill(&holds).await
}

/// The application has received one side of a join, and gets the other after its restart.
pub async fn in_join(stage: &Stage<'_>) -> Result<()> {
    let mut writer = InputWriter::new(stage).await?;
    let first = stage.history(|history| history.inputs.len());
    let (parts, records) =
        writer.offer(&writer.valid(stage.subject.samples.len().clamp(12, 60)))?;
    writer.send(parts).await?;
    let all_parts = |is_true: fn(&History, &Input) -> bool| {
        move |history: &History| {
            history.inputs[first..]
                .iter()
                .flat_map(|input| &input.parts)
                .all(|part| is_true(history, part))
        }
    };
    let is_delivered = all_parts(|history, part| history.deliveries(part).next().is_some());
    let is_delivered = stage.until_history(stage.plan.stuck_after, is_delivered).await;
    // A correct join may hold its commit back.
    let is_committed = all_parts(|history, part| history.committed_ms(part).is_some());
    stage.until_history(commit_timeout(stage, OUTPUT_HELD_MIN), is_committed).await;
    let sentence = "The application was killed, between the two sides of a join.";
    stage.note_fault(FaultKind::Process, sentence);
    stage.kill(&[]).await?;
    writer.send(records).await?;
    ensure!(is_delivered, Miss::NoMoment("it has not fetched that input"));
    Ok(())
}

/// How long the application is given for a commit that it should not send.
fn commit_timeout(stage: &Stage<'_>, minimum: Duration) -> Duration {
    minimum.max(stage.history(History::commit_delay).unwrap_or_default().mul_f32(1.3))
}

/// The rehearsal of a failover crashes the cluster next.
pub async fn with_cluster(stage: &Stage<'_>) -> Result<()> {
    let holds = catch_in_batch(stage).await?;
    let sentence = "The cluster was lost, and the application was killed with it.";
    stage.note_fault(FaultKind::Broker, sentence);
    stage.kill(&holds).await
}

/// An application that ends without waiting for its writes loses them.
pub async fn stop(stage: &Stage<'_>) -> Result<()> {
    let outputs = stage.history(History::written_topics);
    let has_output = !outputs.is_empty();
    let holds = if has_output {
        hit_output(stage, &outputs, Effect::Hold).await?
    } else {
        catch_in_batch(stage).await?
    };
    let is_running = stage.application(|application| application.live()) > 0;
    ensure!(is_running, Miss::WrongMoment("it had already ended"));
    stage.note_fault(
        FaultKind::Process,
        "The application was asked to stop, in the middle of its work.",
    );
    stage.application(Application::ask_to_stop)?;
    let has_stopped = || stage.application(|application| application.live()) == 0;
    if has_output && stage.until(HELD_WHILE_STOPPING, has_stopped).await {
        stage.note_fault(
            FaultKind::Process,
            "It had ended before its writes were acknowledged, and they were lost.",
        );
        return stage.kill(&holds).await;
    }
    stage.release(&holds).await?;
    await_stop(stage).await
}

/// Waits for an application that has been asked to stop, and kills what is left.
pub async fn await_stop(stage: &Stage<'_>) -> Result<()> {
    await_end(stage, |application| application.live() == 0).await;
    stage.kill(&[]).await
}

/// Gives the instances that have been asked to stop their time. The caller kills what is left.
pub async fn await_end(stage: &Stage<'_>, has_ended: impl Fn(&mut Application) -> bool) {
    if !stage.until(GRACE_PERIOD, || stage.application(&has_ended)).await {
        let mut warning =
            "The application was still running 30 s after SIGTERM, and was killed.".to_owned();
        if stage.plan.has_containers() {
            warning += " A container's first process ignores that signal unless it has a handler, \
                        or its service has init: true.";
        }
        stage.warn(warning);
    }
}

fn has_uncommitted_results(history: &History) -> bool {
    history
        .round_inputs()
        .any(|number| history.has_results(number) && !history.is_committed(number))
}

fn has_uncommitted_filtered_input(history: &History) -> bool {
    history
        .round_inputs()
        .any(|number| !history.needs_results(number) && !history.is_committed(number))
}

fn has_uncommitted_input(history: &History) -> bool {
    history.round_inputs().any(|input| !history.is_committed(input))
}

/// The topics in which one of some groups has committed.
fn committed_topics(history: &History, groups: &[String]) -> BTreeSet<String> {
    history
        .requests
        .iter()
        .filter(|request| is_commit(request))
        .filter(|commit| commit.group.as_ref().is_some_and(|group| groups.contains(group)))
        .flat_map(|commit| &commit.partitions)
        .map(|entry| entry.topic.clone())
        .collect()
}

/// The sum of the committed offsets in some topics, or in all if none is given.
fn sum_of_commits(history: &History, topics: &BTreeSet<String>) -> i64 {
    history
        .commits
        .iter()
        .filter(|(partition, _)| topics.is_empty() || topics.contains(partition.topic.as_str()))
        .map(|(_, offset)| offset)
        .sum()
}
