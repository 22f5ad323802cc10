//! The process: its root actor, which supervises the clusters and lives on the process's own
//! runtime. Its modules hold what starts, serves and breaks nodes from outside: `dev` and `server`
//! describe clusters, `http` and `chaos` outlive their nodes.

pub mod chaos;
pub mod cluster;
pub mod dev;
pub mod http;
pub mod internal_client;
pub mod rebuild;
pub mod server;
pub mod service;

use std::collections::BTreeMap;
use std::sync::Arc;

use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};

use crate::limits::memory::ProcessMemory;
use crate::supervision::Ending;
use crate::supervision::children::ending_of;
use cluster::ClusterHandle;

/// Messages to the process.
#[derive(Debug)]
pub(crate) enum ProcessMsg {
    /// A cluster was started under this actor.
    ClusterStarted(String, ractor::ActorCell),
}

/// The actor; everything mutable is in [`ProcessState`].
#[derive(Debug)]
pub(crate) struct Process;

/// The process takes no arguments.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProcessArgs;

/// The clusters of the process.
#[derive(Debug, Default)]
pub(crate) struct ProcessState {
    clusters: BTreeMap<ActorId, String>,
}

/// A cheap handle to the process's root.
#[derive(Debug, Clone)]
pub struct ProcessHandle {
    actor: ActorRef<ProcessMsg>,
    joined: Arc<tokio::sync::Mutex<Option<ractor::concurrency::JoinHandle<()>>>>,
    memory: ProcessMemory,
}

impl ProcessHandle {
    /// Starts the root on the current runtime.
    ///
    /// # Errors
    /// The actor did not start.
    pub async fn start() -> Result<ProcessHandle, ractor::SpawnErr> {
        let (actor, joined) = Actor::spawn(None, Process, ProcessArgs).await?;
        Ok(ProcessHandle {
            actor,
            joined: Arc::new(tokio::sync::Mutex::new(Some(joined))),
            memory: ProcessMemory::default(),
        })
    }

    /// Starts a cluster without nodes.
    ///
    /// # Errors
    /// The actor did not start.
    pub(crate) async fn start_cluster(
        &self,
        name: &str,
    ) -> Result<ClusterHandle, ractor::SpawnErr> {
        let (cluster, cell) =
            ClusterHandle::start(name, self.actor.get_cell(), self.memory.clone()).await?;
        if self.actor.cast(ProcessMsg::ClusterStarted(name.to_string(), cell)).is_err() {
            tracing::debug!("the process is ending");
        }
        Ok(cluster)
    }

    /// Waits until the root has ended, because a cluster failed for good.
    pub async fn ended(&self) {
        if let Some(joined) = self.joined.lock().await.take()
            && let Err(error) = joined.await
        {
            tracing::debug!(%error, "the root ended abnormally");
        }
    }
}

impl Actor for Process {
    type Msg = ProcessMsg;
    type State = ProcessState;
    type Arguments = ProcessArgs;

    async fn pre_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        _args: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(ProcessState::default())
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ProcessMsg::ClusterStarted(name, cell) => {
                state.clusters.insert(cell.get_id(), name);
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some((actor, ending)) = ending_of(&event) else { return Ok(()) };
        match state.clusters.remove(&actor) {
            Some(name) if ending != Ending::Stopped => {
                Err(format!("cluster {name} ended: {ending:?}").into())
            }
            Some(_) | None => Ok(()),
        }
    }
}
