//! Rebuilds the quorum from the directory of one controller that does not run. It changes the
//! metadata store and `meta.properties`, and no partition's log.
//!
//! That file is marked first and completed last. In between, the node does not start, and another
//! rebuild finishes the work.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::{BrokerConfig, HostPort, Voter};
use futures_util::future::join_all;
use protocol::ids::{BrokerEpoch, DirectoryId, NodeId, TopicIdPartition, TopicPartition};
pub use raft::Recovery;
use raft::consensus::{self, OfflineStore, ProgressPath, QuorumMember, RaftId, StoreLocation};
use raft::{MetadataImage, RebuildArgs, generation};
use storage::LogId;
use storage::checkpoint::{LOST_RECORDS_FILE, read_offsets, read_partition_metadata};
use storage::disk::Disk;

use crate::controller::voters::hello_at;
use crate::host::directory::{self, MetaProperties, PROGRESS_FILE, STORE_DIRECTORY};
use crate::host::peers::{LinkMode, Peers};
use crate::host::security::NodeSecurity;
use crate::runtime::crash_point::crash_point;
use crate::runtime::entropy::Entropy;
use crate::runtime::runtimes::run_blocking;

/// Why the quorum is not rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node's settings lack the role of a controller.
    #[error(
        "this node is only a broker, so it has no metadata: run the command on a controller, or \
         on the backup of one. This broker then rejoins with its data"
    )]
    OnlyBroker,
    /// The directory is empty, or its node was not a voter.
    #[error(
        "{0} has no metadata of a voter: run the command on a controller that still has its \
         disk, or first restore the backup of one to this directory"
    )]
    NoMetadata(String),
    /// The metadata store is locked.
    #[error("the node is running: stop it first")]
    Running,
    /// A rebuild would split the cluster.
    #[error(
        "the cluster has a working quorum, led by the controller at {0}. Start this node to \
         rejoin it. To replace that cluster by this directory instead, first stop all its nodes"
    )]
    QuorumWorks(HostPort),
    /// The directory needs no rebuild to have this generation.
    #[error("the quorum is rebuilt already: this directory has generation {0}")]
    AlreadyRebuilt(u8),
    /// Two clusters of one generation would use the same epochs, and neither would end the other.
    #[error("the cluster has had generation {0} already: pass a higher --generation")]
    GenerationUsed(u8),
    /// There is no higher generation.
    #[error("the quorum cannot be rebuilt more than 255 times")]
    LastGeneration,
    /// The metadata store is damaged.
    #[error("this node's metadata is damaged ({0}): use another controller, or a backup")]
    Damaged(String),
    /// A newer release wrote the metadata.
    #[error(transparent)]
    Formats(#[from] raft::UnreadableFormats),
    /// `meta.properties` is unusable.
    #[error(transparent)]
    Directory(#[from] directory::Error),
    /// The log directory cannot be read.
    #[error(transparent)]
    Logs(#[from] storage::Error),
    /// The metadata store cannot be read or written.
    #[error(transparent)]
    Store(consensus::Error),
    /// Work on the disk has panicked.
    #[error(transparent)]
    Panicked(#[from] tokio::task::JoinError),
}

impl From<consensus::Error> for Error {
    fn from(error: consensus::Error) -> Error {
        match error {
            consensus::Error::InUse { .. } => Error::Running,
            consensus::Error::Corrupt { reason, .. } => Error::Damaged(reason),
            other => Error::Store(other),
        }
    }
}

/// The stopped node that a quorum is rebuilt from.
#[derive(Debug, Clone)]
pub struct Survivor {
    pub config: Arc<BrokerConfig>,
    /// The disk of its logs.
    pub disk: Disk,
    /// Where Raft keeps its log and vote.
    pub store: StoreLocation,
    /// The source of its new ids.
    pub entropy: Entropy,
}

/// A description of a rebuild, for the operator.
#[derive(Debug, Default)]
pub struct RebuildPlan {
    pub cluster_id: String,
    /// The generation that the cluster gets.
    pub generation: u8,
    /// Whether an interrupted rebuild has made the decisions already. The lists are empty then.
    pub is_resumed: bool,
    /// The voters that the rebuilt cluster refuses.
    pub lost_voters: BTreeSet<NodeId>,
    /// The brokers that partitions wait for.
    pub brokers: BTreeSet<NodeId>,
    /// How each partition continues, sorted by name.
    pub partitions: Vec<(TopicPartition, Recovery)>,
    /// The mirrors whose topics are paused.
    pub mirrors: Vec<String>,
}

/// A rebuild that has changed nothing yet. The node cannot start while this exists.
pub struct Rebuild {
    pub plan: RebuildPlan,
    survivor: Survivor,
    meta: MetaProperties,
    store: OfflineStore,
    member: QuorumMember,
    /// The metadata of the new generation.
    image: MetadataImage,
    /// The number of generations from the store's to the new one.
    steps: u8,
}

impl Survivor {
    /// The node that `heliograph server` runs with these settings.
    pub fn of_server(config: BrokerConfig) -> Survivor {
        let store =
            StoreLocation::Sled { dir: config.metadata_log_dir.join(STORE_DIRECTORY), sync: true };
        Survivor { config: Arc::new(config), disk: Disk::os(), store, entropy: Entropy::System }
    }

    /// Plans the `wanted` generation, by default the next one.
    ///
    /// # Errors
    /// The node runs, or its directory has no usable metadata. [`Error::AlreadyRebuilt`] if it has
    /// reached that generation or, by default, if the node has not run since it was rebuilt.
    pub async fn plan(self, wanted: Option<u8>) -> Result<Rebuild, Error> {
        let survivor = self.clone();
        let node = NodeId(self.config.node_id);
        let meta = run_blocking(move || survivor.read_meta()).await??;
        let finished = meta.instance_id.map_or(0, generation::of);
        if wanted.is_some_and(|wanted| wanted <= finished) {
            return Err(Error::AlreadyRebuilt(finished));
        }
        let path = directory::path_of(&self.config).join(PROGRESS_FILE);
        let progress = ProgressPath { disk: self.disk.clone(), path };
        let store = OfflineStore::open(&self.store, &progress).await?;
        if wanted.is_none() && finished > 0 && store.is_unused && !meta.is_rebuilding {
            return Err(Error::AlreadyRebuilt(finished));
        }
        let mut image = store.image.clone();
        raft::check_formats(image.feature_level(raft::HELIOGRAPH_VERSION))?;
        let member = store.members.iter().find(|member| member.node_id == node).cloned();
        let (Some(member), Some(cluster_id)) = (member, image.cluster.id()) else {
            return Err(self.no_metadata());
        };
        let former = image.cluster.instance_id;
        let used = meta.superseded_by.unwrap_or(0).max(finished);
        let next = wanted.or(used.checked_add(1)).ok_or(Error::LastGeneration)?;
        if next <= used {
            return Err(Error::GenerationUsed(used));
        }
        let steps = next.saturating_sub(generation::of(former));
        let mut plan = RebuildPlan {
            cluster_id: cluster_id.to_owned(),
            generation: generation::of(former) + steps,
            is_resumed: steps == 0,
            ..RebuildPlan::default()
        };
        if !plan.is_resumed {
            let voters = store.members.iter().map(|member| member.node_id);
            plan.lost_voters = voters.filter(|voter| *voter != node).collect();
            let survivor = self.clone();
            let known = image.clone();
            let decision = image.decide_rebuild(&RebuildArgs {
                survivor: node,
                logs: run_blocking(move || survivor.find_logs(&known)).await??,
                lost_voters: plan.lost_voters.clone(),
                instance_id: generation::new_instance_id(former, next, self.entropy.next_uuid()),
                broker_epoch: BrokerEpoch(store.index_after(steps).cast_signed()),
            });
            image.replay_batch(&decision.records).expect("a decided change replays");
            plan.partitions = decision.response;
            let held = image.mirror_names().filter(|name| image.is_mirror_held(name));
            plan.mirrors = held.map(|name| name.to_string()).collect();
            let awaited = image
                .topics
                .partitions()
                .flat_map(|(_, partition)| &partition.eligibility.awaited);
            plan.brokers = awaited.copied().filter(|broker| *broker != node).collect();
        }
        Ok(Rebuild { plan, survivor: self, meta, store, member, image, steps })
    }

    fn read_meta(&self) -> Result<MetaProperties, Error> {
        if !self.config.roles.controller {
            return Err(Error::OnlyBroker);
        }
        // Opening a store would create it.
        let lacks_store = matches!(&self.store, StoreLocation::Sled { dir, .. } if !dir.exists());
        let meta = MetaProperties::of_node(&self.disk, &self.config, None)?;
        if meta.is_none() {
            // Says what to do if only the disk of the logs is lost.
            MetaProperties::for_start(&self.disk, &self.config, None)?;
        }
        meta.filter(|_| !lacks_store).ok_or_else(|| self.no_metadata())
    }

    fn no_metadata(&self) -> Error {
        Error::NoMetadata(self.config.metadata_log_dir.display().to_string())
    }

    /// The partitions that have a log here which is not known to have lost records.
    fn find_logs(&self, image: &MetadataImage) -> Result<BTreeSet<TopicIdPartition>, Error> {
        let root = directory::path_of(&self.config);
        let mut found = BTreeSet::new();
        let incomplete = read_offsets(&self.disk, &root.join(LOST_RECORDS_FILE))?;
        for topic in image.topics.iter() {
            for &partition in topic.partitions.keys() {
                let topic_id = topic.id;
                let topic = topic.name.clone();
                let log = LogId { topic: topic.clone(), topic_id, partition, incarnation: None };
                let exists =
                    match read_partition_metadata(&self.disk, &root.join(log.directory_name())) {
                        Ok(metadata) => {
                            metadata.is_some_and(|metadata| metadata.topic_id == topic_id)
                        }
                        // The node repairs that file when it starts.
                        Err(storage::Error::CorruptFile { .. }) => true,
                        Err(error) => return Err(error.into()),
                    };
                if exists && !incomplete.contains_key(&TopicPartition { topic, partition }) {
                    found.insert(TopicIdPartition { topic_id, partition });
                }
            }
        }
        Ok(found)
    }

    async fn save(&self, meta: MetaProperties) -> Result<(), Error> {
        let Survivor { disk, config, .. } = self.clone();
        Ok(run_blocking(move || meta.save(&disk, &config)).await??)
    }
}

impl Rebuild {
    /// Queries the controllers in the node's settings, and returns those that still run with a
    /// directory of this cluster.
    ///
    /// # Errors
    /// One of them leads a quorum, or has the planned generation already.
    pub async fn find_running_controllers(&self) -> Result<BTreeSet<NodeId>, Error> {
        let config = &self.survivor.config;
        let security = NodeSecurity::new(Arc::clone(config));
        let timeout = config.network.connection_setup_timeout;
        let peers = &Peers::new(self.member.node_id, LinkMode::Tcp, timeout, Arc::default())
            .secured(
                security.link(&config.security.to_controllers),
                security.link(&config.security.to_brokers),
            );
        let voters = config.voters.iter().map(|voter| &voter.address);
        let queries =
            voters.chain(&config.discovery.bootstrap_servers).map(|address| async move {
                (address, hello_at(&peers.connection_to(address)).await)
            });
        let mut running = BTreeSet::new();
        for (address, state) in join_all(queries).await {
            if let Ok(state) = state
                && generation::is_same_cluster(state.instance_id, self.image.cluster.instance_id)
            {
                if state.leads {
                    return Err(Error::QuorumWorks(address.clone()));
                }
                if generation::of(state.instance_id) >= self.plan.generation {
                    return Err(Error::GenerationUsed(generation::of(state.instance_id)));
                }
                running.insert(NodeId(state.node_id));
            }
        }
        Ok(running)
    }

    /// Makes the node the only voter, under a new Raft id that no former voter calls.
    ///
    /// # Errors
    /// The directory cannot be written. The rebuild has to be repeated then.
    pub async fn apply(self) -> Result<(), Error> {
        let Rebuild { plan: _, survivor, meta, store, member, image, steps } = self;
        let voter_id = DirectoryId(survivor.entropy.next_uuid());
        let rebuilt = MetaProperties {
            voter_id,
            instance_id: Some(image.cluster.instance_id),
            voters: vec![Voter { node_id: member.node_id.0, address: member.address.clone() }],
            is_rebuilding: false,
            superseded_by: None,
            ..meta.clone()
        };
        survivor.save(MetaProperties { is_rebuilding: true, ..meta }).await?;
        store.replace(image, RaftId::of_directory(voter_id), member, steps).await?;
        crash_point("rebuild-store-replaced");
        survivor.save(rebuilt).await
    }
}
