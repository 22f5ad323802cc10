//! Follows the metadata on a node that is only a broker, in place of the controller part.

use std::sync::Arc;

use ractor::ActorRef;

use crate::controller::observer::follow;
use crate::host::Host;
use crate::host::directory::NodeDirectory;
use crate::runtime::tasks::Tasks;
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
pub struct MetadataFetcherState;

impl Worker for MetadataFetcherState {
    type Msg = MetadataFetcherMsg;
    type Args = MetadataFetcherArgs;

    async fn start(
        _: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        tasks.spawn(async move {
            let Err(why) = follow(&args.host, &args.directory).await;
            MetadataFetcherMsg::Failed(args.host.fail(why))
        });
        Ok(MetadataFetcherState)
    }

    async fn handle(&mut self, MetadataFetcherMsg::Failed(why): Self::Msg) -> ActorResult {
        Err(why.into())
    }
}
