//! `heliograph kafka-acls`: adds, removes and lists ACLs, with the options and output of Kafka's
//! own tool, and with mirrors as one more type of resource (KIP-1279).

mod admin;
pub mod binding;
mod plan;

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use client::admin::Admin;
use client::admin::acls::AclOperation;

use self::binding::{AclEntry, AclResource, Acls, PatternType};
use self::plan::AclsAction;
use crate::{cluster, say};

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-acls --bootstrap-server localhost:9092 \\
      --command-config admin.properties --list
  heliograph kafka-acls --bootstrap-server localhost:9092 --add \\
      --allow-principal User:shop --consumer --topic orders --group billing
  heliograph kafka-acls --bootstrap-server localhost:9092 --add \\
      --allow-principal User:oncall --operation Describe --operation Alter \\
      --cluster-mirror '*'
  heliograph kafka-acls --bootstrap-server localhost:9092 --remove --force \\
      --topic test- --resource-pattern-type prefixed

Resources, principals, hosts and operations can be repeated. The name '*' stands
for all resources of a type, and User:* for all users. Without a principal,
--remove removes all ACLs of the resources.

See `heliograph guide permissions`.

Exit codes:
  0  done; also if there was nothing to add or remove
  1  invalid usage, a refusal (earlier changes remain), or no response";

/// Add, remove and list ACLs.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES, override_usage = "heliograph kafka-acls [OPTIONS]")]
#[command(arg_required_else_help = true)]
#[command(group = clap::ArgGroup::new("action").required(true))]
pub struct Arguments {
    #[command(flatten)]
    connection: cluster::NodeOptions,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs
    #[arg(long, group = "action")]
    remove: bool,
    /// List the ACLs of the given resources, or all
    #[arg(long, group = "action")]
    #[arg(conflicts_with_all = ["allow_principal", "deny_principal", "producer", "consumer"])]
    list: bool,
    /// With --list: only the ACLs of this principal
    #[arg(long, value_parser = binding::principal, conflicts_with_all = ["add", "remove"])]
    principal: Vec<String>,
    /// Do not ask before removing
    #[arg(long)]
    force: bool,

    /// A topic
    #[arg(long, value_name = "NAME", help_heading = "Resources")]
    topic: Vec<String>,
    /// A consumer group
    #[arg(long, value_name = "ID", help_heading = "Resources")]
    group: Vec<String>,
    /// The cluster
    #[arg(long, help_heading = "Resources")]
    cluster: bool,
    /// A mirror
    #[arg(long, value_name = "NAME", help_heading = "Resources")]
    cluster_mirror: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID", help_heading = "Resources")]
    transactional_id: Vec<String>,
    /// A delegation token
    #[arg(long, value_name = "ID", help_heading = "Resources")]
    delegation_token: Vec<String>,
    /// A user as the owner of delegation tokens
    #[arg(long, value_name = "PRINCIPAL", help_heading = "Resources")]
    user_principal: Vec<String>,
    /// How names are compared. To list or remove, `any` selects literal and prefixed ACLs with
    /// this name, and `match` all that apply to it
    #[arg(long, value_name = "TYPE", default_value = "literal", ignore_case = true)]
    #[arg(help_heading = "Resources")]
    resource_pattern_type: PatternType,

    /// Who is allowed, such as User:alice
    #[arg(long, value_name = "PRINCIPAL", value_parser = binding::principal)]
    #[arg(help_heading = "Permissions")]
    allow_principal: Vec<String>,
    /// From which IP address [default: any]
    #[arg(long, value_name = "ADDRESS", help_heading = "Permissions")]
    allow_host: Vec<String>,
    /// Who is denied, whatever other ACLs allow
    #[arg(long, value_name = "PRINCIPAL", value_parser = binding::principal)]
    #[arg(help_heading = "Permissions", conflicts_with_all = ["producer", "consumer"])]
    deny_principal: Vec<String>,
    /// From which IP address [default: any]
    #[arg(long, value_name = "ADDRESS", help_heading = "Permissions")]
    deny_host: Vec<String>,
    /// Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs,
    /// IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All [default: All]
    #[arg(long, value_parser = binding::operation, help_heading = "Permissions")]
    #[arg(conflicts_with_all = ["producer", "consumer", "list"])]
    operation: Vec<AclOperation>,
    /// Write, Describe and Create on the topics; Write and Describe on transactional ids
    #[arg(long, requires = "topic", help_heading = "Permissions")]
    producer: bool,
    /// With --producer: also IdempotentWrite on the cluster
    #[arg(long, help_heading = "Permissions")]
    idempotent: bool,
    /// Read and Describe on the topics; Read on the groups
    #[arg(long, requires_all = ["topic", "group"], help_heading = "Permissions")]
    consumer: bool,
}

/// Validates the arguments, runs the action, prints the result, and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let work = async { execute(&arguments.connection.admin("kafka-acls")?, arguments).await };
    cluster::run_tool("Error while executing ACL command: ", work)
}

/// Runs the tool with this client, whatever the arguments say about the connection.
pub async fn execute(admin: &Admin, arguments: &Arguments) -> Result<()> {
    match plan::action(arguments)? {
        AclsAction::Add(acls) => add(admin, acls).await,
        AclsAction::Remove(acls) => remove(admin, acls, arguments.force).await,
        AclsAction::List(filters) => list(admin, &filters, &arguments.principal).await,
    }
}

async fn add(admin: &Admin, acls: Acls) -> Result<()> {
    for (resource, entries) in acls {
        let mut found = admin::describe(admin, &resource).await?;
        let existing = found.remove(&resource).unwrap_or_default();
        for entry in entries.intersection(&existing) {
            say(&format!("Acl (pattern={resource}, entry={entry}) already exists.\n"));
        }
        let new = &entries - &existing;
        if !new.is_empty() {
            say(&format!("Adding ACLs for resource `{resource}`: \n {}\n", lines(&new)));
        }
        // An ACL may exist only as a mirror's copy. Creating it makes it this cluster's own, so
        // that it stays when the source revokes it.
        admin::create(admin, &resource, &entries).await?;
    }
    Ok(())
}

async fn remove(admin: &Admin, acls: Acls, force: bool) -> Result<()> {
    for (filter, entries) in acls {
        if (force || confirm(&filter, &entries)?)
            && admin::delete(admin, &filter, &entries).await? == 0
        {
            eprintln!("Found no matching ACL for `{filter}`, so none was removed.");
        }
    }
    Ok(())
}

fn confirm(filter: &AclResource, entries: &BTreeSet<AclEntry>) -> Result<bool> {
    say(&if entries.is_empty() {
        format!("Remove all ACLs of `{filter}`? (y/n)\n")
    } else {
        format!("{}Remove these ACLs of `{filter}`? (y/n)\n", lines(entries))
    });
    let mut reply = String::new();
    let read = std::io::stdin().read_line(&mut reply)?;
    ensure!(read > 0, "there was no answer: add --force to remove without asking");
    Ok(reply.trim().eq_ignore_ascii_case("y"))
}

async fn list(admin: &Admin, filters: &[AclResource], principals: &[String]) -> Result<()> {
    let mut acls =
        if filters.is_empty() { admin::describe_all(admin).await? } else { Acls::new() };
    for filter in filters {
        acls.extend(admin::describe(admin, filter).await?);
    }
    if principals.is_empty() {
        print("Current ACLs", &acls, |_| true);
    }
    for principal in principals {
        say(&format!("ACLs for principal `{principal}`\n"));
        print("Current ACLs", &acls, |entry| entry.principal == *principal);
    }

    let denials = admin::source_denials(admin, filters).await?;
    print("Denials from a mirror's source", &denials, |entry| {
        principals.is_empty() || principals.contains(&entry.principal)
    });
    Ok(())
}

fn print(title: &str, acls: &Acls, is_shown: impl Fn(&AclEntry) -> bool) {
    for (resource, entries) in acls {
        let lines = lines(entries.iter().filter(|entry| is_shown(entry)));
        if !lines.is_empty() {
            say(&format!("{title} for resource `{resource}`:\n{lines}\n"));
        }
    }
}

fn lines<'a>(entries: impl IntoIterator<Item = &'a AclEntry>) -> String {
    entries.into_iter().map(|entry| format!("\t{entry}\n")).collect()
}
