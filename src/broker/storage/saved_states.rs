//! The file `clean-shutdown-state` of a log directory. A clean stop saves in it what would
//! otherwise take two more files for each log: the producers at the log's end, and the fact that
//! its active segment has no aborted transactions.
//!
//! Every clean stop replaces the file before it writes its mark, and a start reads the file only
//! if it has found that mark. A state applies only to a log that still ends with the same batch.
//! Without a state, the start checks the log's last segment, as it does after a crash.
//!
//! The file has the following fields for each log, each preceded by its length in 4 bytes. It ends
//! with the CRC-32C of everything before, also in 4 bytes. All numbers are big-endian.
//!
//! | field | content |
//! |---|---|
//! | name | the log's name |
//! | identity | the text of its `partition.metadata` |
//! | extent | a summary of the active segment without its indexes, see `summary.rs` |
//! | aborts | one byte: 1 if the active segment has aborted transactions, otherwise 0 |
//! | producers | a snapshot, see `producers/snapshot.rs` |

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::{Buf, Bytes};
use protocol::batch::crc32c;
use protocol::ids::TopicId;

use crate::checkpoint::PartitionMetadata;
use crate::disk::Disk;
use crate::error::{Error, FileOperation};
use crate::log_id::LogId;
use crate::summary::{BatchExtent, Summary};

/// The name of the file in the log directory.
pub(crate) const SAVED_STATES_FILE: &str = "clean-shutdown-state";

/// The state that a log needs, besides its own files, to be opened without a check of its last
/// segment.
#[derive(Debug, Clone)]
pub(crate) struct SavedState {
    /// The batches of the active segment.
    pub(crate) extent: BatchExtent,
    /// Whether the active segment has aborted transactions, and so must have an index of them.
    pub(crate) has_aborts: bool,
    /// A snapshot of the producers after the last batch.
    pub(crate) producers: Bytes,
}

/// The saved states of a directory's logs by name, each with the log's identity.
#[derive(Debug, Default)]
pub(crate) struct SavedStates(BTreeMap<Bytes, (Bytes, SavedState)>);

impl SavedStates {
    /// Reads the file. One that is missing, unreadable or damaged counts as empty.
    pub(crate) fn read(disk: &Disk, dir: &Path) -> Self {
        let path = dir.join(SAVED_STATES_FILE);
        let states = disk.read(&path).ok().and_then(|bytes| Self::parse(&Bytes::from(bytes)));
        states.unwrap_or_else(|| {
            tracing::warn!(
                path = %path.display(),
                "the file is missing or damaged, so the last segment of each log is checked"
            );
            Self::default()
        })
    }

    /// The state of a log, unless it had another identity at the stop. A power cut may have taken
    /// the file with the identity, which is never synced.
    pub(crate) fn of(&self, id: &LogId) -> Option<SavedState> {
        let (identity, state) = self.0.get(id.to_string().as_bytes())?;
        (id.topic_id == TopicId::ZERO || *identity == identity_of(id)).then(|| state.clone())
    }

    /// Replaces the file, durably. If that fails, for example on a full disk, removes it instead.
    pub(crate) fn write<'a>(
        disk: &Disk,
        dir: &Path,
        states: impl Iterator<Item = (&'a LogId, SavedState)>,
    ) -> Result<(), Error> {
        let mut bytes = Vec::new();
        for (id, SavedState { extent, has_aborts, producers }) in states {
            put_field(&mut bytes, id.to_string().as_bytes());
            put_field(&mut bytes, identity_of(id).as_bytes());
            put_field(&mut bytes, &Summary { extent, indexes: None }.to_bytes());
            put_field(&mut bytes, &[u8::from(has_aborts)]);
            put_field(&mut bytes, &producers);
        }
        let crc = crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        let path = dir.join(SAVED_STATES_FILE);
        let Err(error) = disk.write_atomically(&path, &bytes) else { return Ok(()) };
        tracing::warn!(
            path = %path.display(), %error, "the next start will check every log"
        );
        let removed = match disk.remove(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => disk.sync_dir(dir),
        };
        removed.map_err(|error| Error::io(FileOperation::Remove, &path, &error))
    }

    fn parse(file: &Bytes) -> Option<Self> {
        let (content, crc) = file.split_last_chunk::<4>()?;
        if crc32c(content) != u32::from_be_bytes(*crc) {
            return None;
        }
        let mut rest = file.slice(..content.len());
        let mut states = BTreeMap::new();
        while !rest.is_empty() {
            let name = take_field(&mut rest)?;
            let identity = take_field(&mut rest)?;
            let extent = Summary::parse(&take_field(&mut rest)?)?.extent;
            let has_aborts = *take_field(&mut rest)?.first()? != 0;
            let producers = take_field(&mut rest)?;
            states.insert(name, (identity, SavedState { extent, has_aborts, producers }));
        }
        Some(Self(states))
    }
}

fn identity_of(id: &LogId) -> String {
    PartitionMetadata { topic_id: id.topic_id, incarnation: id.incarnation }.to_text()
}

fn put_field(bytes: &mut Vec<u8>, field: &[u8]) {
    let length = u32::try_from(field.len()).expect("a field is shorter than 4 GiB");
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(field);
}

fn take_field(rest: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(u32::from_be_bytes(*rest.first_chunk::<4>()?)).ok()?;
    rest.advance(size_of::<u32>());
    (length <= rest.len()).then(|| rest.split_to(length))
}
