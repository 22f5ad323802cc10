//! The state that a mirror's actor, fetchers and sync share, and that outlives their restarts.

pub(crate) mod refused_names;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use config::MirrorFetchConfig;
use parking_lot::Mutex;
use protocol::ids::{TimestampMs, TopicIdPartition};
use raft::MirrorName;
use tokio::sync::Semaphore;

use self::refused_names::RefusedNames;
use super::check::shared::CheckShared;
use super::mirror_fetcher::FetcherId;
use super::shared_budget::SharedBudget;
use super::source::scan::TopicListing;
use super::source_offsets::SourceOffsets;
use super::standby::shared::MirrorStandbyShared;
use super::sync_status::SyncStatus;
use crate::coordinators::locate::mirror_coordinator;
use crate::host::Host;
use crate::limits::memory::NodeMemory;
use crate::limits::sizes::MIRROR_BYTES;
use crate::runtime::clock::{Clock, SharedMoment};

/// The state of a mirror that survives a restart of its actor.
#[derive(Debug)]
pub struct MirrorShared {
    pub name: MirrorName,
    /// Source offsets as seen by fetches.
    pub offsets: SourceOffsets,
    /// The fetcher that each partition was last handed to, by which chaos commands find it.
    pub(super) last_fetchers: Mutex<BTreeMap<TopicIdPartition, FetcherId>>,
    /// The memory budget of its fetchers on this node.
    pub bytes: SharedBudget,
    /// When the source's most recent throttle time ends.
    pub quota_until: SharedMoment,
    pub(super) clock: Clock,
    /// All topics of the source as last listed; only the mirror's coordinator has them.
    pub(super) inventory: ArcSwapOption<TopicListing>,
    unreachable_since: Mutex<Option<TimestampMs>>,
    /// The status of the periodic sync; only the mirror's coordinator runs it.
    pub syncs: SyncStatus,
    /// One copy of the groups' offsets at a time: an older one must not overwrite a newer one.
    pub(super) offset_copies: Semaphore,
    /// Why the source refused the last login.
    pub(super) refusal: ArcSwapOption<String>,
    pub(crate) refused_names: RefusedNames,
    pub(crate) check: CheckShared,
    pub(crate) standby: MirrorStandbyShared,
}

impl MirrorShared {
    /// A mirror that knows nothing about its source yet.
    pub(crate) fn new(name: MirrorName, clock: Clock, memory: NodeMemory) -> MirrorShared {
        MirrorShared {
            name,
            offsets: SourceOffsets::default(),
            last_fetchers: Mutex::default(),
            bytes: SharedBudget::new(memory.size(MIRROR_BYTES)),
            quota_until: SharedMoment::default(),
            clock,
            inventory: ArcSwapOption::empty(),
            unreachable_since: Mutex::new(None),
            syncs: SyncStatus::default(),
            offset_copies: Semaphore::new(1),
            refusal: ArcSwapOption::empty(),
            refused_names: RefusedNames::default(),
            check: CheckShared::new(),
            standby: MirrorStandbyShared::new(),
        }
    }

    /// The name of the actor that copies a partition on this node.
    pub(crate) fn fetcher_name(&self, partition: TopicIdPartition) -> Option<String> {
        let fetcher = *self.last_fetchers.lock().get(&partition)?;
        Some(fetcher.actor_name(&self.name))
    }

    /// How the mirror fetches on this node now.
    pub(crate) fn fetch_config(&self, host: &Host) -> MirrorFetchConfig {
        let image = host.image();
        let forwards_writes = image.mirror_policy(&self.name).writes == raft::Site::Source;
        host.config
            .mirror_fetch(image.configs.mirror(&self.name).map(Arc::as_ref), forwards_writes)
    }

    pub(super) fn is_coordinated_by(&self, host: &Host) -> bool {
        mirror_coordinator(&host.image(), &self.name) == Some(host.node_id())
    }

    /// False while the source is known to be down or to refuse the login.
    pub(super) fn is_source_usable(&self) -> bool {
        self.unreachable_since().is_none() && self.refusal.load().is_none()
    }

    pub(super) fn set_inventory(&self, inventory: Option<TopicListing>) {
        self.inventory.store(inventory.map(Arc::new));
    }

    /// Records why the source refuses the login. Returns whether it had refused before.
    pub(super) fn set_refusal(&self, reason: Option<String>) -> bool {
        self.refusal.swap(reason.map(Arc::new)).is_some()
    }

    /// Since when no broker of the source has responded; `None` while one does.
    pub(crate) fn unreachable_since(&self) -> Option<TimestampMs> {
        *self.unreachable_since.lock()
    }

    pub(super) fn set_unreachable_since(&self, since: Option<TimestampMs>) {
        if std::mem::replace(&mut *self.unreachable_since.lock(), since) != since {
            self.check.changed.notify_one();
        }
        self.offsets.set_down_since(since);
    }
}
