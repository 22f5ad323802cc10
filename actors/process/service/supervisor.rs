//! Restarts one service whenever it ends, and publishes its latest incarnation to callers.

use std::sync::Arc;

use ractor::{ActorCell, ActorRef};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Service, ServiceArgs, ServiceMsg, ServiceState};
use crate::runtime::tasks::Tasks;
use crate::supervision::RestartPolicy;
use crate::supervision::children::{ChildMsg, Children};
use crate::supervision::supervisor::{ActorResult, Supervisor};
use crate::supervision::tree::ActorTree;
use crate::supervision::worker::WorkerActor;

pub(super) struct ServiceSupervisorMsg(ChildMsg<&'static str>);

pub(super) struct ServiceSupervisorArgs<S: Service> {
    pub name: &'static str,
    pub tree: Arc<ActorTree>,
    pub build: ServiceArgs<S>,
    pub latest: watch::Sender<Option<ActorRef<ServiceMsg<S>>>>,
}

pub(super) struct ServiceSupervisorState<S: Service> {
    args: ServiceSupervisorArgs<S>,
    children: Children<&'static str>,
}

impl<S: Service> Supervisor for ServiceSupervisorState<S> {
    type Msg = ServiceSupervisorMsg;
    type Args = ServiceSupervisorArgs<S>;
    type Child = &'static str;

    async fn start(
        _: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let name = args.name;
        let branch = args.tree.root();
        let never = CancellationToken::new();
        let children =
            Children::new(&tasks, branch, never, |_| RestartPolicy::Always, ServiceSupervisorMsg);
        let mut state = ServiceSupervisorState { args, children };
        state.restart(name).await?;
        Ok(state)
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        self.on_child_message(message.0).await
    }

    fn children(&mut self) -> &mut Children<Self::Child> {
        &mut self.children
    }

    async fn restart(&mut self, name: Self::Child) -> ActorResult {
        let actor = WorkerActor::<ServiceState<S>>::default();
        self.children.spawn(name, name, actor, Arc::clone(&self.args.build));
        Ok(())
    }

    fn on_child_running(&mut self, _name: Self::Child, cell: ActorCell) {
        self.args.latest.send_replace(Some(cell.into()));
    }
}
