//! `standby restore`: a failback of topics that have not failed over. Only its help is its own.

use std::process::ExitCode;
use std::sync::Arc;

use operations::request::TopicSelector;
use standby::failback::options::FailbackOptions;

use super::failback::{CommonArguments, TOPICS, converse};
use super::machine::Machine;

const HELP: &str = "\
Examples:
  heliograph standby restore --topics orders
  heliograph standby restore --topics orders --from kafka-admin.properties
  heliograph standby restore --dry-run

First stop the producers and consumers of these topics. The command deletes none
of your records on Kafka unless you choose so. After a failover, use
`heliograph standby failback` instead.

See `heliograph guide restore`.

Exit codes:
  0  the topics are restored, or Kafka has lost nothing; also a dry run
  1  it failed, or was refused after its plan; it is safe to run it again
  3  its plan was refused or not confirmed";

const OFFSETS_HELP: &str = "If a group's offset on Kafka is lower than the standby's copy, keep \
    Kafka's or restore the standby's [default: standby]";
const DIFFERENCES_HELP: &str = "If Kafka has keys that were deleted, or lacks keys: standby gives \
    them the standby's values, and kafka leaves them as they are";
const FORCE_HELP: &str = "Continue even though lost records would follow newer ones, or only the \
    standby checks ACLs";
const TIMEOUT_HELP: &str = "Give up if the consumers of these topics take longer than this to \
    stop [default: no limit]";

/// Put back topics or records that Kafka has lost, without a failover
#[derive(clap::Args)]
#[command(after_help = HELP)]
#[command(mut_arg("offsets", |arg| arg.help(OFFSETS_HELP)))]
#[command(mut_arg("differences", |arg| arg.help(DIFFERENCES_HELP)))]
#[command(mut_arg("force", |arg| arg.help(FORCE_HELP)))]
#[command(mut_arg("timeout", |arg| arg.help(TIMEOUT_HELP)))]
#[command(mut_arg("json_phases", |arg| arg.help("Print a line of JSON when a phase begins")))]
pub struct Arguments {
    /// Topic names or regular expressions, comma-separated [default: all that Kafka has lost]
    #[arg(long, value_name = "LIST", help_heading = TOPICS)]
    topics: Option<String>,
    #[command(flatten)]
    common: CommonArguments,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    let Arguments { topics, common } = arguments;
    let repetition = common.repetition("restore", &[("--topics", topics.clone())]);
    let topics = topics.as_deref().map(TopicSelector::parse);
    converse(machine, common, &repetition, |options| FailbackOptions {
        is_restore: true,
        topics,
        ..options
    })
    .await
}
