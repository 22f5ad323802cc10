//! `heliograph kafka-configs`: shows and changes settings, quotas and SCRAM credentials of a
//! running cluster, with the options and texts of Kafka's own tool. It talks to brokers only over
//! the wire.

mod credentials;
mod entities;
mod entity_names;
mod plan;
pub mod quotas;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use client::admin::Admin;
use protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use self::entity_names::EntityNames;
use self::plan::{ConfigScope, ConfigsAction, Entity};
use crate::{cluster, say};

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-configs --bootstrap-server localhost:9092 \\
      --topic orders --describe
  heliograph kafka-configs --bootstrap-server localhost:9092 \\
      --entity-type mirrors --entity-name standby --alter \\
      --add-config 'bootstrap.servers=[kafka-1:9092,kafka-2:9092]'
  heliograph kafka-configs --bootstrap-server localhost:9092 \\
      --broker-logger 1 --alter --add-config actors.mirrors=DEBUG
  heliograph kafka-configs --bootstrap-server localhost:9092 \\
      --user alice --alter --add-config 'SCRAM-SHA-512=[password=secret]'

Quotas of users and clients:
  producer_byte_rate, consumer_byte_rate  bytes per second, on each broker
  request_percentage        percent of a thread's time, on each broker
  controller_mutation_rate  partitions created or deleted per second
Quotas of ips:
  connection_creation_rate  connections per second, on each broker

A change takes effect at once. Log levels apply to all nodes in the broker's
process, until that process restarts.

See `heliograph guide settings`.

Exit codes:
  0  done; also --describe of a topic, group or broker that does not exist
  1  invalid usage, a refused change, or no response";

/// Show and change settings, quotas and SCRAM credentials.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES, override_usage = "heliograph kafka-configs [OPTIONS]")]
#[command(arg_required_else_help = true)]
pub struct Arguments {
    #[command(flatten)]
    connection: cluster::NodeOptions,
    /// Show the settings of an entity, or of all entities of a type
    #[arg(long)]
    describe: bool,
    /// Change settings of an entity
    #[arg(long)]
    alter: bool,
    /// With --describe: also show settings that were not changed at run time
    #[arg(long)]
    all: bool,
    /// topics, brokers, broker-loggers, client-metrics, groups, mirrors, users, clients or ips;
    /// users and clients can be combined
    #[arg(long, value_name = "TYPE")]
    entity_type: Vec<String>,
    #[command(flatten)]
    entity_names: EntityNames,
    /// Short for --entity-type topics --entity-name NAME
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Short for --entity-type brokers --entity-name ID
    #[arg(long, value_name = "ID")]
    broker: Option<String>,
    /// Short for --entity-type brokers --entity-default
    #[arg(long)]
    broker_defaults: bool,
    /// Short for --entity-type broker-loggers --entity-name ID
    #[arg(long, value_name = "ID")]
    broker_logger: Option<String>,
    /// Short for --entity-type groups --entity-name ID
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Short for --entity-type mirrors --entity-name NAME
    #[arg(long, value_name = "NAME")]
    cluster_mirror: Option<String>,
    /// Short for --entity-type users --entity-name NAME
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Short for --entity-type users --entity-default
    #[arg(long)]
    user_defaults: bool,
    /// Short for --entity-type clients --entity-name ID
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// Short for --entity-type clients --entity-default
    #[arg(long)]
    client_defaults: bool,
    /// Short for --entity-type ips --entity-name ADDRESS
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// Short for --entity-type ips --entity-default
    #[arg(long)]
    ip_defaults: bool,
    // Not a doc comment: rustdoc takes the brackets for a link.
    #[arg(
        long,
        value_name = "SETTINGS",
        help = "Settings to add or replace: k1=v1,k2=[v1,v2]. Brackets keep a value with commas \
                together"
    )]
    add_config: Option<String>,
    /// Properties file with settings to add or replace
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Settings to remove, so that their defaults apply: k1,k2
    #[arg(long, value_name = "NAMES")]
    delete_config: Option<String>,
}

/// Validates the arguments, runs the action, prints the result, and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let action = match plan::action(arguments) {
        Ok(action) => action,
        Err(refusal) => {
            eprintln!("{refusal:#}");
            return ExitCode::FAILURE;
        }
    };
    let work = async { perform(&arguments.connection.admin("kafka-configs")?, action).await };
    cluster::run_tool("Error while executing config command : ", work)
}

/// Runs the tool with this client, whatever the arguments say about the connection.
pub async fn execute(admin: &Admin, arguments: &Arguments) -> Result<()> {
    perform(admin, plan::action(arguments)?).await
}

async fn perform(admin: &Admin, action: ConfigsAction) -> Result<()> {
    match action {
        ConfigsAction::Alter { entity, add, delete } => {
            entities::alter(admin, &entity, add, delete).await?;
            say(&altered(entity.kind.plural(), &entity.name));
        }
        ConfigsAction::AlterQuotas { parts, add, delete } => {
            quotas::alter(admin, &parts, add, delete).await?;
            let (kind, name) = &parts[0];
            say(&altered(kind.plural, name.as_deref().unwrap_or_default()));
        }
        ConfigsAction::AlterCredentials { user, add, delete } => {
            credentials::alter(admin, &user, &add, &delete).await?;
            say(&altered(quotas::USERS.plural, &user));
        }
        ConfigsAction::DescribeQuotas { parts } => {
            say(&quotas::describe(admin, &parts).await?);
            if let [(quotas::USERS, user)] = parts.as_slice()
                && user.as_deref() != Some("")
            {
                say(&credentials::describe(admin, user.as_deref()).await?);
            }
        }
        ConfigsAction::Describe { kind, name: Some(name), scope } => {
            describe(admin, &Entity { kind, name }, scope).await?;
        }
        ConfigsAction::Describe { kind, name: None, scope } => {
            let entities = entities::list(admin, kind).await?;
            if entities.is_empty() {
                say(&format!("No {} found\n", kind.plural()));
            }
            for entity in entities {
                describe(admin, &entity, scope).await?;
            }
        }
    }
    Ok(())
}

async fn describe(admin: &Admin, entity: &Entity, scope: ConfigScope) -> Result<()> {
    say(&match entities::describe(admin, entity).await? {
        Some(settings) => described(entity, settings, scope),
        None => format!(
            "The {} '{}' doesn't exist and doesn't have dynamic config.\n",
            entity.kind.singular(),
            entity.name
        ),
    });
    Ok(())
}

fn altered(plural: &str, name: &str) -> String {
    if name.is_empty() {
        format!("Completed updating default config for {plural} in the cluster.\n")
    } else {
        format!("Completed updating config for {} {name}.\n", plural.trim_end_matches('s'))
    }
}

/// A heading, and a line for each setting, sorted by name.
fn described(
    entity: &Entity,
    settings: Vec<DescribeConfigsResourceResult>,
    scope: ConfigScope,
) -> String {
    let kind = entity.kind;
    let name = &entity.name;
    let mut text = if name.is_empty() {
        format!("Default configs for {} in the cluster are:\n", kind.plural())
    } else {
        let which = match scope {
            ConfigScope::Dynamic => "Dynamic",
            ConfigScope::All => "All",
        };
        format!("{which} configs for {} {name} are:\n", kind.singular())
    };
    let mut shown = settings;
    if scope == ConfigScope::Dynamic {
        shown.retain(|setting| setting.config_source == entity.dynamic_source());
    }
    shown.sort_by(|a, b| a.name.cmp(&b.name));
    for setting in shown {
        let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
        let synonyms = setting.synonyms.iter().map(|synonym| {
            format!("{}:{}={}", source(synonym.source), synonym.name, value(&synonym.value))
        });
        text.push_str(&format!(
            "  {}={} sensitive={} synonyms={{{}}}\n",
            setting.name,
            value(&setting.value),
            setting.is_sensitive,
            synonyms.collect::<Vec<_>>().join(", ")
        ));
    }
    text
}

/// Kafka's name of a place where a setting can have its value.
fn source(id: i8) -> &'static str {
    match id {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_configs_response::DescribeConfigsSynonym;

    use super::plan::EntityType;
    use super::*;

    fn setting(name: &str, value: Option<&str>, source: i8) -> DescribeConfigsResourceResult {
        let value = value.map(str::to_owned);
        DescribeConfigsResourceResult {
            name: name.to_owned(),
            value: value.clone(),
            is_sensitive: value.is_none(),
            config_source: source,
            synonyms: vec![DescribeConfigsSynonym { name: name.to_owned(), value, source }],
            ..DescribeConfigsResourceResult::default()
        }
    }

    #[test]
    fn settings_are_printed_as_by_kafkas_tool() {
        let settings =
            || vec![setting("b", Some("1"), 5), setting("c", None, 2), setting("a", Some("x"), 2)];
        let mirror = Entity { kind: EntityType::Mirrors, name: "dr".to_owned() };
        assert_eq!(
            described(&mirror, settings(), ConfigScope::Dynamic),
            "Dynamic configs for mirror dr are:\n\
             \x20 a=x sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:a=x}\n\
             \x20 c=null sensitive=true synonyms={DYNAMIC_BROKER_CONFIG:c=null}\n"
        );
        assert!(
            described(&mirror, settings(), ConfigScope::All).contains("\n  b=1 sensitive=false")
        );
        let all_brokers = Entity { kind: EntityType::Brokers, name: String::new() };
        let text = described(&all_brokers, settings(), ConfigScope::Dynamic);
        assert_eq!(text, "Default configs for brokers in the cluster are:\n");
        let text = "Completed updating default config for brokers in the cluster.\n";
        assert_eq!(altered("brokers", ""), text);
        assert_eq!(altered("mirrors", "dr"), "Completed updating config for mirror dr.\n");
    }
}
