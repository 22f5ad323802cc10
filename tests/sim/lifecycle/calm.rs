//! The end of a history. Everything is mended, and an operator who follows the manual and the
//! messages returns to A, makes the mirror READY, and then moves to B as planned.

use std::collections::BTreeSet;

use mirror::problem::Problem;
use mirror::protection::Verdict;
use standby::backfill::differences::ChangeSubject;

use super::names::{Cluster, Feature, Partition, Topic};
use super::observation::{CommandResult, Observation, Outcome, PartitionView, Report};
use super::runner::Runner;
use super::steps::{HistoryStep, run as command};
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::laptop::STANDBY;

use Cluster::{A, B};

/// How often the operator reads the verdict, and acts on it.
const ROUNDS_MAX: usize = 8;

/// A single broker must lack a topic for 30 seconds before a mirror believes that it was deleted.
const DELETION_CONFIRMED_MS: u64 = 31_000;

const DRAIN: &str = "--drain --quiet-period 1s --timeout 20s";
const GIVE_UP: &str = "--discard-local-records --export FILE";
const FAILBACK_OPTIONS: &str = "--from SOURCE --quiet-period 1s --timeout 20s";

/// The answers to all that a failback or a restore can ask.
const ANSWERS: &str = "--offsets standby --acls merge --force --cluster-id SOURCE_ID";

pub async fn run(runner: &mut Runner<'_>) {
    runner.take(&HistoryStep::Mend, false).await;
    for &cluster in runner.ledger.setup.clusters() {
        runner.take(&HistoryStep::Abort(cluster), false).await;
        runner.take(&HistoryStep::Leave(cluster), false).await;
    }
    let reports = runner.check(false).await;
    // The manual's failback to a rebuilt source begins with a failover of all topics.
    if reports.get(&B).is_some_and(|report| report.codes.contains("cluster-changed"))
        && !runner.ledger.setup.has(Feature::Kafka)
        && runner.view.on(B).any(|(_, view)| view.state.is_some() && view.is_writable())
    {
        follow(runner, B, "kafka-mirrors --stop --topics .*").await;
    }
    if !runner.view.has_mirror(B) || !Box::pin(fail_back(runner)).await {
        return;
    }
    if !Box::pin(follow_verdict(runner)).await {
        return;
    }

    if runner.ledger.was_writable.contains(&(B, Partition::Table)) {
        for step in [HistoryStep::Erase(A, 1), HistoryStep::Compact(A), HistoryStep::Compact(A)] {
            runner.take(&step, false).await;
        }
        runner.check(true).await;
    }
    let line = if runner.ledger.setup.has(Feature::Standby) {
        "standby switchover --timeout 70s".to_owned()
    } else {
        format!("kafka-mirrors --stop --topics .* {DRAIN}")
    };
    Box::pin(drain(runner, B, &line)).await;
}

/// Runs a drain, answers what it asks about deletions, and says whether it has succeeded.
async fn drain(runner: &mut Runner<'_>, cluster: Cluster, line: &str) -> bool {
    let mut outcome = runner.take(&command(cluster, line), false).await;
    if matches!(&outcome, Outcome::Ran(result) if result.asks_about_deletions()) {
        let answered = command(cluster, &format!("{line} --deletions apply"));
        outcome = runner.take(&answered, false).await;
    }
    if matches!(&outcome, Outcome::Ran(result) if result.asks_to_keep()) {
        let answered = command(cluster, &format!("{line} --deletions apply,keep"));
        outcome = runner.take(&answered, false).await;
    }
    succeeded(&outcome)
}

/// Returns the topics that have failed over to A, and says whether that has worked.
async fn fail_back(runner: &mut Runner<'_>) -> bool {
    let view = &runner.view;
    let has_failed_over = |partition: Partition, own: &PartitionView| {
        own.state.is_some() && own.is_writable() && !view.excludes_topic(B, partition)
    };
    let topics = topics_on(view, B, has_failed_over);
    let is_recreated = |(partition, own): (Partition, &PartitionView)| {
        view.get(A, partition).is_some_and(|other| other.topic_id != own.topic_id)
    };
    // Whose topic to give up is a decision that the manual leaves to the operator.
    if !runner.ledger.setup.has(Feature::Kafka)
        && !topics.is_empty()
        && view.on(B).any(is_recreated)
    {
        return false;
    }
    if topics.is_empty() {
        return Box::pin(end_mirror_on_a(runner)).await;
    }
    if runner.ledger.setup.has(Feature::Kafka) {
        return Box::pin(answer(runner, &format!("standby failback {FAILBACK_OPTIONS}"))).await;
    }

    // Whether to give up the protection of the records is the operator's decision too.
    if runner.ledger.setup.has_authorizer(B) && !runner.ledger.setup.has_authorizer(A) {
        return false;
    }
    if !runner.view.has_mirror(A) {
        follow(runner, A, "kafka-mirrors --create --mirror-config SOURCE").await;
    }
    follow(runner, A, &format!("kafka-mirrors --start --topics {topics} {GIVE_UP} --wait")).await
        && Box::pin(end_mirror_on_a(runner)).await
        && follow(runner, B, &format!("kafka-mirrors --start --topics {topics} {GIVE_UP} --wait"))
            .await
}

/// Makes the topics writable that A copies from B.
async fn end_mirror_on_a(runner: &mut Runner<'_>) -> bool {
    let topics = topics_on(&runner.view, A, |_, own| own.is_copy());
    if topics.is_empty() {
        return true;
    }
    // A paused or failed copy cannot be drained.
    let stop = format!("kafka-mirrors --stop --topics {topics}");
    Box::pin(drain(runner, A, &format!("{stop} {DRAIN}"))).await || follow(runner, A, &stop).await
}

/// Returns whether the mirror has become READY.
async fn follow_verdict(runner: &mut Runner<'_>) -> bool {
    let mut pasted = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let Some(report) = runner.check(false).await.remove(&B) else { return false };
        if report.readiness.verdict == Verdict::Ready {
            return true;
        }
        match decide(runner, &report) {
            Decision::Impossible => return false,
            Decision::Steps(steps) => {
                for step in steps {
                    runner.take(&step, true).await;
                }
            }
            Decision::Restore => {
                if !Box::pin(answer(runner, &format!("standby restore {FAILBACK_OPTIONS}"))).await
                {
                    return false;
                }
            }
            Decision::ReadMessages => {
                if !Box::pin(paste_advice(runner, &mut pasted)).await {
                    // Some problems pass, and others take a while to show their cause.
                    runner.take(&HistoryStep::Wait(10_000), false).await;
                }
            }
        }
    }
    let reports = runner.check(true).await;
    reports.get(&B).is_some_and(|report| report.readiness.verdict == Verdict::Ready)
}

enum Decision {
    /// It would take another cluster or other brokers' settings.
    Impossible,
    Steps(Vec<HistoryStep>),
    Restore,
    ReadMessages,
}

/// Does what the page of messages says about the problems that come without a command.
fn decide(runner: &Runner<'_>, report: &Report) -> Decision {
    let has = |codes: &[&str]| codes.iter().any(|code| report.codes.contains(*code));
    let can_restore = runner.ledger.setup.has(Feature::Standby);
    let mut blockers = report.readiness.blockers().map(|finding| finding.problem.code());
    if blockers.any(|code| ["no-authorizer", "acls-needed", "no-topics"].contains(&code)) {
        return Decision::Impossible;
    }
    if can_restore && has(&["source-lost-tail"]) {
        return Decision::Restore;
    }
    if has(&["cluster-changed"]) {
        return if can_restore { Decision::Restore } else { Decision::Impossible };
    }

    for finding in &report.readiness.findings {
        if let Problem::GroupsClash { groups } = &finding.problem {
            let stop = format!("kafka-mirrors --stop --groups {}", groups.items.join(","));
            return Decision::Steps(vec![command(B, &stop)]);
        }
    }

    let mut steps = Vec::new();
    let lost = ["topic-deleted", "topic-recreated", "keys-lost-at-source", "topic-names-taken"];
    if has(&lost) {
        for topic in named_topics(runner, report, &lost) {
            let start = format!("kafka-mirrors --start --topics {topic}");
            let is_at_source = topic.partitions().all(|one| runner.view.get(A, one).is_some());
            // Without a deletion delay, a standby records no losses, and so has none to drop.
            let was_deleted = runner.ledger.deleted_topics.contains(&(A, topic))
                && has(&["topics-deleted", "topics-recreated", "source-lost-topics"]);
            let is_copy = topic
                .partitions()
                .any(|one| runner.view.get(B, one).is_some_and(PartitionView::is_copy));
            if can_restore && was_deleted && is_copy {
                steps.push(command(B, &format!("standby drop --topics {topic}")));
            } else {
                steps.push(HistoryStep::DeleteTopic(B, topic));
                steps.extend(is_at_source.then(|| command(B, &start)));
            }
        }
    }
    if steps.is_empty() && has(&["diverged", "copy-outdated", "start-would-remove-records"]) {
        let failed = topics_on(&runner.view, B, |_, own| own.is(mirror::MirroringState::Failed));
        let is_gone = |partition: Partition, own: &PartitionView| {
            own.is(mirror::MirroringState::Failed) && runner.view.get(A, partition).is_none()
        };
        if !topics_on(&runner.view, B, is_gone).is_empty() {
            return Decision::Steps(vec![HistoryStep::Wait(DELETION_CONFIRMED_MS)]);
        }
        let start = format!("kafka-mirrors --start --topics {failed} {GIVE_UP}");
        steps.extend((!failed.is_empty()).then(|| command(B, &start)));
    }
    if steps.is_empty() { Decision::ReadMessages } else { Decision::Steps(steps) }
}

/// The topics that have one of these problems.
fn named_topics(runner: &Runner<'_>, report: &Report, codes: &[&str]) -> BTreeSet<Topic> {
    let problems = report.topic_codes.iter();
    let named = problems.filter(|(_, code)| codes.contains(&code.as_str()));
    let exists = |topic: &Topic| topic.partitions().any(|one| runner.view.get(B, one).is_some());
    named.map(|(topic, _)| *topic).filter(exists).collect()
}

/// Runs the first new command that the verdict prints. Returns whether one has succeeded.
async fn paste_advice(runner: &mut Runner<'_>, pasted: &mut Vec<HistoryStep>) -> bool {
    let query = if runner.ledger.setup.has(Feature::Standby) {
        "standby status"
    } else {
        "kafka-mirrors --describe --verbose"
    };
    let Outcome::Ran(result) = runner.take(&command(B, query), false).await else { return false };
    let Some(step) = advice(&result).find(|step| !pasted.contains(step)) else { return false };
    pasted.push(step.clone());
    match step.command() {
        Some((_, line)) if line.does(&["failback", "restore"]) => {
            Box::pin(answer(runner, &format!("{line} {FAILBACK_OPTIONS}"))).await
        }
        _ => succeeded(&runner.take(&step, true).await),
    }
}

/// The commands that a message names as a way to repair the mirror.
fn advice(result: &CommandResult) -> impl Iterator<Item = HistoryStep> + use<> {
    // Excluding a topic instead would hide that the first command has not cured it.
    let parts = result.messages.split("To exclude them instead").enumerate();
    let lines = parts.flat_map(|(index, part)| commands_in(part).into_iter().skip(index.min(1)));
    let steps = lines.map(|line| as_step(&line)).collect::<Vec<_>>().into_iter();
    steps.filter(|step| {
        step.command().is_some_and(|(_, line)| {
            // The mirror's user has all permissions, and deleting a topic is a decision.
            let is_foreign = line.has("kafka-acls") || line.has("kafka-topics");
            !line.only_reads() && !line.does(&["failover"]) && !is_foreign
        })
    })
}

fn as_step(line: &str) -> HistoryStep {
    let is_for_source = line.contains("--bootstrap-server") && !line.contains(STANDBY);
    let connection = ["--bootstrap-server", "--command-config", "--mirror", "--on", "--from"];

    let line = line.replace('\'', "");
    let words: Vec<_> = line.split(' ').collect();
    let options = words.chunk_by(|_, next| !next.starts_with("--"));
    let kept: Vec<_> = options.filter(|option| !connection.contains(&option[0])).collect();
    command(if is_for_source { A } else { B }, &kept.concat().join(" "))
}

/// Runs a failback or a restore, follows its advice, and answers its questions.
async fn answer(runner: &mut Runner<'_>, line: &str) -> bool {
    for _ in 0..ROUNDS_MAX / 2 {
        let outcome = runner.take(&command(B, line), false).await;
        let Outcome::Ran(result) = &outcome else { return false };
        if result.has_succeeded() {
            return true;
        }
        let is_repetition = |step: &HistoryStep| {
            step.command().is_some_and(|(_, line)| line.does(&["failback", "restore"]))
        };
        let Some(step) = advice(result).find(|step| !is_repetition(step)) else { break };
        let outcome = runner.take(&step, true).await;
        // A drop is the alternative to a restore, and may leave nothing to restore.
        let is_drop = step.command().is_some_and(|(_, advised)| advised.does(&["drop"]));
        if is_drop && succeeded(&outcome) && line.starts_with("standby restore") {
            return true;
        }
    }
    // A failback leaves some differences to the operator, such as an ACL to remove.
    let mut answered = format!("{line} {ANSWERS} --differences standby");
    for _ in ChangeSubject::CHOOSABLE {
        let outcome = runner.take(&command(B, &answered), true).await;
        let Outcome::Ran(result) = &outcome else { return false };
        let staying = result.staying_subjects();
        if staying.is_empty() {
            return result.has_succeeded();
        }
        answered.extend(staying.into_iter().flat_map(|subject| [",", subject, "=kafka"]));
    }
    false
}

/// Runs a command that the manual prescribes, and says whether it has succeeded.
async fn follow(runner: &mut Runner<'_>, cluster: Cluster, line: &str) -> bool {
    succeeded(&runner.take(&command(cluster, line), true).await)
}

fn succeeded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Ran(result) if result.has_succeeded())
}

/// The names of the topics that have such a partition on a cluster, with commas between them.
fn topics_on(
    view: &Observation,
    cluster: Cluster,
    is_selected: impl Fn(Partition, &PartitionView) -> bool,
) -> String {
    let selected = view.on(cluster).filter(|(partition, view)| is_selected(*partition, view));
    let names: BTreeSet<_> = selected.map(|(partition, _)| partition.topic().name()).collect();
    names.into_iter().collect::<Vec<_>>().join(",")
}
