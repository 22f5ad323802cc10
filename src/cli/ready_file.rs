//! `--ready-file`: writes a JSON file to notify another program that the nodes are ready, and of
//! their addresses. The file appears complete or not at all.

use std::collections::BTreeMap;
use std::fs::{File, Permissions, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actors::host::Host;
use actors::request::broker::Broker;
use anyhow::{Context, Result, bail};
use embedded::additions::console;
use embedded::client_files::ClientFiles;
use embedded::cluster::Cluster;
use protocol::ids::NodeId;
use serde::Serialize;

/// The content of the file.
#[derive(Serialize)]
pub struct Ready {
    /// The brokers of this process, for `bootstrap.servers`.
    pub bootstrap: String,
    /// Their addresses for changing mirrors, if `mirror.admin.listeners` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin: Option<String>,
    /// The id that clients see.
    pub cluster_id: String,
    /// The base URL of the HTTP API, if the process serves one.
    pub http: Option<String>,
    /// Only for `dev`, and only if its HTTP API needs a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_token: Option<String>,
    /// The address of the console, if it is on. It holds no token but `http_token`.
    pub console: Option<String>,
    /// Only for `dev`: the URL of its schema registry, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<String>,
    /// Only for `dev`: what was requested for the cluster, and has no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The nodes of this process.
    pub nodes: Vec<ReadyNode>,
    /// From the start of the process until the nodes were ready, in milliseconds.
    pub ready_ms: u128,
    /// Only for `dev`: the addresses of each mirror's bootstrap port, by the mirror's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mirror_bootstrap: BTreeMap<String, String>,
    /// Only for a secured `dev`.
    #[serde(flatten)]
    pub access: Option<ReadyAccess>,
}

/// What clients of a secured `dev` need.
#[derive(Serialize)]
pub struct ReadyAccess {
    client_config: ClientFiles,
    users: BTreeMap<String, ClientFiles>,
    ca_certificate: Option<PathBuf>,
}

impl ReadyAccess {
    /// `None` if the cluster is open.
    pub fn of(cluster: &Cluster) -> Option<ReadyAccess> {
        Some(ReadyAccess {
            client_config: cluster.client_files()?.clone(),
            users: cluster.security.user_files.clone(),
            ca_certificate: cluster.ca_certificate().map(Path::to_owned),
        })
    }
}

/// Where one node is reached.
#[derive(Serialize)]
pub struct ReadyNode {
    /// `node.id`.
    pub id: i32,
    /// For clients; on a node that is only a controller, its controller listener.
    pub address: String,
    /// Serves /metrics, /healthz and /readyz.
    pub http: Option<String>,
}

impl Ready {
    /// Describes nodes that took `elapsed` to become ready.
    pub fn of(nodes: &BTreeMap<NodeId, Arc<Broker>>, elapsed: Duration) -> Ready {
        let hosts = || nodes.values().map(|node| &*node.host);
        let brokers: Vec<_> =
            hosts().filter_map(Host::client_address).map(|address| address.to_string()).collect();
        let admin: Vec<_> =
            hosts().filter_map(Host::admin_address).map(|address| address.to_string()).collect();
        let cluster_id = hosts().find_map(|host| host.image().cluster.id().map(str::to_owned));
        let console = hosts().filter(|host| host.config.console.enable).find_map(Host::http_url);
        Ready {
            bootstrap: brokers.join(","),
            admin: (!admin.is_empty()).then(|| admin.join(",")),
            cluster_id: cluster_id.unwrap_or_default(),
            http: hosts().find_map(|host| describe(host)?.http),
            console: console.and_then(|url| console::address(&url, None)),
            nodes: hosts().filter_map(describe).collect(),
            ready_ms: elapsed.as_millis(),
            mirror_bootstrap: BTreeMap::new(),
            schema_registry: None,
            warnings: Vec::new(),
            access: None,
            http_token: None,
        }
    }
}

/// `None` if the node has no address.
fn describe(host: &Host) -> Option<ReadyNode> {
    let listener = || Some(host.config.listeners.first()?.advertised.clone());
    let as_voter = || host.peers.controller_address(host.node_id());
    let address = host.client_address().or_else(as_voter).or_else(listener)?;
    let http = host.http_url();
    Some(ReadyNode { id: host.node_id().0, address: address.to_string(), http })
}

/// Removes the file, of an earlier run or at the end of this one: it exists only while the cluster
/// is ready.
///
/// # Errors
/// One sentence, when the file exists and cannot be removed.
pub fn remove(file: Option<&Path>) -> Result<()> {
    let Some(file) = file else {
        return Ok(());
    };
    if std::fs::symlink_metadata(file).is_ok_and(|found| !found.is_file()) {
        bail!("--ready-file {} exists and is not a regular file: choose another", file.display());
    }
    if let Ok(Err(TryLockError::WouldBlock)) = File::open(file).map(|open| open.try_lock()) {
        bail!("--ready-file {} belongs to a process that is still running", file.display());
    }
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            let file = file.display();
            Err(error).context(format!("--ready-file {file} exists and cannot be removed"))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes to a temporary name and renames it, so that readers never see half a file. The file is
/// locked until the result is dropped, so that a second start by mistake does not remove it.
/// The file of a secured cluster is readable only by its owner.
///
/// # Errors
/// One sentence, when the file cannot be written.
pub fn write(file: &Path, ready: &Ready) -> Result<File> {
    let text = serde_json::to_string(ready)? + "\n";
    tempfile::Builder::new()
        .permissions(Permissions::from_mode(if ready.access.is_some() { 0o600 } else { 0o666 }))
        .tempfile_in(file.parent().unwrap_or(file))
        .and_then(|mut open| {
            open.write_all(text.as_bytes())?;
            if let Err(error) = open.as_file().try_lock() {
                tracing::debug!(%error, "the ready file cannot be locked");
            }
            Ok(open.persist(file)?)
        })
        .with_context(|| format!("--ready-file {} cannot be written", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready() -> Ready {
        let node = |id, port| ReadyNode {
            id,
            address: format!("127.0.0.1:{port}"),
            http: Some(format!("http://127.0.0.1:5{port}")),
        };
        Ready {
            admin: None,
            bootstrap: "127.0.0.1:9092,127.0.0.1:9093".to_owned(),
            cluster_id: "id".to_owned(),
            http: None,
            console: None,
            nodes: vec![node(1, 9092), node(2, 9093)],
            ready_ms: 87,
            mirror_bootstrap: BTreeMap::new(),
            schema_registry: None,
            warnings: Vec::new(),
            access: None,
            http_token: None,
        }
    }

    #[test]
    fn only_a_regular_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("/dev/null", &link).unwrap();
        for path in [Path::new("/dev/null"), directory.path(), &link] {
            let refused = remove(Some(path)).unwrap_err().to_string();
            assert!(refused.contains("not a regular file"), "{refused}");
            assert!(std::fs::symlink_metadata(path).is_ok());
        }
    }

    #[test]
    fn ready_file_is_complete_and_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ready.json");
        remove(Some(&file)).unwrap();
        let lock = write(&file, &ready()).unwrap();
        assert!(remove(Some(&file)).unwrap_err().to_string().contains("still running"));
        lock.unlock().unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(
            text,
            "{\"bootstrap\":\"127.0.0.1:9092,127.0.0.1:9093\",\"cluster_id\":\"id\",\
             \"http\":null,\"console\":null,\
             \"nodes\":[{\"id\":1,\"address\":\"127.0.0.1:9092\",\
             \"http\":\"http://127.0.0.1:59092\"},\
             {\"id\":2,\"address\":\"127.0.0.1:9093\",\
             \"http\":\"http://127.0.0.1:59093\"}],\"ready_ms\":87}\n"
        );
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
        remove(Some(&file)).unwrap();
        assert!(!file.exists());
    }
}
