//! An open file of the in-memory file system, with the faults of its disk.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};

use super::{FileBytes, Inode, MemoryDisk, Node, Remains, State, in_memory, length};

/// An open in-memory file.
#[derive(Clone, Debug)]
pub struct MemoryFile {
    pub(super) disk: MemoryDisk,
    pub(super) inode: Inode,
    pub(super) crashes: u64,
}

impl MemoryFile {
    fn state(&self) -> io::Result<parking_lot::MutexGuard<'_, State>> {
        let state = self.disk.state.lock();
        if state.crashes == self.crashes {
            Ok(state)
        } else {
            Err(io::Error::other("the disk crashed since the file was opened"))
        }
    }

    pub(in crate::disk) fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let state = self.state()?;
        let live = &state.file(self.inode)?.live;
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(live.len());
        let count = buffer.len().min(live.len() - from);
        buffer[..count].copy_from_slice(&live[from..from + count]);
        Ok(count)
    }

    pub(in crate::disk) fn write_vectored_at(
        &self,
        position: u64,
        parts: &mut [IoSlice<'_>],
    ) -> io::Result<()> {
        let position = in_memory(position)?;
        let bytes = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        let hook = self.state()?.before_write.take();
        if let Some(hook) = hook {
            hook();
        }
        let mut state = self.state()?;
        state.check_running()?;
        state.writes += 1;
        if state.panic_write_at == Some(state.writes) {
            state.panic_write_at = None;
            // This skips the panic hook, with which tests detect failed assertions.
            std::panic::resume_unwind(Box::new("a write panicked on purpose"));
        }
        let fails = state.fail_write_at == Some(state.writes);
        state.check_space(self.inode, position + bytes.len())?;
        let file = state.file_mut(self.inode)?;
        if fails {
            file.write(position, &bytes[..bytes.len() / 2]);
            state.fail_write_at = None;
            return Err(io::Error::other("a write failed on purpose"));
        }
        file.write(position, &bytes);
        Ok(())
    }

    pub(in crate::disk) fn sync_data(&self) -> io::Result<()> {
        let mut state = self.state()?;
        let fails = state.fail_sync_at == Some(state.syncs + 1);
        match state.begin_sync() {
            Ok(true) => state.file_mut(self.inode)?.sync(),
            Ok(false) => {}
            Err(error) => {
                if fails {
                    state.file_mut(self.inode)?.fail_sync();
                }
                return Err(error);
            }
        }
        Ok(())
    }

    pub(in crate::disk) fn set_len(&self, len: u64) -> io::Result<()> {
        let len = in_memory(len)?;
        let mut state = self.state()?;
        state.check_running()?;
        state.check_space(self.inode, len)?;
        state.file_mut(self.inode)?.set_len(len);
        Ok(())
    }

    /// Includes the names that a crash might bring back.
    pub(in crate::disk) fn links(&self) -> io::Result<u64> {
        let state = self.state()?;
        if !state.file(self.inode)?.was_linked {
            return Ok(1);
        }
        let count = |names: &BTreeMap<String, Inode>| {
            names.values().filter(|inode| **inode == self.inode).count() as u64
        };
        let counts = state.nodes.values().map(|node| match node {
            Node::Dir(names) => count(&names.live).max(count(&names.durable)),
            Node::File(_) => 0,
        });
        Ok(counts.sum())
    }

    pub(in crate::disk) fn size(&self) -> io::Result<u64> {
        self.state()?.file(self.inode).map(|file| length(&file.live))
    }
}

impl FileBytes {
    fn write(&mut self, position: usize, bytes: &[u8]) {
        if self.live.len() < position {
            self.dirty_from = self.dirty_from.min(self.live.len());
            self.live.resize(position, 0);
        }
        let (replacing, appended) = bytes.split_at(bytes.len().min(self.live.len() - position));
        self.live[position..][..replacing.len()].copy_from_slice(replacing);
        self.live.extend_from_slice(appended);
        self.dirty_from = self.dirty_from.min(position);
        self.lost_from = self.lost_from.filter(|lost| *lost < position);
    }

    fn set_len(&mut self, len: usize) {
        self.dirty_from = self.dirty_from.min(len).min(self.live.len());
        self.shortest = self.shortest.min(len);
        self.lost_from = self.lost_from.filter(|lost| *lost < len);
        self.live.resize(len, 0);
    }

    pub(super) fn fail_sync(&mut self) {
        if self.dirty_from < self.live.len() {
            self.lost_from.get_or_insert(self.dirty_from);
        }
        self.dirty_from = self.live.len();
    }

    pub(super) fn sync(&mut self) {
        self.durable.resize(self.dirty_from, 0);
        self.durable.extend_from_slice(&self.live[self.dirty_from..]);
        self.dirty_from = self.live.len();
        self.shortest = self.live.len();
    }

    pub(super) fn crash(&mut self, leave: impl FnOnce(u64) -> Remains) {
        let added = &self.live[self.shortest..];
        let is_changed = self.lost_from.is_none()
            && (self.dirty_from < self.live.len() || self.shortest < self.durable.len());
        let remains = if is_changed { leave(length(added)) } else { Remains::Synced };
        if let Remains::Tail { written, blank } = remains {
            let written = usize::try_from(written).unwrap_or(usize::MAX).min(added.len());
            let blank = usize::try_from(blank).unwrap_or(usize::MAX).min(added.len() - written);
            self.durable.truncate(self.shortest);
            self.durable.extend_from_slice(&added[..written]);
            self.durable.resize(self.durable.len() + blank, 0);
        }
        self.live.clone_from(&self.durable);
        self.lost_from = None;
        self.dirty_from = self.live.len();
        self.shortest = self.live.len();
    }
}
