//! `heliograph kafka-consumer-groups`: lists, describes and deletes consumer groups, and resets
//! their offsets, with the options and output of Kafka's own tool.

mod delete;
mod describe;
mod offsets_file;
mod reset;
mod time;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ArgGroup;
use client::admin::Admin;
use client::admin::group::GroupListing;
use config::schema::split_list;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use wording::table::Table;
use wording::text::printable;

use self::describe::GroupView;
use crate::cluster::{self, warn};
use crate::properties::unsupported;
use crate::say;

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-consumer-groups --bootstrap-server localhost:9092 --list
  heliograph kafka-consumer-groups --bootstrap-server localhost:9092 \\
      --describe --group billing
  heliograph kafka-consumer-groups --bootstrap-server localhost:9092 \\
      --reset-offsets --group billing --topic orders --to-earliest --execute

Offsets can be reset, and a group deleted, only while it has no members.

Exit codes:
  0  done for every group
  1  invalid usage, no response, or it failed for a group (unlike Kafka's tool,
     which then exits with 0)";

/// The responses to a reset and to a deletion of offsets have no room for a message.
const COPIED_GROUP_HINT: &str = "If your permissions are right, a mirror copies this group. Its \
    source owns the offsets until the topics are stopped, so change them there. \
    `kafka-mirrors --list` shows the source, and `kafka-mirrors --stop --groups` moves the group.";

const STATES: [&str; 7] = [
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

/// List, describe and delete consumer groups, and reset their offsets.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true, infer_long_args = true)]
#[command(group(ArgGroup::new("action").required(true)))]
#[command(group(ArgGroup::new("groups")))]
#[command(group(ArgGroup::new("view")))]
pub struct Arguments {
    #[command(flatten)]
    connection: cluster::BrokerOptions,
    /// How long to wait for the cluster [default: 60000]
    #[arg(long, value_name = "MS")]
    timeout: Option<u32>,
    /// List the groups
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets and lag of groups, or their members or state
    #[arg(long, group = "action", requires = "groups")]
    describe: bool,
    /// Delete groups with their offsets
    #[arg(long, group = "action", requires = "groups")]
    delete: bool,
    /// Change the offsets of groups. Without --execute, only show the new offsets
    #[arg(long, group = "action", requires = "groups")]
    reset_offsets: bool,
    /// Delete a group's offsets for topics that it no longer reads
    #[arg(long, group = "action", requires_all = ["group", "topic"])]
    delete_offsets: bool,
    /// A group; can be repeated
    #[arg(long, group = "groups", conflicts_with = "list")]
    group: Vec<String>,
    /// All consumer groups
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, or some of its partitions as orders:0,1; can be repeated
    #[arg(long, conflicts_with_all = ["list", "describe", "delete"])]
    topic: Vec<String>,
    /// Describe the offsets and lag, which is the default
    #[arg(long, group = "view", conflicts_with_all = NOT_DESCRIBE)]
    offsets: bool,
    /// Describe the members
    #[arg(long, group = "view", conflicts_with_all = NOT_DESCRIBE)]
    members: bool,
    /// Describe the state; with --list, show it, and list only groups in these states
    #[arg(long, group = "view", value_name = "STATES", num_args = 0..=1)]
    #[arg(default_missing_value = "")]
    #[arg(conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// With --list, show the type, and list only groups of these types: classic, consumer
    #[arg(long = "type", value_name = "TYPES", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with_all = ["describe", "delete", "reset_offsets", "delete_offsets"])]
    types: Option<String>,
    /// Describe epochs and assignments too
    #[arg(long, conflicts_with_all = NOT_DESCRIBE)]
    verbose: bool,
    #[arg(long, hide = true)]
    #[arg(value_parser = unsupported("the coordinator checks a pattern when a consumer joins"))]
    validate_regex: Option<String>,
    #[command(flatten, next_help_heading = "Options of --reset-offsets")]
    reset: reset::ResetOptions,
}

const NOT_DESCRIBE: [&str; 4] = ["list", "delete", "reset_offsets", "delete_offsets"];

/// Runs the tool.
pub fn run(arguments: &Arguments) -> ExitCode {
    cluster::run_tool("Error: ", execute(arguments))
}

async fn execute(arguments: &Arguments) -> Result<ExitCode> {
    if arguments.describe && arguments.state.as_ref().is_some_and(|states| !states.is_empty()) {
        bail!("--state takes a value only with --list");
    }
    if arguments.delete_offsets && arguments.group.len() != 1 {
        bail!("--delete-offsets takes one group at a time");
    }
    let reset =
        arguments.reset_offsets.then(|| arguments.reset.plan(&arguments.topic, &arguments.group));
    let reset = reset.transpose()?;
    let timeout = arguments.timeout.map(|millis| Duration::from_millis(millis.into()));
    let admin = arguments.connection.connect("kafka-consumer-groups", timeout).await?;

    let mut listed = Vec::new();
    let mut omission = None;
    if arguments.list || arguments.all_groups {
        // The other groups are still served, and the exit code shows that some were not.
        let list = admin.list_groups().await?;
        omission = list.check_coordinators().err();
        listed.extend(list.groups.into_iter().filter(GroupListing::is_consumer_group));
    }
    let groups: BTreeSet<String> = if arguments.all_groups {
        listed.iter().map(|group| group.id.clone()).collect()
    } else {
        arguments.group.iter().cloned().collect()
    };

    let mut failures = if arguments.list {
        say(&list(&listed, arguments)?);
        Vec::new()
    } else if let Some(reset) = reset {
        reset.apply(&admin, &groups).await
    } else if arguments.delete {
        delete::groups(&admin, &groups).await
    } else if arguments.delete_offsets {
        let partitions = partitions(&admin, &arguments.topic).await?;
        delete::offsets(&admin, &arguments.group[0], &partitions).await?
    } else {
        let view = match (arguments.members, arguments.state.is_some()) {
            (true, _) => GroupView::Members,
            (_, true) => GroupView::State,
            _ => GroupView::Offsets,
        };
        describe::print(&admin, &groups, view, arguments.verbose).await
    };

    failures.extend(omission.map(anyhow::Error::from));
    for failure in &failures {
        warn(&format!("\nError: {failure:#}"));
    }

    let is_change = arguments.reset_offsets || arguments.delete_offsets;
    if is_change && failures.iter().any(is_denial) {
        warn(COPIED_GROUP_HINT);
    }
    Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn is_denial(failure: &anyhow::Error) -> bool {
    let code = failure.downcast_ref::<client::Error>().and_then(client::Error::code);
    code == Some(ErrorCode::GroupAuthorizationFailed)
}

fn list(groups: &[GroupListing], arguments: &Arguments) -> Result<String> {
    let states = selection("state", arguments.state.as_deref(), &STATES)?;
    let types = selection("type", arguments.types.as_deref(), &TYPES)?;
    if states.is_none() && types.is_none() {
        return Ok(groups.iter().map(|group| format!("{}\n", printable(&group.id))).collect());
    }
    let admits = |selected: &Option<Vec<&str>>, name: &str| {
        selected.as_ref().is_none_or(|names| names.is_empty() || names.contains(&name))
    };
    let rows = groups.iter().map(|group| {
        let kind = spelling(&TYPES, &group.group_type).unwrap_or("Unknown");
        (group.id.as_str(), kind, spelling(&STATES, &group.state).unwrap_or("Unknown"))
    });
    let rows: Vec<_> =
        rows.filter(|(_, kind, state)| admits(&types, kind) && admits(&states, state)).collect();
    let width = rows.iter().map(|(id, _, _)| id.chars().count()).fold(15, usize::max) + 10;
    let table = Table::new(&rows)
        .column("GROUP", width, |&(id, _, _)| id)
        .column_if(types.is_some(), "TYPE", 20, |&(_, kind, _)| kind)
        .column_if(states.is_some(), "STATE", 20, |&(_, _, state)| state);
    Ok(table.render())
}

/// The names in the value of `--state` or `--type`, as `known` spells them.
fn selection(
    what: &str,
    value: Option<&str>,
    known: &[&'static str],
) -> Result<Option<Vec<&'static str>>> {
    let Some(value) = value else { return Ok(None) };
    let names = split_list(value);
    let names: Option<Vec<_>> = names.iter().map(|name| spelling(known, name)).collect();
    names
        .with_context(|| {
            format!("Invalid {what} list '{value}'. Valid {what}s are: {}", known.join(", "))
        })
        .map(Some)
}

fn spelling(known: &[&'static str], name: &str) -> Option<&'static str> {
    known.iter().copied().find(|known| known.eq_ignore_ascii_case(name))
}

/// The partitions that `--topic` names, each `orders` or `orders:0,1`. All must exist.
async fn partitions(admin: &Admin, topics: &[String]) -> Result<Vec<TopicPartition>> {
    let mut partitions = BTreeSet::new();
    for argument in topics {
        let (name, indexes) = match argument.split_once(':') {
            Some((name, indexes)) => (name, Some(indexes)),
            None => (argument.as_str(), None),
        };
        let found = admin.topics(&[name.to_owned()]).await?.pop();
        let topic = found.with_context(|| format!("Topic '{name}' does not exist."))?;
        let Some(indexes) = indexes else {
            partitions.extend(topic.topic_partitions());
            continue;
        };
        for index in indexes.split(',') {
            let found = topic
                .topic_partitions()
                .find(|partition| index.trim().parse() == Ok(partition.partition.0));
            partitions.insert(
                found.with_context(|| format!("Topic '{name}' has no partition '{index}'."))?,
            );
        }
    }
    Ok(partitions.into_iter().collect())
}
