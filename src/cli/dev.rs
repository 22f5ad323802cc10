//! `heliograph dev`: runs a cluster in this process until Ctrl-C. [`Cluster`] runs the nodes and
//! [`banner`] prints the output.

pub mod banner;
mod mirror;
mod overrides;
mod slow_disk;

use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use actors::host::kafka_release::KafkaRelease;
use actors::host::peers::LinkMode;
use actors::process::dev::{ClientAccess, DevCluster, DevSpec, World};
use actors::runtime::crash_point::crash_point;
use anyhow::{Context, Result, anyhow, bail};
use client::text::plural;
use config::{Credentials, HostPort, Secret};
use embedded::builder::NODES_DEFAULT;
use embedded::cluster::Cluster;
use embedded::directory::{self, DataDirectory};
use embedded::security::{Security, SecurityOptions};
use embedded::topics::NewTopic;
use protocol::ids::NodeId;
use tools::interrupt::Interrupt;
use tools::say;

use self::mirror::MirrorSpec;
use crate::ready_file::{self, Ready, ReadyAccess};
use crate::{logging, running};

const EXAMPLES: &str = "\
Examples:
  heliograph dev
  heliograph dev --nodes 1 --port 0 --ready-file ready.json \\
      --topic orders:6 --until-stdin-closes
  heliograph dev --dir ./cluster --override num.partitions=6 \\
      --override log.segment.bytes=1048576
  heliograph dev --kafka-version 3.9
  heliograph dev --admin-port 9592
  heliograph dev --tls --user admin:secret --user alice:secret --acls
  heliograph dev --listen 0.0.0.0 --advertise my-laptop
  heliograph dev --container-listener host.docker.internal:29092
  heliograph dev --mirror-from kafka:9092 --topics 'orders|payments-.*'
  heliograph dev --mirror-from kafka:9093 --mirror-config login.properties \\
      --topics orders,payments --from 1h

Warnings are logged to standard error. Set RUST_LOG=info to see more.

Exit codes:
  0    clean shutdown by Ctrl-C, SIGTERM, a closed terminal or input; --help
  1    invalid usage, or the cluster failed (the reason is on standard error)
  130  stopped immediately by a second Ctrl-C";

/// A start that takes longer than this prints a notice.
const QUIET_START: Duration = Duration::from_secs(1);

/// Run a cluster in this process until Ctrl-C.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Number of nodes. By default, topics get one replica per node, up to 3 [default: 3, or the
    /// number of nodes stored in --dir]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=100))]
    nodes: Option<u16>,
    /// Port of the first node; the others count up from it. 0 picks free ports
    #[arg(long, value_name = "PORT", default_value_t = 9092)]
    port: u16,
    /// Address on which to accept clients, instead of 127.0.0.1 and ::1. 0.0.0.0 is every
    /// interface. Without --user, anyone can connect
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    listen: Option<String>,
    /// Name or address by which clients reach this machine [default: the --listen address, or the
    /// host name if that is 0.0.0.0]
    #[arg(long, value_name = "NAME", value_parser = parse_host)]
    advertise: Option<String>,
    /// Add a listener for containers, which know this machine as NAME. Ports count up from PORT,
    /// on every interface unless --listen is given
    #[arg(long, value_name = "NAME:PORT", value_parser = parse_container_listener)]
    container_listener: Option<HostPort>,
    /// Port of the first node for the console, the chaos API, /metrics, /healthz and /readyz; the
    /// others count up from it. By default, each node takes a free port
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    http_port: u16,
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
    #[arg(long, requires = "users")]
    acls: bool,
    /// Id of the first node; the others count up from it
    #[arg(long, value_name = "ID", default_value_t = 1)]
    first_node_id: u16,
    /// Keep the data in this directory. Without this option, the data is deleted at exit, and
    /// metadata is not synced to disk
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Kafka broker setting for every node; can be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Refuse settings that have no effect in Heliograph, instead of ignoring them with a warning
    #[arg(long)]
    strict: bool,
    /// Create this topic before the cluster is ready, unless it exists; can be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]")]
    new_topics: Vec<NewTopic>,
    /// Offer clients only the API versions and features of this Kafka release, 3.6 to 4.4
    #[arg(long, value_name = "RELEASE")]
    kafka_version: Option<KafkaRelease>,
    /// Stop when standard input closes. If the input is a pipe from the parent process, the
    /// cluster stops even when the parent is killed
    #[arg(long)]
    until_stdin_closes: bool,
    /// Write bootstrap, cluster_id, http, console, nodes and ready_ms to this JSON file once the
    /// cluster serves every kind of request. With --tls or --user, also client_config and users
    /// (files for Java and librdkafka), ca_certificate and http_token. If mirrors have bootstrap
    /// ports, also mirror_bootstrap. With --admin-port, also admin
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Mirror --topics from the cluster at these bootstrap servers. If --dir holds such a mirror
    /// from an earlier run, it continues, and stopped topics stay stopped. The topics get one
    /// replica, and the cluster is ready once they exist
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
    /// How nodes talk to each other: inside the process, or over sockets as between machines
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

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    match is_name || host.parse::<Ipv6Addr>().is_ok() {
        true => Ok(host.to_owned()),
        false => Err("write a name or an IP address, without a port"),
    }
}

/// Not left to clap, whose errors would repeat the password.
pub fn parse_user(text: &str) -> Result<Credentials> {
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
    let directory = DataDirectory::open(arguments.dir.as_deref(), "dev")?;
    let mirror = arguments.mirror_from.as_ref().zip(arguments.topics.as_ref());
    let mirror =
        mirror.map(|(source, topics)| MirrorSpec::new(source, topics, arguments)).transpose()?;
    let first_id = usize::from(arguments.first_node_id);
    let nodes =
        arguments.nodes.map(usize::from).or(directory.nodes(first_id)?).unwrap_or(NODES_DEFAULT);
    directory.check_nodes(first_id, nodes)?;
    check_ports(arguments, nodes)?;
    let (spec, security) = spec(arguments, &directory, nodes)?;
    let temporary = directory.temporary();
    let remove_data = move || {
        logging::silence();
        temporary.as_deref().map(directory::remove_at_once);
    };
    let runtime = embedded::cluster::main_runtime()?;
    let interrupt = runtime.block_on(async { Interrupt::listen(remove_data) })?;
    let cluster = Cluster::launch(runtime, directory, &spec, security)?;
    logging::warn_if_unoptimised(logging::LogFormat::Text);
    let (nodes, root) = (cluster.nodes.handle(), &cluster.process);
    let outcome = cluster.block_on(async || {
        tokio::select! {
            outcome = serve(&cluster, arguments, mirror.as_ref(), started) => outcome,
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

/// Waits until the cluster is ready, starts the mirror and announces both. Stays pending until
/// dropped.
async fn serve(
    cluster: &Cluster,
    arguments: &Arguments,
    mirror: Option<&MirrorSpec>,
    started: Instant,
) -> Result<()> {
    wait_until_ready(cluster, &arguments.new_topics).await?;
    let mut ready = Ready {
        access: ReadyAccess::of(cluster),
        http_token: cluster.http_token().map(str::to_owned),
        console: Some(console::address(cluster.http_url(), cluster.http_token())),
        ..Ready::of(cluster.nodes.brokers(), started.elapsed())
    };
    // An advertised name is meant for other machines, and may not lead here from this one.
    let is_moved = arguments.advertise.is_some() || arguments.listen.is_some();
    let internal = inter_broker_address(&cluster.nodes).filter(|_| is_moved);
    let admin = ready.admin.clone().filter(|_| arguments.admin_port.is_some());
    let bootstrap = admin.clone().or(internal).unwrap_or_else(|| ready.bootstrap.clone());
    if let Some(mirror) = mirror {
        // Before the ready file: if the mirror is refused, the cluster must never have looked
        // ready.
        mirror::create(cluster, &bootstrap, mirror).await?;
    }
    ready.mirror_bootstrap =
        mirror::bootstrap_ports(cluster, &bootstrap, arguments.bootstrap_port).await?;
    let mirrored = match mirror {
        Some(mirror) => Box::pin(mirror::start_topics(cluster, &bootstrap, mirror)).await?,
        None => String::new(),
    };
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
    if arguments.advertise.is_some() && arguments.listen.is_none() {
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
    say(&mirrored);
    std::future::pending().await
}

fn inter_broker_address(cluster: &DevCluster) -> Option<String> {
    let host = &cluster.brokers().values().next()?.host;
    let (name, advertised) = (&host.config.inter_broker()?.name, host.advertised());
    let listener = advertised.iter().find(|listener| listener.name == *name)?;
    Some(HostPort::new(&listener.host, listener.port).to_string())
}

async fn wait_until_ready(cluster: &Cluster, topics: &[NewTopic]) -> Result<()> {
    let ready = cluster.wait_until_ready(topics);
    tokio::pin!(ready);
    if let Ok(outcome) = tokio::time::timeout(QUIET_START, &mut ready).await {
        return Ok(outcome?);
    }
    eprintln!(
        "heliograph dev: starting {} is taking longer than usual; RUST_LOG=info shows why",
        plural(cluster.nodes.brokers().len(), "node")
    );
    Ok(ready.await?)
}

fn check_ports(arguments: &Arguments, nodes: usize) -> Result<()> {
    let containers = arguments.container_listener.as_ref().map_or(0, |address| address.port);
    let mut ranges = vec![
        ("--port", arguments.port),
        ("--http-port", arguments.http_port),
        ("--admin-port", arguments.admin_port.unwrap_or(0)),
        ("--container-listener", containers),
        ("--bootstrap-port", arguments.bootstrap_port.unwrap_or(0)),
    ];
    ranges.retain(|(_, first)| *first != 0);
    for (index, (option, first)) in ranges.iter().enumerate() {
        let last = usize::from(*first) + nodes - 1;
        if last > usize::from(u16::MAX) {
            bail!(
                "{option} {first} leaves no room for {nodes} nodes: the last port would be \
                 {last}, above 65535"
            );
        }
        let overlaps = |(_, port): &&(&str, u16)| usize::from(first.abs_diff(*port)) < nodes;
        if let Some((other, port)) = ranges[..index].iter().find(overlaps) {
            bail!(
                "{other} {port} and {option} {first} overlap: each needs {}, one for each node",
                plural(nodes, "port")
            );
        }
    }
    Ok(())
}

fn spec(
    arguments: &Arguments,
    directory: &DataDirectory,
    nodes: usize,
) -> Result<(DevSpec, Security)> {
    let overrides = overrides::parse(&arguments.overrides);
    let mut spec = DevSpec {
        name: "dev".to_owned(),
        nodes,
        first_id: NodeId(i32::from(arguments.first_node_id)),
        port: arguments.port,
        http_port: arguments.http_port,
        clients: ClientAccess {
            listen: arguments.listen.clone(),
            advertise: arguments.advertise.clone(),
            containers: arguments.container_listener.clone(),
            admin_port: arguments.admin_port,
            kafka_release: arguments.kafka_version,
            ..ClientAccess::default()
        },
        dir: directory.path().to_owned(),
        overrides: overrides.settings,
        links: match arguments.links {
            Links::Local => LinkMode::Local,
            Links::Tcp => LinkMode::Tcp,
        },
        world: World::Machine {
            data_threads: crate::data_threads(nodes),
            temporary: directory.temporary().is_some(),
        },
    };
    if directory.temporary().is_none() {
        slow_disk::adapt(directory.path(), &mut spec.overrides);
    }
    let users = arguments.users.iter().map(|text| parse_user(text)).collect::<Result<_>>()?;
    let security =
        SecurityOptions { tls: arguments.tls, users, acls: arguments.acls }.apply(&mut spec)?;
    let mut faults = overrides.faults;
    match spec.check(arguments.strict) {
        Ok(Some(warning)) => tracing::warn!("{warning}"),
        Ok(None) => {}
        Err(error) => faults.extend(error.faults().iter().map(ToString::to_string)),
    }
    match faults.as_slice() {
        [] => Ok((spec, security)),
        faults => bail!("{}", faults.join("\n")),
    }
}
