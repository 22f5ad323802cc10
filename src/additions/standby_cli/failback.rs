//! `standby failback`: turns the command line into the options of `standby::failback`,
//! which decides everything, and prints how the run has ended.

mod arguments;
mod changes;
mod conversation;
mod halt;
mod json;
mod progress;
mod report;
mod tables;

use std::process::ExitCode;
use std::sync::Arc;

use config::schema::split_list;
use operations::request::TopicSelector;
use standby::failback;
use standby::failback::options::{FailbackOptions, Goal};
use standby::failback::phases::Phase;

use self::arguments::word;
pub(super) use self::arguments::{CommonArguments, TOPICS};
use self::conversation::Conversation;
use super::dialog::Dialog;
use super::machine::Machine;

const HELP: &str = "\
Examples:
  heliograph standby failback --dry-run
  heliograph standby failback --from kafka-admin.properties
  heliograph standby failback --until copied --rate 20

The command tells you when to stop and start your applications. It deletes none
of your records on Kafka unless you choose so, and refills a Kafka that has lost
its data. If it is interrupted, run it again on any machine: no record is copied
twice.

See `heliograph guide failback` and `heliograph guide backfill`.

Exit codes:
  0  the standby follows Kafka again; also a dry run that is not refused
  1  it failed, or was refused during its steps; it is safe to run it again
  3  it was refused at another time, or not confirmed";

/// Go back to Kafka with all new records, and resume mirroring
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Fail back only these topics now; names or regular expressions, comma-separated
    #[arg(long, value_name = "LIST", help_heading = TOPICS)]
    topics: Option<String>,
    /// Topics that stay on the standby; names, comma-separated. They are no longer mirrored,
    /// unless --topics leaves topics for a later failback
    #[arg(long, value_name = "LIST", help_heading = TOPICS)]
    leave_behind: Option<String>,
    /// Also copy these new topics to Kafka, although they do not match the --topics option of
    /// `create`
    #[arg(long, value_name = "LIST", help_heading = TOPICS)]
    take_along: Option<String>,
    /// End early, when the records so far are copied. Applications keep running on the standby
    #[arg(long, value_name = "STATE", help_heading = arguments::COPY)]
    until: Option<Until>,
    #[command(flatten)]
    common: CommonArguments,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Until {
    Copied,
}

/// A line that `--json-phases` prints.
#[derive(serde::Serialize)]
struct PhaseLine {
    phase: Phase,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    let Arguments { topics, leave_behind, take_along, until, common } = arguments;
    let own = [
        ("--topics", topics.clone()),
        ("--leave-behind", leave_behind.clone()),
        ("--take-along", take_along.clone()),
        ("--until", until.and_then(word)),
    ];
    let complete = |options| FailbackOptions {
        goal: until.map_or(Goal::Mirroring, |Until::Copied| Goal::Copied),
        topics: topics.as_deref().map(TopicSelector::parse),
        left_behind: split_list(leave_behind.as_deref().unwrap_or_default()),
        taken_along: split_list(take_along.as_deref().unwrap_or_default()),
        ..options
    };
    converse(machine, common, &common.repetition("failback", &own), complete).await
}

/// Runs a failback or a restore. `complete` adds the options that only the subcommand has.
pub(super) async fn converse(
    machine: Arc<dyn Machine>,
    arguments: &CommonArguments,
    repetition: &str,
    complete: impl FnOnce(FailbackOptions) -> FailbackOptions,
) -> ExitCode {
    Dialog::run(machine, arguments.dialog(), async |dialog| {
        let connection = &arguments.connection.connect(dialog.machine()).await?;
        let options = &complete(arguments.options(&connection.mirror));
        let conversation = Conversation::new(dialog, connection, arguments, options, repetition);
        let result = Box::pin(failback::run(&connection.admin, options, &conversation)).await;
        Box::pin(conversation.end(result)).await
    })
    .await
}
