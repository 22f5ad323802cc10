//! Makes the files of a log durable. The writer and the background threads both use these.

use std::path::{Path, PathBuf};

use protocol::ids::Offset;

use crate::epochs::LEADER_EPOCH_FILE;
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::segment::{Segment, SegmentFile};

/// The file with the compaction checkpoint. Kafka has one for the whole directory.
pub(crate) const COMPACTION_FILE: &str = "compaction-checkpoint";

pub(crate) fn checkpoint_path(dir: &Path) -> PathBuf {
    dir.join(COMPACTION_FILE)
}

/// Makes a log's compaction checkpoint durable.
pub(crate) fn sync_checkpoint(files: &Files, dir: &Path) -> Result<(), Error> {
    let path = checkpoint_path(dir);
    let synced = files.disk.open(&path).and_then(|file| file.sync_data());
    synced.map_err(|error| Error::io(FileOperation::Sync, &path, &error))?;
    files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))
}

/// Makes a segment's batches, its indexes and the producers at its start durable.
pub(crate) fn sync_segment(files: &Files, segment: &Segment) -> Result<(), Error> {
    match segment.file(files) {
        Ok(file) => {
            file.sync_data()
                .map_err(|error| Error::io(FileOperation::Sync, segment.path(), &error))?;
            sync_indexes(files, segment)?;
            sync_if_there(files, &segment.path().with_extension("snapshot"))?;
            segment.sync_aborted(files)
        }
        // The segment was removed meanwhile: there is nothing to sync.
        Err(Error::Io { kind: std::io::ErrorKind::NotFound, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Makes a segment's offset index, time index and summary durable. The next start trusts those of
/// sealed segments: with zeros at its end, a time index would make fresh records look old enough
/// to be deleted.
pub(crate) fn sync_indexes(files: &Files, segment: &Segment) -> Result<(), Error> {
    for extension in ["index", "timeindex", "summary"] {
        sync_if_there(files, &segment.path().with_extension(extension))?;
    }
    Ok(())
}

/// Makes the epochs, the compaction checkpoint, the snapshot of the producers at `base`, the
/// entries of a log's directory and the directory's own name durable. Earlier records may be
/// deleted: then only the snapshot knows their producers.
pub(crate) fn sync_names(files: &Files, dir: &Path, base: Offset) -> Result<(), Error> {
    sync_epochs(files, dir)?;
    sync_if_there(files, &checkpoint_path(dir))?;
    sync_if_there(files, &SegmentFile::ProducerSnapshot.path(dir, base))?;
    for dir in [Some(dir), dir.parent()].into_iter().flatten() {
        files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))?;
    }
    Ok(())
}

pub(crate) fn sync_epochs(files: &Files, dir: &Path) -> Result<(), Error> {
    sync_if_there(files, &dir.join(LEADER_EPOCH_FILE))
}

pub(crate) fn sync_if_there(files: &Files, path: &Path) -> Result<(), Error> {
    match files.disk.open(path).and_then(|file| file.sync_data()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::io(FileOperation::Sync, path, &error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
