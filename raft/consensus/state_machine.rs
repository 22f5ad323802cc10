//! Applies committed batches to the image. The only caller of `replay`; decides nothing. The state
//! is in memory: after a restart openraft installs the last snapshot and applies the log after it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::Notify;

use super::feed::{EntryPosition, Feed};
use super::options::SNAPSHOT_AFTER_RECORDS;
use super::published::Publisher;
use super::snapshot::{self, SnapshotBuilder};
use super::store::handle::StoreHandle;
use super::type_config::{
    LogId, MetadataBatch, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::{MetadataDelta, MetadataImage};

/// The replicated state of one member.
pub(crate) struct StateMachine {
    publisher: Arc<Publisher>,
    feed: Arc<Feed>,
    store: StoreHandle,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    /// The number of records that a restart would replay.
    records_since_snapshot: usize,
    snapshot_due: Arc<Notify>,
}

impl StateMachine {
    pub(crate) fn new(publisher: Arc<Publisher>, store: StoreHandle) -> StateMachine {
        StateMachine {
            publisher,
            feed: Arc::new(Feed::new(store.threading())),
            store,
            last_applied: None,
            membership: StoredMembership::default(),
            records_since_snapshot: 0,
            snapshot_due: Arc::default(),
        }
    }

    /// Notified when [`SNAPSHOT_AFTER_RECORDS`] have been applied since the last snapshot.
    pub(super) fn snapshot_due(&self) -> Arc<Notify> {
        Arc::clone(&self.snapshot_due)
    }

    /// The feed that observers fetch from.
    pub(super) fn feed(&self) -> Arc<Feed> {
        Arc::clone(&self.feed)
    }

    /// # Errors
    /// A record does not fit the image. It fails on every member alike, so the node stops.
    fn replay(&self, batch: &MetadataBatch, index: u64) -> io::Result<()> {
        let mut image = MetadataImage::clone(&self.publisher.image());
        let delta = image.replay_batch(&batch.records).map_err(|error| {
            io::Error::other(format!("entry {index} does not fit the image: {error}"))
        })?;
        self.publisher.publish(Arc::new(image), delta, index);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            assert!(self.last_applied < Some(entry.log_id), "entries are applied in order");
            let mut records = Arc::default();
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(batch) => {
                    self.replay(batch, entry.log_id.index)?;
                    records = Arc::clone(&batch.records);
                    self.records_since_snapshot += batch.records.len();
                }
                EntryPayload::Membership(membership) => {
                    self.membership =
                        StoredMembership::new(Some(entry.log_id), membership.clone());
                }
            }
            self.feed.append(EntryPosition::of(entry.log_id), records, self.publisher.image());
            self.last_applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        if self.records_since_snapshot >= SNAPSHOT_AFTER_RECORDS {
            self.snapshot_due.notify_one();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.records_since_snapshot = 0;
        SnapshotBuilder::new(
            self.store.clone(),
            self.publisher.image(),
            SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.membership.clone(),
            },
        )
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        bytes: Bytes,
    ) -> Result<(), io::Error> {
        let image = snapshot::decode(&self.store, meta, bytes.clone()).await?;
        snapshot::save(&self.store, meta, bytes).await?;
        let delta = MetadataDelta::of_snapshot(&self.publisher.image(), &image);
        self.records_since_snapshot = 0;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        self.publisher.publish(Arc::new(image), delta, index);
        let position = meta.last_log_id.map_or(EntryPosition::START, EntryPosition::of);
        self.feed.reset(position, self.publisher.image());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        snapshot::current(&self.store).await
    }
}

/// openraft with our types.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
