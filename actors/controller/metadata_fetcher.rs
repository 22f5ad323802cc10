//! Follows the metadata on a node that is only a broker, in place of the controller part.

use std::sync::Arc;

use ractor::ActorRef;

use crate::controller::observer::follow;
use crate::host::Host;
use crate::host::directory::NodeDirectory;
use crate::runtime::runtimes::AbortOnDrop;
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

/// Messages to the fetcher.
#[derive(Debug)]
pub enum MetadataFetcherMsg {
    /// The node cannot follow this cluster, for the given reason, and has to end.
    Failed(String),
}

/// The fetcher's start arguments.
#[derive(Debug, Clone)]
pub struct MetadataFetcherArgs {
    pub host: Arc<Host>,
    /// The node's directory, which is bound to the cluster that it finds.
    pub directory: NodeDirectory,
}

/// The actor; everything mutable is in [`MetadataFetcherState`].
pub type MetadataFetcher = WorkerActor<MetadataFetcherState>;

/// The state of one incarnation.
#[derive(Debug)]
pub struct MetadataFetcherState {
    _fetching: AbortOnDrop,
}

impl Worker for MetadataFetcherState {
    type Msg = MetadataFetcherMsg;
    type Args = MetadataFetcherArgs;

    async fn start(myself: ActorRef<Self::Msg>, args: Self::Args) -> ActorResult<Self> {
        let fetching = tokio::spawn(async move {
            let Err(why) = follow(&args.host, &args.directory).await;
            if myself.cast(MetadataFetcherMsg::Failed(args.host.fail(why))).is_err() {
                tracing::debug!("the metadata fetcher is gone");
            }
        });
        Ok(MetadataFetcherState { _fetching: AbortOnDrop::new(fetching) })
    }

    async fn handle(&mut self, MetadataFetcherMsg::Failed(why): Self::Msg) -> ActorResult {
        Err(why.into())
    }
}
