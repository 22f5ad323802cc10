//! An actor that belongs to a cluster but to none of its nodes, such as the schema registry. Its
//! behaviour comes from another crate. Chaos commands find it by its name alone.

mod supervisor;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorRef};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::process::cluster::{self, ClusterHandle};
use crate::runtime::tasks::Tasks;
use crate::supervision::supervisor::{ActorResult, SupervisorActor};
use crate::supervision::worker::Worker;
use supervisor::{ServiceSupervisorArgs, ServiceSupervisorState};

/// Requests in the mailbox at a time; further callers wait.
const REQUESTS_MAX: usize = 64;

/// The state of one incarnation of a service.
pub trait Service: Send + 'static {
    /// Includes the channel for its response.
    type Request: Send + 'static;

    /// Handles one request. A kill drops the future at any point, and the state with it.
    fn handle(&mut self, request: Self::Request) -> BoxFuture<'_, ()>;
}

/// Builds the state of each incarnation.
pub type ServiceArgs<S> = Arc<dyn Fn() -> S + Send + Sync>;

struct ServiceMsg<S: Service> {
    request: S::Request,
    _permit: OwnedSemaphorePermit,
}

struct ServiceState<S>(S);

/// Reaches a service across its restarts. The service stops when this is dropped.
pub struct ServiceHandle<S: Service> {
    supervisor: ActorCell,
    latest: watch::Receiver<Option<ActorRef<ServiceMsg<S>>>>,
    permits: Arc<Semaphore>,
}

impl<S: Service> ServiceHandle<S> {
    /// Starts a service on the current runtime. `name` is its path in the tree.
    ///
    /// # Errors
    /// The cluster has ended.
    pub async fn start(
        cluster: &ClusterHandle,
        name: &'static str,
        build: ServiceArgs<S>,
    ) -> Result<ServiceHandle<S>, cluster::Error> {
        let (sender, latest) = watch::channel(None);
        let tree = Arc::clone(cluster.services());
        let args = ServiceSupervisorArgs { name, tree, build, latest: sender };
        let actor = SupervisorActor::<ServiceSupervisorState<S>>::default();
        let started = Box::pin(Actor::spawn_linked(None, actor, args, cluster.cell())).await;
        let (supervisor, _join) = started.map_err(|_| cluster::Error::Gone)?;
        let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
        Ok(ServiceHandle { supervisor: supervisor.get_cell(), latest, permits })
    }

    /// Queues a request, once the service runs and has room for it. If the service ends before it
    /// has handled the request, the request is dropped.
    pub async fn send(&self, request: S::Request) {
        let Ok(_permit) = Arc::clone(&self.permits).acquire_owned().await else { return };
        let mut message = ServiceMsg { request, _permit };
        let mut latest = self.latest.clone();
        loop {
            if let Some(actor) = &*latest.borrow_and_update() {
                let Err(ractor::MessagingErr::SendErr(refused)) = actor.cast(message) else {
                    return;
                };
                message = refused;
            }
            if latest.changed().await.is_err() {
                return;
            }
        }
    }

    /// Ends the service for good, even in the middle of a request.
    pub fn stop(&self) {
        self.permits.close();
        self.supervisor.kill();
    }
}

impl<S: Service> Drop for ServiceHandle<S> {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<S: Service> std::fmt::Debug for ServiceHandle<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceHandle").finish_non_exhaustive()
    }
}

impl<S: Service> Worker for ServiceState<S> {
    type Msg = ServiceMsg<S>;
    type Args = ServiceArgs<S>;

    async fn start(
        _myself: ActorRef<Self::Msg>,
        _: Tasks<Self::Msg>,
        build: Self::Args,
    ) -> ActorResult<Self> {
        Ok(ServiceState(build()))
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        self.0.handle(message.request).await;
        Ok(())
    }
}
