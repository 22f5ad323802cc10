//! Runs the command lines of the `kafka-*` tools, and finds those that a message advises.

use std::process::ExitCode;

use clap::Parser;
use operations::admin::MirrorAdmin;
use tools::mirrors::{ConnectToSource, Transcript};
use tools::{acls, configs, features, leader_election, mirrors};

#[derive(Parser)]
#[command(no_binary_name = true)]
enum KafkaTool {
    #[command(name = "kafka-acls")]
    Acls(Box<acls::Arguments>),
    #[command(name = "kafka-configs")]
    Configs(Box<configs::Arguments>),
    #[command(name = "kafka-features")]
    Features(Box<features::Arguments>),
    #[command(name = "kafka-leader-election")]
    LeaderElection(Box<leader_election::Arguments>),
    #[command(name = "kafka-mirrors")]
    Mirrors(Box<mirrors::Arguments>),
}

/// Runs a command against `cluster`. Only `kafka-mirrors` returns its output; the others print it.
pub async fn execute(
    cluster: &MirrorAdmin,
    connect_to_source: ConnectToSource<'_>,
    command: &str,
) -> Transcript {
    let tool = KafkaTool::try_parse_from(command.split_whitespace());
    let admin = &cluster.admin;
    let succeed = |()| ExitCode::SUCCESS;
    let result = match tool.unwrap_or_else(|error| panic!("{command}: {error}")) {
        KafkaTool::Acls(arguments) => acls::execute(admin, &arguments).await.map(succeed),
        KafkaTool::Configs(arguments) => configs::execute(admin, &arguments).await.map(succeed),
        KafkaTool::Features(arguments) => features::execute(admin, &arguments).await.map(succeed),
        KafkaTool::LeaderElection(arguments) => leader_election::execute(admin, &arguments).await,
        KafkaTool::Mirrors(arguments) => {
            return Box::pin(mirrors::execute(cluster, connect_to_source, &arguments)).await;
        }
    };
    let (exit_code, messages) = match result {
        Ok(exit_code) => (exit_code, String::new()),
        Err(error) => (ExitCode::FAILURE, format!("{error:#}")),
    };
    Transcript { output: String::new(), messages, appendix: String::new(), exit_code }
}

/// The commands in a text, without the word `heliograph`.
pub fn commands_in(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", "");
    let indented = text.lines().filter_map(|line| line.strip_prefix("  "));
    indented.filter_map(|line| Some(unwrapped(line.trim().strip_prefix("heliograph ")?))).collect()
}

/// The words of a text, with single spaces between them.
pub fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
