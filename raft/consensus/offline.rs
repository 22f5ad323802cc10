//! The store of a stopped member, opened to make it the only member of a new group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::{EntryPayload, Membership, RaftSnapshotBuilder};

use super::error::Error;
use super::frozen::Freeze;
use super::log_storage::{decode_entry, encode_value};
use super::member::QuorumMember;
use super::options::StoreLocation;
use super::progress::{ProgressPath, StoreProgress};
use super::raft_id::RaftId;
use super::snapshot::{self, SnapshotBuilder};
use super::store::handle::{StoreGuard, StoreHandle};
use super::store::{StoreKey, StoreWrite};
use super::type_config::{CommittedLeader, LogId, SnapshotMeta, StoredMembership, Vote};
use crate::MetadataImage;
use crate::envelope::EnvelopeKind;

/// How far each generation raises the log's index, and with it the epochs of brokers.
const INDEX_STEP: u64 = 1 << 32;

/// How far each generation raises the term, which Kafka's protocol has in 31 bits.
const TERM_STEP: u64 = 1_000_000;

/// An open store and its content. No member can start on the store meanwhile.
pub struct OfflineStore {
    /// The image after the last entry, which the others may have committed without this member
    /// learning of it.
    pub image: MetadataImage,
    /// The members after the last entry.
    pub members: Vec<QuorumMember>,
    /// Whether no member has run on the store since [`OfflineStore::replace`].
    pub is_unused: bool,
    last: Option<LogId>,
    dir: PathBuf,
    store: StoreHandle,
    guard: StoreGuard,
}

impl OfflineStore {
    /// Reads the snapshot and all entries after it.
    ///
    /// # Errors
    /// [`Error::InUse`] if its member runs, [`Error::Corrupt`], and the store's own errors.
    pub async fn open(
        store: &StoreLocation,
        progress: &ProgressPath,
    ) -> Result<OfflineStore, Error> {
        let dir = store.directory();
        let opened = StoreHandle::open(store, Some(progress)).await?;
        let store = opened.handle;
        let guard = opened.guard;
        let mut image = MetadataImage::default();
        let mut members = Vec::new();
        let mut last = None;
        let mut is_unused = false;
        if let Some(found) = snapshot::current(&store).await.map_err(|why| corrupt(&dir, why))? {
            let decoded = snapshot::decode(&store, &found.meta, found.snapshot).await;
            image = decoded.map_err(|why| corrupt(&dir, why))?;
            members = members_of(found.meta.last_membership.membership());
            last = found.meta.last_log_id;
            is_unused = members.len() == 1 && *found.meta.last_membership.log_id() == last;
        }
        let first = last.map_or(0, |last: LogId| last.index + 1);
        let entries = store.call(move |store| store.entries(first, u64::MAX, usize::MAX)).await?;
        for ((index, bytes), expected) in entries.into_iter().zip(first..) {
            if index != expected {
                return Err(corrupt(&dir, format!("the log lacks entry {expected}")));
            }
            let entry = decode_entry(&bytes)?;
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(batch) => {
                    image.replay_batch(&batch.records).map_err(|why| corrupt(&dir, why))?;
                }
                EntryPayload::Membership(membership) => members = members_of(membership),
            }
            last = Some(entry.log_id);
            is_unused = false;
        }
        Ok(OfflineStore { image, members, is_unused, last, dir, store, guard })
    }

    /// The index at which the log continues this many generations later.
    #[must_use]
    pub fn index_after(&self, generations: u8) -> u64 {
        self.last.map_or(0, |last| last.index) + 1 + INDEX_STEP * u64::from(generations)
    }

    /// Replaces the content by a snapshot of `image` with one voter, and closes the store. After a
    /// crash, the store has the old image or the new one, and this has to be done again.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn replace(
        self,
        image: MetadataImage,
        id: RaftId,
        member: QuorumMember,
        generations: u8,
    ) -> Result<(), Error> {
        let last_term = self.last.map_or(0, |last| last.leader_id.term);
        let term = last_term + TERM_STEP * u64::from(generations);
        let last = LogId::new(CommittedLeader::new(term), self.index_after(generations));
        let membership =
            Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]))
                .expect("the voter is a member");
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        let OfflineStore { dir, store, guard, .. } = self;
        let saved =
            SnapshotBuilder::new(store.clone(), Arc::new(image), meta).build_snapshot().await;
        let action = "writing a snapshot";
        saved.map_err(|why| Error::Io { dir, action, reason: why.to_string() })?;
        let vote = Vote::new(term, id);
        let writes = vec![
            StoreWrite::Put(StoreKey::Identity, encode_value(EnvelopeKind::Identity, &id)?),
            StoreWrite::Put(StoreKey::Vote, encode_value(EnvelopeKind::Vote, &vote.freeze())?),
            StoreWrite::Put(
                StoreKey::Committed,
                encode_value(EnvelopeKind::LogId, &last.freeze())?,
            ),
            StoreWrite::Put(StoreKey::Purged, encode_value(EnvelopeKind::LogId, &last.freeze())?),
            StoreWrite::RemoveEntries(0, last.index),
        ];
        store
            .write_durably(writes, Some(StoreProgress { last: Some(last), vote: Some(vote) }))
            .await?;
        drop(store);
        guard.closed().await;
        Ok(())
    }
}

fn members_of(membership: &Membership<RaftId, QuorumMember>) -> Vec<QuorumMember> {
    membership.nodes().map(|(_, member)| member.clone()).collect()
}

fn corrupt(dir: &Path, why: impl Display) -> Error {
    Error::Corrupt { dir: dir.to_owned(), reason: why.to_string() }
}
