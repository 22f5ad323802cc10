//! Waits until the application is ready for input, and says what helps if it never is.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use client::wait::Wait;
use humantime::format_duration;
use protocol::ids::TopicPartition;

use super::exits;
use crate::history::{History, now_ms};
use crate::inputs::requests::{InputCaller, RequestFailure};
use crate::plan::{Requests, TestPlan};
use crate::progress::EXITS_MAX;
use crate::stage::Stage;

/// How long the groups must have been stable before the input begins.
const STABLE_MS: f64 = 1000.0;

const ACCEPTANCE_INTERVAL: Duration = Duration::from_millis(250);

/// How long `--check-setup` watches what looks like a mistake, before it gives up.
const MISTAKE_TIME: Duration = Duration::from_secs(5);

pub async fn await_readiness(stage: &Stage<'_>) -> Result<()> {
    let began = Instant::now();
    let began_ms = now_ms();
    // Without a health check, a Compose file relies on restarts until its database is up.
    let grace = if stage.plan.has_containers() { stage.plan.wait * 2 } else { Duration::ZERO };
    let has_failed = || began.elapsed() >= grace && keeps_exiting(stage, began_ms);
    let problem = match InputCaller::of(stage) {
        Some(caller) => await_acceptance(stage, &caller, &has_failed).await?,
        None => await_consumers(stage, &has_failed).await?,
    };
    match problem {
        Some(_) if keeps_exiting(stage, began_ms) => {
            let clean = stage.history(|history| exits::clean_exits(history, began_ms));
            Err(failure(stage, clean.as_deref().unwrap_or("the application keeps exiting")))
        }
        Some(sentence) => Err(failure(stage, &sentence)),
        None => Ok(()),
    }
}

/// Ends `--check-setup` early, once the signs of a mistake have lasted for a while.
struct Suspicion(Option<Instant>);

impl Suspicion {
    fn is_confirmed(&mut self, plan: &TestPlan, has_signs: impl FnOnce() -> bool) -> bool {
        self.0 =
            (plan.checks_only_setup && has_signs()).then(|| self.0.unwrap_or_else(Instant::now));
        self.0.is_some_and(|since| since.elapsed() >= MISTAKE_TIME)
    }
}

/// A consumer that starts at the end of its partitions would miss earlier input. Returns the
/// problem if it does not get ready.
async fn await_consumers(
    stage: &Stage<'_>,
    has_failed: &dyn Fn() -> bool,
) -> Result<Option<String>> {
    let plan = stage.plan;
    let began = Instant::now();
    let names: Vec<_> = plan.input_topics().map(str::to_owned).collect();
    let topics = Box::pin(stage.admin.topics(&names)).await?;
    let partitions: BTreeSet<TopicPartition> =
        topics.iter().flat_map(|topic| topic.topic_partitions()).collect();
    let unread = || {
        stage.history(|history| {
            partitions.iter().find(|partition| !history.positions.contains_key(partition))
        })
    };
    let is_ready = || {
        let (members, is_stable) = stage.members.get();
        unread().is_none()
            && is_stable
            && (members == 0 || members >= plan.instances.into())
            && now_ms() - stage.history(|history| history.rebalanced_ms) >= STABLE_MS
    };
    let is_connected = || stage.history(|history| !history.requests.is_empty());
    let has_signs = || {
        if is_connected() {
            unread().is_some() && !stage.history(other_topics).is_empty()
        } else {
            calls_default_port(stage)
        }
    };
    let mut suspicion = Suspicion(None);
    stage
        .until(plan.stuck_after, || {
            is_ready() || has_failed() || suspicion.is_confirmed(plan, has_signs)
        })
        .await;
    let limit = format_duration(Duration::from_secs(began.elapsed().as_secs()));
    let others = stage.history(other_topics).into_iter().collect::<Vec<_>>().join(", ");
    Ok(Some(match unread() {
        _ if is_ready() => return Ok(None),
        _ if !is_connected() => format!(
            "the application has not connected within {limit}. {}",
            connection_advice(stage)
        ),
        Some(partition) if !others.is_empty() => format!(
            "the application has asked for {others}, but not read {partition} within {limit}: \
             is --input right?"
        ),
        Some(partition) => format!(
            "the application has connected, but not read {partition} within {limit}. Check \
             --input, and raise --stuck-after if it starts slowly"
        ),
        None => format!(
            "the application's instances have not formed a stable group within {limit}. If they \
             start slowly, raise --stuck-after"
        ),
    }))
}

/// The topics outside the plan that the application reads, or has asked for.
fn other_topics(History { habits, positions, plan, .. }: &History) -> BTreeSet<String> {
    let read = positions.keys().map(|partition| partition.topic.to_string());
    let all = read.chain(habits.awaited_topics.iter().cloned());
    all.filter(|name| !plan.is_input(name) && !name.starts_with('_')).collect()
}

/// Whether its output names Kafka's usual port, on which the test does not listen.
fn calls_default_port(stage: &Stage<'_>) -> bool {
    let lines = stage.application(|application| application.logs.last_lines(1));
    stage.plan.port != Some(9092) && lines.iter().any(|line| names_default_port(line))
}

fn connection_advice(stage: &Stage<'_>) -> &'static str {
    let values = stage.plan.environment.iter().map(|(_, value)| value);
    let is_told = stage.plan.command.iter().chain(values).any(|word| word.contains("{bootstrap}"));
    match (stage.plan.has_containers(), calls_default_port(stage)) {
        (false, true) => "It calls port 9092: pass it {bootstrap} instead, or add --port 9092",
        (true, true) => "It calls localhost: give it the address with --env VARIABLE={bootstrap}",
        _ if is_told => "If it starts slowly, raise --stuck-after",
        (true, false) => {
            "If it starts slowly, raise --stuck-after. Otherwise give it the address with --env \
             VARIABLE={bootstrap}, and check that no firewall keeps containers from this machine"
        }
        (false, false) => {
            "If it starts slowly, raise --stuck-after. Otherwise pass it {bootstrap}, let it read \
             KAFKA_BOOTSTRAP_SERVERS, or use --port"
        }
    }
}

/// Sends requests until one is accepted, and has come through to a topic or a stub. A service can
/// open its port long before it is ready, and `--feed` does not need it at all.
async fn await_acceptance(
    stage: &Stage<'_>,
    caller: &InputCaller<'_>,
    has_failed: &dyn Fn() -> bool,
) -> Result<Option<String>> {
    let is_fed = matches!(stage.plan.requests, Some(Requests::Feed(_)));
    let wait = Wait::new(stage.plan.stuck_after, ACCEPTANCE_INTERVAL);
    let mut suspicion = Suspicion(None);
    let mut error = anyhow!(RequestFailure::NoResponse);
    let mut is_accepted = false;
    while !has_failed() && wait.pause().await {
        match Box::pin(caller.send(caller.next_sample(), 0)).await? {
            Ok(()) => is_accepted = true,
            Err(latest) => error = latest,
        }
        if is_accepted && stage.history(|history| has_input_come_through(history, is_fed)) {
            return Ok(None);
        }
        let is_refused = !is_accepted && (is_fed || is_client_error(&error));
        if suspicion.is_confirmed(stage.plan, || is_refused || calls_default_port(stage)) {
            break;
        }
    }
    ensure!(is_accepted || !is_fed || has_failed(), "--feed keeps failing: {error:#}");
    let advice =
        if matches!(error.downcast_ref::<RequestFailure>(), Some(RequestFailure::NoResponse)) {
            "Check the URL of --post, and raise --stuck-after if it starts slowly"
        } else if stage.plan.has_samples() {
            "Check the URL of --post and your samples, and add any --header that it needs"
        } else {
            "Check the URL of --post, and give it what it needs with --samples or --header"
        };
    let is_connected = stage.history(|history| !history.requests.is_empty());
    Ok(match (is_accepted, is_connected || !(is_accepted || calls_default_port(stage))) {
        (_, false) => {
            Some(format!("the application has not connected. {}", connection_advice(stage)))
        }
        (false, true) => {
            Some(format!("the application has accepted no request ({error:#}). {advice}"))
        }
        // The round without faults says more about missing results.
        (true, true) => has_failed().then(String::new),
    })
}

/// Whether the application has responded with a 4xx status.
fn is_client_error(error: &anyhow::Error) -> bool {
    let failure = error.downcast_ref::<RequestFailure>();
    matches!(failure, Some(RequestFailure::Status(status)) if status.is_client_error())
}

/// The topics outside the plan that the application has asked for in vain, and does not read.
pub fn unread_topics(History { habits, positions, .. }: &History) -> Vec<String> {
    let is_read =
        |name: &String| positions.keys().any(|partition| partition.topic.as_str() == name);
    let foreign = habits.awaited_topics.difference(&habits.created_topics);
    foreign.filter(|name| !is_read(name)).cloned().collect()
}

/// An error about the application, with its last lines.
pub fn failure(stage: &Stage<'_>, sentence: &str) -> anyhow::Error {
    let instance = stage.history(|history| {
        let exits = history.changes_since(0.0).filter(|(.., change)| change.is_exit());
        exits.last().map_or(1, |(_, instance, _)| instance)
    });
    let lines = stage.application(|application| application.logs.last_lines(instance));
    if lines.is_empty() {
        anyhow!("{sentence}\nIt has printed nothing.")
    } else {
        anyhow!("{sentence}\n{}", lines.join("\n"))
    }
}

pub fn keeps_exiting(stage: &Stage<'_>, since_ms: f64) -> bool {
    stage.history(|history| history.exits_since(since_ms))
        >= EXITS_MAX * usize::from(stage.plan.instances)
}

fn names_default_port(line: &str) -> bool {
    ["localhost:9092", "127.0.0.1:9092"].iter().any(|address| line.contains(address))
}

/// Whether an accepted request has had a result, or the test cannot expect to see one.
fn has_input_come_through(history: &History, is_fed: bool) -> bool {
    let visible = || history.results.iter().filter(|results| results.sink.shows_writes());
    let has_result = visible().any(|results| !results.by_record.is_empty());
    let is_hidden = visible().count() == 0 || !unread_topics(history).is_empty();
    let is_elsewhere = !history.habits.written_topics.is_empty() && history.plan.checks_only_setup;
    (has_result || is_hidden || is_elsewhere) && !(is_fed && history.requests.is_empty())
}
