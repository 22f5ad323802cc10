//! The options of `kafka-mirrors`, and its help text.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use operations::request::Deletions;
use wording::importance::Verbosity;

/// The heading of the options that KIP-1279 does not have.
const ADDITIONS: &str = "Options that Heliograph adds to KIP-1279";

const SHORT_EXAMPLES: &str = "\
Examples:
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --create --mirror my-mirror --mirror-config source.properties
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror my-mirror --topics 'orders,payments-.*'

These are the options of KIP-1279. --help adds Heliograph's own, and the exit
codes.";

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --create --mirror my-mirror --mirror-config source.properties
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror my-mirror --topics 'orders,payments-.*' --wait
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --describe --mirror my-mirror --verbose
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --stop --mirror my-mirror --topics '.*' --drain --timeout 10m

The mirror also copies new topics that match a pattern of --start. To end that,
pass the same pattern, or '.*', to --stop.

--verify reports a copy that only lags as EQUAL, and one that lacks the source's
oldest offsets as PARTIAL. EXPIRED counts offsets that one cluster has deleted.

See `heliograph guide mirror-a-cluster` and `heliograph guide failover`.

Exit codes:
  0  success for every topic, or Ctrl-C ended --watch
  1  failure; the reason is on standard error. This includes:
     - --wait was interrupted, or --stop took over 30 s without it; the cluster
       continues the work
     - --drain was interrupted, timed out or needs --deletions; the topics are
       still mirrored
     - a client wrote to the source just after --drain had finished waiting
  2  --verify found a difference";

/// Create cluster mirrors and manage mirrored topics.
#[derive(clap::Args, Default)]
#[command(after_help = SHORT_EXAMPLES, after_long_help = EXAMPLES)]
#[command(override_usage = "heliograph kafka-mirrors [OPTIONS]")]
pub struct Arguments {
    /// Bootstrap servers of the destination cluster, HOST:PORT[,HOST:PORT…] (required)
    #[arg(long, value_name = "SERVERS")]
    pub(super) bootstrap_server: Option<String>,
    /// Client properties for the connection to the destination cluster
    #[arg(long, value_name = "FILE")]
    pub(super) command_config: Option<PathBuf>,
    /// Create a mirror of the source cluster in --mirror-config
    #[arg(long)]
    pub(super) create: bool,
    /// Start mirroring topics
    #[arg(long)]
    pub(super) start: bool,
    /// Fail over: make topics writable and abort their open transactions, without asking, whether
    /// or not the source is up
    #[arg(long)]
    pub(super) stop: bool,
    /// Pause mirroring topics, which stay read-only. The offsets of all groups then wait for them
    #[arg(long)]
    pub(super) pause: bool,
    /// Resume mirroring paused topics
    #[arg(long)]
    pub(super) resume: bool,
    /// Delete a mirror whose topics are all stopped. A failback needs the mirror, so keep it until
    /// then
    #[arg(long)]
    pub(super) delete: bool,
    /// List all mirrors
    #[arg(long)]
    pub(super) list: bool,
    /// Show state, offsets and lag of each mirrored partition
    #[arg(long)]
    pub(super) describe: bool,
    /// Name of the mirror; required except with --list and --describe
    #[arg(long, value_name = "NAME")]
    pub(super) mirror: Option<String>,
    /// Properties of the mirror, with at least the source's bootstrap.servers. Required with
    /// --create and --verify
    #[arg(long, value_name = "FILE")]
    pub(super) mirror_config: Option<PathBuf>,
    /// Topic names or Java regular expressions without look-around or back-references,
    /// comma-separated; for --start, --stop, --pause, --resume, --recover, --describe and --verify
    #[arg(long, visible_alias = "topic", value_name = "LIST")]
    pub(super) topics: Option<String>,
    /// With --start: topic names or regular expressions to leave out, comma-separated. If a
    /// pattern has already started such a topic, stop that first
    #[arg(long, value_name = "LIST")]
    pub(super) exclude: Option<String>,
    /// Print the result of --describe, --verify, --stop or --dry-run as one line of JSON
    #[arg(long)]
    pub(super) json: bool,

    /// Also print times, advice, progress, the whole report of a stop, and whether applications
    /// could fail over
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) verbose: bool,
    /// Group ids, comma-separated, instead of --topics. --stop moves these groups to the
    /// destination, where they can then run before their topics move. --start moves them back
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS, value_name = "LIST")]
    pub(super) groups: Option<String>,
    /// Retry FAILED partitions now. This does not allow the mirror to discard records
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) recover: bool,
    /// Compare the records of mirrored topics with their source
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) verify: bool,
    /// Repeat --describe every 2 s until Ctrl-C, with rates and the time to catch up
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) watch: bool,
    /// With --describe: show only FAILED partitions
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) failed: bool,
    /// With --start: where to begin copying topics that the destination does not have yet. Use
    /// earliest, latest, a duration such as 1h, or a time such as 2026-12-23T21:00:00Z [default:
    /// mirror.start.position]
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS, value_name = "POSITION")]
    pub(super) from: Option<config::StartPosition>,
    /// Show what --start or --stop would create, discard or miss, without doing it; implies
    /// --verbose
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) dry_run: bool,
    /// With --start: allow deleting records that only the destination has, and replacing the
    /// offsets of its groups, or a compacted log that must be copied again. Use --dry-run first
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) discard_local_records: bool,
    /// With --start: first save the records that only the destination has to this new file, as
    /// lines of JSON with base64 data. A compacted log that is copied again is not saved
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS, value_name = "FILE")]
    pub(super) export: Option<PathBuf>,
    /// Wait until all topics have caught up (with --start) or are writable (with --stop), and
    /// print a summary
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) wait: bool,
    /// With --stop: first wait until clients have stopped using the source and everything is
    /// copied; implies --wait. It cannot detect an idle producer, so stop yours first
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) drain: bool,
    /// Make the mirror's bootstrap port send clients to the destination (with --stop), or to the
    /// source again (with --start)
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) redirect_clients: bool,
    /// How long --drain must see no activity, such as 500ms or 30s [default: for each partition,
    /// twice the longest gap between its latest batches, from 1s to 1m; with --groups, 6s]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) quiet_period: Option<Duration>,
    /// With --drain: give up after this long, without stopping the mirror [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) timeout: Option<Duration>,
    /// With --drain: apply or keep. Says whether the source's deletions of groups, and its delayed
    /// settings, take effect. Only keep and apply,keep accept differences that no drain can end
    /// [default: fail if the clusters differ]
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS, value_name = "CHOICE")]
    pub(super) deletions: Option<Deletions>,
    /// With --verify: count a copy that lags or is PARTIAL as different
    #[arg(long, hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) complete: bool,
    /// MB per second that --verify reads from each cluster [default: 20]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(hide_short_help = true, help_heading = ADDITIONS)]
    pub(super) rate: Option<u32>,
}

impl Arguments {
    /// A preview exists to be read, so it prints all that it has found.
    pub(super) fn verbosity(&self) -> Verbosity {
        if self.verbose || self.dry_run { Verbosity::Verbose } else { Verbosity::Normal }
    }

    /// The definition of this subcommand, for its help text.
    pub(super) fn subcommand() -> clap::Command {
        Arguments::augment_args(
            clap::Command::new("kafka-mirrors").version(env!("CARGO_PKG_VERSION")),
        )
    }
}
