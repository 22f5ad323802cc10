//! The compaction threads of a directory, which its writers share: the limits on compactions,
//! their memory and their rate apply to all logs together. A writer claims a thread before it
//! plans a compaction, so that none starts long after its settings and its time were read.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Weak;

use crate::background::JobOutcome;
use crate::command::{CommandQueue, WriterCommand};

/// Which threads are busy, and which writers wait for one.
#[derive(Default)]
pub(super) struct Cleaners {
    busy: BTreeSet<usize>,
    /// Writers by their index, in the order of their turns.
    waiting: VecDeque<(usize, Weak<CommandQueue>)>,
}

impl Cleaners {
    /// Claims one of `threads`. If there is none, or another writer is first, `queue` gets
    /// [`JobOutcome::CleanerFree`] at this writer's turn. It must then claim or withdraw.
    pub(super) fn claim(
        &mut self,
        writer: usize,
        queue: Weak<CommandQueue>,
        threads: usize,
    ) -> Option<usize> {
        let is_next = self.waiting.front().is_none_or(|(first, _)| *first == writer);
        let free = (0..threads).find(|thread| is_next && !self.busy.contains(thread));
        if let Some(thread) = free {
            self.busy.insert(thread);
            self.withdraw(writer);
        } else if self.waiting.iter().all(|(other, _)| *other != writer) {
            self.waiting.push_back((writer, queue));
        }
        free
    }

    /// Ends a writer's wait, if it waits.
    pub(super) fn withdraw(&mut self, writer: usize) {
        let was_next = self.waiting.front().is_some_and(|(first, _)| *first == writer);
        self.waiting.retain(|(other, _)| *other != writer);
        if was_next {
            self.notify_next();
        }
    }

    /// Frees a claimed thread.
    pub(super) fn release(&mut self, thread: usize) {
        self.busy.remove(&thread);
        self.notify_next();
    }

    fn notify_next(&self) {
        if let Some(queue) = self.waiting.front().and_then(|(_, queue)| queue.upgrade()) {
            // If the queue is closed, so is the directory.
            drop(queue.push(WriterCommand::Done(JobOutcome::CleanerFree)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn writers_get_a_busy_thread_in_turn() {
        let mut cleaners = Cleaners::default();
        let queues = [(); 3].map(|()| Arc::<CommandQueue>::default());
        let claim = |cleaners: &mut Cleaners, writer: usize| {
            cleaners.claim(writer, Arc::downgrade(&queues[writer]), 1)
        };
        let notified = || queues.each_ref().map(|queue| queue.take_ready().commands.len());
        assert_eq!([0, 1, 2].map(|writer| claim(&mut cleaners, writer)), [Some(0), None, None]);
        cleaners.release(0);
        assert_eq!(notified(), [0, 1, 0]);
        assert_eq!(claim(&mut cleaners, 0), None, "it has just had its turn");
        cleaners.withdraw(1);
        assert_eq!(notified(), [0, 0, 1]);
        assert_eq!(claim(&mut cleaners, 2), Some(0));
    }
}
