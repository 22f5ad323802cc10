//! The commands with which a test steers a development cluster without injecting faults. They
//! send ordinary requests to the controller, or trigger periodic work early, and wait for the
//! outcome.
//!
//! A server refuses them even if chaos is enabled: some delete data, and all expect every node to
//! be in this process.

mod cleaning;
mod expiry;
mod placement;
mod reset;

use std::sync::Arc;
use std::time::Duration;

use chaos::{Error, ErrorKind};
use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicIdPartition};
use protocol::messages::create_topics_request::CreatableTopic;
use raft::{MetadataImage, PartitionImage};
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use super::{Chaos, resolve};
use crate::api::admin::wait_until_seen;
use crate::host::controller_client::{self, Forwarding, retry_pauses};
use crate::host::peers::typed;
use crate::process::cluster::ClusterHandle;
use crate::process::dev::DevSpec;
use crate::process::internal_client::best_broker;
use crate::request::broker::Broker;

/// Time limit for each step of a command.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The controls of one development cluster.
#[derive(Debug)]
pub(super) struct Controls {
    cluster: ClusterHandle,
    spec: DevSpec,
    initial_topics: Mutex<Vec<CreatableTopic>>,
    /// Keeps the HTTP ports of added nodes open.
    http_ports: Mutex<Vec<DropGuard>>,
    /// Held by resets, moves and additions of nodes, which would undo each other's work.
    command_lock: tokio::sync::Mutex<()>,
}

impl Chaos {
    /// Enables the controls, for the cluster that `spec` describes.
    pub(crate) fn with_controls(self, spec: &DevSpec) -> Chaos {
        let controls = Controls {
            cluster: self.cluster.clone(),
            spec: spec.clone(),
            initial_topics: Mutex::default(),
            http_ports: Mutex::default(),
            command_lock: tokio::sync::Mutex::default(),
        };
        Chaos { controls: Some(Arc::new(controls)), ..self }
    }

    /// Sets the topics that a reset creates again.
    pub fn set_initial_topics(&self, topics: Vec<CreatableTopic>) {
        if let Some(controls) = &self.controls {
            *controls.initial_topics.lock() = topics;
        }
    }

    pub(super) fn controls(&self) -> Result<&Controls, Error> {
        let why = "this command is for tests, and a server never accepts it: use 'heliograph dev'";
        self.controls.as_deref().ok_or_else(|| ErrorKind::Forbidden.because(why))
    }
}

impl Controls {
    /// Closes the HTTP ports of added nodes.
    pub(super) fn close(&self) {
        self.http_ports.lock().clear();
    }

    fn image(&self) -> Result<Arc<MetadataImage>, Error> {
        resolve::newest_image(&self.cluster).ok_or_else(no_node)
    }

    fn partition(&self, id: TopicIdPartition) -> Result<PartitionImage, Error> {
        let image = self.image()?;
        let Some(found) = image.topics.partition(id) else {
            return Err(ErrorKind::Failed.because("the topic was deleted meanwhile"));
        };
        Ok(PartitionImage::clone(found))
    }

    /// The nodes that are neither down nor frozen.
    fn running(&self) -> Vec<Arc<Broker>> {
        let nodes = self.cluster.brokers().into_values();
        nodes.filter(|node| !node.host.runtimes.is_frozen()).collect()
    }

    fn node(&self, id: NodeId) -> Result<Arc<Broker>, Error> {
        let found = self.running().into_iter().find(|node| node.host.node_id() == id);
        found.ok_or_else(|| not_yet(format!("node {id} is not running")))
    }

    /// Waits until the image of every running node satisfies `is_seen`. The wait for a node that
    /// is cut off ends after a short time.
    async fn await_images(&self, is_seen: impl Fn(&MetadataImage) -> bool) {
        join_all(self.running().iter().map(|node| wait_until_seen(&node.host, &is_seen))).await;
    }

    /// Runs `work` on a node's own runtime, because the work may open links to other nodes.
    async fn on_any_node<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(Arc<Broker>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, crate::error::Error>> + Send + 'static,
    {
        let node = best_broker(&self.cluster).ok_or_else(no_node)?;
        let task = AbortOnDropHandle::new(node.host.runtimes.spawn_data(work(Arc::clone(&node))));
        task.await.map_err(not_yet)?.map_err(not_yet)
    }

    /// Sends an admin request to the controller.
    async fn submit<T>(&self, request: impl Into<Request>) -> Result<T, Error>
    where
        T: TryFrom<Response, Error = protocol::Error> + Send + 'static,
    {
        self.submit_as(Forwarding::default(), request).await
    }

    async fn submit_as<T>(
        &self,
        sender: Forwarding,
        request: impl Into<Request>,
    ) -> Result<T, Error>
    where
        T: TryFrom<Response, Error = protocol::Error> + Send + 'static,
    {
        let request = request.into();
        let forward = |node: Arc<Broker>| async move {
            typed(controller_client::forward(&node.host, sender, &request).await?)
        };
        self.on_any_node(forward).await
    }
}

/// Repeats `attempt` for as long as it fails with [`not_yet`], up to the timeout.
async fn retry<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut pauses = retry_pauses();
    let mut last_reason = "a node does not respond".to_owned();
    let attempts = Box::pin(async {
        loop {
            match attempt().await {
                Err(Error { kind: ErrorKind::TimedOut, message }) => last_reason = message,
                outcome => return outcome,
            }
            tokio::time::sleep(pauses()).await;
        }
    });
    let outcome = tokio::time::timeout(TIMEOUT, attempts).await;
    outcome.map_err(|_| not_yet(format!("not done after {TIMEOUT:?}: {last_reason}")))?
}

/// A temporary error, which [`retry`] retries.
fn not_yet(reason: impl std::fmt::Display) -> Error {
    ErrorKind::TimedOut.because(reason.to_string())
}

fn no_node() -> Error {
    ErrorKind::Failed.because("no node is running: start or thaw one first")
}

/// Turns the controller's refusal into an error.
fn check_code(code: i16, message: Option<&str>) -> Result<(), Error> {
    if code == ErrorCode::None.code() {
        return Ok(());
    }
    Err(ErrorKind::Failed.because(message.unwrap_or(ErrorCode::from_code(code).message())))
}
