//! The round without faults. It waits until the application is ready, and learns how many results
//! each sample has and when the application commits.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use client::text::plural;
use protocol::ids::TopicPartition;
use tools::progress::with_spinner;

use super::rounds::Rounds;
use crate::explanation::EXITS_MAX;
use crate::history::{History, is_commit, now_ms};
use crate::judge::{self, Unlearnable};
use crate::options::Guarantee;
use crate::report::Baseline;
use crate::stage::{Stage, Writer};

/// How long the groups must have been stable before the input begins.
const STABLE_MS: f64 = 1000.0;

/// How long results that look complete must stay unchanged.
const QUIET: Duration = Duration::from_secs(2);
const QUIET_AFTER_WARM_UP: Duration = Duration::from_millis(500);

/// The fewest records from which the results are learned, in all and for each sample.
const RECORDS_MIN: usize = 24;
const RECORDS_PER_SAMPLE: usize = 3;

/// How often a round is tried whose results a rebalance or a restart has disturbed.
const ATTEMPTS: usize = 3;

pub async fn run(stage: &Stage<'_>, rounds: &mut Rounds<'_>) -> Result<Baseline> {
    let began_ms = now_ms();
    with_spinner("waiting for the application", await_start(stage, began_ms)).await?;
    with_spinner("waiting for its results and commits", work_undisturbed(stage, began_ms)).await?;
    let (options, observation) = (stage.subject.options, &stage.observation);
    let members = observation.members.get().0.div_ceil(options.instances.into());
    observation.members_per_instance.set(members);
    let mut warnings = stage.history(|history| wire_warnings(history, stage));
    for (index, learned) in
        stage.history(|history| learn_all(history, stage)).into_iter().enumerate()
    {
        let name = stage.history(|history| history.sinks[index].name.clone());
        match learned {
            Ok(expected) => {
                stage.subject.history.borrow_mut().sinks[index].expected = Some(expected)
            }
            Err(why) if options.verify.is_none() => return Err(advice(stage, &why, &name)),
            Err(why) => warnings
                .push(format!("Only --verify judges {name}, because {}.", reason(&why, "it"))),
        }
    }
    let summary = stage.history(|history| describe(history, stage.subject.samples.len()));
    if !stage.history(History::has_ids) {
        ensure!(!options.ordered, "--ordered cannot be checked, because no results have ids");
        let commits_everything = stage.history(|history| history.habits.commits_everything);
        let unknown = "the application has not committed all its input, so nothing shows when \
                       --verify should hold";
        ensure!(commits_everything, failure(stage, unknown));
    }
    if let Some(lines) = rounds.verify(stage).await? {
        bail!("--verify fails even without faults\n{}", lines.join("\n"));
    }
    Ok(Baseline { summary, warnings })
}

/// An error about the application, with its last lines.
fn failure(stage: &Stage<'_>, sentence: &str) -> anyhow::Error {
    let lines = stage.application(|application| application.last_lines(0.0));
    match lines.is_empty() {
        true => anyhow!("{sentence}\nIt has printed nothing."),
        false => anyhow!("{sentence}\n{}", lines.join("\n")),
    }
}

fn keeps_exiting(stage: &Stage<'_>, since_ms: f64) -> bool {
    stage.application(|it| it.exits_since(since_ms))
        >= EXITS_MAX * usize::from(stage.subject.options.instances)
}

/// A consumer that starts at the end of its partitions would miss earlier input.
async fn await_start(stage: &Stage<'_>, began_ms: f64) -> Result<()> {
    let (options, observation) = (stage.subject.options, &stage.observation);
    let names = Vec::from_iter(options.input_topics().map(str::to_owned));
    let topics = Box::pin(stage.admin.topics(&names)).await?;
    let partitions: BTreeSet<TopicPartition> =
        topics.iter().flat_map(|it| it.topic_partitions()).collect();
    let unread = || partitions.difference(&observation.positioned.borrow()).next().cloned();
    let is_ready = || {
        let (members, is_stable) = observation.members.get();
        unread().is_none()
            && is_stable
            && (members == 0 || members >= options.instances.into())
            && now_ms() - observation.rebalanced_ms.get() >= STABLE_MS
    };
    stage.until(options.stuck_after, || is_ready() || keeps_exiting(stage, began_ms)).await;
    let limit = humantime::format_duration(options.stuck_after);
    let sentence = match unread() {
        _ if keeps_exiting(stage, began_ms) => "the application keeps exiting".to_owned(),
        _ if is_ready() => return Ok(()),
        _ if stage.history(|history| history.requests.is_empty()) => format!(
            "the application has not connected within {limit}: pass it {{bootstrap}}, let it read \
             KAFKA_BOOTSTRAP_SERVERS, or use --port"
        ),
        Some(at) => format!("the application has connected, but not read {at} within {limit}"),
        None => {
            format!("the application's instances have not formed a stable group within {limit}")
        }
    };
    Err(failure(stage, &sentence))
}

/// The first records only warm the application up. They also end just after a commit, so that the
/// next ones show how long the interval between commits is.
async fn work_undisturbed(stage: &Stage<'_>, began_ms: f64) -> Result<()> {
    let samples = stage.subject.samples.len();
    let count = samples * RECORDS_PER_SAMPLE.max(RECORDS_MIN.div_ceil(samples));
    let mut writer = Writer::new(stage).await?;
    let has_commits =
        process(stage, &mut writer, samples * RECORDS_PER_SAMPLE.max(6 / samples), true).await?;
    for _ in 0..ATTEMPTS {
        let round_ms = now_ms();
        {
            let history = &mut *stage.subject.history.borrow_mut();
            history.excuse_round();
            history.begin_round(round_ms);
        }
        let is_committed = process(stage, &mut writer, count, has_commits).await?;
        if keeps_exiting(stage, began_ms) {
            let sentence = "the application keeps exiting on its input. If it cannot read these \
                            records, give it samples with --input TOPIC=FILE";
            return Err(failure(stage, sentence));
        }
        let is_disturbed = stage.observation.rebalanced_ms.get() >= round_ms
            || stage.application(|application| application.has_ended_since(round_ms));
        if !is_disturbed {
            let history = &mut *stage.subject.history.borrow_mut();
            history.habits.commit_delay_ms = first_commit_ms(history).map(|it| it - round_ms);
            history.habits.commits_everything = has_commits && is_committed;
            return Ok(());
        }
    }
    Err(failure(stage, "even without faults, the application keeps restarting or rebalancing"))
}

fn learn_all(history: &History, stage: &Stage<'_>) -> Vec<Result<Vec<u32>, Unlearnable>> {
    let learn = |sink| judge::learn(history, sink, stage.subject.samples.len());
    history.sinks.iter().map(learn).collect()
}

fn first_commit_ms(history: &History) -> Option<f64> {
    let commits = history.requests_since(history.round.began_ms).filter(|it| is_commit(it));
    let past =
        commits.filter(|commit| history.current().any(|it| history.inputs[it].is_before(commit)));
    past.last().map(|commit| commit.time_ms)
}

/// Writes records, and waits until their results no longer change. Returns whether the application
/// has committed them.
async fn process(
    stage: &Stage<'_>,
    writer: &mut Writer<'_>,
    count: usize,
    awaits_commits: bool,
) -> Result<bool> {
    let (options, samples, began_ms) =
        (stage.subject.options, stage.subject.samples.len(), now_ms());
    writer.write(&writer.valid(count)).await?;
    let is_committed = |history: &History| history.current().all(|it| history.is_committed(it));
    if awaits_commits {
        let is_over = |history: &History, quiet| {
            is_committed(history) || quiet >= options.stuck_after || keeps_exiting(stage, began_ms)
        };
        stage.watch_progress(is_over).await;
    }
    // The user's commands can have consumers too, and run from now on.
    stage.subject.history.borrow_mut().habits.has_all_groups =
        options.results.is_some() || options.verify.is_some();
    stage.refresh().await?;
    let is_over = |history: &History, quiet| {
        let learned: Result<Vec<_>, _> = learn_all(history, stage).into_iter().collect();
        let has_all = |sinks: Vec<Vec<u32>>| {
            (0..samples).all(|sample| sinks.iter().any(|it| it[sample] > 0))
        };
        let needed = match history.round.first == 0 || history.sinks.is_empty() {
            true => QUIET_AFTER_WARM_UP,
            false if learned.is_ok_and(has_all) => QUIET.min(options.wait),
            false => options.wait,
        };
        quiet >= needed || keeps_exiting(stage, began_ms)
    };
    stage.watch_progress(is_over).await;
    stage.refresh().await?;
    Ok(stage.history(is_committed))
}

fn describe(history: &History, samples: usize) -> String {
    let totals = BTreeSet::from_iter((0..samples).map(|sample| history.expected_total(sample)));
    match (totals.first(), totals.last()) {
        (Some(least), Some(most)) if least != most => {
            format!("each record has {least} to {most} results, by its sample")
        }
        (Some(count @ 1..), _) => format!("each record has {}", plural(count, "result")),
        _ => "judging only by --verify".to_owned(),
    }
}

fn reason(why: &Unlearnable, sink: &str) -> String {
    match why {
        Unlearnable::NoIds => format!("no result in {sink} has the id of its input"),
        Unlearnable::Varies(least, most) => {
            format!("equal input records had {least} to {most} results in {sink}")
        }
    }
}

fn advice(stage: &Stage<'_>, why: &Unlearnable, sink: &str) -> anyhow::Error {
    let has_dead_letters = stage.history(|history| !history.dead_letters.is_empty());
    let advice = match why {
        _ if has_dead_letters => {
            "The input became dead letters: give records that it accepts with --input TOPIC=FILE"
        }
        Unlearnable::NoIds => {
            "If its name is right, put {id} into a field that reaches the result, with --input \
             TOPIC=FILE. If the application aggregates, add --verify COMMAND"
        }
        Unlearnable::Varies(..) => {
            "If the application aggregates, add --verify COMMAND. Otherwise it loses, repeats or \
             delays records even without faults"
        }
    };
    failure(
        stage,
        &format!("there is nothing to judge by, because {}. {advice}.", reason(why, sink)),
    )
}

/// What is risky in the application's requests, whether or not a fault will show it.
fn wire_warnings(history: &History, stage: &Stage<'_>) -> Vec<String> {
    let (habits, options) = (&history.habits, stage.subject.options);
    let is_exact = options.guarantee == Guarantee::ExactlyOnce;
    let needs_idempotence = !options.output.is_empty() && (is_exact || options.ordered);
    let acks = habits.weak_acks.map(|acks| {
        format!(
            "The application writes with acks={acks}, so a broker's crash can lose its results."
        )
    });
    let others = [
        (
            needs_idempotence && !habits.has_producer_id,
            "Its producer is not idempotent, so a retry can repeat or reorder results.",
        ),
        (
            habits.transactional_id.is_some() && !habits.commits_in_transactions,
            "The application uses transactions, but commits its offsets outside them.",
        ),
        (
            habits.commit_delay_ms.is_none(),
            "The application commits no offsets, so a missing result counts as stuck.",
        ),
    ];
    acks.into_iter().chain(others.iter().filter(|it| it.0).map(|it| it.1.to_owned())).collect()
}
