//! Turns the arguments of the configs tool into one action, with the checks of Kafka's tool. Every
//! check that needs no server is made here.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::ValueEnum;
use client::admin::configs;
use config::ScramMechanism;
use config::schema::split_list;

use super::Arguments;
use super::quotas::{EntityPart, QUOTA_TYPES, USERS};

/// The actions and their arguments.
#[derive(Debug, PartialEq)]
pub enum ConfigsAction {
    /// Changes settings of one entity.
    Alter { entity: Entity, add: BTreeMap<String, String>, delete: Vec<String> },
    /// Shows the settings of one entity or, without a name, of all.
    Describe { kind: EntityType, name: Option<String>, scope: ConfigScope },
    /// Changes quotas of one entity, which has at least one part.
    AlterQuotas { parts: Vec<EntityPart>, add: BTreeMap<String, String>, delete: Vec<String> },
    /// Changes a user's SCRAM credentials.
    AlterCredentials { user: String, add: BTreeMap<String, String>, delete: Vec<String> },
    /// Shows quotas and, for users, credentials.
    DescribeQuotas { parts: Vec<EntityPart> },
}

/// The settings that `--describe` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigScope {
    Dynamic,
    All,
}

/// A resource that has settings, such as a topic or a broker.
#[derive(Debug, PartialEq)]
pub struct Entity {
    pub kind: EntityType,
    /// Its name; empty for the default of all brokers.
    pub name: String,
}

impl Entity {
    /// The source, on the wire, of settings that were set for this entity at run time.
    pub fn dynamic_source(&self) -> i8 {
        match self.kind {
            EntityType::Topics => 1,
            EntityType::Brokers if self.name.is_empty() => 3,
            EntityType::Brokers | EntityType::Mirrors => 2,
            EntityType::BrokerLoggers => 6,
            EntityType::ClientMetrics => 7,
            EntityType::Groups => 8,
        }
    }
}

/// The types of entities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EntityType {
    Topics,
    Brokers,
    BrokerLoggers,
    ClientMetrics,
    Groups,
    #[value(alias = "cluster-mirrors")]
    Mirrors,
}

const TYPES: &str =
    "topics, brokers, broker-loggers, client-metrics, groups, mirrors, users, clients or ips";

impl EntityType {
    /// The name that `--entity-type` has for it.
    pub fn plural(self) -> &'static str {
        match self {
            EntityType::Topics => "topics",
            EntityType::Brokers => "brokers",
            EntityType::BrokerLoggers => "broker-loggers",
            EntityType::ClientMetrics => "client-metrics",
            EntityType::Groups => "groups",
            EntityType::Mirrors => "mirrors",
        }
    }

    /// The word for one of them.
    pub fn singular(self) -> &'static str {
        self.plural().trim_end_matches('s')
    }

    /// The number of the resource type on the wire.
    pub fn code(self) -> i8 {
        match self {
            EntityType::Topics => configs::TOPIC,
            EntityType::Brokers => configs::BROKER,
            EntityType::BrokerLoggers => configs::BROKER_LOGGER,
            EntityType::ClientMetrics => configs::CLIENT_METRICS,
            EntityType::Groups => configs::GROUP,
            EntityType::Mirrors => configs::MIRROR,
        }
    }

    /// Whether its entities are named by node ids.
    pub fn is_of_nodes(self) -> bool {
        matches!(self, EntityType::Brokers | EntityType::BrokerLoggers)
    }

    fn parse(name: &str) -> Result<EntityType> {
        match EntityType::from_str(name, false) {
            Ok(kind) => Ok(kind),
            Err(_) => bail!("Invalid entity type {name}: it must be {TYPES}"),
        }
    }
}

/// Checks the arguments, and reads the file of `--add-config-file`.
pub fn action(arguments: &Arguments) -> Result<ConfigsAction> {
    if arguments.alter == arguments.describe {
        bail!("Command must include exactly one action: --describe, --alter (see --help)");
    }
    arguments.connection.bootstrap()?;
    let changes = arguments.add_config.is_some()
        || arguments.add_config_file.is_some()
        || arguments.delete_config.is_some();
    if changes && arguments.describe {
        bail!("--add-config, --add-config-file and --delete-config are only valid with --alter");
    }
    let named = named_entities(arguments)?;
    if arguments.alter
        && let Some((kind, _)) = named.iter().find(|(_, name)| name.is_none())
    {
        let kind = kind.trim_end_matches('s');
        bail!("--alter changes one entity: name the {kind} with --entity-name");
    }
    let parts = named.iter().map(|(plural, name)| {
        Some((QUOTA_TYPES.into_iter().find(|kind| kind.plural == *plural)?, name.clone()))
    });
    match (parts.collect::<Option<Vec<EntityPart>>>(), named.as_slice()) {
        (_, []) => bail!("--entity-type must be specified: {TYPES}"),
        (Some(parts), [_] | [("users", _), ("clients", _)] | [("clients", _), ("users", _)]) => {
            quota_action(arguments, parts)
        }
        (None, [(kind, name)]) => {
            settings_action(arguments, EntityType::parse(kind)?, name.clone())
        }
        _ => bail!("Name one entity: only a user and a client can be combined"),
    }
}

/// The types and names on the command line; a name is empty for the default.
fn named_entities(arguments: &Arguments) -> Result<Vec<(&str, Option<String>)>> {
    let mut named = Vec::new();
    for (kind, name, is_default) in [
        ("topics", &arguments.topic, false),
        ("brokers", &arguments.broker, arguments.broker_defaults),
        ("broker-loggers", &arguments.broker_logger, false),
        ("groups", &arguments.group, false),
        ("cluster-mirrors", &arguments.cluster_mirror, false),
        ("clients", &arguments.client, arguments.client_defaults),
        ("users", &arguments.user, arguments.user_defaults),
        ("ips", &arguments.ip, arguments.ip_defaults),
    ] {
        if name.as_deref() == Some("") {
            bail!("--{} needs a name that is not empty", kind.trim_end_matches('s'));
        }
        let names = name.clone().into_iter().chain(is_default.then(String::new));
        named.extend(names.map(|name| (kind, Some(name))));
    }
    let kinds = &arguments.entity_type;
    let names = &arguments.entity_names.0;
    if !named.is_empty() && kinds.len() + names.len() > 0 {
        bail!("Name one entity: with --entity-type and --entity-name, or with a short option");
    }
    if names.len() > kinds.len() {
        bail!("Each --entity-name and --entity-default needs an --entity-type of its own");
    }
    let mut names = names.iter().cloned();
    named.extend(kinds.iter().map(|kind| (kind.as_str(), names.next())));
    Ok(named)
}

fn quota_action(arguments: &Arguments, parts: Vec<EntityPart>) -> Result<ConfigsAction> {
    if arguments.describe {
        return Ok(ConfigsAction::DescribeQuotas { parts });
    }
    let (add, delete) = changes(arguments)?;
    if add.keys().chain(&delete).all(|key| ScramMechanism::from_name(key).is_none()) {
        return Ok(ConfigsAction::AlterQuotas { parts, add, delete });
    }
    match parts.as_slice() {
        [(USERS, Some(user))] if !user.is_empty() => {
            Ok(ConfigsAction::AlterCredentials { user: user.clone(), add, delete })
        }
        _ => bail!("SCRAM credentials belong to one user: name only that, with --user"),
    }
}

fn settings_action(
    arguments: &Arguments,
    kind: EntityType,
    name: Option<String>,
) -> Result<ConfigsAction> {
    let is_default = name.as_ref().is_some_and(String::is_empty);
    if is_default && kind != EntityType::Brokers {
        bail!("There is no default for {}: name one instead", kind.plural());
    }
    let id = name.as_ref().filter(|_| kind.is_of_nodes() && !is_default);
    if let Some(id) = id.filter(|id| id.parse::<i32>().is_err()) {
        bail!("The name of a broker must be its id, a number, but it is '{id}'");
    }
    match name {
        Some(name) if arguments.alter => {
            let (add, delete) = changes(arguments)?;
            Ok(ConfigsAction::Alter { entity: Entity { kind, name }, add, delete })
        }
        name => {
            let scope = if arguments.all { ConfigScope::All } else { ConfigScope::Dynamic };
            Ok(ConfigsAction::Describe { kind, name, scope })
        }
    }
}

/// The settings to add, and the names of those to delete.
fn changes(arguments: &Arguments) -> Result<(BTreeMap<String, String>, Vec<String>)> {
    if arguments.all {
        bail!("--all is only valid with --describe");
    }
    let add = match (&arguments.add_config, &arguments.add_config_file) {
        (Some(_), Some(_)) => {
            bail!("Only one of --add-config and --add-config-file can be specified")
        }
        (Some(text), None) => parse_settings(text)?,
        (None, Some(file)) => crate::properties::read_properties(file)?,
        (None, None) => BTreeMap::new(),
    };
    let delete = arguments.delete_config.as_deref().map(split_list).unwrap_or_default();
    if add.is_empty() && delete.is_empty() {
        bail!("--alter needs --add-config, --add-config-file or --delete-config");
    }
    Ok((add, delete))
}

/// Parses `k1=v1,k2=[v1,v2]`. The first equals sign ends a key. Brackets around a value keep its
/// commas together and are dropped; those inside it stay, because patterns need them. Quotes keep
/// their text together too, as in a login with a password. Errors name keys only: values may be
/// secret. As in Java, commas at the end do not count.
fn parse_settings(text: &str) -> Result<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    for (number, entry) in (1..).zip(split_at_commas(text.trim_end_matches(','))?) {
        let Some((key, value)) = entry.split_once('=').filter(|(key, _)| is_key(key)) else {
            bail!(
                "Setting {number} of --add-config is not key=value; a value with commas needs \
                 brackets: key=[value1,value2]"
            );
        };
        let key = key.trim();
        let value = value.trim();
        let inner = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
        if settings.insert(key.to_owned(), inner.unwrap_or(value).trim().to_owned()).is_some() {
            bail!("'{key}' is given twice");
        }
    }
    Ok(settings)
}

fn is_key(text: &str) -> bool {
    !text.trim().is_empty() && text.trim().chars().all(is_name_character)
}

fn is_name_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "._-".contains(letter)
}

/// Splits at the commas outside of brackets and quotes.
fn split_at_commas(text: &str) -> Result<Vec<&str>> {
    const ADVICE: &str = "Put a password with a bracket in double quotes, as in \
                          'SCRAM-SHA-256=[password=\"a]b\"]', or use --add-config-file";

    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut is_quoted = false;
    // A single quote is an ordinary character.
    let has_quotes = text.matches('"').count().is_multiple_of(2);
    for (index, letter) in text.char_indices() {
        match letter {
            '"' if has_quotes => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '[' => depth += 1,
            ']' if depth == 0 => {
                bail!("--add-config has a closing bracket without an opening one. {ADVICE}")
            }
            ']' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&text[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    if depth > 0 {
        bail!("--add-config has an opening bracket without a closing one. {ADVICE}");
    }
    parts.push(&text[start..]);
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<ConfigsAction> {
        use clap::{Args, FromArgMatches};
        let command = Arguments::augment_args(clap::Command::new("t").no_binary_name(true));
        let line = format!("--bootstrap-server a:1 {line}");
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        action(&Arguments::from_arg_matches(&matches).unwrap())
    }

    #[test]
    fn bracketed_value_is_not_split_at_commas() {
        let settings = |text: &str| parse_settings(text).unwrap().into_iter().collect::<Vec<_>>();
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(
            settings("a=1, b = [x-.*,y] ,c="),
            [pair("a", "1"), pair("b", "x-.*,y"), pair("c", "")]
        );
        assert_eq!(settings("a=[t-[0-9]+,[ab]]"), [pair("a", "t-[0-9]+,[ab]")]);
        assert_eq!(settings("a=t-[0-9]+"), [pair("a", "t-[0-9]+")]);
        assert_eq!(settings("a=[user=\"x\"]"), [pair("a", "user=\"x\"")]);
        for wrong in ["a", "a=1,b", "=1", "a=[1", "a=1]", "a=1,a=2", ""] {
            assert!(parse_settings(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn jaas_config_is_parsed_as_one_value_and_never_printed() {
        let login = "x.PlainLoginModule required username=\"m\" password=\"a=b],c\";";
        for value in [login.to_owned(), format!("[{login}]")] {
            let text = format!("sasl.mechanism=PLAIN,sasl.jaas.config={value}");
            let parsed = parse_settings(&text).unwrap();
            assert_eq!(parsed["sasl.jaas.config"], login);
        }
        for wrong in ["j=p password=open,sesame;", "j=p secret,open=s=1,sesame", "sesame"] {
            let error = parse_settings(wrong).unwrap_err().to_string();
            assert!(!error.contains("open") && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn entity_names_and_defaults_pair_with_types_in_order() {
        for (names, user, client) in [
            ("--entity-default --entity-name a", Some(""), Some("a")),
            ("--entity-name a --entity-default", Some("a"), Some("")),
            ("--entity-default --entity-default", Some(""), Some("")),
            ("--entity-name a", Some("a"), None),
        ] {
            let line = format!("--describe --entity-type users --entity-type clients {names}");
            let names = [user, client].map(|name| name.map(str::to_owned));
            let parts = QUOTA_TYPES.into_iter().zip(names).collect();
            assert_eq!(parse(&line).unwrap(), ConfigsAction::DescribeQuotas { parts });
        }
    }

    #[test]
    fn entity_options_are_parsed_and_conflicts_are_refused() {
        let describe = |line: &str| {
            let action = parse(&format!("--describe {line}")).unwrap();
            let ConfigsAction::Describe { kind, name, .. } = action else { panic!("{action:?}") };
            (kind.plural(), name)
        };
        let named = |name: &str| Some(name.to_owned());
        assert_eq!(describe("--entity-type mirrors"), ("mirrors", None));
        assert_eq!(describe("--entity-type cluster-mirrors"), ("mirrors", None));
        assert_eq!(describe("--cluster-mirror a"), ("mirrors", named("a")));
        assert_eq!(describe("--entity-type topics --entity-name t"), ("topics", named("t")));
        assert_eq!(describe("--entity-type brokers --entity-default"), ("brokers", named("")));
        assert_eq!(describe("--topic t"), ("topics", named("t")));
        assert_eq!(describe("--broker-logger 1"), ("broker-loggers", named("1")));
        assert_eq!(describe("--group g"), ("groups", named("g")));
        assert_eq!(describe("--broker-defaults"), ("brokers", named("")));
        for (line, expected) in [
            ("--describe", "--entity-type must be specified"),
            ("--describe --alter --topic t", "exactly one action"),
            ("--topic t", "exactly one action"),
            ("--describe --topic t --broker 1", "Name one entity"),
            ("--describe --topic t --entity-name u", "Name one entity"),
            ("--describe --entity-type topic", "Invalid entity type topic"),
            ("--describe --user a --ip ::1", "only a user and a client"),
            ("--describe --user=", "not empty"),
            ("--alter --user-defaults --delete-config SCRAM-SHA-256", "belong to one user"),
            ("--describe --broker one", "must be its id"),
            ("--describe --entity-type mirrors --entity-default", "no default for mirrors"),
            ("--describe --topic t --add-config a=1", "only valid with --alter"),
            ("--alter --entity-type mirrors --add-config a=1", "name the mirror with"),
            ("--alter --topic t", "--alter needs --add-config"),
            ("--alter --topic t --all --add-config a=1", "only valid with --describe"),
            ("--alter --topic t --add-config a=1 --add-config-file f", "Only one of"),
        ] {
            let message = parse(line).unwrap_err().to_string();
            assert!(message.contains(expected), "{line}: {message}");
        }
    }

    #[test]
    fn commas_after_the_last_setting_do_not_count() {
        assert_eq!(parse_settings("a=1,b=[2,],,").unwrap(), parse_settings("a=1,b=[2,]").unwrap());
        assert!(parse_settings("a=1,,b=2").is_err());
    }
}
