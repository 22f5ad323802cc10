//! `heliograph demo`: mirrors a topic, loses its source, fails over to the copy, and checks every
//! guarantee along the way. Each step is a submodule that acts as an ordinary client.

mod application;
mod checks;
mod consumer;
mod failover;
mod findings;
mod kills;
mod load;
mod playground;
mod report;
mod segments;
mod stage;
mod watch;

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use client::admin::topics::new_topic;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::bootstrap;
use client::mirrors::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use client::topic::{self, Topic};
use embedded::directory::{self, DataDirectory};
use tools::interrupt::Interrupt;
use tools::layout::fit;
use tools::terminal_width;
use wording::text::thousands;

use self::application::Application;
use self::checks::Verdict;
use self::findings::Findings;
use self::load::{Load, Pace};
use self::report::Figures;
use self::stage::Stage;
use self::watch::Watch;
use crate::logging;

const EXAMPLES: &str = "\
Examples:
  heliograph demo
  heliograph demo --console
  heliograph demo --source localhost:9092

Without --source, the demo runs two clusters of three nodes in this process and
crashes all nodes of the first. With --source, it creates two topics and a group
named heliograph-demo-* on that Kafka, cuts its own links to it (nothing there
crashes), and deletes the topics at the end. In both cases, a producer and a
consumer follow the failover through the mirror's bootstrap port.

With --console, nothing is broken or checked for you. Both clusters keep running
with a mirror, producers and a consumer group, until Ctrl-C.

Exit codes:
  0    every promise was kept; Ctrl-C with --console; also --help
  1    a promise was broken or could not be checked, or the demo failed or was
       interrupted (the reason is on standard error)
  130  stopped immediately by a second Ctrl-C";

/// The error after Ctrl-C or SIGTERM.
const INTERRUPTED: &str = "interrupted";
const MIRROR: &str = "demo";
const FREE_BOOTSTRAP_PORT: (&str, &str) = ("mirror.bootstrap.port", "0");
const PARTITIONS: i32 = 6;
/// The head start of the load before the mirror is created, so that there is a lag to see. It ends
/// at whichever limit comes first.
const HEAD_START_BYTES: u64 = 64 << 20;
const HEAD_START_MAX: Duration = Duration::from_secs(6);
/// How long the steady load is watched.
const STEADY: Duration = Duration::from_secs(3);
/// How long the load speeds up before the source is lost, so that the copy misses a tail.
const BEFORE_THE_LOSS: Duration = Duration::from_millis(200);
/// How long the load continues after the standby has lost the source.
const AFTER_THE_LOSS: Duration = Duration::from_millis(300);

/// Mirror a topic, kill actors, lose the source, fail over, and check every promise.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Mirror from this running Kafka instead of a cluster in this process
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// Keep both clusters running under load, and print the addresses of their consoles
    #[arg(long, conflicts_with = "source")]
    console: bool,
}

/// Runs the demo, and fails unless every promise was kept.
pub fn run(arguments: &Arguments) -> Result<()> {
    // The source dies on purpose, so warnings about it would only distract.
    logging::start("error");
    let runtime = embedded::cluster::main_runtime()?;
    let outcome = runtime.block_on(run_and_clean_up(arguments));
    runtime.shutdown_background();
    match outcome? {
        None | Some(Verdict::Kept) => Ok(()),
        Some(Verdict::Broken) => bail!("a promise was broken; see the table above"),
        Some(Verdict::NotChecked) => {
            bail!("not every promise could be checked; see the table above")
        }
    }
}

/// Starts the clusters, runs the steps, and always cleans up. `--console` has no verdict.
async fn run_and_clean_up(arguments: &Arguments) -> Result<Option<Verdict>> {
    let directory = DataDirectory::open(None, "demo")?;
    let temporary = directory.temporary();
    let interrupt = Interrupt::listen(move || {
        logging::silence();
        temporary.as_deref().map(directory::remove_at_once);
    })?;
    let began = Instant::now();
    let mut stage = Stage::set(arguments.source.as_deref(), &directory, &interrupt).await?;
    say(&format!(
        "source   {}\nstandby  {}\nready    {} ms\n\n",
        stage.source_bootstrap(),
        stage.standby_bootstrap(),
        began.elapsed().as_millis()
    ));
    if arguments.console {
        let outcome = tokio::select! {
            Err(error) = Box::pin(playground::run(&stage)) => Err(error),
            () = interrupt.received() => Ok(None),
        };
        stage.tear_down().await;
        return outcome;
    }
    let name = format!("heliograph-demo-{:08x}", RandomState::new().hash_one(0) >> 32);
    let names = [&*name, &format!("{name}-app")];
    let outcome = tokio::select! {
        outcome = Box::pin(run_steps(&mut stage, names)) => outcome,
        () = interrupt.received() => Err(anyhow::anyhow!(INTERRUPTED)),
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

/// `names` are the topics of the load and of the application.
async fn run_steps(stage: &mut Stage, names: [&str; 2]) -> Result<Verdict> {
    let ([name, application_topic], client) = (names, stage::client(&stage.source_bootstrap()));
    let source = Topic::create(&client, new_topic(name, PARTITIONS, -1, &[])).await?;
    Topic::create(&client, new_topic(application_topic, 1, -1, &[])).await?;
    say(&format!("Writing to topic {name} with {PARTITIONS} partitions, acks=all\n"));
    let began = Instant::now();
    let load = Load::start(&source);
    head_start(&load).await?;
    say(&format!(
        "  {} records written before the mirror; steady load from here on\n",
        thousands(load.records())
    ));

    let standby_bootstrap = stage.standby_bootstrap();
    let admin = MirrorAdmin::new(stage::client(&standby_bootstrap));
    start_mirror(&admin, &stage.source_bootstrap(), &names, &[FREE_BOOTSTRAP_PORT]).await?;
    say(&format!("Mirror '{MIRROR}' created and started on the standby\n"));
    let watch = Watch::new(&admin, MIRROR, name, source.partitions().len());
    let caught_up = watch.until_caught_up().await?;
    say(&format!("  lag 0 after {} ms; the load continues\n", caught_up.took.as_millis()));
    let standby = Topic::find(&stage::client(&standby_bootstrap), name, PARTITIONS).await?;

    let port = bootstrap::port(&admin, MIRROR).await?.context("the mirror has no port")?;
    say(&format!("A producer and a consumer use its bootstrap port:\n  {}\n", port.servers));
    let application = Application::new(&port.servers, application_topic);
    let steps = Box::pin(async {
        let kept_up = watch.steady(STEADY).await?;
        let read_only = failover::read_only(&standby).await;
        kills::kill_actors(&stage.standby_chaos(), name, &watch).await?;
        let before_the_loss = lose_source(stage, &load, &application).await?;
        let failover = failover::fail_over(&admin, MIRROR, &names, &standby, &watch).await?;
        say(&format!("  first write accepted after {} ms\n", failover.first_write.as_millis()));
        let progress = application.until_working().await?;
        say("  the producer and the consumer work on the standby, without a restart\n");
        Ok((kept_up, read_only, before_the_loss, failover, progress))
    });
    let (kept_up, read_only, before_the_loss, failover, progress) =
        application.during(steps).await?;

    let acknowledged = (load.records(), load.bytes());
    let load_took = began.elapsed();
    let findings = Findings { acknowledged: load.stop().await, read_only, kept_up, failover };
    say("Checking\n");
    let (equal, mut checks) = findings.check(stage, &source, &standby).await?;
    checks.push(findings::check_application(stage, application_topic, &progress).await?);
    let figures = Figures {
        acknowledged,
        load_took,
        caught_up: (caught_up.records, caught_up.took),
        lags: (caught_up.lag_max, findings.kept_up.lag_max),
        missing: findings.missing(before_the_loss),
        equal,
        writable_after: (findings.failover.first_write, findings.failover.all_writable),
        pauses: (progress.producer_pause.longest, progress.consumer_pause.longest),
    };
    tools::say(&report::text(&figures, &checks));
    Ok(Verdict::of(&checks))
}

/// Loses the source under load. Returns how many records it had acknowledged by then.
async fn lose_source(
    stage: &mut Stage,
    load: &Load,
    application: &Application<'_>,
) -> Result<u64> {
    application.until_working().await?;
    load.set_pace(Pace::Burst);
    tokio::time::sleep(BEFORE_THE_LOSS).await;
    application.reset_pauses();
    stage.lose_source().await?;
    let before_the_loss = load.records();
    let event = if stage.primary_directory().is_some() {
        "All nodes of the primary crashed"
    } else {
        application.cut_link();
        "The link to the source is cut"
    };
    say(&format!("{event}; stopping the mirror, and redirecting clients\n"));
    tokio::time::sleep(AFTER_THE_LOSS).await;
    Ok(before_the_loss)
}

/// Prints lines of the story, wrapped to the terminal.
fn say(text: &str) {
    tools::say(&fit(text, terminal_width()));
}

/// Lets the load write at full speed until there is something to copy.
async fn head_start(load: &Load) -> Result<()> {
    let began = Instant::now();
    while load.bytes() < HEAD_START_BYTES && began.elapsed() < HEAD_START_MAX {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    load.set_pace(Pace::Steady);
    if load.records() == 0 {
        bail!("the source accepted no write within {HEAD_START_MAX:?}");
    }
    Ok(())
}

/// Creates the mirror with `more` settings than its source, and starts the topics.
async fn start_mirror(
    admin: &MirrorAdmin,
    source: &str,
    names: &[&str],
    more: &[(&str, &str)],
) -> Result<()> {
    let settings = [("bootstrap.servers", source)].into_iter().chain(more.iter().copied());
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    admin.create(MIRROR, &settings).await.context("the mirror was not created")?;
    let topics = TopicSelector::parse(&names.join(","));
    let request = TopicRequest::new(MIRROR, &topics);
    let outcomes = admin
        .start(&request, LocalRecordsPolicy::Keep)
        .await
        .context("the mirror was not started")?;
    match outcomes.iter().find_map(|outcome| outcome.failure.as_deref()) {
        Some(failure) => bail!("the mirror was not started: {failure}"),
        None => Ok(()),
    }
}
