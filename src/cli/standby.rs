//! `heliograph standby`: its subcommands, and the help that leads a newcomer to the right one.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use config::StartPosition;
use tools::cluster::block_on;
use tools::standby::machine::LocalMachine;
use tools::standby::{arming, connection, create, failback, failover, status, switchover};

use crate::drill;

const HELP: &str = "\
Examples:
  heliograph standby create --from kafka:9092 --on standby:9092
  heliograph standby status
  heliograph standby failover
  heliograph standby failback

If Kafka is down now, run `heliograph standby failover`. The steps fit on one
screen: `heliograph guide kafka-is-down`.

The standby is a Heliograph cluster that keeps a copy of Kafka. To set one up,
see `heliograph guide standby`. The machine on which you ran `create` remembers
both clusters. On any other machine, add --on with the standby's address or
client properties file.

Each command shows what it will change, and asks for confirmation. If a command
is interrupted, run it again.

Environment:
  HELIOGRAPH_STANDBY_ON    the default for --on
  HELIOGRAPH_STANDBY_FROM  the default for --from

Exit codes:
  0  success
  1  failure; the reason is on standard error
  2  status is not READY, or the drill has failed
  3  refused or not confirmed";

const DRILL_HELP: &str = "\
Examples:
  heliograph standby drill
  heliograph standby drill --since 1h --report drill.html

The drill copies the standby to a temporary cluster on this machine, and
performs the failover on that cluster. It does not change the standby.
`heliograph drill` has more options.

Exit codes:
  0    the drill passed; also a dry run
  1    it could not begin: invalid usage, no response, too little disk space
  2    it failed, or the standby is NOT READY; the report says why
  130  it was interrupted";

/// Keep a standby for a Kafka cluster: create it, check it, fail over, and go back.
#[derive(clap::Args)]
#[command(after_help = HELP, arg_required_else_help = true)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Create(create::Arguments),
    Status(status::Arguments),
    Drill(DrillArguments),
    Failover(failover::Arguments),
    Switchover(switchover::Arguments),
    Failback(failback::Arguments),
    /// Suspend automatic failover while you do maintenance on Kafka
    Disarm(arming::Arguments),
    /// Allow automatic failover again
    Arm(arming::Arguments),
}

/// Rehearse a failover on a temporary copy, and write a report
#[derive(clap::Args)]
#[command(after_help = DRILL_HELP)]
struct DrillArguments {
    /// Copy only the records since this point: a duration such as 1h, a time, or latest
    #[arg(long, value_name = "POSITION", default_value_t)]
    since: StartPosition,
    /// The HTML report; the JSON is saved beside it [default: drill-NAME-TIME.html]
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Only say how much disk space the drill needs
    #[arg(long, conflicts_with_all = ["report", "json"])]
    dry_run: bool,
    /// Print the report as one line of JSON, and the text on standard error
    #[arg(long)]
    json: bool,
    /// Has no effect, because a drill never asks for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    connection: connection::Options,
}

/// Runs the subcommand.
pub fn run(arguments: &Arguments) -> Result<ExitCode> {
    let machine = Arc::new(LocalMachine);
    match &arguments.command {
        Command::Create(arguments) => finish(create::run(machine, arguments)),
        Command::Status(arguments) => finish(status::run(machine, arguments)),
        Command::Drill(arguments) => run_drill(arguments),
        Command::Failover(arguments) => finish(failover::run(machine, arguments)),
        Command::Switchover(arguments) => finish(switchover::run(machine, arguments)),
        Command::Failback(arguments) => finish(failback::run(machine, arguments)),
        Command::Disarm(arguments) => finish(arming::disarm(machine, arguments)),
        Command::Arm(arguments) => finish(arming::arm(machine, arguments)),
    }
}

fn finish(command: impl Future<Output = ExitCode>) -> Result<ExitCode> {
    block_on(async { Ok(command.await) })
}

fn run_drill(arguments: &DrillArguments) -> Result<ExitCode> {
    let standby = block_on(Box::pin(arguments.connection.connect(Arc::new(LocalMachine))))?;
    let command_config = standby.command_config().map(Path::to_owned);
    let mut drill =
        drill::Arguments::of_all_topics(standby.servers, command_config, standby.mirror);
    drill.from = arguments.since;
    drill.report.clone_from(&arguments.report);
    drill.dry_run = arguments.dry_run;
    drill.json = arguments.json;
    drill::run(&drill)
}

/// The message for somebody who has typed a subcommand of `standby` somewhere else. `mistake`
/// completes "There is no".
pub fn hint(subcommand: &str, mistake: &str) -> Option<String> {
    <Command as clap::Subcommand>::has_subcommand(subcommand).then(|| {
        format!("There is no {mistake}. Did you mean this?\n  heliograph standby {subcommand}")
    })
}
