//! The options of `kafka-mirrors`, and its help text.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::push_back::command::ClusterName;

const SHORT_EXAMPLES: &str = "\
Examples:
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --create --mirror standby --mirror-config source.properties
  heliograph kafka-mirrors --bootstrap-server localhost:9092 \\
      --start --mirror standby --topics 'orders,payments-.*'

These are the options of KIP-1279. --help adds Heliograph's own, and the exit
codes. For disaster recovery, `heliograph standby` is simpler and safer.";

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
with the source's, using the mirror's own login. They also do so every 30
seconds, and keep the last result for --check and --stop --dry-run to show when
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
    /// Stop mirroring topics and make them writable (failover; works without the source)
    #[arg(long)]
    pub(super) stop: bool,
    /// Pause mirroring topics, which stay read-only
    #[arg(long)]
    pub(super) pause: bool,
    /// Resume mirroring paused topics
    #[arg(long)]
    pub(super) resume: bool,
    /// Retry FAILED partitions now; gives no consent to discard records
    #[arg(long, hide_short_help = true)]
    pub(super) recover: bool,
    /// Delete a mirror whose topics are all stopped (see below about failing back)
    #[arg(long)]
    pub(super) delete: bool,
    /// List all mirrors
    #[arg(long)]
    pub(super) list: bool,
    /// Show state, offsets and lag of each mirrored partition
    #[arg(long)]
    pub(super) describe: bool,
    /// Check whether applications could fail over now
    #[arg(long, hide_short_help = true)]
    pub(super) check: bool,
    /// Compare mirrored topics with their source
    #[arg(long, hide_short_help = true)]
    pub(super) verify: bool,
    /// Write the records produced here since the stop to the source, and move the groups there
    #[arg(long, hide_short_help = true)]
    pub(super) push_back: bool,
    /// Let --push-back give up equal offsets, which is much faster with many small transactions
    #[arg(long, hide_short_help = true)]
    pub(super) shift_offsets: bool,
    /// Whose offsets --push-back keeps for groups that have committed on both clusters
    #[arg(long, hide_short_help = true, value_name = "CLUSTER")]
    pub(super) prefer_offsets: Option<ClusterName>,
    /// Let --push-back go on without these topics, which have changed since the stop but are in no
    /// mirror or not in --topics; names, comma-separated
    #[arg(long, hide_short_help = true, value_name = "LIST")]
    pub(super) leave_behind: Option<String>,
    /// Name of the mirror; required except with --list and --describe
    #[arg(long, value_name = "NAME")]
    pub(super) mirror: Option<String>,
    /// Properties of the connection to the source; required with --create, --verify, --push-back
    /// and --export alone
    #[arg(long, value_name = "FILE")]
    pub(super) mirror_config: Option<PathBuf>,
    /// Topic names or regular expressions, comma-separated; for --start, --stop, --pause,
    /// --resume, --recover, --describe and --verify
    #[arg(long, visible_alias = "topic", value_name = "LIST")]
    pub(super) topics: Option<String>,
    /// Topic names or regular expressions that --start leaves out, comma-separated; topics that
    /// the mirror already has by a pattern are stopped
    #[arg(long, value_name = "LIST")]
    pub(super) exclude: Option<String>,
    /// Print the result of --describe, --check, --verify, --stop or --dry-run as one line of JSON
    #[arg(long)]
    pub(super) json: bool,
    /// Repeat --describe every 2 s until Ctrl-C, with rates and the time to catch up
    #[arg(long, hide_short_help = true)]
    pub(super) watch: bool,
    /// Let --describe show only FAILED partitions
    #[arg(long, hide_short_help = true)]
    pub(super) failed: bool,
    /// Where --start begins to copy topics that are new here: earliest, latest, a duration such as
    /// 1h, or a time such as 2026-12-23T21:00:00Z [default: mirror.start.position]
    #[arg(long, hide_short_help = true, value_name = "POSITION")]
    pub(super) from: Option<config::StartPosition>,
    /// Show what --start or --stop would create, discard or miss, without doing it
    #[arg(long, hide_short_help = true)]
    pub(super) dry_run: bool,
    /// Let --start discard the records that --dry-run counts
    #[arg(long, hide_short_help = true)]
    pub(super) discard_local_records: bool,
    /// Save records to this new file: with --start, those that --discard-local-records discards;
    /// alone or with --push-back, those that only the source has
    #[arg(long, hide_short_help = true, value_name = "FILE")]
    pub(super) export: Option<PathBuf>,
    /// Let --start wait until all topics have caught up with the source, and --stop until all are
    /// writable; then sum up
    #[arg(long, hide_short_help = true)]
    pub(super) wait: bool,
    /// Let --stop first wait until the source's clients have left and everything is copied;
    /// implies --wait. Let --push-back wait for this cluster's clients, and end their writes
    #[arg(long, hide_short_help = true)]
    pub(super) drain: bool,
    /// Let the mirror's bootstrap port lead clients to this cluster (with --stop), or to the
    /// source again (with --start)
    #[arg(long, hide_short_help = true)]
    pub(super) redirect_clients: bool,
    /// How long --drain must see no activity, such as 500ms or 30s [default: for each partition,
    /// twice the longest gap between its latest batches, from 1s to 1m; 5s for --push-back]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(hide_short_help = true)]
    pub(super) quiet_period: Option<Duration>,
    /// Give up --drain after this long, and stop nothing [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(hide_short_help = true)]
    pub(super) timeout: Option<Duration>,
    /// Let --verify report offsets that only the source has as a difference
    #[arg(long, hide_short_help = true)]
    pub(super) complete: bool,
    /// MB per second that --verify reads from each cluster [default: 20], or that --push-back
    /// writes [default: no limit]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(hide_short_help = true)]
    pub(super) rate: Option<u32>,
}

impl Arguments {
    /// The definition of this subcommand, for its help text.
    pub(super) fn subcommand() -> clap::Command {
        Arguments::augment_args(
            clap::Command::new("kafka-mirrors").version(env!("CARGO_PKG_VERSION")),
        )
    }
}
