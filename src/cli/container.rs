//! The settings of `heliograph server --container`, given as for the `apache/kafka` image: a
//! mounted properties file, and environment variables on top of it.
//!
//! Values may be secrets, so messages show only the names of variables.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use config::schema::split_list;
use config::{BrokerConfig, Properties};
use net::java_options;

use crate::volumes::is_mounted;

/// Stands for a file's name in messages.
pub const SOURCE: &str = "configuration";

/// Has both phrases of Kafka's log that Testcontainers waits for.
pub const READY_LINE: &str = "Kafka Server started (Transitioning from RECOVERY to RUNNING)\n";

/// Other names for `CLUSTER_ID`; the first is Bitnami's.
pub const CLUSTER_ID_ALIASES: [&str; 2] = ["KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID"];

const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
const SECRETS_DIRECTORY: &str = "etc/kafka/secrets";
const DATA_DIRECTORY: &str = "/var/lib/kafka/data";

/// Where compose files for other images mount a volume, and the log directory in it.
const OTHER_VOLUMES: [(&str, &str); 4] = [
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
];

/// Prefixes of the variables that configure Java or the scripts of other images.
const NOT_SETTINGS: [&str; 10] = [
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_",
    "KAFKA_JVM_",
    "KAFKA_LOG4J_",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_",
    "KAFKA_VERSION",
];

/// Keys that name a store in the secrets directory, and the settings that get its path.
const STORE_FILES: [(&str, &str); 2] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
];

/// Keys that name a file in the secrets directory, and the settings that get its content.
const PASSWORD_FILES: [(&str, &str); 3] = [
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

/// With any of these, the node may be one of several, and must not found a cluster of its own.
const CLUSTER_SETTINGS: [&str; 3] =
    ["controller.quorum.bootstrap.servers", "controller.quorum.voters", "process.roles"];

/// Where a single node listens, unless its advertised listeners need other ports.
const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

const SINGLE_NODE: [(&str, &str); 5] = [
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("offsets.topic.replication.factor", "1"),
    ("process.roles", "broker,controller"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.replication.factor", "1"),
];

/// The default of `listener.security.protocol.map`.
const STANDARD_PROTOCOLS: &str =
    "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";

/// Environment variables by name.
type Variables = BTreeMap<String, String>;

/// Reads and validates the container's settings, with `overrides` on top.
///
/// # Errors
/// A file cannot be read, or the settings have faults: one line for each.
pub fn read(overrides: &Properties) -> Result<BrokerConfig> {
    crate::node_settings::resolve(Path::new(SOURCE), own_settings(overrides)?)
}

/// Reads a file that takes the place of the variables, and adds a port for the health check.
///
/// # Errors
/// The file cannot be read, or has faults: one line for each.
pub fn read_file(file: &Path, overrides: &Properties) -> Result<BrokerConfig> {
    let mut settings = tools::properties::read_unresolved(file)?;
    settings.extend(overrides.clone());
    let unused = differing(&kafka_variables()?, &settings).join(", ");
    if !unused.is_empty() {
        tracing::warn!(
            "{} has the settings, so these variables are ignored: {unused}",
            file.display()
        );
    }
    add_http_listener(&mut settings);
    crate::node_settings::resolve(file, settings)
}

/// The variables that give a setting another value than it has.
fn differing(variables: &Variables, settings: &Properties) -> Vec<String> {
    let found = variables.iter().filter_map(|(name, value)| {
        let key = setting_name(name, variables).filter(|key| !names_file(key))?;
        let value = setting_value(name, value).ok().filter(|value| !value.is_empty())?;
        (!has_other_use(name, variables) && settings.get(&key) != Some(&value)).then_some(name)
    });
    found.cloned().collect()
}

/// Whether the value of this setting is the name of a file.
fn names_file(key: &str) -> bool {
    STORE_FILES.iter().chain(&PASSWORD_FILES).any(|file| file.0 == key)
}

/// Warns if a script's idea of the log directory may lose users or data.
pub fn warn_of_directories(used: &Path) {
    let root = Path::new("/");
    let shown = used.display();
    for other in
        formatted_directories(root).into_iter().filter(|directory| Path::new(directory) != used)
    {
        tracing::warn!(
            "{other} is formatted too, but the log directory is {shown}: if data or SCRAM users \
             are missing, set 'log.dirs'"
        );
    }

    let is_kept = || used.ancestors().any(|ancestor| is_mounted(root, ancestor));
    if used.starts_with("/tmp") && !is_kept() {
        tracing::warn!("{shown} is not a volume: its data is lost when the container is removed");
    }
}

/// Writes the container's settings to a properties file, with their placeholders unresolved.
///
/// # Errors
/// A file cannot be read or written.
pub fn write(file: &Path, overrides: &Properties) -> Result<()> {
    let text = config::format_properties(&own_settings(overrides)?);
    let opened = File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
    let written = opened.and_then(|mut opened| opened.write_all(text.as_bytes()));
    written.with_context(|| format!("cannot write {}", file.display()))
}

fn own_settings(overrides: &Properties) -> Result<Properties> {
    let (settings, ignored) = settings(Path::new("/"), &kafka_variables()?, overrides)?;
    if !ignored.is_empty() {
        tracing::warn!("these variables have no effect and are ignored: {}", ignored.join(", "));
    }
    Ok(settings)
}

fn kafka_variables() -> Result<Variables> {
    let named = std::env::vars_os().filter_map(|(name, value)| {
        name.into_string().ok().filter(|name| name.starts_with("KAFKA_")).zip(Some(value))
    });
    named
        .map(|(name, value)| match value.into_string() {
            Ok(value) => Ok((name, value)),
            Err(_) => Err(anyhow!("{name} is not valid UTF-8")),
        })
        .collect()
}

/// The settings of the container whose files are below `root`, and the variables without effect.
fn settings(
    root: &Path,
    variables: &Variables,
    overrides: &Properties,
) -> Result<(Properties, Vec<String>)> {
    let mounted = root.join(MOUNTED_FILE);
    let exists =
        mounted.try_exists().with_context(|| format!("cannot read {}", mounted.display()))?;
    let mut settings =
        if exists { tools::properties::read_unresolved(&mounted)? } else { Properties::new() };
    let mut ignored = Vec::new();
    for (name, value) in variables {
        if has_other_use(name, variables) {
            continue;
        }
        match setting_name(name, variables) {
            Some(key) => settings.extend([(key, setting_value(name, value)?)]),
            None => ignored.extend(ignored_part(name, value)),
        }
    }
    resolve_secrets(&mut settings, &root.join(SECRETS_DIRECTORY))?;
    settings.extend(overrides.clone());
    refuse_zookeeper(&settings, variables)?;
    add_defaults(&mut settings, root);
    Ok((settings, ignored))
}

/// How the warning names a variable that is no setting; `None` if all of it has an effect.
fn ignored_part(name: &str, value: &str) -> Option<String> {
    let options = || value.split_whitespace();
    if !java_options::VARIABLES.contains(&name) || !options().any(java_options::is_understood) {
        return Some(name.to_owned());
    }
    let has_others = !options().all(java_options::is_understood);
    has_others.then(|| format!("{name} (except for a JAAS file and a truststore)"))
}

fn has_other_use(name: &str, variables: &Variables) -> bool {
    CLUSTER_ID_ALIASES.contains(&name) || describes_a_service(name, variables)
}

/// Whether Kubernetes set the variable, for a service called `kafka` or `kafka-…`.
fn describes_a_service(name: &str, variables: &Variables) -> bool {
    let services = variables.keys().filter_map(|other| other.strip_suffix("_SERVICE_HOST"));
    let mut rests = services.filter_map(|service| name.strip_prefix(service));
    rests.any(|rest| rest.starts_with("_SERVICE_") || rest.starts_with("_PORT"))
}

/// `None` if the variable is no setting, or its `KAFKA_CFG_` form is set too.
fn setting_name(name: &str, variables: &Variables) -> Option<String> {
    let rest = name.strip_prefix("KAFKA_")?;
    if NOT_SETTINGS.iter().any(|prefix| name.starts_with(prefix))
        || variables.contains_key(&format!("KAFKA_CFG_{rest}"))
    {
        return None;
    }
    let rest = rest.strip_prefix("CFG_").unwrap_or(rest).to_lowercase().replace("___", "-");
    let parts: Vec<String> = rest.split("__").map(|part| part.replace('_', ".")).collect();
    Some(parts.join("_"))
}

/// Other images paste values into a properties file, so backslashes have their meaning there.
/// Unlike there, a value may have several lines, as PEM text does.
fn setting_value(name: &str, value: &str) -> Result<String> {
    // The key says whether the value is secret.
    let key = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    let mut text = format!("{key}=");
    for line in value.trim().lines() {
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        text.extend([line, if backslashes % 2 == 1 { "\n" } else { "\\n" }]);
    }
    let mut parsed = config::parse_properties(&text).with_context(|| name.to_owned())?;
    Ok(parsed.remove(&key).unwrap_or_default().trim_end_matches('\n').to_owned())
}

fn resolve_secrets(settings: &mut Properties, directory: &Path) -> Result<()> {
    let take = |settings: &mut Properties, key: &str| -> Option<PathBuf> {
        settings.remove(key).filter(|file| !file.is_empty()).map(|file| directory.join(file))
    };

    for (key, setting) in STORE_FILES {
        if let Some(file) = take(settings, key) {
            settings.insert(setting.to_owned(), file.display().to_string());
        }
    }

    for (key, setting) in PASSWORD_FILES {
        let Some(file) = take(settings, key) else { continue };
        // The path is not shown: a password may have been given instead of a file's name.
        let read = std::fs::read(file).and_then(|bytes| Ok(config::decode_text(&bytes)?));
        let password = read.with_context(|| {
            let variable = key.to_uppercase().replace('.', "_");
            format!("KAFKA_{variable} must name a readable file in {}", directory.display())
        })?;
        settings.insert(setting.to_owned(), password.trim_end_matches(['\r', '\n']).to_owned());
    }
    Ok(())
}

/// The value of a setting, unless it is missing or empty.
fn given<'a>(settings: &'a Properties, name: &str) -> Option<&'a str> {
    settings.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// A node that expects ZooKeeper may be one of several, and must not found a cluster of its own.
fn refuse_zookeeper(settings: &Properties, variables: &Variables) -> Result<()> {
    let key = "zookeeper.connect";
    if given(settings, key).is_some() && given(settings, "process.roles").is_none() {
        let mut names = variables.keys().map(String::as_str);
        let name = names.find(|name| setting_name(name, variables).as_deref() == Some(key));
        bail!(
            "{} is set, but ZooKeeper is not supported: remove it to run one node, or set \
             KAFKA_PROCESS_ROLES, KAFKA_NODE_ID and KAFKA_CONTROLLER_QUORUM_VOTERS for KRaft",
            name.unwrap_or(key)
        );
    }
    Ok(())
}

fn add_defaults(settings: &mut Properties, root: &Path) {
    add_http_listener(settings);
    let is_alone = CLUSTER_SETTINGS.into_iter().all(|name| given(settings, name).is_none());
    if is_alone {
        add_single_node_listeners(settings);
    }
    let is_set = |name: &str| given(settings, name).is_some();
    let mut defaults = vec![("controller.listener.names", "CONTROLLER".to_owned())];
    if is_alone {
        defaults.extend(SINGLE_NODE.map(|(name, value)| (name, value.to_owned())));
        if !is_set("broker.id") {
            defaults.push(("node.id", "1".to_owned()));
        }
    } else if is_set("advertised.listeners") {
        defaults.push(("listeners", on_every_interface(&settings["advertised.listeners"])));
    }
    if !is_set("log.dir") {
        defaults.push(("log.dirs", log_directory(root).to_owned()));
    }
    defaults.retain(|(name, _)| !is_set(name));
    settings.extend(defaults.into_iter().map(|(name, value)| (name.to_owned(), value)));
}

/// The health check always needs an HTTP port, but others reach it only if it has a use.
fn add_http_listener(settings: &mut Properties) {
    let is_set = |name: &str| given(settings, name).is_some();
    if !is_set("http.listener") {
        let tokens = ["console.token", "console.readonly.token", "chaos.token"];
        let address = if tokens.into_iter().any(is_set) { ":9404" } else { "127.0.0.1:0" };
        settings.insert("http.listener".to_owned(), address.to_owned());
    }
}

/// Says where the controller of a single node is, and adds the listeners unless they are given.
fn add_single_node_listeners(settings: &mut Properties) {
    let mut controller = format!("127.0.0.1:{CONTROLLER_PORT}");
    if let Some(listeners) = given(settings, "listeners") {
        let listeners = split_list(listeners);
        let own = listeners.iter().find(|entry| is_named(entry, "CONTROLLER"));
        if let Some(port) = own.and_then(|entry| port_of(entry)) {
            controller = format!("127.0.0.1:{port}");
        }
    } else {
        let advertised = given(settings, "advertised.listeners").unwrap_or_default();
        let (clients, warning) = client_listeners(advertised);
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        let taken: Vec<u16> =
            split_list(&clients).iter().filter_map(|listener| port_of(listener)).collect();
        if let Some(port) = (CONTROLLER_PORT..u16::MAX).find(|port| !taken.contains(port)) {
            controller = format!("127.0.0.1:{port}");
        }
        settings.insert("listeners".to_owned(), format!("{clients},CONTROLLER://{controller}"));
        choose_inter_broker_listener(settings, &clients);
        let key = "listener.security.protocol.map";
        let mut protocols = split_list(given(settings, key).unwrap_or(STANDARD_PROTOCOLS));
        if !protocols.iter().any(|entry| is_named(entry, "CONTROLLER")) {
            protocols.push("CONTROLLER:PLAINTEXT".to_owned());
            settings.insert(key.to_owned(), protocols.join(","));
        }
    }
    settings.insert("controller.quorum.bootstrap.servers".to_owned(), controller);
}

/// Without a listener called `PLAINTEXT`, which is the default, brokers use the first.
fn choose_inter_broker_listener(settings: &mut Properties, listeners: &str) {
    let key = "inter.broker.listener.name";
    let is_chosen = given(settings, key).is_some()
        || given(settings, "security.inter.broker.protocol").is_some()
        || split_list(listeners).iter().any(|entry| is_named(entry, "PLAINTEXT"));
    if let Some((first, _)) = listeners.split_once("://").filter(|_| !is_chosen) {
        settings.insert(key.to_owned(), first.to_owned());
    }
}

/// A single node's listeners for clients, and a warning if they may not be what was meant.
fn client_listeners(advertised: &str) -> (String, Option<String>) {
    let mut entries = split_list(advertised);
    entries.retain(|entry| !is_named(entry, "CONTROLLER"));
    if entries.len() > 1 || entries.iter().any(|entry| !is_named(entry, "PLAINTEXT")) {
        return (on_every_interface(&entries.join(",")), None);
    }
    // Another port is usually the one that the container's is published as.
    let other =
        entries.iter().filter_map(|entry| port_of(entry)).find(|port| *port != CLIENT_PORT);
    let warning = other.map(|port| {
        format!(
            "the node advertises port {port}, but listens on {CLIENT_PORT}: publish \
             {CLIENT_PORT} as {port}, or set KAFKA_LISTENERS"
        )
    });
    (format!("PLAINTEXT://:{CLIENT_PORT}"), warning)
}

/// Whether an entry of a list of listeners, or of their protocols, is for this listener.
fn is_named(entry: &str, listener: &str) -> bool {
    entry.split_once(':').is_some_and(|(name, _)| name.trim().eq_ignore_ascii_case(listener))
}

fn port_of(listener: &str) -> Option<u16> {
    listener.rsplit_once(':')?.1.parse().ok()
}

/// The same listeners without their hosts. Malformed entries stay, for validation to report.
fn on_every_interface(listeners: &str) -> String {
    let entries = split_list(listeners).into_iter();
    entries.map(|entry| without_host(&entry).unwrap_or(entry)).collect::<Vec<_>>().join(",")
}

/// Turns `NAME://host:port` into `NAME://:port`.
fn without_host(entry: &str) -> Option<String> {
    let (name, address) = entry.split_once("://")?;
    Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
}

/// A volume that was meant for the data must get the data.
fn log_directory(root: &Path) -> &'static str {
    let volume = OTHER_VOLUMES.into_iter().find(|(path, _)| is_mounted(root, Path::new(path)));
    volume.map_or(DATA_DIRECTORY, |(_, directory)| directory)
}

/// Scripts format Kafka's default directories to add SCRAM users. If the log directory is still
/// empty, this copies the result there, so that the node has those users and uses its volume.
pub fn adopt_format(used: &Path) -> std::io::Result<()> {
    let is_empty = std::fs::read_dir(used)
        .map_or(true, |entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"));
    let formatted = formatted_directories(Path::new("/"));
    let Some(other) = formatted.first().filter(|_| is_empty) else { return Ok(()) };
    let mut files = std::fs::read_dir(other)?.collect::<Result<Vec<_>, _>>()?;
    if files.iter().any(|file| file.path().is_dir()) {
        // A node has run there. Its identity must not be used without its data.
        return Ok(());
    }
    files.sort_by_key(|file| file.file_name() == "meta.properties");
    std::fs::create_dir_all(used)?;
    for file in files {
        let copy = used.join(file.file_name());
        std::fs::copy(file.path(), &copy)?;
        File::open(copy)?.sync_all()?;
    }
    tracing::info!("{} takes the cluster id and the users of {other}", used.display());
    Ok(())
}

fn formatted_directories(root: &Path) -> Vec<&'static str> {
    let mut usual = vec![DATA_DIRECTORY];
    usual.extend(OTHER_VOLUMES.map(|(_, directory)| directory));
    usual.dedup();
    usual.retain(|path| root.join(path.trim_start_matches('/')).join("meta.properties").exists());
    usual
}

#[cfg(test)]
mod tests;
