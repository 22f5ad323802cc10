//! `standby failback`: turns the command line into the options of `client::standby::failback`,
//! which decides everything, and prints how the run has ended.

mod backlog;
mod changes;
mod conversation;
mod halt;
mod json;
mod progress;
mod tables;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use client::mirrors::backfill::{Cluster, Drain};
use client::mirrors::request::TopicSelector;
use client::standby::failback;
use client::standby::failback::options::Options;
use client::standby::failback::phase::{Goal, Phase};
use config::schema::split_list;
use wording::remedy::shell_word;

use self::conversation::Conversation;
use super::connection;
use super::dialog::{self, Dialog};
use super::endpoint::Endpoint;
use super::machine::Machine;

const HELP: &str = "\
Examples:
  heliograph standby failback
  heliograph standby failback --dry-run
  heliograph standby failback --from kafka.properties --on standby.properties
  heliograph standby failback --until copied --rate 20

The command has four steps, and tells you when to stop and start applications:
  1. It saves the records that only Kafka has to a file in this directory.
  2. It copies the new records to Kafka, while your applications keep running.
     The standby copies Kafka's logs beside its own.
  3. It makes the standby read-only, and copies the groups' offsets to Kafka.
  4. It swaps the standby's logs for those copies, which follow Kafka.
If Kafka fails again at any step, fail over: the standby still has its records.
The command deletes nothing on Kafka. If it is interrupted, run it again on any
machine: no record is copied twice. Topics that were created on the standby
since the failover are created on Kafka too. If you changed users, ACLs or
settings on the standby, the command lists them, but does not copy them.

Exit codes:
  0  the standby follows Kafka again; also a dry run
  1  it failed, or was refused during steps 1 to 4; it is safe to run it again
  3  it was refused at another time, or not confirmed";

/// Go back to Kafka with all new records, and resume mirroring
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Kafka: HOST:PORT, or a client properties file [default: as given to `create`]
    #[arg(long, value_name = "KAFKA", value_parser = Endpoint::parse)]
    from: Option<Endpoint>,
    /// Fail back only these topics now; names or regular expressions, comma-separated
    #[arg(long, value_name = "LIST")]
    topics: Option<String>,
    /// Topics that stay on the standby; names, comma-separated. They are no longer mirrored,
    /// unless --topics leaves topics for a later failback
    #[arg(long, value_name = "LIST")]
    leave_behind: Option<String>,
    /// Also copy these new topics to Kafka, although they do not match the --topics option of
    /// `create`
    #[arg(long, value_name = "LIST")]
    take_along: Option<String>,
    /// Allow records to get different offsets on Kafka than on the standby. This needs fewer
    /// permissions, and is much faster with many small transactions
    #[arg(long)]
    shift_offsets: bool,
    /// If a group has committed on both clusters, or you have rewound it on Kafka, leave its
    /// offsets on Kafka as they are
    #[arg(long)]
    keep_kafka_offsets: bool,
    /// Continue even though schemas were registered on both clusters since the failover, or
    /// records that Kafka has lost would follow newer ones
    #[arg(long)]
    force: bool,
    /// End early: when the records so far are copied, while applications keep running, or when the
    /// standby is read-only after step 3
    #[arg(long, value_name = "STATE")]
    until: Option<Until>,
    /// MB per second to write to Kafka [default: no limit]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// The file for the records that only Kafka has [default: only-on-kafka-TIME.jsonl]
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// How long the standby must see no new record or commit before it becomes read-only
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = humantime::parse_duration)]
    quiet_period: Duration,
    /// Give up if applications take longer than this to stop [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    /// Print a line of JSON when a phase begins, so that a script can stop the applications when
    /// the phase is `draining`
    #[arg(long)]
    json_phases: bool,
    #[command(flatten)]
    connection: connection::Options,
    #[command(flatten)]
    dialog: dialog::Options,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Until {
    Copied,
    ReadOnly,
}

/// A line that `--json-phases` prints.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct PhaseLine {
    pub phase: Phase,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    Dialog::run(machine, arguments.dialog, async |dialog| {
        let connection = &arguments.connection.connect(dialog.machine()).await?;
        let options = &arguments.options(&connection.mirror);
        let conversation = Conversation::new(dialog, connection, arguments, options);
        let result = Box::pin(failback::run(&connection.admin, options, &conversation)).await;
        Box::pin(conversation.end(result)).await
    })
    .await
}

impl Arguments {
    /// The subcommand with the options that decide what is copied, and how.
    fn repetition(&self) -> String {
        let until = self.until.map(|until| match until {
            Until::Copied => "copied",
            Until::ReadOnly => "read-only",
        });
        let duration = |duration| humantime::format_duration(duration).to_string();
        let values = [
            ("--topics", self.topics.clone()),
            ("--leave-behind", self.leave_behind.clone()),
            ("--take-along", self.take_along.clone()),
            ("--until", until.map(str::to_owned)),
            ("--rate", self.rate.map(|rate| rate.to_string())),
            ("--quiet-period", Some(duration(self.quiet_period))),
            ("--timeout", self.timeout.map(duration)),
        ];
        let flags = [
            ("--shift-offsets", self.shift_offsets),
            ("--keep-kafka-offsets", self.keep_kafka_offsets),
            ("--force", self.force),
        ];
        let mut words = vec!["failback".to_owned()];
        for (option, value) in values {
            words.extend(value.map(|value| format!("{option} {}", shell_word(&value))));
        }
        for (flag, is_set) in flags {
            words.extend(is_set.then(|| flag.to_owned()));
        }
        words.join(" ")
    }

    fn options(&self, mirror: &str) -> Options {
        Options {
            mirror: mirror.to_owned(),
            goal: match self.until {
                Some(Until::Copied) => Goal::Copied,
                Some(Until::ReadOnly) => Goal::ReadOnly,
                None => Goal::Mirroring,
            },
            is_dry_run: self.dialog.dry_run,
            topics: self.topics.as_deref().map(TopicSelector::parse),
            left_behind: split_list(self.leave_behind.as_deref().unwrap_or_default()),
            taken_along: split_list(self.take_along.as_deref().unwrap_or_default()),
            shifts_offsets: self.shift_offsets,
            preferred_offsets: match self.keep_kafka_offsets {
                true => Cluster::Source,
                false => Cluster::Standby,
            },
            is_forced: self.force,
            rate_mb: self.rate,
            drain: Drain {
                quiet_period: self.quiet_period,
                timeout: self.timeout.unwrap_or(Duration::MAX),
            },
        }
    }
}
