//! Shows the engine the facts that only the leader of a mirror partition needs.

use bytes::Bytes;
use mirror::producer_order::LoggedSequences;
use mirror::truncation::LogFacts;
use protocol::batch::{self, BatchHeader};
use raft::Site;
use replica::{MirrorLookup, SourceFetch};
use storage::epochs::EpochStart;

use super::{MirrorRunner, own_log};
use crate::partition::callers::ActorHandles;
use crate::partition::facts::Surroundings;

impl MirrorLookup<ActorHandles> for Surroundings<'_> {
    fn log_facts(&self) -> LogFacts {
        own_log::facts(self.view)
    }

    fn logged_sequences(&self, batch: &BatchHeader) -> LoggedSequences {
        let state = self.view.sequence_state(batch);
        LoggedSequences {
            is_known: state.is_known,
            next: state.next,
            duplicate_at: state.duplicate.map(|duplicate| duplicate.first_offset()),
        }
    }

    fn is_outdated_by_source(&self, fetch: &SourceFetch<ActorHandles>) -> bool {
        let compacted = [fetch.fetcher.source.compacted()];
        !self.view.compaction_above(self.view.log_end()).is_empty()
            && self.view.is_outdated_by(&epochs_of(&fetch.batches), &compacted)
    }

    fn follows_truncation(&self) -> bool {
        self.mirror.is_some_and(MirrorRunner::follows_truncation)
    }

    fn is_replacement(&self) -> bool {
        self.mirror.is_some_and(|runner| runner.source.staging_id.is_some())
    }

    fn deletion_delay_ms(&self) -> i64 {
        self.mirror.map_or(0, MirrorRunner::deletion_delay_ms)
    }

    fn lacks_space(&self) -> bool {
        self.host.image().lacks_space(self.shared.id())
    }

    fn may_commit_transactions(&self) -> bool {
        let Some(runner) = self.mirror else { return false };
        let image = self.host.image();
        // A transaction may have begun before `mirror.transactional.ids` was removed.
        let may_have_some = image.topics.by_name(raft::TRANSACTION_STATE).is_some()
            && !self.view.open_transactions().is_empty();
        image.mirror_policy(&runner.mirror).transactions == Site::Source || may_have_some
    }

    fn is_reset_deferred(&self) -> bool {
        self.log.stop_at_end(self.view).is_some()
    }

    fn holds_writes(&self) -> bool {
        // Check the drain lease before the node's newest image, because the lease ends as soon as
        // the image contains the stop. In the other order, both checks could miss.
        let topic = self.shared.topic_id;
        self.host.drains.holds_writes(topic)
            || self.host.image().policy(topic).writes == Site::Here
    }
}

/// The epochs of these batches.
fn epochs_of(batches: &Bytes) -> Vec<EpochStart> {
    batch::whole_headers(batches)
        .map(|header| EpochStart { epoch: header.leader_epoch, start: header.base_offset })
        .collect()
}
