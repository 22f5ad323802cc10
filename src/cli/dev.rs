//! `heliograph dev`: runs a cluster in this process until Ctrl-C. [`Cluster`] runs the nodes and
//! [`banner`] prints the output.

pub mod banner;
mod mirror;
mod overrides;
mod ports;
mod slow_disk;

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use actors::host::confinement::Confinement;
use actors::host::kafka_release::KafkaRelease;
use actors::host::peers::LinkMode;
use actors::process::dev::{ClientAccess, DevCluster, DevSpec, IgnoredSettings, World};
use actors::runtime::crash_point::crash_point;
use anyhow::{Context, Result, anyhow};
use client::text::plural;
use config::{Credentials, HostPort, Properties, Secret};
use embedded::additions::{REGISTRY, console, registry};
use embedded::cluster::Cluster;
use embedded::directory;
use embedded::file::ClusterFile;
use embedded::security::SecurityOptions;
use embedded::topics::NewTopic;
use protocol::ids::NodeId;
use tools::interrupt::Interrupt;
use tools::say;

use self::mirror::{Access, MirrorSpec};
use crate::ready_file::{self, Ready, ReadyAccess};
use crate::{logging, running};

const EXAMPLES: &str = "\
Examples:
  heliograph dev
  heliograph dev --dir ./cluster --topic users:1:cleanup.policy=compact
  heliograph dev --nodes 1 --port 0 --ready-file ready.json
  heliograph dev --tls --user admin:secret --user alice:secret --acls
  heliograph dev --container-listener host.docker.internal:29092
  heliograph dev --mirror-from kafka:9092 --topics 'orders|payments-.*'

Warnings are logged to standard error. Set RUST_LOG=info to see more.

See `heliograph guide develop`.

Exit codes:
  0    clean shutdown by Ctrl-C, SIGTERM, or a closed terminal or input
  1    invalid usage, or the cluster failed
  130  stopped immediately by a second Ctrl-C";

/// A start that takes longer than this prints a notice.
const QUIET_START: Duration = Duration::from_secs(1);

/// Run a cluster in this process until Ctrl-C.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Take nodes, settings, users, topics, schemas and records from this file; 'heliograph guide
    /// kafka.yaml' prints a sample. Other options win over the file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Leave out the topics and the registry. The libraries start a pair's destination with this
    #[arg(long, hide = true)]
    without_contents: bool,
    /// Run a schema registry for Avro, Protobuf and JSON Schema, with Confluent's REST API
    #[arg(long)]
    schema_registry: bool,
    /// Run the schema registry on this port [default: 8081, or a free port with --port 0]
    #[arg(long, value_name = "PORT")]
    schema_registry_port: Option<u16>,
    /// Number of nodes. By default, topics get one replica per node, up to 3 [default: 3, or the
    /// number of nodes stored in --dir]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=100))]
    nodes: Option<u16>,
    /// Port of the first node; the others count up from it. 0 picks free ports
    #[arg(long, value_name = "PORT", default_value_t = ports::KAFKA_DEFAULT)]
    // The test libraries pass 0, before their callers' arguments.
    #[arg(overrides_with = "port")]
    port: u16,
    /// Address on which to accept clients, instead of 127.0.0.1 and ::1. 0.0.0.0 is every
    /// interface. Without --user, anyone can connect
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    listen: Option<String>,
    /// Name or address by which clients reach this machine. Add the first node's port if they
    /// come through a proxy or a tunnel; the others count up from it [default: the --listen
    /// address, or the host name if that is 0.0.0.0]
    #[arg(long, value_name = "NAME[:PORT]", value_parser = parse_advertised)]
    advertise: Option<Advertised>,
    /// Add a listener for containers, which know this machine as NAME. Ports count up from PORT,
    /// on every interface unless --listen is given
    #[arg(long, value_name = "NAME:PORT", value_parser = parse_container_listener)]
    container_listener: Option<HostPort>,
    /// Port of the first node for the console, the chaos API, /metrics, /healthz and /readyz; the
    /// others count up from it [default: 9280 with the default --port, otherwise free ports]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Open a port on 127.0.0.1 for kafka-mirrors, and refuse changes of mirrors on the clients'
    /// ports. The other nodes use the following ports; 0 picks free ports
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// Use TLS on every listener, with a generated CA and certificates
    #[arg(long)]
    tls: bool,
    /// Add a user for PLAIN and SCRAM; can be repeated. Clients must then log in, and the console
    /// and the chaos API require a token
    #[arg(long = "user", value_name = "NAME:PASSWORD")]
    users: Vec<String>,
    /// Enforce ACLs. The first --user is a super user
    #[arg(long)]
    acls: bool,
    /// Id of the first node; the others count up from it
    #[arg(long, value_name = "ID", default_value_t = 1)]
    first_node_id: u16,
    /// Keep the data in this directory. Without this option, the data is deleted at exit, and
    /// metadata is not synced to disk
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Kafka broker setting for every node, or for the one with the id NODE; can be repeated
    #[arg(long = "override", value_name = "[NODE:]KEY=VALUE")]
    overrides: Vec<String>,
    /// Refuse settings that have no effect in Heliograph, instead of ignoring them with a warning
    #[arg(long)]
    strict: bool,
    /// Create this topic before the cluster is ready, and after each reset; can be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS[:KEY=VALUE,...]]")]
    new_topics: Vec<NewTopic>,
    /// Offer clients only the API versions and features of this Kafka release, 3.6 to 4.4
    #[arg(long, value_name = "RELEASE")]
    kafka_version: Option<KafkaRelease>,
    /// Stop when standard input closes, such as a pipe from a parent process that was killed
    #[arg(long)]
    until_stdin_closes: bool,
    /// Once the cluster is ready, write this JSON file with bootstrap, cluster_id, http, console,
    /// nodes and ready_ms. Where they apply, it also has client_config and users (files for Java
    /// and librdkafka), ca_certificate, http_token, mirror_bootstrap, admin, schema_registry and
    /// warnings
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Mirror --topics from the cluster at these bootstrap servers, or continue the mirror that
    /// --dir holds. The topics get one replica, and clients cannot add others
    #[arg(long, value_name = "BOOTSTRAP", requires = "topics")]
    mirror_from: Option<String>,
    /// Topics to mirror: names or regular expressions that match whole names, comma-separated
    #[arg(long, value_name = "LIST", requires = "mirror_from")]
    topics: Option<String>,
    /// Where to begin copying: earliest, latest, a duration such as 1h, or a time such as
    /// 2026-12-23T21:00:00Z. Compacted topics are copied whole
    #[arg(long, value_name = "POSITION", requires = "mirror_from")]
    from: Option<config::StartPosition>,
    /// Properties of the mirror, such as TLS and the login at the source
    #[arg(long, value_name = "FILE", requires = "mirror_from")]
    mirror_config: Option<PathBuf>,
    /// Open a port that sends clients to the --mirror-from cluster until you run 'kafka-mirrors
    /// --stop --redirect-clients'. The other nodes use the following ports; 0 picks free ports
    #[arg(long, value_name = "PORT", requires = "mirror_from")]
    bootstrap_port: Option<u16>,
    /// How nodes talk to each other: inside the process, or over sockets as between machines. With
    /// a mirror of --mirror-from, always inside the process
    #[arg(long, value_name = "KIND", default_value = "local")]
    links: Links,
}

/// The two kinds of link between nodes of one process.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Links {
    /// Messages inside the process.
    Local,
    /// TCP sockets.
    Tcp,
}

/// The address that clients are given for the first node.
#[derive(Clone, Debug)]
struct Advertised {
    host: String,
    port: Option<u16>,
}

/// The setup that remains to be done once the nodes run.
struct Setup {
    file: ClusterFile,
    registry: Option<registry::Options>,
    mirror: Option<MirrorSpec>,
    access: Access,
    /// About settings without effect.
    warnings: Vec<String>,
}

fn parse_advertised(text: &str) -> Result<Advertised, &'static str> {
    if let Ok(host) = parse_host(text) {
        return Ok(Advertised { host, port: None });
    }
    let address = text.parse::<HostPort>().ok();
    let address = address.filter(|address| address.port != 0 && !address.is_wildcard());
    let HostPort { host, port } =
        address.ok_or("write NAME or NAME:PORT, as in localhost:19092")?;
    Ok(Advertised { host: parse_host(&host)?, port: Some(port) })
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_name || host.parse::<Ipv6Addr>().is_ok() {
        Ok(host.to_owned())
    } else {
        Err("write a name or an IP address, without a port")
    }
}

/// Not left to clap, whose errors would repeat the password.
fn parse_user(text: &str) -> Result<Credentials> {
    let (name, password) = text.split_once(':').context("--user takes NAME:PASSWORD")?;
    Ok(Credentials { username: name.to_owned(), password: Secret::new(password) })
}

fn parse_container_listener(text: &str) -> Result<HostPort, String> {
    let address: HostPort = text.parse()?;
    if address.is_wildcard() || address.port == 0 {
        return Err("write the name and the port that containers connect to".to_owned());
    }
    Ok(address)
}

/// Runs the cluster until it is stopped or fails.
pub fn run(arguments: &Arguments, started: Instant) -> Result<()> {
    logging::start("warn", logging::LogFormat::Text);
    ready_file::remove(arguments.ready_file.as_deref())?;
    let mut file = declaration(arguments)?;
    let mirror = arguments.mirror_from.as_ref().zip(arguments.topics.as_ref());
    let mirror = mirror.map(|(source, topics)| MirrorSpec::new(source, topics, arguments, &file));
    let mirror = mirror.transpose()?;
    let dir = arguments.dir.as_deref();
    if let Some(dir) = dir {
        crate::volumes::check_uncovered(Path::new("/"), dir)?;
    }

    let nodes = file.node_count(dir, arguments.first_node_id.into())?;
    let mut spec = spec(arguments, nodes);
    let registry_port = file.schema_registry.then(|| ports::registry(arguments));
    ports::check(arguments, nodes, spec.http_port, registry_port)?;

    let on_ignored =
        if arguments.strict { IgnoredSettings::Refuse } else { IgnoredSettings::Warn };
    let (directory, security, warnings) = file.prepare(&mut spec, (dir, "dev"), on_ignored)?;
    let access = Access::check(mirror.as_ref(), &spec)?;
    for warning in &warnings {
        tracing::warn!("{warning}");
    }
    if let Some(dir) = dir {
        slow_disk::adapt(dir, &mut spec.overrides);
    }

    let registry = if let Some(port) = registry_port {
        let mut options = registry::options(&security, &spec.clients, port)?;
        options.is_mirrored = mirror.is_some();
        Some(options)
    } else {
        None
    };

    let setup = Setup { file, registry, mirror, access, warnings };
    let temporary = directory.temporary();
    let remove_data = move || {
        logging::silence();
        temporary.as_deref().map(directory::remove_at_once);
    };
    let runtime = embedded::cluster::main_runtime()?;
    let interrupt = runtime.block_on(async { Interrupt::listen(remove_data) })?;
    let cluster = Cluster::launch(runtime, directory, &spec, security)?;
    logging::warn_if_unoptimised(logging::LogFormat::Text);
    let nodes = cluster.nodes.handle();
    let root = &cluster.process;
    let outcome = cluster.block_on(async || {
        tokio::select! {
            outcome = Box::pin(serve(&cluster, arguments, setup, started)) => outcome,
            why = nodes.last_ended() => Err(anyhow!("all nodes have stopped: {why}")),
            () = root.ended() => Err(anyhow!("the cluster stopped; the log lines above say why")),
            () = interrupt.received() => Ok(()),
            outcome = stdin_closed(), if arguments.until_stdin_closes => outcome,
        }
    });
    if let Err(error) = ready_file::remove(arguments.ready_file.as_deref()) {
        tracing::warn!(%error, "the next start removes the file");
    }
    crash_point("dev-end-in-order");
    drop(cluster);
    outcome
}

/// Discards standard input until its end.
async fn stdin_closed() -> Result<()> {
    let (sender, closed) = tokio::sync::oneshot::channel();
    // On a thread of its own: a read cannot be cancelled, and must not delay the shutdown.
    std::thread::spawn(|| sender.send(std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
    closed.await?.context("cannot read standard input")?;
    tracing::info!("standard input has ended: shutting down");
    Ok(())
}

/// Waits until the cluster is ready, starts the mirror, adds the declared contents, and announces
/// the cluster. Stays pending until dropped.
async fn serve(
    cluster: &Cluster,
    arguments: &Arguments,
    Setup { file, registry, mirror, access, warnings }: Setup,
    started: Instant,
) -> Result<()> {
    let mirror = mirror.as_ref();
    let starting = format!("starting {}", plural(cluster.nodes.brokers().len(), "node"));
    with_notice(&starting, cluster.wait_until_ready(registry)).await?;
    access.check_stored(cluster)?;
    let mut ready = Ready {
        schema_registry: cluster.schema_registry().map(str::to_owned),
        warnings,
        access: ReadyAccess::of(cluster),
        http_token: cluster.http_token().map(str::to_owned),
        console: console::address(cluster.http_url(), cluster.http_token()),
        ..Ready::of(cluster.nodes.brokers(), started.elapsed())
    };
    // An advertised name is meant for other machines, and may not lead here from this one.
    let is_moved = arguments.advertise.is_some() || arguments.listen.is_some();
    let internal = inter_broker_address(&cluster.nodes).filter(|_| is_moved);
    let admin = ready.admin.clone().filter(|_| arguments.admin_port.is_some());
    let bootstrap = admin.or(internal).unwrap_or_else(|| ready.bootstrap.clone());
    if let Some(mirror) = mirror {
        // Before the ready file: if the mirror is refused, the cluster must never have looked
        // ready.
        mirror::create(cluster, mirror, &access).await?;
    }
    ready.mirror_bootstrap = mirror::bootstrap_ports(cluster, arguments.bootstrap_port).await?;
    let mirrored = match mirror {
        Some(mirror) => Box::pin(mirror::start_topics(cluster, &bootstrap, mirror)).await?,
        None => String::new(),
    };
    for warning in cluster.overridden_warnings() {
        tracing::warn!("{warning}");
        ready.warnings.push(warning);
    }
    let differences = with_notice("creating topics and records", cluster.fill(file)).await?;
    for difference in &differences {
        tracing::warn!("{difference}");
    }
    if !differences.is_empty() && mirror.is_none() {
        tracing::warn!("to start over as declared, run 'heliograph chaos reset --delete-data'");
    }
    ready.warnings.extend(differences);
    ready.ready_ms = started.elapsed().as_millis();
    let dev = running::Dev {
        bootstrap: ready.bootstrap.clone(),
        url: cluster.http_url().to_owned(),
        token: cluster.http_token().map(str::to_owned),
        command_config: cluster.client_files().map(|files| files.java.clone()),
    };
    let _registration = running::register_dev(&dev).inspect_err(|error| {
        tracing::warn!(%error, "TMPDIR is not writable, so 'heliograph chaos' needs --http");
    });
    let file = arguments.ready_file.as_ref();
    let _lock = file.map(|file| ready_file::write(file, &ready)).transpose()?;
    announce(cluster, arguments, ready);
    say(&mirrored);
    std::future::pending().await
}

fn announce(cluster: &Cluster, arguments: &Arguments, ready: Ready) {
    let admin = ready.admin.clone().filter(|_| arguments.admin_port.is_some());
    if let (Some(Advertised { port: None, .. }), None) = (&arguments.advertise, &arguments.listen)
    {
        tracing::warn!("only this machine can connect: add --listen 0.0.0.0 to serve others");
    }
    let ports = ready.mirror_bootstrap.clone();
    say(&banner::text(&banner::Facts::of(cluster, ready)));
    for (mirror, servers) in ports {
        say(&format!("Clients that should follow mirror '{mirror}' connect to {servers}.\n"));
    }
    if let Some(address) = &arguments.container_listener {
        say(&format!("Containers connect to {address}.\n"));
    }
    if let Some(servers) = admin {
        say(&format!("kafka-mirrors connects to {servers}.\n"));
    }
    if let Some(Advertised { port: Some(advertised), .. }) = arguments.advertise {
        let bound = arguments.port;
        say(&format!("Forward port {advertised} to {bound}, and so on for each further node.\n"));
    }
}

fn inter_broker_address(cluster: &DevCluster) -> Option<String> {
    let host = &cluster.brokers().values().next()?.host;
    let name = &host.config.inter_broker()?.name;
    let advertised = host.advertised();
    let listener = advertised.iter().find(|listener| listener.name == *name)?;
    Some(HostPort::new(&listener.host, listener.port).to_string())
}

/// Runs a step of the start, and names its `activity` if it is slow.
async fn with_notice<T>(activity: &str, step: impl Future<Output = T>) -> T {
    let mut step = Box::pin(step);
    if let Ok(outcome) = tokio::time::timeout(QUIET_START, &mut step).await {
        return outcome;
    }
    eprintln!("heliograph dev: {activity} is taking longer than usual; RUST_LOG=info shows why");
    step.await
}

/// The file, with the options added to it.
fn declaration(arguments: &Arguments) -> Result<ClusterFile> {
    let file = arguments.file.as_deref().map(ClusterFile::read).transpose()?;
    let mut file = file.unwrap_or_default();
    file.nodes = arguments.nodes.map(usize::from).or(file.nodes);
    if arguments.schema_registry {
        REGISTRY.require("--schema-registry")?;
        file.schema_registry = true;
    }
    if arguments.schema_registry_port.is_some() {
        REGISTRY.require("--schema-registry-port")?;
        file.schema_registry = true;
    }
    for argument in &arguments.overrides {
        overrides::apply(argument, &mut file)?;
    }
    for topic in &arguments.new_topics {
        file.add_topic(topic.clone());
    }
    let users = arguments.users.iter().map(|text| parse_user(text)).collect::<Result<_>>()?;
    file.add_security(SecurityOptions { tls: arguments.tls, users, acls: arguments.acls });
    Ok(if arguments.without_contents { file.without_contents() } else { file })
}

/// Builds the parts of the spec that [`ClusterFile::prepare`] does not fill in.
fn spec(arguments: &Arguments, nodes: usize) -> DevSpec {
    DevSpec {
        name: "dev".to_owned(),
        nodes,
        first_id: NodeId(i32::from(arguments.first_node_id)),
        port: arguments.port,
        http_port: ports::http(arguments, nodes),
        clients: ClientAccess {
            listen: arguments.listen.clone(),
            advertise: arguments.advertise.as_ref().map(|address| address.host.clone()),
            advertised_port: arguments.advertise.as_ref().and_then(|address| address.port),
            containers: arguments.container_listener.clone(),
            admin_port: arguments.admin_port,
            kafka_release: arguments.kafka_version,
            confinement: arguments.mirror_from.is_some().then(Confinement::default),
            ..ClientAccess::default()
        },
        dir: PathBuf::new(),
        overrides: Properties::new(),
        node_overrides: BTreeMap::new(),
        links: match arguments.links {
            Links::Local => LinkMode::Local,
            Links::Tcp => LinkMode::Tcp,
        },
        world: World::Machine {
            data_threads: crate::data_threads(nodes),
            temporary: arguments.dir.is_none(),
        },
    }
}
