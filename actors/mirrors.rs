//! Supervises this node's mirrors: one actor per mirror, with its connections to the source. Every
//! node runs every mirror in the image; partition leaders decide what a mirror fetches here. Talks
//! to no source itself.
//!
//! **If you have come from KIP-1279, skip everything that is named `standby`.** It serves
//! `heliograph standby` and the protections that are off by default, which are not in the KIP.
//!
//! # Where the KIP's parts are
//!
//! These files are in `actors/mirrors/`, which has everything that talks to a source cluster.
//!
//! | In KIP-1279 | Here |
//! |---|---|
//! | MirrorFetcherThread: fetches from a source leader | `mirror_fetcher.rs` |
//! | It hands each batch unchanged to its partition | `mirror_fetcher/appends.rs` |
//! | MirrorFetcherManager: assigns partitions to fetchers | `mirror/fetching.rs` |
//! | MirrorSourceSender: requests to the source | `source.rs` |
//! | MirrorMetadataManager: the source's brokers and leaders | `mirror/scans.rs` |
//! | It reconnects when the mirror's configuration changes | `mirror/upkeep.rs` |
//! | It refreshes every `mirror.metadata.refresh.interval.ms` | `sync.rs` |
//! | What a refresh may change here | `guard.rs` |
//! | Topics that match `mirror.topics.include` | `sync/topics.rs` |
//! | New partitions | `sync/partitions.rs` |
//! | Topic configurations, `mirror.topic.properties.exclude` | `settings.rs` |
//! | Offsets of consumer groups and share groups | `offsets.rs` |
//! | Security Control: the ACLs in `mirror.acl.include` | `sync/acls.rs` |
//! | Sending BumpLeaderEpochs | `services.rs`, `sync/epochs.rs` |
//! | `mirror.replication.throttled.replicas` | `throttled.rs` |
//! | `mirror.replication.throttled.rate`, and the source's quota | `mirror_fetcher/pacing.rs` |
//! | DescribeMirrors: the source offset and the lag | `source_offsets.rs` |
//!
//! The rest of the KIP is elsewhere.
//!
//! | In KIP-1279 | Where |
//! |---|---|
//! | The states of a partition, failover and failback | `src/broker/mirror/lib.rs` has a table. |
//! | Appending a mirrored batch | `actors/partition/mirror/append.rs` |
//! | Writing ABORT markers and MIRROR_PID_RESET | `actors/partition/mirror/stop.rs` |
//! | BumpLeaderEpochs and `MinLeaderEpoch` | `raft/metadata/mirrors/bump_leader_epochs.rs` |
//! | MirrorCoordinator and `__mirror_state` | `src/broker/coordinator/mirror_state.rs` |
//! | MirrorStateSender | `actors/coordinators/mirror_states.rs` |
//! | Command Workflows: the brokers' handlers | `actors/api/mirrors.rs` |
//! | Command Workflows: the controller's decisions | `raft/metadata/mirrors.rs` |

pub(crate) mod handle;
pub(crate) mod services;
mod source_offsets;
mod source_reader;

pub(crate) mod mirror;
mod mirror_fetcher;

pub(crate) mod batches;
pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod client_queries;
pub(crate) mod context;
pub(crate) mod delayed_settings;
pub(crate) mod deletions;
pub(crate) mod error;
pub(crate) mod group_lookup;
mod guard;
pub(crate) mod history;
mod locate;
mod loss;
pub(crate) mod offsets;
pub(crate) mod reserved_names;
pub(crate) mod round_trip;
pub(crate) mod settings;
pub(crate) mod shared;
mod shared_budget;
pub(crate) mod source;
pub(crate) mod source_check;
pub(crate) mod start_parts;
pub(crate) mod sync;
pub mod sync_status;
pub(crate) mod throttled;
pub(crate) mod unmirrored;

pub(crate) mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaos_api::ActorKind;
use ractor::{ActorCell, ActorRef};
use raft::{MetadataDelta, MirrorDesired, MirrorName, ResourceKind};

use crate::host::Host;
use crate::limits::sizes::ALL_MIRRORS_BYTES;
use crate::limits::throttled_rate::ThrottledRate;
use crate::partition::RunningPartitions;
use crate::partition::mirror::MirrorInput;
use crate::runtime::tasks::Tasks;
use crate::supervision::RestartPolicy;
use crate::supervision::children::{ChildMsg, Children, EndedChild};
use crate::supervision::part::Part;
use crate::supervision::registry::{ActorRegistry, RunningActors};
use crate::supervision::supervisor::{ActorResult, Supervisor, SupervisorActor};
pub(crate) use handle::MirrorHandle;
use mirror::{Mirror, MirrorArgs, MirrorMsg};
pub(crate) use shared::MirrorShared;
use shared_budget::SharedBudget;

/// The mirrors that run on a node.
pub type RunningMirrors = RunningActors<MirrorName, MirrorHandle>;

/// Messages to the supervisor.
#[derive(Debug)]
pub(crate) enum MirrorsMsg {
    /// The image changed; the host already has the new one.
    ImageChanged(Arc<MetadataDelta>),
    /// A mirror's start has finished, or its restart is due.
    Child(ChildMsg<MirrorName>),
}

/// The supervisor's start arguments.
#[derive(Debug, Clone)]
pub(crate) struct MirrorsArgs {
    pub host: Arc<Host>,
    /// The partitions that run here.
    pub partitions: RunningPartitions,
    /// The running mirrors, for the rest of the node.
    pub mirrors: ActorRegistry<MirrorName, MirrorHandle>,
}

/// The actor; everything mutable is in [`MirrorsState`].
pub(crate) type Mirrors = SupervisorActor<MirrorsState>;

/// The state of one incarnation of the supervisor.
#[derive(Debug)]
pub(crate) struct MirrorsState {
    host: Arc<Host>,
    partitions: RunningPartitions,
    mirrors: ActorRegistry<MirrorName, MirrorHandle>,
    /// Limits the memory that the fetchers of all mirrors use together.
    bytes: Arc<SharedBudget>,
    /// Limits how fast their throttled fetchers copy together.
    rate: Arc<ThrottledRate>,
    children: Children<MirrorName>,
    shared: BTreeMap<MirrorName, Arc<MirrorShared>>,
}

impl Supervisor for MirrorsState {
    type Msg = MirrorsMsg;
    type Args = MirrorsArgs;
    type Child = MirrorName;

    async fn start(
        myself: ActorRef<MirrorsMsg>,
        tasks: Tasks<MirrorsMsg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let MirrorsArgs { host, partitions, mirrors } = args;
        // Mirrors that are still registered ended with this actor's predecessor, and may have been
        // deleted since.
        for (name, _) in &mirrors.entries() {
            mirrors.remove(name);
        }
        host.subscribe(Part::Mirrors, &myself, MirrorsMsg::ImageChanged);
        let children = host
            .children(Part::Mirrors.name(), &tasks, MirrorsMsg::Child, |_| RestartPolicy::Always);
        let rate = host.settings().broker().mirror_throttled_rate;
        let bytes = Arc::new(SharedBudget::new(host.memory.size(ALL_MIRRORS_BYTES)));
        let mut state = MirrorsState {
            host,
            partitions,
            mirrors,
            bytes,
            rate: Arc::new(ThrottledRate::new(rate)),
            children,
            shared: BTreeMap::new(),
        };
        let image = state.host.image();
        for name in image.mirror_names() {
            state.reconcile(&name);
        }
        Ok(state)
    }

    async fn handle(&mut self, message: MirrorsMsg) -> ActorResult {
        match message {
            MirrorsMsg::ImageChanged(delta) => self.on_image_changed(&delta),
            MirrorsMsg::Child(message) => self.on_child_message(message).await?,
        }
        Ok(())
    }

    fn children(&mut self) -> &mut Children<MirrorName> {
        &mut self.children
    }

    async fn restart(&mut self, name: MirrorName) -> ActorResult {
        self.spawn(&name);
        Ok(())
    }

    fn on_child_running(&mut self, name: MirrorName, cell: ActorCell) {
        let Some(shared) = self.shared.get(&name) else { return };
        let handle = MirrorHandle::new(cell.into(), Arc::clone(shared));
        self.mirrors.insert(name.clone(), handle.clone());
        // The image may have changed while it was starting.
        handle.send(MirrorMsg::ImageChanged);
        // A restarted mirror has no fetchers, so its partitions must start fetching again.
        mirror::notify_partitions(&self.host, &self.partitions, &name, |_| {
            MirrorInput::MirrorRestarted
        });
    }

    fn on_child_ended(&mut self, ended: &EndedChild<MirrorName>) -> ActorResult {
        self.mirrors.remove(&ended.key);
        Ok(())
    }
}

impl MirrorsState {
    fn on_image_changed(&mut self, delta: &MetadataDelta) {
        self.rate.set(self.host.settings().broker().mirror_throttled_rate);
        let image = self.host.image();

        // Whether a partition is throttled is a setting of its topic.
        let topics = delta.configs.iter().filter(|resource| resource.kind == ResourceKind::Topic);
        let configured = topics.filter_map(|resource| {
            let topic = image.topics.by_name(&resource.name)?;
            topic.mirror.as_ref().map(|member| member.mirror.clone())
        });
        // A leader that was reassigned to another broker ends without stopping its fetches.
        let elsewhere = delta.partitions.iter().filter_map(|id| {
            let topic = image.logs().by_id(id.topic_id)?;
            let member = topic.mirror.as_ref()?;
            let partition = topic.partitions.get(&id.partition)?;
            (!partition.is_replica(self.host.node_id())).then(|| member.mirror.clone())
        });
        let changed: BTreeSet<MirrorName> =
            delta.mirrors.iter().cloned().chain(configured).chain(elsewhere).collect();
        for name in &changed {
            self.reconcile(name);
        }

        // The offsets of a topic's groups should be here soon after its records.
        let topics = delta.topics.iter().filter_map(|id| image.topics.by_id(*id));
        let members = topics.filter_map(|topic| topic.mirror.as_ref());
        let active = members.filter(|member| member.desired == MirrorDesired::Active);
        let started: BTreeSet<&MirrorName> = active.map(|member| &member.mirror).collect();
        for mirror in started.into_iter().filter_map(|name| self.mirrors.get(name)) {
            mirror.send(MirrorMsg::TopicsStarted);
        }
    }

    /// Brings one mirror in line with the image.
    fn reconcile(&mut self, name: &MirrorName) {
        if !self.host.image().mirror_exists(name) {
            self.children.stop_and_forget(name);
            self.mirrors.remove(name);
            self.shared.remove(name);
        } else if self.shared.contains_key(name) {
            if let Some(mirror) = self.mirrors.get(name) {
                mirror.send(MirrorMsg::ImageChanged);
            }
        } else {
            let shared =
                MirrorShared::new(name.clone(), self.host.clock.clone(), self.host.memory);
            self.shared.insert(name.clone(), Arc::new(shared));
            self.spawn(name);
        }
    }

    fn spawn(&mut self, name: &MirrorName) {
        let Some(shared) = self.shared.get(name) else {
            return;
        };
        let args = MirrorArgs {
            host: Arc::clone(&self.host),
            partitions: self.partitions.clone(),
            node_bytes: Arc::clone(&self.bytes),
            rate: Arc::clone(&self.rate),
            shared: Arc::clone(shared),
        };
        self.children.spawn(name.clone(), &ActorKind::Mirror.named(name), Mirror::default(), args);
    }
}

#[cfg(test)]
mod fake_source;
#[cfg(test)]
mod tests;
