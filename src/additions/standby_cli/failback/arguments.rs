//! The options that `standby failback` and `standby restore` share.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use config::schema::split_list;
use standby::backfill::BackfillCluster;
use standby::failback::choices::Choices;
use standby::failback::options::{AclChoice, Drain, FailbackOptions, Goal};
use wording::shell::shell_word;

use crate::endpoint::Endpoint;
use crate::{connection, dialog};

/// The value of `--shift-offsets` without a list.
const ALL_TOPICS: &str = ".*";
const QUIET_PERIOD: &str = "5s";

/// The headings in the help.
pub const TOPICS: &str = "Topics";
const KAFKA: &str = "Kafka";
pub const COPY: &str = "The copy";
const CONFLICTS: &str = "If the clusters disagree";
const WAITING: &str = "Waiting for applications";

#[derive(clap::Args)]
pub struct CommonArguments {
    /// Kafka: HOST:PORT, or the client properties file of its administrator, whose login is never
    /// stored [default: as given to `create`]
    #[arg(long, value_name = "KAFKA", value_parser = Endpoint::parse)]
    #[arg(help_heading = KAFKA)]
    pub(super) from: Option<Endpoint>,
    /// Accept a rebuilt Kafka that has this new cluster id; --yes alone does not
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    #[arg(help_heading = KAFKA)]
    cluster_id: Option<String>,
    /// If a Kafka that has lost data has other ACLs than the standby: merge them, or keep only
    /// Kafka's [default: ask]
    #[arg(long, value_name = "CHOICE")]
    #[arg(help_heading = CONFLICTS)]
    acls: Option<Acls>,
    /// Allow records to get different offsets on Kafka than on the standby, in all topics or in
    /// the named ones. This needs fewer permissions, and is much faster with many small
    /// transactions or very high offsets
    #[arg(long, value_name = "LIST", num_args = 0..=1, default_missing_value = ALL_TOPICS)]
    #[arg(help_heading = COPY)]
    shift_offsets: Option<String>,
    /// Whose offsets count for a group that has worked on both clusters, or that you have rewound
    /// on Kafka. kafka also leaves out transactions that were repeated there; --yes alone does not
    /// choose
    #[arg(long, value_name = "CLUSTER")]
    #[arg(help_heading = CONFLICTS)]
    offsets: Option<Offsets>,
    /// Whose state counts if the clusters differ in deleted records, keys, deleted groups,
    /// settings, ACLs or quotas: standby changes Kafka, and kafka leaves it as it is. A list such
    /// as standby,records=kafka chooses by subject; --yes alone does not choose
    #[arg(long, value_name = "CHOICE")]
    #[arg(help_heading = CONFLICTS)]
    differences: Option<Choices>,
    /// Continue even though both clusters have new schemas, only the standby checks ACLs, or a
    /// transaction may reach Kafka twice
    #[arg(long)]
    #[arg(help_heading = CONFLICTS)]
    force: bool,
    /// MB per second to write to Kafka [default: no limit]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(help_heading = COPY)]
    rate: Option<u32>,
    /// The file for the records that only Kafka has [default: only-on-kafka-TIME.jsonl]
    #[arg(long, value_name = "FILE")]
    #[arg(help_heading = COPY)]
    pub(super) export: Option<PathBuf>,
    /// Change nothing, and save the records that a refusal asks you to give up to a file in this
    /// directory
    #[arg(long, conflicts_with = "dry_run")]
    #[arg(help_heading = CONFLICTS)]
    pub(super) save_conflicts: bool,
    /// How long the standby must see no new record or commit before the groups are moved
    #[arg(long, value_name = "DURATION", default_value = QUIET_PERIOD)]
    #[arg(value_parser = humantime::parse_duration)]
    #[arg(help_heading = WAITING)]
    quiet_period: Duration,
    /// Give up if applications take longer than this to stop [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(help_heading = WAITING)]
    timeout: Option<Duration>,
    /// Print a line of JSON when a phase begins. A script can then stop the applications when the
    /// phase is `draining`
    #[arg(long)]
    #[arg(help_heading = WAITING)]
    pub(super) json_phases: bool,
    #[command(flatten)]
    pub(super) connection: connection::StandbyOptions,
    #[command(flatten)]
    dialog: dialog::DialogOptions,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Acls {
    Merge,
    Kafka,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Offsets {
    Kafka,
    Standby,
}

impl CommonArguments {
    /// The subcommand with the options that decide what is copied, and how. `own` has those that
    /// only this subcommand has.
    pub fn repetition(&self, subcommand: &str, own: &[(&str, Option<String>)]) -> String {
        let duration = |duration| humantime::format_duration(duration).to_string();
        let values = [
            ("--from", self.from.as_ref().map(Endpoint::to_string)),
            ("--cluster-id", self.cluster_id.clone()),
            ("--acls", self.acls.and_then(word)),
            ("--offsets", self.offsets.and_then(word)),
            ("--differences", self.differences.as_ref().map(Choices::to_string)),
            ("--rate", self.rate.map(|rate| rate.to_string())),
            (
                "--quiet-period",
                Some(duration(self.quiet_period)).filter(|period| period != QUIET_PERIOD),
            ),
            ("--timeout", self.timeout.map(duration)),
            ("--shift-offsets", self.shifted_topics().map(str::to_owned)),
        ];
        let flags = [("--shift-offsets", self.shifts_all_topics()), ("--force", self.force)];
        let mut words = vec![subcommand.to_owned()];
        for (option, value) in own.iter().chain(&values) {
            words.extend(value.iter().map(|value| format!("{option} {}", shell_word(value))));
        }
        for (flag, is_set) in flags {
            if is_set {
                words.push(flag.to_owned());
            }
        }
        words.join(" ")
    }

    pub(super) fn dialog(&self) -> dialog::DialogOptions {
        dialog::DialogOptions {
            dry_run: self.dialog.dry_run || self.save_conflicts,
            ..self.dialog
        }
    }

    /// The options of a complete failback of all topics.
    pub(super) fn options(&self, mirror: &str) -> FailbackOptions {
        FailbackOptions {
            mirror: mirror.to_owned(),
            goal: Goal::Mirroring,
            is_restore: false,
            cluster_id: self.cluster_id.clone(),
            acls: self.acls.map(|choice| match choice {
                Acls::Merge => AclChoice::Merged,
                Acls::Kafka => AclChoice::Source,
            }),
            is_dry_run: self.dialog().dry_run,
            topics: None,
            left_behind: Vec::new(),
            taken_along: Vec::new(),
            shifts_offsets: self.shifts_all_topics(),
            shifted_topics: split_list(self.shifted_topics().unwrap_or_default()),
            preferred_offsets: self.offsets.map(|choice| match choice {
                Offsets::Kafka => BackfillCluster::Source,
                Offsets::Standby => BackfillCluster::Standby,
            }),
            differences: self.differences.clone().unwrap_or_default(),
            is_forced: self.force,
            rate_mb: self.rate,
            drain: Drain {
                quiet_period: self.quiet_period,
                timeout: self.timeout.unwrap_or(Duration::MAX),
            },
        }
    }

    fn shifts_all_topics(&self) -> bool {
        self.shift_offsets.as_deref() == Some(ALL_TOPICS)
    }

    fn shifted_topics(&self) -> Option<&str> {
        self.shift_offsets.as_deref().filter(|_| !self.shifts_all_topics())
    }
}

/// How a choice is spelled on the command line.
pub(super) fn word(choice: impl ValueEnum) -> Option<String> {
    choice.to_possible_value().map(|value| value.get_name().to_owned())
}
