//! `heliograph kafka-storage`: formats and describes a node's directory, for scripts that were
//! written for Kafka's tool. `server` formats an empty directory by itself.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use actors::entropy::Entropy;
use actors::folder::{self, MetaProperties, initial_users};
use anyhow::{Context, Result, bail, ensure};
use config::{Properties, SaltedPassword};
use storage::disk::Disk;

use super::{node_settings, say};

const EXAMPLES: &str = "\
Examples:
  id=$(heliograph kafka-storage random-uuid)
  heliograph kafka-storage format -t \"$id\" -c server.properties
  heliograph kafka-storage format -t \"$id\" -c server.properties \\
      --add-scram 'SCRAM-SHA-512=[name=admin,password=secret]'
  heliograph kafka-storage info -c server.properties

Formatting is optional: 'heliograph server' does it at the first start.

Exit codes:
  0  success; also --help
  1  invalid usage or settings, or a directory that is foreign, already
     formatted (format) or not formatted (info)";

/// Format and describe a node's storage.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand, Debug)]
enum Action {
    /// Prepare an empty directory for a node of a cluster
    Format(FormatArguments),
    /// Show which node and cluster a directory belongs to
    Info {
        /// The node's properties file
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Print a random id for a new cluster
    RandomUuid,
}

#[derive(clap::Args, Debug)]
struct FormatArguments {
    /// The node's properties file
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// The cluster's id, the same for all its nodes
    #[arg(short = 't', long, value_name = "ID", allow_hyphen_values = true)]
    #[arg(value_parser = node_settings::cluster_id)]
    cluster_id: String,
    /// Succeed if the directory is already formatted for this node and cluster
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Check that this node is the cluster's only controller
    #[arg(short, long)]
    standalone: bool,
    /// Accepted for existing scripts: the controllers are always those of the file
    #[arg(short = 'N', long, conflicts_with = "standalone")]
    no_initial_controllers: bool,
    /// Ignored with a warning: Heliograph has formats of its own
    #[arg(short, long, value_name = "VERSION")]
    release_version: Option<String>,
    #[arg(short = 'I', long, hide = true)]
    initial_controllers: Option<String>,
    /// A user that the new cluster begins with; repeatable. Give all controllers the same users
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
    #[arg(short, long, hide = true)]
    feature: Vec<String>,
}

/// Runs the action and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let outcome = match &arguments.action {
        Action::Format(arguments) => format(arguments),
        Action::Info { config } => info(config),
        Action::RandomUuid => Ok(format!("{}\n", folder::random_cluster_id(&Entropy::System))),
    };
    match outcome {
        Ok(text) => {
            say(&text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("heliograph kafka-storage: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn format(arguments: &FormatArguments) -> Result<String> {
    ensure!(
        arguments.initial_controllers.is_none(),
        "--initial-controllers is not built yet: list them in 'controller.quorum.voters'"
    );
    let parse = |text: &String| SaltedPassword::parse_user(text, net::scram_salt());
    let users: Result<Vec<_>, _> = arguments.add_scram.iter().map(parse).collect();
    let users = users.context("--add-scram")?;
    ensure!(
        arguments.feature.is_empty(),
        "--feature is not built: set features with 'kafka-features' once the cluster runs"
    );
    if arguments.release_version.is_some() {
        eprintln!("Warning: --release-version is ignored: Heliograph has formats of its own.");
    }
    let config = node_settings::read(&arguments.config, &Properties::new())?;
    ensure!(
        !arguments.standalone || config.roles.controller && config.voters.len() == 1,
        "--standalone is for the only controller of a cluster, but the file names others"
    );
    let (disk, path, id) = (Disk::os(), folder::path_of(&config), &arguments.cluster_id);
    let shown = path.display();
    let found = MetaProperties::of_node(&disk, &config, Some(id))?;
    if !users.is_empty() {
        if found.is_none() && config.roles.controller {
            initial_users::write(&disk, &config, &users)?;
        } else {
            eprintln!(
                "Warning: --add-scram is ignored: it applies only when a controller is first \
                 formatted. Add users to a running cluster with kafka-configs."
            );
        }
    }
    if found.is_some() {
        let done = format!("Log directory {shown} is already formatted");
        ensure!(arguments.ignore_formatted, "{done}: add --ignore-formatted to accept that");
        return Ok(format!("{done}.\n"));
    }
    MetaProperties::format(&disk, &config, Some(id), &Entropy::System)?;
    Ok(format!("Formatted {shown} for node {} of cluster {id}.\n", config.node_id))
}

fn info(file: &Path) -> Result<String> {
    let config = node_settings::read(file, &Properties::new())?;
    let path = folder::path_of(&config).display();
    let Some(found) = MetaProperties::of_node(&Disk::os(), &config, None)? else {
        bail!("{path} is not formatted: 'heliograph server' formats it at the first start");
    };
    let entries: Vec<String> =
        found.entries().iter().map(|(key, value)| format!("{key}={value}")).collect();
    Ok(format!("Found log directory:\n  {path}\n\nFound metadata: {{{}}}\n", entries.join(", ")))
}
