//! A temporary file on a log's disk, for work that does not fit into memory. It has no name, so it
//! vanishes with its owner or its process, and it is never what fills the disk.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

use crate::disk::{DiskFile, ReadMode};
use crate::disk_space::WritePriority;
use crate::read_view::ReadView;

/// The file's name, for the moment in which it has one.
const NAME: &str = "scratch.tmp";

/// Such a file. All its methods may block.
pub struct ScratchFile {
    view: Arc<ReadView>,
    file: DiskFile,
    position: u64,
}

impl ScratchFile {
    /// Creates an empty one beside a log.
    ///
    /// # Errors
    /// The log's directory does not take it.
    pub fn create(view: &Arc<ReadView>) -> io::Result<ScratchFile> {
        let segments = view.segments();
        let path = segments.first().ok_or(io::ErrorKind::NotFound)?.path().with_file_name(NAME);

        let file = view.files().disk.create(&path)?;
        view.files().disk.remove(&path)?;
        Ok(ScratchFile { view: Arc::clone(view), file, position: 0 })
    }
}

impl Write for ScratchFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = bytes.len() as u64;
        let claim = self.view.files().space.claim(WritePriority::Staging, size);
        let _claim = claim.map_err(|_| io::ErrorKind::StorageFull)?;

        self.file.write_at(self.position, bytes)?;
        self.position += size;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for ScratchFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.file.read_at(self.position, buffer, ReadMode::MayBlock)?;
        self.position += size as u64;
        Ok(size)
    }
}

impl Seek for ScratchFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.file.size()?.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
