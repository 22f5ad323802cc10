//! `heliograph kafka-mirrors`: creates mirrors and manages their topics, with the options, texts
//! and columns of KIP-1279. The operations themselves are in `client::mirrors`.

mod check;
mod dry_run;
mod export;
mod plan;
mod push_back;
mod recover;
mod render;
mod source;
mod stop;
pub mod verify;
pub mod wait;
mod watch;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use client::mirrors::admin::{Description, MirrorAdmin};
use client::mirrors::outcome::{Change, Outcome};
use client::mirrors::request::{LocalRecordsPolicy, TopicRequest};
use client::mirrors::selection::Filter;
use client::mirrors::{bootstrap, dialect, pause, problems, resume, start, syncs};
use client::text::printable;

use self::plan::{Action, Plan, StartMode, UsageError};
use crate::layout::{fit, paragraph};
use crate::{cluster, terminal_width};

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --create --mirror standby --mirror-config source.properties
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror standby --topics 'orders,payments-.*' --wait
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror standby --topics clicks --from 1h --dry-run
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --describe --mirror standby --watch
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --check --mirror standby
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --stop --mirror standby --topics orders --wait
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --stop --mirror standby --topics '.*' --drain --timeout 10m
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror standby --topics orders \\
      --discard-local-records --export orders.jsonl
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --verify --mirror standby --mirror-config source.properties
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --push-back --mirror standby --mirror-config source.properties --drain

source.properties needs at least bootstrap.servers, the source's addresses.

Patterns are Java's regular expressions without look-around and back-references.
A started pattern discovers new topics until --stop is given it, or '.*'.

On another implementation of KIP-1279, --dry-run, --export, --from, --drain and
--redirect-clients are refused, and a topic that exists starts only with
--discard-local-records.

--start never discards a record unasked. Nothing is started if a topic has
records that the source does not have; or old ones that the source has deleted,
and that retention here would keep; or a compacted log that must be emptied and
copied again. --export writes a line of JSON for each record of the first two
kinds, with headers, key and value in base64; the topic takes no writes from
then on, and no record is discarded before the file is complete. Both options
also apply to a partition that is FAILED because its source has lost records.

--check has the brokers compare topics, groups, settings, users, ACLs and quotas
with the source's, using the mirror's own login. They also do so every five
minutes, and keep the last result for --check and --stop --dry-run to show when
the source is gone. See heliograph guide check.

--stop works without the source. Afterwards it queries the source for a second
at most. RECORDS-LOST is exact only if that succeeds, no write is seen, and the
partition was MIRRORING until this stop, and so is known to match the source;
otherwise it says 'at least', or is '?'. Like LAG it counts offsets, including
those of transaction markers and of records that compaction has removed. It adds
the records of open transactions, which a stop aborts. Warnings say how many
offsets retention will delete now that it applies, and name the producers whose
transaction is committed in one partition and aborted in another.

--stop --drain is for a planned cutover. It waits until the source's partitions
have not grown for --quiet-period, are copied completely, and have no open
transactions and no group members. Whatever is unknown counts as active. Then it
copies the groups' offsets once more, and stops. It cannot see idle producers:
make sure that they have ended. Groups in mirror.groups.exclude do not count.
Nor do writes that the mirror forwards: they are held for a moment at the end.
It also waits for groups whose members here prevent the copy of their offsets.
It fails at once if the source is below its min.insync.replicas, because records
written there with acks=1 cannot be copied. LAG and RECORDS-LOST then say
'at least'.

--redirect-clients turns the port that the mirror's setting
mirror.bootstrap.port opens for clients, if the command succeeds for every
topic. Nothing else does. With --drain, the port refuses connections until the
stop, or until the drain fails. A source that is alive keeps the clients that
are connected to it; --describe says if it has grown since the stop.

--verify compares what both clusters have of each partition, batch by batch. Its
columns are the equal offsets, those that one side has already deleted
(EXPIRED), and the number of records that compaction has removed on one side.
A copy that is only behind is EQUAL, and one that lacks the source's oldest
offsets is PARTIAL. With --complete, both count as different.

After --delete, the source can no longer mirror the topics back and discard only
what differs, because the mirror knew up to where both are equal. Nor can they
be pushed back.

--push-back is the way back to a source that cannot mirror, such as Apache
Kafka. It deletes nothing there, and can be killed and repeated from any machine
without duplicates. With --drain it leaves the topics read-only here, until
--start mirrors them again or --stop allows writes. Its dry run exits with 1 if
the run would be refused. Details: heliograph guide push-back.

With the mirror setting mirror.writes=forward, mirror topics accept writes and
forward them to the source. See heliograph guide forward for disasters, and
heliograph guide rolling for a migration without a pause.

Step by step: heliograph guide migrate, heliograph guide failover.

Exit codes:
  0  success for every topic; also --help, --version, and --watch after Ctrl-C
  1  invalid usage, a refused request, a failed topic (one line each on standard
     error), no response, records that --start would discard, a stop still
     running after 30 s without --wait, or Ctrl-C during --wait (both continue);
     Ctrl-C or --timeout during --drain (nothing is stopped), a source below its
     minimum ISR (likewise), or a write to it between the drain and the stop
  2  --verify has found a difference, or --check a blocker";

/// Create cluster mirrors and manage mirrored topics.
#[derive(clap::Args, Default)]
#[command(after_help = EXAMPLES, override_usage = "heliograph kafka-mirrors [OPTIONS]")]
pub struct Arguments {
    /// Bootstrap servers of the destination cluster, HOST:PORT[,HOST:PORT…] (required)
    #[arg(long, value_name = "SERVERS")]
    bootstrap_server: Option<String>,
    /// Client properties for the connection to the destination cluster
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Create a mirror of the source cluster in --mirror-config
    #[arg(long)]
    create: bool,
    /// Start mirroring topics
    #[arg(long)]
    start: bool,
    /// Stop mirroring topics and make them writable (failover; works without the source)
    #[arg(long)]
    stop: bool,
    /// Pause mirroring topics, which stay read-only
    #[arg(long)]
    pause: bool,
    /// Resume mirroring paused topics
    #[arg(long)]
    resume: bool,
    /// Retry FAILED partitions now; gives no consent to discard records
    #[arg(long)]
    recover: bool,
    /// Delete a mirror whose topics are all stopped (see below about failing back)
    #[arg(long)]
    delete: bool,
    /// List all mirrors
    #[arg(long)]
    list: bool,
    /// Show state, offsets and lag of each mirrored partition
    #[arg(long)]
    describe: bool,
    /// Check whether applications could fail over now
    #[arg(long)]
    check: bool,
    /// Compare mirrored topics with their source
    #[arg(long)]
    verify: bool,
    /// Write the records produced here since the stop to the source, and move the groups there
    #[arg(long)]
    push_back: bool,
    /// Let --push-back give up equal offsets, which is much faster with many small transactions
    #[arg(long)]
    shift_offsets: bool,
    /// Whose offsets --push-back keeps for groups that have committed on both clusters
    #[arg(long, value_name = "CLUSTER")]
    prefer_offsets: Option<push_back::Cluster>,
    /// Let --push-back go on without these topics, which have changed since the stop but are in no
    /// mirror or not in --topics; names, comma-separated
    #[arg(long, value_name = "LIST")]
    leave_behind: Option<String>,
    /// Name of the mirror; required except with --list and --describe
    #[arg(long, value_name = "NAME")]
    mirror: Option<String>,
    /// Properties of the connection to the source; required with --create, --verify, --push-back
    /// and --export alone
    #[arg(long, value_name = "FILE")]
    mirror_config: Option<PathBuf>,
    /// Topic names or regular expressions, comma-separated; for --start, --stop, --pause,
    /// --resume, --recover, --describe and --verify
    #[arg(long, visible_alias = "topic", value_name = "LIST")]
    topics: Option<String>,
    /// Topic names or regular expressions that --start leaves out, comma-separated; topics that
    /// the mirror already has by a pattern are stopped
    #[arg(long, value_name = "LIST")]
    exclude: Option<String>,
    /// Print the result of --describe, --check, --verify, --stop or --dry-run as one line of JSON
    #[arg(long)]
    json: bool,
    /// Repeat --describe every 2 s until Ctrl-C, with rates and the time to catch up
    #[arg(long)]
    watch: bool,
    /// Let --describe show only FAILED partitions
    #[arg(long)]
    failed: bool,
    /// Where --start begins to copy topics that are new here: earliest, latest, a duration such as
    /// 1h, or a time such as 2026-12-23T21:00:00Z [default: mirror.start.position]
    #[arg(long, value_name = "POSITION")]
    from: Option<config::StartPosition>,
    /// Show what --start or --stop would create, discard or miss, without doing it
    #[arg(long)]
    dry_run: bool,
    /// Let --start discard the records that --dry-run counts
    #[arg(long)]
    discard_local_records: bool,
    /// Save records to this new file: with --start, those that --discard-local-records discards;
    /// alone or with --push-back, those that only the source has
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Let --start wait until all topics have caught up with the source, and --stop until all are
    /// writable; then sum up
    #[arg(long)]
    wait: bool,
    /// Let --stop first wait until the source's clients have left and everything is copied;
    /// implies --wait. Let --push-back wait for this cluster's clients, and end their writes
    #[arg(long)]
    drain: bool,
    /// Let the mirror's bootstrap port lead clients to this cluster (with --stop), or to the
    /// source again (with --start)
    #[arg(long)]
    redirect_clients: bool,
    /// How long --drain must see no activity, such as 500ms or 30s [default: for each partition,
    /// twice the longest gap between its latest batches, from 1s to 1m; 5s for --push-back]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    quiet_period: Option<Duration>,
    /// Give up --drain after this long, and stop nothing [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    /// Let --verify report offsets that only the source has as a difference
    #[arg(long)]
    complete: bool,
    /// MB per second that --verify reads from each cluster [default: 20], or that --push-back
    /// writes [default: no limit]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
}

/// The exit code if `--verify` finds a difference, or `--check` a blocker.
const DIFFERENT: u8 = 2;

/// The result of an action: text for standard output, additional notes, and a line per failure.
#[derive(Default)]
struct Printout {
    /// The topics that `--start` has started.
    started: Vec<String>,
    output: String,
    notes: Vec<String>,
    failures: Vec<String>,
    /// `--verify` has found a difference, or `--check` a blocker.
    differs: bool,
    /// The object that `--json` prints instead of `output`; null if the action failed early.
    json: serde_json::Value,
}

impl Printout {
    fn new(mirror: &str, outcome: Outcome) -> Printout {
        let (output, failures) = (outcome.text(mirror), outcome.failure_lines(mirror));
        let started =
            if let Some(Change::Started(topics)) = outcome.change { topics } else { Vec::new() };
        Printout { started, output, notes: outcome.notes, failures, ..Printout::default() }
    }

    fn into_json(mut self) -> Printout {
        self.json["notes"] = self.notes.clone().into();
        self.json["errors"] = self.failures.clone().into();
        Printout { output: format!("{}\n", self.json), ..self }
    }
}

/// Validates the arguments, runs the action, prints the result, and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let plan = match plan::plan(arguments) {
        Ok(plan) => plan,
        Err(refusal) => return refuse(&refusal),
    };
    match cluster::block_on(execute(arguments, &plan)) {
        // The JSON of --describe is the array that KIP-1279 defines.
        Ok(outcome) if arguments.json && !arguments.describe => report(&outcome.into_json()),
        Ok(outcome) => report(&outcome),
        Err(error) => {
            let message = format!("{error:#}");
            eprintln!("Error while executing mirror command : {}", printable(&message));
            if arguments.json && !arguments.describe {
                let json = Printout { failures: vec![message], ..Printout::default() }.into_json();
                report(&success(json.output));
            }
            ExitCode::FAILURE
        }
    }
}

fn refuse(refusal: &UsageError) -> ExitCode {
    if refusal.with_help {
        let help = Arguments::subcommand().render_help();
        eprintln!("{help}\n");
    }
    eprintln!("{}", refusal.message);
    ExitCode::FAILURE
}

fn report(outcome: &Printout) -> ExitCode {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(outcome.output.as_bytes()).and_then(|()| stdout.flush());
    let terminal = terminal_width();
    for text in outcome.notes.iter().chain(&outcome.failures) {
        eprint!("{}", fit(text, terminal));
    }
    if outcome.differs {
        ExitCode::from(DIFFERENT)
    } else if written.is_ok() && outcome.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

async fn execute(arguments: &Arguments, plan: &Plan) -> Result<Printout> {
    let settings = cluster::read_settings(arguments.command_config.as_deref(), "kafka-mirrors")?;
    let admin = MirrorAdmin::new(settings.client(&plan.bootstrap.join(",")));
    check_options(&admin, arguments).await?;
    let redirect_clients = arguments.redirect_clients;
    match &plan.action {
        Action::Create { mirror, config } => create(&admin, mirror, config).await,
        Action::Start { mirror, topics, exclude, mode, wait } => {
            let request =
                TopicRequest { mirror, topics, exclude, redirect_clients, from: arguments.from };
            Box::pin(start_topics(&admin, &request, mode, *wait)).await
        }
        Action::Stop { mirror, topics, mode } => {
            let request = TopicRequest { redirect_clients, ..TopicRequest::new(mirror, topics) };
            Box::pin(stop::run(&admin, &request, *mode)).await
        }
        Action::Pause { mirror, topics } => {
            Ok(Printout::new(mirror, pause(&admin, mirror, topics).await?))
        }
        Action::Resume { mirror, topics } => {
            Ok(Printout::new(mirror, resume(&admin, mirror, topics).await?))
        }
        Action::Recover { mirror, topics } => {
            Box::pin(recover::run(&admin, mirror, topics.as_ref())).await
        }
        Action::Delete { mirror } => delete(&admin, mirror).await,
        Action::List => check::list(&admin).await,
        Action::Check { mirror } => check::run(&admin, mirror).await,
        Action::PushBack(options) => Box::pin(push_back::run(&admin, options)).await,
        Action::Export(options, file) => Box::pin(push_back::export(&admin, options, file)).await,
        Action::Describe { mirror, topics, json, watch } => {
            let filter = Filter {
                mirror: mirror.as_deref(),
                topics: topics.as_ref(),
                only_failed: arguments.failed,
            };
            match watch {
                true => Box::pin(watch::run(&admin, filter, *json)).await,
                false => describe(&admin, filter, *json).await,
            }
        }
        Action::Verify { mirror, config, topics, rate_mb, complete } => {
            Box::pin(verify::run(&admin, mirror, config, topics, *rate_mb, *complete)).await
        }
    }
}

/// Refuses options that other implementations of KIP-1279 cannot honour.
async fn check_options(admin: &MirrorAdmin, arguments: &Arguments) -> Result<()> {
    let options = [
        ("--from", arguments.from.is_some()),
        ("--dry-run", arguments.dry_run),
        ("--export", arguments.export.is_some()),
        ("--push-back", arguments.push_back),
        ("--drain", arguments.drain),
        ("--redirect-clients", arguments.redirect_clients),
    ];
    if let Some((option, _)) = options.into_iter().find(|(_, is_given)| *is_given)
        && dialect::is_foreign(admin.client()).await?
    {
        bail!("{option} works only with Heliograph, which this cluster is not. Nothing changed.");
    }
    Ok(())
}

async fn start_topics(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    mode: &StartMode,
    waits: bool,
) -> Result<Printout> {
    let mirror = request.mirror;
    let mut outcome = match mode {
        StartMode::Keep => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Keep).await?)
        }
        StartMode::Discard => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Discard).await?)
        }
        StartMode::Export(file) => Box::pin(export::start(admin, request, file)).await?,
        StartMode::DryRun { discard } => return dry_run::start(admin, request, *discard).await,
    };
    if outcome.failures.is_empty() {
        Box::pin(wait::report_unmatched(admin, request, waits, &mut outcome)).await?;
    }
    if request.redirect_clients || !outcome.started.is_empty() {
        let started = Vec::from_iter(outcome.started.iter().map(String::as_str));
        outcome.notes.extend(bootstrap::start_notes(admin, request, &started, false).await);
    }
    if !outcome.started.is_empty() {
        outcome.notes.extend(start::to_be_stopped(admin, request, "are").await);
        if waits {
            outcome = Box::pin(wait::until_caught_up(admin, mirror, outcome)).await?;
        }
    }
    Ok(outcome)
}

fn success(output: String) -> Printout {
    Printout { output, ..Printout::default() }
}

async fn create(admin: &MirrorAdmin, mirror: &str, config: &Path) -> Result<Printout> {
    let settings = crate::properties::read_properties(config)?;
    let notes = admin.create(mirror, &settings).await?.into_iter().collect();
    Ok(Printout { notes, ..success(format!("Created mirror {mirror}\n")) })
}

async fn delete(admin: &MirrorAdmin, mirror: &str) -> Result<Printout> {
    let had_topics = !admin.describe(Some(mirror)).await?.is_empty();
    admin.delete(mirror).await?;
    let deleted = success(format!("Deleted mirror {mirror}\n"));
    if !had_topics {
        return Ok(deleted);
    }
    let note = "Its source can no longer mirror topics back and discard only what differs: to \
                fail back, delete them there first.";
    let notes = vec![note.to_owned()];
    Ok(Printout { notes, ..deleted })
}

async fn describe(admin: &MirrorAdmin, filter: Filter<'_>, json: bool) -> Result<Printout> {
    let (mut description, failures) = filter.describe(admin).await?;
    client::mirrors::gaps::add_groups(admin, &mut description.rows).await;
    if json {
        // Rows carry what is known of their mirror; only mirrors without rows need a note.
        let Description { rows, mut problems, .. } = description;
        problems.retain(|mirror, _| !rows.iter().any(|row| row.mirror == *mirror));
        let notes = problems::lines(&[], &problems);
        return Ok(Printout { notes, failures, ..success(render::json(&rows)?) });
    }
    if filter.only_failed && description.rows.is_empty() {
        return Ok(Printout { failures, ..success("No partition is FAILED\n".to_owned()) });
    }
    if let Some(warning) = admin.state_topic_warning().await? {
        eprint!("{}", paragraph(&warning, terminal_width()));
    }
    let terminal = terminal_width();
    let mut text = render::table(&description.rows, terminal);
    let mut states = description.protection();
    if states.len() < description.problems.len() && filter.topics.is_none() {
        // A mirror without topics has no rows.
        states = admin.protection(filter.mirror).await?;
    }
    let below = [
        client::mirrors::check::lines(&states),
        bootstrap::lines(&description),
        render::round_trips(&description.rows),
        syncs::lines(&description.syncs),
        syncs::offset_copies(&description.rows),
        problems::all(&description),
    ]
    .concat();
    if !below.is_empty() {
        text.push('\n');
        text.extend(below.iter().map(|line| paragraph(line, terminal)));
    }
    Ok(Printout { failures, ..success(text) })
}

impl Arguments {
    /// The definition of this subcommand, for its help text.
    fn subcommand() -> clap::Command {
        Arguments::augment_args(
            clap::Command::new("kafka-mirrors").version(env!("CARGO_PKG_VERSION")),
        )
    }
}

#[cfg(test)]
mod fake_cluster;

#[cfg(test)]
mod tests {
    mod start;
}
