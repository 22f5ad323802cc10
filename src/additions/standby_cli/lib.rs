//! `heliograph standby`: the commands of an operator who keeps a standby for a Kafka cluster. Each
//! works on one whole mirror, shows what it will do, and ends with what to do next. The decisions
//! are in `standby`.
//!
//! This file has the list of subcommands, and the help that leads a newcomer to the right one.

pub mod arming;
pub mod create;
mod drill;
pub mod drop;
pub mod export;
pub mod failback;
pub mod failover;
pub mod remove;
pub mod restore;
pub mod status;
pub mod switchover;

mod choice;
mod connection;
mod dialog;
mod endpoint;
pub mod machine;
mod memory;
mod paste;
mod report;
mod screen;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use tools::cluster::block_on;

use self::machine::LocalMachine;

const HELP: &str = "\
Examples:
  heliograph standby create --from kafka:9092 --on standby:9092
  heliograph standby status
  heliograph standby failover
  heliograph standby failback

If Kafka is down now, run `heliograph standby failover`, and see
`heliograph guide kafka-is-down`. To set a standby up, see
`heliograph guide standby`.

The machine on which you ran `create` remembers both clusters; elsewhere, add
--on. A command asks before it changes anything. If it is interrupted, run it
again.

Environment:
  HELIOGRAPH_STANDBY_ON    the default for --on
  HELIOGRAPH_STANDBY_FROM  the default for --from

Exit codes:
  0  success
  1  failure; the reason is on standard error
  2  status is not READY, or the drill has failed
  3  refused or not confirmed";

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
    Drill(drill::Arguments),
    Failover(failover::Arguments),
    Switchover(switchover::Arguments),
    Failback(failback::Arguments),
    Restore(restore::Arguments),
    Drop(drop::Arguments),
    Export(export::Arguments),
    /// Suspend automatic failover while you do maintenance on Kafka
    Disarm(arming::Arguments),
    /// Allow automatic failover again
    Arm(arming::Arguments),
    Remove(remove::Arguments),
}

impl Arguments {
    /// Whether the subcommand runs brokers in this process, so that logging must be set up first.
    pub fn starts_brokers(&self) -> bool {
        matches!(self.command, Command::Drill(_))
    }
}

/// Runs the subcommand. It calls `silence_logs` before it deletes the files of running brokers.
pub fn run(arguments: &Arguments, silence_logs: fn()) -> Result<ExitCode> {
    let machine = Arc::new(LocalMachine);
    match &arguments.command {
        Command::Create(arguments) => finish(create::run(machine, arguments)),
        Command::Status(arguments) => finish(status::run(machine, arguments)),
        Command::Drill(arguments) => drill::run(arguments, silence_logs),
        Command::Failover(arguments) => finish(failover::run(machine, arguments)),
        Command::Switchover(arguments) => finish(switchover::run(machine, arguments)),
        Command::Failback(arguments) => finish(failback::run(machine, arguments)),
        Command::Restore(arguments) => finish(restore::run(machine, arguments)),
        Command::Drop(arguments) => finish(drop::run(machine, arguments)),
        Command::Export(arguments) => finish(export::run(machine, arguments)),
        Command::Disarm(arguments) => finish(arming::disarm(machine, arguments)),
        Command::Arm(arguments) => finish(arming::arm(machine, arguments)),
        Command::Remove(arguments) => finish(remove::run(machine, arguments)),
    }
}

fn finish(command: impl Future<Output = ExitCode>) -> Result<ExitCode> {
    block_on(async { Ok(command.await) })
}

/// The message for somebody who has typed a subcommand of `standby` somewhere else. `mistake`
/// completes "There is no".
pub fn hint(subcommand: &str, mistake: &str) -> Option<String> {
    <Command as clap::Subcommand>::has_subcommand(subcommand).then(|| {
        format!("There is no {mistake}. Did you mean this?\n  heliograph standby {subcommand}")
    })
}
