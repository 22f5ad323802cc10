//! Snapshots of the image: their files, and which one is current. Never touches the log.
//!
//! A new file is durable before the store's index names it, and the index is durable before older
//! files are removed: even after a crash, the index names a complete file.
//!
//! The current snapshot only moves forwards. openraft may install the leader's snapshot, and purge
//! the log up to it, while an older one is still being built.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use openraft::RaftSnapshotBuilder;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::frozen::{self, Frozen};
use super::log_storage::{decode_value, encode_value};
use super::options::{SNAPSHOT_BYTES_MAX, Threading};
use super::store::handle::StoreHandle;
use super::store::{MetadataStore, StoreKey, StoreWrite};
use super::type_config::{LogId, Snapshot, SnapshotMeta, TypeConfig};
use crate::MetadataImage;
use crate::envelope::{self, EnvelopeKind};

/// The layout of a snapshot file.
const VERSION: u16 = 1;

/// The content of a snapshot file, to be written.
#[derive(Serialize)]
struct FileRef<'a> {
    meta: Frozen<SnapshotMeta>,
    image: &'a MetadataImage,
}

/// The content of a snapshot file, as read.
#[derive(Deserialize)]
struct File {
    #[serde(with = "frozen")]
    meta: SnapshotMeta,
    image: MetadataImage,
}

/// Which file is the current one.
#[derive(Serialize, Deserialize)]
struct Index {
    #[serde(with = "frozen")]
    meta: SnapshotMeta,
    file: String,
    bytes: u64,
    crc32c: u32,
}

/// Builds one snapshot of the given image.
pub(crate) struct SnapshotBuilder {
    store: StoreHandle,
    image: Arc<MetadataImage>,
    meta: SnapshotMeta,
}

impl SnapshotBuilder {
    pub(crate) fn new(
        store: StoreHandle,
        image: Arc<MetadataImage>,
        meta: SnapshotMeta,
    ) -> SnapshotBuilder {
        SnapshotBuilder { store, image, meta }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let image = Arc::clone(&self.image);
        let meta = self.meta.clone();
        let encode = move || {
            let file = FileRef { meta: Frozen(meta), image: &image };
            envelope::encode(EnvelopeKind::Snapshot, VERSION, &file, SNAPSHOT_BYTES_MAX)
        };
        let bytes = off_thread(self.store.threading(), encode).await?.map_err(io::Error::other)?;
        let bytes = Bytes::from(bytes);
        save(&self.store, &self.meta, bytes.clone()).await?;
        tracing::info!(meta = %self.meta, bytes = bytes.len(), "built a metadata snapshot");
        Ok(Snapshot { meta: self.meta.clone(), snapshot: bytes })
    }
}

/// Decodes the image in a snapshot file, whose position must be `meta`'s.
pub(crate) async fn decode(
    store: &StoreHandle,
    meta: &SnapshotMeta,
    bytes: Bytes,
) -> io::Result<MetadataImage> {
    let decode = move || {
        envelope::decode::<File>(EnvelopeKind::Snapshot, VERSION, &bytes, SNAPSHOT_BYTES_MAX)
    };
    let file = off_thread(store.threading(), decode).await?.map_err(io::Error::other)?;
    if file.meta == *meta {
        Ok(file.image)
    } else {
        Err(io::Error::other(format!("the snapshot file is for {}, expected {meta}", file.meta)))
    }
}

/// Makes the file durable, then current, then removes older ones. Does nothing unless it is newer
/// than the current one.
pub(crate) async fn save(
    store: &StoreHandle,
    meta: &SnapshotMeta,
    bytes: Bytes,
) -> io::Result<()> {
    let index = Index {
        meta: meta.clone(),
        file: file_name(meta.last_log_id.as_ref()),
        bytes: u64::try_from(bytes.len()).unwrap_or(u64::MAX),
        crc32c: checksum(&bytes),
    };
    store.call(move |store| make_current(store, &index, &bytes)).await.map_err(io::Error::other)
}

fn make_current(store: &mut dyn MetadataStore, index: &Index, bytes: &Bytes) -> Result<(), Error> {
    let current = read_index(store)?;
    if current.is_some_and(|current| current.meta.last_log_id >= index.meta.last_log_id) {
        return Ok(());
    }

    store.write_snapshot(&index.file, bytes)?;
    let value = encode_value(EnvelopeKind::SnapshotIndex, index)?;
    store.write(vec![StoreWrite::Put(StoreKey::Snapshot, value)])?;
    store.flush()?;
    store.keep_only_snapshot(&index.file)
}

fn read_index(store: &dyn MetadataStore) -> Result<Option<Index>, Error> {
    decode_value(store, StoreKey::Snapshot, EnvelopeKind::SnapshotIndex)
}

fn read_current(store: &dyn MetadataStore) -> Result<Option<(Index, Bytes)>, Error> {
    let Some(index) = read_index(store)? else { return Ok(None) };
    let bytes = store.read_snapshot(&index.file)?;
    Ok(Some((index, bytes)))
}

/// The current snapshot, checked against the index.
pub(crate) async fn current(store: &StoreHandle) -> io::Result<Option<Snapshot>> {
    let stored = store.call(|store| read_current(store)).await.map_err(io::Error::other)?;
    let Some((index, bytes)) = stored else {
        return Ok(None);
    };
    let actual_bytes = bytes.len();
    let actual_crc = checksum(&bytes);
    if u64::try_from(actual_bytes) != Ok(index.bytes) || actual_crc != index.crc32c {
        return Err(io::Error::other(format!(
            "the snapshot {} is damaged: {actual_bytes} bytes with checksum {actual_crc:#010x}, \
             expected {} bytes with checksum {:#010x}; move the metadata directory away and start \
             again, the node then joins as a new member",
            index.file, index.bytes, index.crc32c
        )));
    }
    Ok(Some(Snapshot { meta: index.meta, snapshot: bytes }))
}

/// Sorts by index. Two snapshots at one log id hold the same image.
fn file_name(last: Option<&LogId>) -> String {
    match last {
        Some(log_id) => format!("{:020}-{:010}.snapshot", log_id.index, log_id.leader_id.term),
        None => String::from("empty.snapshot"),
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    u32::try_from(crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes))
        .expect("a CRC-32 has 32 bits")
}

/// Encoding a large image takes milliseconds: keep it off a thread that must respond to
/// heartbeats, unless everything runs in place.
pub(super) async fn off_thread<T: Send + 'static>(
    threading: Threading,
    act: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    match threading {
        Threading::InPlace => Ok(act()),
        Threading::BlockingPool => net::task::spawn_blocking(act).await.map_err(io::Error::other),
    }
}
