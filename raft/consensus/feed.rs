//! Serves committed metadata to observers, the nodes that do not vote: the most recent entries, or
//! a snapshot in chunks for those that are further behind. Observers are not members of the Raft
//! group, so they come and go without a trace in its log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ids::{DirectoryId, NodeId};
use protocol::messages::{FetchMetadataRequest, FetchMetadataResponse};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::member::QuorumMember;
use super::options::{SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES, Threading};
use super::proposer::LogIndex;
use super::raft_id::RaftId;
use super::snapshot::off_thread;
use super::type_config::LogId;
use crate::envelope::{self, EnvelopeKind};
use crate::{MetadataImage, MetadataRecord};

/// The layout of a payload: a list of records, whether it holds entries or a snapshot.
pub(super) const VERSION: u16 = 1;

/// The term of an observer that knows only its index. It gets a snapshot.
pub(super) const UNKNOWN_TERM: i64 = -1;

/// Limits the recent entries, and so the size of a response.
const RECENT_BYTES_MAX: u64 = 4 << 20;
const RECENT_ENTRIES_MAX: usize = 1_000;

/// The longest that a fetch waits for new entries.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// An observer is forgotten after this long without a fetch, as in Kafka.
const OBSERVER_EXPIRY: Duration = Duration::from_secs(300);

/// Further observers are served, but not listed.
const OBSERVERS_MAX: usize = 10_000;

/// Why a fetch of metadata is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// This member does not lead, or the observer has newer metadata than it.
    #[error("this node is not the active controller")]
    NotLeader,
    /// The observer has metadata that this quorum never had or has lost: the quorum was created
    /// again, or restored from a backup.
    #[error("the node's metadata is not that of this quorum")]
    OtherCluster,
    /// The metadata cannot be encoded.
    #[error("the metadata cannot be sent: {0}")]
    Encoding(String),
}

/// How far an observer has got, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObserverProgress {
    /// The observer's node.
    pub node_id: NodeId,
    /// Its log directory.
    pub directory_id: DirectoryId,
    /// The last entry that it has.
    pub applied: Option<LogIndex>,
    /// When its last fetch arrived.
    pub last_fetch: Instant,
    /// When it last had every committed entry.
    pub last_caught_up: Option<Instant>,
}

/// An entry's term and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryPosition {
    pub(super) term: i64,
    pub(super) index: i64,
}

impl EntryPosition {
    /// Before the first entry.
    pub(super) const START: EntryPosition = EntryPosition { term: 0, index: -1 };

    pub(super) fn of(id: LogId) -> EntryPosition {
        EntryPosition { term: signed(id.leader_id.term), index: signed(id.index) }
    }
}

struct RecentEntry {
    /// The entry before this one.
    previous: EntryPosition,
    records: Arc<Vec<MetadataRecord>>,
    bytes: u64,
}

struct State {
    last: EntryPosition,
    /// The image as of `last`.
    image: Arc<MetadataImage>,
    recent: VecDeque<RecentEntry>,
    recent_bytes: u64,
    /// The last snapshot that was encoded. All observers share it.
    snapshot: Option<(EntryPosition, Bytes)>,
    observers: BTreeMap<NodeId, ObserverProgress>,
}

/// The metadata that a member keeps for observers to fetch.
pub(super) struct Feed {
    state: Mutex<State>,
    appended: Notify,
    threading: Threading,
}

impl Feed {
    pub(super) fn new(threading: Threading) -> Feed {
        let state = State {
            last: EntryPosition::START,
            image: Arc::default(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            snapshot: None,
            observers: BTreeMap::new(),
        };
        Feed { state: Mutex::new(state), appended: Notify::new(), threading }
    }

    /// Adds an entry that was applied, and the image that resulted.
    pub(super) fn append(
        &self,
        position: EntryPosition,
        records: Arc<Vec<MetadataRecord>>,
        image: Arc<MetadataImage>,
    ) {
        let bytes = bincode::serialized_size(&*records).unwrap_or(RECENT_BYTES_MAX);
        let mut state = self.state.lock();
        let previous = std::mem::replace(&mut state.last, position);
        state.image = image;
        state.recent.push_back(RecentEntry { previous, records, bytes });
        state.recent_bytes += bytes;
        while (state.recent_bytes > RECENT_BYTES_MAX || state.recent.len() > RECENT_ENTRIES_MAX)
            && let Some(oldest) = state.recent.pop_front()
        {
            state.recent_bytes -= oldest.bytes;
        }
        self.appended.notify_waiters();
    }

    /// Starts over from a snapshot that was installed.
    pub(super) fn reset(&self, position: EntryPosition, image: Arc<MetadataImage>) {
        let mut state = self.state.lock();
        state.last = position;
        state.image = image;
        state.recent = VecDeque::new();
        state.recent_bytes = 0;
        self.appended.notify_waiters();
    }

    pub(super) fn observers(&self) -> Vec<ObserverProgress> {
        let mut state = self.state.lock();
        state.observers.retain(|_, observer| observer.last_fetch.elapsed() < OBSERVER_EXPIRY);
        state.observers.values().copied().collect()
    }

    /// Forgets the observers that have since become members.
    pub(super) fn forget_observers(&self, members: &BTreeMap<RaftId, QuorumMember>) {
        let is_member = |node: &NodeId| members.values().any(|member| member.node_id == *node);
        self.state.lock().observers.retain(|node, _| !is_member(node));
    }

    /// Responds with what the observer lacks, after waiting for an entry if it lacks nothing.
    pub(super) async fn fetch(
        &self,
        request: &FetchMetadataRequest,
    ) -> Result<FetchMetadataResponse, FetchError> {
        let from = EntryPosition { term: request.last_term, index: request.last_index };
        let appended = self.appended.notified();
        let is_caught_up = self.state.lock().admit(request, from)?;
        if is_caught_up
            && let Ok(wait_ms) = u64::try_from(request.max_wait_ms)
            && wait_ms > 0
        {
            let wait = Duration::from_millis(wait_ms).min(WAIT_MAX);
            tokio::time::timeout(wait, appended).await.unwrap_or_default();
        }
        let (last, entries) = {
            let state = self.state.lock();
            (state.last, state.entries_after(from))
        };
        let Some(entries) = entries else { return self.snapshot_chunk(request).await };
        let records: Vec<_> = entries.iter().flat_map(|entry| entry.iter()).collect();
        Ok(response(last, encode(&records)?))
    }

    async fn snapshot_chunk(
        &self,
        request: &FetchMetadataRequest,
    ) -> Result<FetchMetadataResponse, FetchError> {
        let (position, bytes) = self.snapshot().await?;
        let offset = usize::try_from(request.snapshot_offset).unwrap_or(0);
        let continues = request.snapshot_index == position.index && offset < bytes.len();
        let offset = if continues { offset } else { 0 };
        let chunk = bytes.slice(offset..bytes.len().min(offset + SNAPSHOT_CHUNK_BYTES));
        Ok(FetchMetadataResponse {
            snapshot_size: signed(bytes.len()),
            snapshot_offset: signed(offset),
            ..response(position, chunk)
        })
    }

    /// A snapshot new enough that all entries after it are in `recent`.
    async fn snapshot(&self) -> Result<(EntryPosition, Bytes), FetchError> {
        let (position, image) = {
            let state = self.state.lock();
            if let Some((position, bytes)) = &state.snapshot
                && state.first_after(*position).is_some()
            {
                return Ok((*position, bytes.clone()));
            }
            (state.last, Arc::clone(&state.image))
        };
        let encoded = off_thread(self.threading, move || encode(&image.to_records())).await;
        let bytes = encoded.map_err(|error| FetchError::Encoding(error.to_string()))??;
        self.state.lock().snapshot = Some((position, bytes.clone()));
        Ok((position, bytes))
    }
}

impl State {
    /// Checks a fetch and records it. Returns whether the observer has every entry.
    fn admit(
        &mut self,
        request: &FetchMetadataRequest,
        from: EntryPosition,
    ) -> Result<bool, FetchError> {
        if !request.instance_id.is_nil() && request.instance_id != self.image.cluster.instance_id {
            return Err(FetchError::OtherCluster);
        }
        // A deposed leader may not have noticed yet.
        let is_ahead = from.index > self.last.index;
        if from.term > self.last.term || (is_ahead && from.term == UNKNOWN_TERM) {
            return Err(FetchError::NotLeader);
        }
        // A leader has every entry that was committed up to its term.
        let oldest = self.recent.front().map_or(self.last, |entry| entry.previous);
        let must_be_known = from.term != UNKNOWN_TERM && from.index >= oldest.index;
        if must_be_known && self.first_after(from).is_none() {
            return Err(FetchError::OtherCluster);
        }
        let node_id = NodeId(request.node_id);
        let now = Instant::now();
        let earlier = self.observers.remove(&node_id).and_then(|observer| observer.last_caught_up);
        let progress = ObserverProgress {
            node_id,
            directory_id: DirectoryId(request.directory_id),
            applied: u64::try_from(from.index).ok().map(LogIndex),
            last_fetch: now,
            last_caught_up: if from == self.last { Some(now) } else { earlier },
        };
        if self.observers.len() < OBSERVERS_MAX {
            self.observers.insert(node_id, progress);
        }
        Ok(from == self.last)
    }

    /// Where in `recent` the entries after `position` begin; `None` if some of them are gone.
    fn first_after(&self, position: EntryPosition) -> Option<usize> {
        if position == self.last {
            return Some(self.recent.len());
        }
        self.recent.iter().rposition(|entry| entry.previous == position)
    }

    fn entries_after(&self, position: EntryPosition) -> Option<Vec<Arc<Vec<MetadataRecord>>>> {
        let entries = self.recent.range(self.first_after(position)?..);
        Some(entries.map(|entry| Arc::clone(&entry.records)).collect())
    }
}

fn response(last: EntryPosition, payload: Bytes) -> FetchMetadataResponse {
    FetchMetadataResponse {
        last_term: last.term,
        last_index: last.index,
        payload,
        ..FetchMetadataResponse::default()
    }
}

fn encode(records: &impl serde::Serialize) -> Result<Bytes, FetchError> {
    let encoded = envelope::encode(EnvelopeKind::Records, VERSION, records, SNAPSHOT_BYTES_MAX);
    encoded.map(Bytes::from).map_err(|error| FetchError::Encoding(error.to_string()))
}

/// A count as the wire format has it.
pub(super) fn signed(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}
