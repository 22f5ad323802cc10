//! Persists openraft's log and vote in a metadata store. It defines the on-disk format of entries
//! and keeps the tail of the log in memory.
//!
//! An append returns at once: its entries are readable from the tail, and openraft is notified
//! when they are flushed. Votes, truncations and purges return once flushed. Reads come from the
//! tail if it goes back far enough, otherwise from the store, after every write queued before.
//!
//! A store that ends before its recorded progress has lost entries that this member acknowledged.
//! Its log is *outdated* until it has grown past the recorded entry again: only then does it hold
//! everything that was committed with this member's help, and only then may the member stand for
//! election.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::divergence::Accepted;
use super::error::Error;
use super::frozen::{Freeze, Frozen};
use super::options::{APPEND_BYTES_MAX, ENTRY_BYTES_MAX};
use super::progress::StoreProgress;
use super::raft_id::RaftId;
use super::store::handle::StoreHandle;
use super::store::{MetadataStore, StoreKey, StoreWrite};
use super::type_config::{LogId, QuorumEntry, TypeConfig, Vote};
use crate::envelope::{self, EnvelopeKind};

/// Bytes of entries kept in memory. Followers that keep up, and the state machine, read only
/// these.
const TAIL_BYTES_MAX: usize = 2 << 20;

/// Maximum size of a small value, in bytes.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The layout of entries and small values.
const VERSION: u16 = 1;

/// The log and the vote; clones share them.
#[derive(Clone)]
pub(crate) struct LogStorage {
    store: StoreHandle,
    state: Arc<Mutex<State>>,
    /// The last entry that this member acknowledged but has lost.
    lost: Arc<watch::Sender<Option<LogId>>>,
}

/// The state that is cached in memory, to avoid reads from the store.
#[derive(Default)]
struct State {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The last entry, or `purged` if there is none.
    last: Option<LogId>,
    /// The last entry before the store lost some; `None` once the log has passed it.
    lost: Option<LogId>,
    tail: VecDeque<TailEntry>,
    tail_bytes: usize,
}

struct TailEntry {
    entry: QuorumEntry,
    bytes: usize,
}

impl LogStorage {
    /// Reads the log's bounds and the vote, and claims an empty store for `raft_id`.
    /// `last_progress` is what the store had reached before; a lost vote is restored from it.
    ///
    /// # Errors
    /// [`Error::ForeignStore`] if the store belongs to another member, [`Error::Corrupt`] if a
    /// value is damaged or the log has a hole, [`Error::UnknownFormat`] if a newer release wrote
    /// it, and the store's own errors.
    pub(crate) async fn open(
        store: StoreHandle,
        raft_id: RaftId,
        dir: std::path::PathBuf,
        last_progress: StoreProgress,
    ) -> Result<LogStorage, Error> {
        let corrupt = |reason: String| Error::Corrupt { dir: dir.clone(), reason };
        let (identity, state) = store
            .call(|store| {
                let identity =
                    decode_value::<RaftId>(store, StoreKey::Identity, EnvelopeKind::Identity)?;
                Ok((identity, State::restore(store)?))
            })
            .await
            .map_err(|error| {
                let Error::Envelope(cause) = &error else { return error };
                if matches!(
                    cause,
                    envelope::Error::Version { .. } | envelope::Error::Payload { .. }
                ) {
                    return Error::UnknownFormat { dir: dir.clone(), reason: cause.to_string() };
                }
                corrupt(cause.to_string())
            })?;
        match identity {
            Some(stored) if stored != raft_id => {
                return Err(Error::ForeignStore { dir, stored, own: raft_id });
            }
            Some(_) => {}
            None => {
                let identity = encode_value(EnvelopeKind::Identity, &raft_id)?;
                store
                    .write_durably(vec![StoreWrite::Put(StoreKey::Identity, identity)], None)
                    .await?;
            }
        }
        let mut state = state.map_err(corrupt)?;
        if last_progress.vote > state.vote {
            state.vote = last_progress.vote;
            let vote = encode_value(
                EnvelopeKind::Vote,
                &state.vote.expect("above another vote").freeze(),
            )?;
            store.write_durably(vec![StoreWrite::Put(StoreKey::Vote, vote)], None).await?;
        }
        state.lost = last_progress.last.filter(|last| Some(*last) > state.last);
        let lost = Arc::new(watch::Sender::new(state.lost));
        Ok(LogStorage { store, state: Arc::new(Mutex::new(state)), lost })
    }

    /// Whether the store lost entries that this member acknowledged: it must not lead.
    pub(crate) fn is_outdated(&self) -> bool {
        self.lost.borrow().is_some()
    }

    /// The last entry that was lost; `None` once nothing is missing.
    pub(crate) fn lost_entry(&self) -> watch::Receiver<Option<LogId>> {
        self.lost.subscribe()
    }

    /// Returns a function that reports what has been accepted so far. It does not keep the store
    /// open.
    pub(crate) fn accepted(&self) -> impl Fn() -> Accepted + Send + Sync + use<> {
        let state = Arc::clone(&self.state);
        move || {
            let state = state.lock();
            Accepted { vote: state.vote, committed: state.committed.max(state.purged) }
        }
    }

    /// The index of the last entry, and of the last one before the store lost some.
    pub(crate) fn lost(&self) -> Option<(Option<u64>, u64)> {
        let state = self.state.lock();
        state.lost.map(|lost| (state.last.map(|last| last.index), lost.index))
    }

    /// The store's progress with every write up to now. Ends the outdated state once the log has
    /// caught up.
    fn progress(&self, state: &mut State) -> StoreProgress {
        if state.lost.is_some() && state.lost <= state.last {
            state.lost = None;
            self.lost.send_replace(None);
        }
        StoreProgress { last: state.last.max(state.lost), vote: state.vote }
    }

    /// The entries in `from..to` that exist, as many as fit `bytes_max`, but at least one.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<QuorumEntry>> {
        let (from, to) = {
            let state = self.state.lock();
            let from = from.max(next_index(state.purged));
            let to = to.min(next_index(state.last));
            if from >= to {
                return Ok(Vec::new());
            }
            if let Some(entries) = state.read_tail(from, to, bytes_max) {
                return Ok(entries);
            }
            (from, to)
        };
        let entries = self
            .store
            .call(move |store| {
                let pairs = store.entries(from, to, bytes_max)?;
                pairs.iter().map(|(_, bytes)| decode_entry(bytes)).collect::<Result<Vec<_>, _>>()
            })
            .await
            .map_err(io::Error::other)?;
        check_consecutive(&entries, to.checked_sub(1).filter(|_| bytes_max == usize::MAX))?;
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<QuorumEntry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to, usize::MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.state.lock().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<QuorumEntry>, io::Error> {
        self.read(start, end, APPEND_BYTES_MAX).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = LogStorage;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> LogStorage {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let value = encode_value(EnvelopeKind::Vote, &vote.freeze()).map_err(io::Error::other)?;
        let progress = {
            let mut state = self.state.lock();
            state.vote = Some(*vote);
            self.progress(&mut state)
        };
        let writes = vec![StoreWrite::Put(StoreKey::Vote, value)];
        self.store.write_durably(writes, Some(progress)).await.map_err(io::Error::other)
    }

    /// Not flushed: with an older id, a restart only has to learn again what is committed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(log_id) = committed else { return Ok(()) };
        let value =
            encode_value(EnvelopeKind::LogId, &log_id.freeze()).map_err(io::Error::other)?;
        self.state.lock().committed = committed;
        self.store.write_lazily(vec![StoreWrite::Put(StoreKey::Committed, value)]);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.state.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = QuorumEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut writes = Vec::new();
        let mut appended = Vec::new();
        for entry in entries {
            let bytes =
                envelope::encode(EnvelopeKind::Entry, VERSION, &entry.freeze(), ENTRY_BYTES_MAX)
                    .map_err(io::Error::other)?;
            let index = entry.log_id.index;
            appended.push(TailEntry { bytes: bytes.len(), entry });
            writes.push(StoreWrite::Entry(index, bytes));
        }
        let progress = {
            let mut state = self.state.lock();
            for item in appended {
                state.push(item);
            }
            self.progress(&mut state)
        };
        let done = move |result: Result<(), Error>| {
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.store.write(writes, Some(progress), Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let (from, to, progress) = {
            let mut state = self.state.lock();
            let from = next_index(last_log_id);
            let to = next_index(state.last);
            if from >= to {
                return Ok(());
            }
            state.truncate(from);
            state.last = last_log_id.max(state.purged);
            (from, to, self.progress(&mut state))
        };
        let writes = vec![StoreWrite::RemoveEntries(from, to)];
        self.store.write_durably(writes, Some(progress)).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let value =
            encode_value(EnvelopeKind::LogId, &log_id.freeze()).map_err(io::Error::other)?;
        let progress = {
            let mut state = self.state.lock();
            state.purge(log_id);
            self.progress(&mut state)
        };
        // From 0, because a crash may have kept the entries of an earlier purge.
        let writes = vec![
            StoreWrite::Put(StoreKey::Purged, value),
            StoreWrite::RemoveEntries(0, log_id.index.saturating_add(1)),
        ];
        self.store.write_durably(writes, Some(progress)).await.map_err(io::Error::other)
    }
}

impl State {
    /// Reads the vote, the bounds of the log and every entry, so that damage shows at the start.
    /// The inner error describes a gap in the log.
    fn restore(store: &dyn MetadataStore) -> Result<Result<State, String>, Error> {
        let purged: Option<LogId> = decode_frozen(store, StoreKey::Purged, EnvelopeKind::LogId)?;
        let mut state = State {
            vote: decode_frozen(store, StoreKey::Vote, EnvelopeKind::Vote)?,
            committed: decode_frozen(store, StoreKey::Committed, EnvelopeKind::LogId)?,
            purged,
            last: purged,
            ..State::default()
        };
        loop {
            let expected = next_index(state.last);
            let pairs = store.entries(expected, u64::MAX, APPEND_BYTES_MAX)?;
            if pairs.is_empty() {
                return Ok(Ok(state));
            }
            for (index, bytes) in pairs {
                let entry = decode_entry(&bytes)?;
                let expected = next_index(state.last);
                if index != expected || entry.log_id.index != expected {
                    return Ok(Err(format!(
                        "the log has entry {} at {index}, expected {expected}",
                        entry.log_id.index
                    )));
                }
                state.push(TailEntry { entry, bytes: bytes.len() });
            }
        }
    }

    /// The entries, if the tail goes back to `from`.
    fn read_tail(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<QuorumEntry>> {
        let first = self.tail.front()?.entry.log_id.index;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let count = usize::try_from(to - from).ok()?;
        let mut bytes = 0_usize;
        let mut entries = Vec::with_capacity(count);
        for item in self.tail.iter().skip(skip).take(count) {
            bytes = bytes.saturating_add(item.bytes);
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            entries.push(item.entry.clone());
        }
        assert_eq!(entries.first().map(|entry| entry.log_id.index), Some(from), "no hole");
        Some(entries)
    }

    fn push(&mut self, item: TailEntry) {
        let index = item.entry.log_id.index;
        let continues = self.tail.back().is_none_or(|last| last.entry.log_id.index + 1 == index);
        if !continues {
            self.truncate(0);
        }
        self.last = Some(item.entry.log_id);
        self.tail_bytes += item.bytes;
        self.tail.push_back(item);
        while self.tail_bytes > TAIL_BYTES_MAX && self.tail.len() > 1 {
            let dropped = self.tail.pop_front().map_or(0, |item| item.bytes);
            self.tail_bytes -= dropped;
        }
    }

    /// Drops the tail from `index` on.
    fn truncate(&mut self, index: u64) {
        while self.tail.back().is_some_and(|last| last.entry.log_id.index >= index) {
            let dropped = self.tail.pop_back().map_or(0, |item| item.bytes);
            self.tail_bytes -= dropped;
        }
    }

    /// Drops the tail up to and including `log_id`.
    fn purge(&mut self, log_id: LogId) {
        while self.tail.front().is_some_and(|first| first.entry.log_id.index <= log_id.index) {
            let dropped = self.tail.pop_front().map_or(0, |item| item.bytes);
            self.tail_bytes -= dropped;
        }
        self.purged = self.purged.max(Some(log_id));
        self.last = self.last.max(self.purged);
    }
}

/// The index after a log id; 0 if there is none.
fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index.saturating_add(1))
}

/// Reports a gap in the log, or an end before `last`, as damage.
fn check_consecutive(entries: &[QuorumEntry], last: Option<u64>) -> io::Result<()> {
    let hole = entries.windows(2).find(|pair| pair[0].index() + 1 != pair[1].index());
    if let Some([before, after]) = hole {
        return Err(io::Error::other(format!(
            "the Raft log has a hole: entry {} follows entry {}",
            after.index(),
            before.index()
        )));
    }
    match (entries.last(), last) {
        (Some(entry), Some(last)) if entry.index() != last => Err(io::Error::other(format!(
            "the Raft log ends at {}, expected {last}",
            entry.index()
        ))),
        (None | Some(_), None | Some(_)) => Ok(()),
    }
}

pub(crate) fn encode_value<T: Serialize>(kind: EnvelopeKind, value: &T) -> Result<Vec<u8>, Error> {
    Ok(envelope::encode(kind, VERSION, value, VALUE_BYTES_MAX)?)
}

pub(crate) fn decode_value<T: DeserializeOwned>(
    store: &dyn MetadataStore,
    key: StoreKey,
    kind: EnvelopeKind,
) -> Result<Option<T>, Error> {
    match store.get(key)? {
        Some(bytes) => Ok(Some(envelope::decode(kind, VERSION, &bytes, VALUE_BYTES_MAX)?)),
        None => Ok(None),
    }
}

fn decode_frozen<T: Freeze>(
    store: &dyn MetadataStore,
    key: StoreKey,
    kind: EnvelopeKind,
) -> Result<Option<T>, Error> {
    Ok(decode_value(store, key, kind)?.map(|Frozen(value)| value))
}

pub(crate) fn decode_entry(bytes: &[u8]) -> Result<QuorumEntry, Error> {
    let Frozen(entry) = envelope::decode(EnvelopeKind::Entry, VERSION, bytes, ENTRY_BYTES_MAX)?;
    Ok(entry)
}
