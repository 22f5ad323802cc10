//! The node's member of the metadata quorum. It holds the Raft handle and supervises two actors:
//! one makes the decisions while this node leads, the other publishes committed metadata. It fails
//! when Raft stops, and its next incarnation starts Raft again.

mod bootstrap;
mod callers;
mod catch_up;
pub(crate) mod decide;
pub(crate) mod formats;
pub(crate) mod leader;
mod member;
mod membership;
pub(crate) mod metadata_fetcher;
mod metadata_publisher;
mod mutation_quotas;
mod observer;
mod older_cluster;
mod pattern_work;
mod periodic_elections;
pub(crate) mod requests;
mod sessions;
mod standby;
mod superseded;
mod survivors;
mod transport;
mod voter_changes;
pub(crate) mod voters;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use chaos_api::ActorKind;
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::quorum_hello_response::ListedVoter;
use protocol::messages::{
    FetchMetadataRequest, FetchMetadataResponse, QuorumHelloResponse, RaftRpcResponse,
};
use ractor::{ActorCell, ActorRef};
use raft::consensus::{Consensus, FetchError, Leadership, ProgressPath, StoreLocation};
use tokio::sync::Notify;

use crate::error::{ActorRefusal, Error};
use crate::host::directory::NodeDirectory;
use crate::host::peers::Plane;
use crate::host::reachability::warn_while_unreachable;
use crate::host::{Host, QuorumRole};
use crate::runtime::tasks::Tasks;
use crate::supervision::RestartPolicy;
use crate::supervision::children::{ChildMsg, Children, EndedChild};
use crate::supervision::part::Part;
use crate::supervision::supervisor::{ActorResult, Supervisor, SupervisorActor};
use leader::{ControllerLeader, ControllerLeaderArgs, ControllerLeaderHandle};
use membership::Membership;
use metadata_publisher::{MetadataPublisher, MetadataPublisherArgs};
use sessions::Silences;
use voter_changes::VoterChanges;

/// How long a request may wait for the leader's commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a leader that stops waits for the election of its successor.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// The publisher's name in the supervision tree.
const PUBLISHER: &str = ActorKind::MetadataPublisher.name();

/// How the rest of the node reaches the controller part. Survives restarts of the actor.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    host: Arc<Host>,
    leader: Arc<ArcSwapOption<ControllerLeaderHandle>>,
    silences: Arc<Mutex<Option<Silences>>>,
    /// Changes the voters while this node leads.
    pub voters: VoterChanges,
}

impl ControllerHandle {
    /// A handle to a controller part that has not started yet.
    pub(crate) fn new(host: Arc<Host>) -> ControllerHandle {
        ControllerHandle {
            voters: VoterChanges::new(Arc::clone(&host)),
            host,
            leader: Arc::default(),
            silences: Arc::default(),
        }
    }

    /// Handles a request that only the quorum leader may handle.
    ///
    /// # Errors
    /// [`ActorRefusal::NotController`] when this node does not lead or lost its leadership
    /// meanwhile.
    pub(crate) async fn submit(&self, request: Request) -> Result<Response, Error> {
        let leader = self.leader.load_full().ok_or(ActorRefusal::NotController)?;
        leader.submit(request, COMMIT_TIMEOUT).await
    }

    /// Handles one Raft RPC.
    pub(crate) async fn on_raft_rpc(&self, payload: bytes::Bytes) -> RaftRpcResponse {
        match self.host.consensus() {
            Some(consensus) => {
                RaftRpcResponse { error_code: 0, payload: consensus.on_rpc(payload).await }
            }
            None => RaftRpcResponse {
                error_code: ErrorCode::NotController.code(),
                ..RaftRpcResponse::default()
            },
        }
    }

    /// Serves committed metadata to a node that does not vote.
    pub(crate) async fn on_fetch_metadata(
        &self,
        request: FetchMetadataRequest,
    ) -> FetchMetadataResponse {
        let me = Some(self.host.node_id());
        let fetched = match self.host.consensus().filter(|_| self.leader.load().is_some()) {
            Some(consensus) => tokio::select! {
                biased;
                fetched = consensus.fetch(&request) => fetched,
                () = self.host.wait_for_quorum_leader(|leader| leader != me) => {
                    Err(FetchError::NotLeader)
                }
            },
            None => Err(FetchError::NotLeader),
        };
        fetched.unwrap_or_else(|error| {
            let code = match error {
                FetchError::NotLeader => ErrorCode::NotController,
                FetchError::OtherCluster => ErrorCode::InconsistentClusterId,
                FetchError::Encoding(_) => {
                    tracing::error!(broker = request.node_id, "{error}");
                    ErrorCode::UnknownServerError
                }
            };
            FetchMetadataResponse { error_code: code.code(), ..FetchMetadataResponse::default() }
        })
    }

    /// Reports this controller's state. Until Raft has started here it reports "not empty", which
    /// delays the first start of the cluster.
    pub(crate) async fn on_quorum_hello(&self) -> QuorumHelloResponse {
        let host = &self.host;
        let consensus = self.host.consensus();
        let is_new = match &consensus {
            Some(consensus) => !consensus.is_initialised().await.unwrap_or(true),
            None => false,
        };
        let metrics = consensus.map(|consensus| consensus.metrics());
        let members = metrics.iter().flat_map(|metrics| metrics.voting_members());
        let voters = members.map(|(id, member)| ListedVoter {
            node_id: member.node_id.0,
            raft_id: id.0.cast_signed(),
            directory_id: member.directory_id.0,
            host: member.address.host.clone(),
            port: member.address.port,
        });
        let changed = metrics.as_ref().and_then(|metrics| metrics.members_index);
        QuorumHelloResponse {
            node_id: host.node_id().0,
            raft_id: host.identity.raft_id().0.cast_signed(),
            directory_id: host.identity.metadata_directory_id.0,
            cluster_id: host.identity.cluster_id.clone(),
            instance_id: host.instance_id(),
            founders: bootstrap::ids(host.founders()),
            empty: is_new && host.instance_id().is_nil(),
            leads: self.leader.load().is_some(),
            voters_index: changed.map_or(-1, |index| index.0.cast_signed()),
            voters: voters.collect(),
            log_directory_id: host.identity.directory_id.0,
        }
    }
}

/// A child of [`Controller`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ControllerChild {
    /// Decides while this node leads.
    Leader,
    /// Publishes images to the node.
    Publisher,
}

/// Messages to the controller part.
#[derive(Debug)]
pub enum ControllerMsg {
    /// Raft elected a leader or stopped, this node's log caught up with its election, or the
    /// members changed.
    LeadershipChanged(Leadership),
    /// A child's start has finished, or its restart is due.
    Child(ChildMsg<ControllerChild>),
    /// This node cannot take part in the quorum: end it with the given reason.
    GiveUp(String),
}

/// The controller's start arguments.
#[derive(Debug, Clone)]
pub struct ControllerArgs {
    pub host: Arc<Host>,
    /// The handle that the rest of the node uses.
    pub handle: ControllerHandle,
    /// Where Raft keeps its log and vote.
    pub store: StoreLocation,
    /// The file that records how far that store got, to detect lost entries.
    pub progress: ProgressPath,
    /// The node's directory.
    pub directory: NodeDirectory,
}

/// The actor; everything mutable is in [`ControllerState`].
pub type Controller = SupervisorActor<ControllerState>;

/// The state of one incarnation.
#[derive(Debug)]
pub struct ControllerState {
    host: Arc<Host>,
    handle: ControllerHandle,
    consensus: Consensus,
    directory: NodeDirectory,
    children: Children<ControllerChild>,
    leadership: Leadership,
    /// The term for which the leader actor is running or starting.
    deciding: Option<u64>,
    /// Wakes the task of [`Membership`].
    changed: Arc<Notify>,
}

impl Supervisor for ControllerState {
    type Msg = ControllerMsg;
    type Args = ControllerArgs;
    type Child = ControllerChild;

    async fn start(
        myself: ActorRef<ControllerMsg>,
        tasks: Tasks<ControllerMsg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let ControllerArgs { host, handle, store, progress, directory } = args;
        let store_path = store.directory().display().to_string();
        let progress_path = progress.path.clone();
        handle.leader.store(None);
        let consensus = member::take_over_or_start(&host, &store, &progress).await?;
        host.set_consensus(Some(consensus.clone()));
        tasks.spawn_background(forward_leadership(consensus.clone(), myself.clone()));
        tasks.spawn_background(member::end_lag(Arc::clone(&host), consensus.clone()));
        let changed = Arc::<Notify>::default();
        let membership = Membership {
            host: Arc::clone(&host),
            consensus: consensus.clone(),
            directory: directory.clone(),
            changes: handle.voters.clone(),
            changed: Arc::clone(&changed),
        };
        tasks.spawn(async move {
            let Membership { host, consensus, directory, .. } = &membership;
            let joined = async {
                let has_leader = || host.has_quorum_leader();
                catch_up::wait_until_caught_up(consensus, &store_path, &progress_path, has_leader)
                    .await?;
                bootstrap::run(host, consensus).await;
                older_cluster::watch(host, directory).await
            };
            let diverged = catch_up::watch_for_divergence(consensus, &store_path, &progress_path);
            let rebuilt = superseded::watch(host, consensus, directory);
            let ended = tokio::try_join!(
                joined,
                diverged,
                rebuilt,
                membership.run(),
                formats::watch(host)
            );
            ended.err().map(ControllerMsg::GiveUp)
        });
        tasks.spawn_background(warn_while_unreachable(Arc::clone(&host), Plane::Control));
        let name = Part::Controller.name();
        let children =
            host.children(name, &tasks, ControllerMsg::Child, |_| RestartPolicy::ThenEscalate);
        let mut state = ControllerState {
            host,
            handle,
            consensus,
            children,
            leadership: Leadership::default(),
            deciding: None,
            directory,
            changed,
        };
        let publisher = ControllerChild::Publisher;
        let args = state.publisher_args();
        let actor = MetadataPublisher::default();
        state.children.spawn_required(publisher, PUBLISHER, actor, args).await?;
        Ok(state)
    }

    async fn handle(&mut self, message: ControllerMsg) -> ActorResult {
        match message {
            ControllerMsg::LeadershipChanged(Leadership { stopped: Some(why), .. }) => {
                return self.on_raft_stopped(&why);
            }
            ControllerMsg::LeadershipChanged(leadership) => {
                // An observer's Raft log is empty or outdated.
                if self.host.quorum_role() == QuorumRole::Voter {
                    membership::publish_voters(&self.host, &self.consensus);
                    self.host.set_quorum_leader(leadership.leader);
                }
                self.changed.notify_one();
                self.leadership = leadership;
                self.follow_leadership();
            }
            ControllerMsg::Child(message) => self.on_child_message(message).await?,
            ControllerMsg::GiveUp(why) => return Err(self.host.fail(why).into()),
        }
        Ok(())
    }

    fn children(&mut self) -> &mut Children<ControllerChild> {
        &mut self.children
    }

    async fn restart(&mut self, child: ControllerChild) -> ActorResult {
        match child {
            ControllerChild::Leader => self.follow_leadership(),
            ControllerChild::Publisher => {
                let args = self.publisher_args();
                self.children.spawn(child, PUBLISHER, MetadataPublisher::default(), args);
            }
        }
        Ok(())
    }

    fn on_child_running(&mut self, child: ControllerChild, cell: ActorCell) {
        if child == ControllerChild::Leader {
            let node = self.host.node_id();
            let term = self.deciding;
            tracing::info!(%node, term, "follower → controller");
            let leader = ControllerLeaderHandle::new(cell.into());
            self.handle.leader.store(Some(Arc::new(leader)));
        }
    }

    fn on_child_ended(&mut self, ended: &EndedChild<ControllerChild>) -> ActorResult {
        if let Some(why) = self.host.failure() {
            return Err(why.into());
        }
        if ended.key == ControllerChild::Leader {
            self.handle.leader.store(None);
            self.deciding = None;
        }
        Ok(())
    }
}

/// Forwards every leadership change to the actor, until that is gone.
async fn forward_leadership(consensus: Consensus, myself: ActorRef<ControllerMsg>) {
    let mut leadership = consensus.leadership();
    loop {
        let current = leadership.borrow_and_update().clone();
        if myself.cast(ControllerMsg::LeadershipChanged(current)).is_err() {
            return;
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

impl ControllerState {
    /// Fails this actor, unless the node itself has stopped Raft.
    fn on_raft_stopped(&mut self, why: &str) -> ActorResult {
        self.stop_deciding();
        if self.host.stopped.is_cancelled() {
            return Ok(());
        }

        self.host.metadata_lag.begin();
        let why = format!("its copy of the metadata is no longer updated: {why}");
        tracing::error!("node {} is not ready, because {why}", self.host.node_id());
        Err(why.into())
    }

    /// Starts the leader actor once this node is elected and caught up, and stops it when the node
    /// loses the leadership.
    fn follow_leadership(&mut self) {
        let Leadership { term, ready, .. } = self.leadership;
        match self.deciding {
            Some(deciding) if !ready || deciding != term => {
                let node = self.host.node_id();
                tracing::info!(%node, term = deciding, "controller → follower");
                self.stop_deciding();
                self.follow_leadership();
            }
            None if ready => self.start_deciding(term),
            Some(_) | None => {}
        }
    }

    fn start_deciding(&mut self, term: u64) {
        self.deciding = Some(term);
        let args = ControllerLeaderArgs {
            host: Arc::clone(&self.host),
            consensus: self.consensus.clone(),
            term,
            silences: Arc::clone(&self.handle.silences),
        };
        let actor = ControllerLeader::default();
        let name = ActorKind::ControllerLeader.name();
        self.children.spawn(ControllerChild::Leader, name, actor, args);
    }

    fn stop_deciding(&mut self) {
        self.deciding = None;
        self.handle.leader.store(None);
        self.children.stop_and_forget(&ControllerChild::Leader);
    }

    fn publisher_args(&self) -> MetadataPublisherArgs {
        MetadataPublisherArgs {
            host: Arc::clone(&self.host),
            consensus: self.consensus.clone(),
            directory: self.directory.clone(),
        }
    }
}

/// If this node leads the quorum, hands that over to a voter that is not `leaving`.
pub async fn resign(host: &Host, leaving: &[NodeId]) {
    let Some(consensus) = host.consensus() else { return };
    let node = host.node_id();
    let Some(successor) = consensus.resign(leaving).await else { return };
    let elected = host.wait_for_quorum_leader(|leader| leader.is_some_and(|id| id != node));
    match tokio::time::timeout(RESIGN_TIMEOUT, elected).await {
        Ok(()) => tracing::info!(%node, %successor, "handed over the leadership of the quorum"),
        Err(_) => tracing::info!(%node, %successor, "no successor was elected in time"),
    }
}
