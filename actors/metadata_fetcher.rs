//! Follows the metadata on a node that does not vote, in place of the controller: finds the active
//! controller, fetches from it, and publishes each image to the node.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use raft::consensus::Observer;

use crate::controller::{metadata_publisher, voters};
use crate::folder::Folder;
use crate::host::Host;
use crate::peers::Plane;
use crate::runtimes::AbortOnDrop;

/// The shortest time that a controller gets to respond, on top of the fetch's wait.
const RESPONSE_DEADLINE_MIN: Duration = Duration::from_millis(500);

/// Pause after a failed fetch.
const RETRY: Duration = Duration::from_millis(20);

/// Messages to the fetcher.
#[derive(Debug)]
pub enum MetadataFetcherMsg {
    /// The node cannot follow this cluster, for the given reason, and has to end.
    Failed(String),
}

/// What it is started with.
#[derive(Debug, Clone)]
pub struct MetadataFetcherArgs {
    /// The node.
    pub host: Arc<Host>,
    /// Its directory, which is bound to the cluster that it finds.
    pub folder: Folder,
}

/// The actor; everything mutable is in [`MetadataFetcherState`].
#[derive(Debug)]
pub struct MetadataFetcher;

/// The state of one incarnation.
#[derive(Debug)]
pub struct MetadataFetcherState {
    _fetching: AbortOnDrop,
}

impl Actor for MetadataFetcher {
    type Msg = MetadataFetcherMsg;
    type State = MetadataFetcherState;
    type Arguments = MetadataFetcherArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        args: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let fetching = tokio::spawn(async move {
            let Err(why) = follow(&args.host, &args.folder).await;
            if myself.cast(MetadataFetcherMsg::Failed(args.host.fail(why))).is_err() {
                tracing::debug!("the metadata fetcher is gone");
            }
        });
        Ok(MetadataFetcherState { _fetching: AbortOnDrop::new(fetching) })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        MetadataFetcherMsg::Failed(why): Self::Msg,
        _state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Err(why.into())
    }
}

async fn follow(host: &Host, folder: &Folder) -> Result<Infallible, String> {
    let mut observer = Observer::new(host.image(), host.image_version(), !folder.may_block());
    loop {
        let leader = voters::find_leader(host).await;
        fetch_from(host, folder, &mut observer, leader).await?;
        host.set_quorum_leader(None);
        tokio::time::sleep(RETRY).await;
    }
}

/// Fetches until `leader` no longer leads or responds.
async fn fetch_from(
    host: &Host,
    folder: &Folder,
    observer: &mut Observer,
    leader: NodeId,
) -> Result<(), String> {
    let (node, timing) = (host.node_id(), &host.config.timing);
    let link = host.peers.link(leader, Plane::Control);
    // The node's calls to the controller wait for the first response.
    let mut wait = Duration::ZERO;
    loop {
        let request = observer.request(node, host.identity.directory_id, wait);
        let deadline = wait + timing.raft_election_max.max(RESPONSE_DEADLINE_MIN);
        let response = match link.call(Request::from(request), deadline).await {
            Ok(Response::FetchMetadata(response)) if response.error_code == 0 => response,
            Ok(refusal) if refusal.error_code() == ErrorCode::InconsistentClusterId.code() => {
                return Err(format!(
                    "controller {leader} now belongs to another cluster than node {node}, or has \
                     lost metadata. The logs are left unchanged. Restore the newest copy of the \
                     controllers' directories, then start this node again"
                ));
            }
            failed => {
                tracing::debug!(%node, %leader, ?failed, "could not fetch metadata");
                return Ok(());
            }
        };
        let applied = observer.apply(response).await.map_err(|error| {
            format!(
                "node {node} cannot read the metadata of controller {leader} ({error}): run the \
                 same release of Heliograph on both"
            )
        })?;
        if let Some(published) = applied {
            metadata_publisher::publish(host, folder, published).await?;
        }
        host.set_quorum_leader(Some(leader));
        wait = timing.raft_election_min / 2;
    }
}
