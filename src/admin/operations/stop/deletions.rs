//! What a drain does about the source's deletions that the destination has not taken over. The
//! stop itself applies those of records. The others cannot be undone, so the operator chooses.

use std::collections::BTreeSet;

use client::Result;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{SourceStatus, WaitingDeletion};

use crate::admin::MirrorAdmin;
use crate::outcome::OperationError;
use crate::partitions::PartitionsByTopic;
use crate::request::Deletions;
use crate::rows::PartitionRow;

/// Follows the deletions through a drain. It looks for them at the beginning, so that the operator
/// is asked before the applications stop, and with each last copy, which also applies them.
pub(super) struct DeletionCheck {
    choice: Option<Deletions>,
    has_looked: bool,
    has_found: bool,
}

impl DeletionCheck {
    pub(super) fn new(choice: Option<Deletions>) -> DeletionCheck {
        DeletionCheck { choice, has_looked: false, has_found: false }
    }

    /// What to add to the next check of the source.
    pub(super) fn request(&self, is_last_copy: bool) -> SourceCheck {
        let is_due = is_last_copy || !self.has_looked;
        SourceCheck {
            finds_deletions: is_due && self.choice != Some(Deletions::Keep),
            applies_deletions: is_last_copy && self.has_found,
            ..SourceCheck::default()
        }
    }

    /// Returns the question, if the operator has yet to choose. What a last copy has not applied
    /// becomes an error of `status`, so that the copy is repeated.
    pub(super) async fn on_status(
        &mut self,
        admin: &MirrorAdmin,
        status: &mut SourceStatus,
        is_last_copy: bool,
    ) -> Result<Option<OperationError>> {
        self.has_looked = true;
        let deletions = std::mem::take(&mut status.deletions);
        if deletions.is_empty() {
            return Ok(None);
        }
        if self.choice.is_none() {
            return Ok(Some(OperationError::DeletionsWait(deletions)));
        }

        self.has_found = true;
        if is_last_copy {
            delete_copies(admin, &deletions).await?;
            let topics: Vec<_> = deletions.iter().map(|found| found.topic_name.as_str()).collect();
            let text = format!("deletions that are being applied in {}", topics.join(", "));
            status.errors.push(Problem::other(text).encode());
        }
        Ok(None)
    }
}

/// Deletes the copies of deleted topics, with the operator's own permissions. Fails only if
/// another attempt would not help.
async fn delete_copies(admin: &MirrorAdmin, deletions: &[WaitingDeletion]) -> Result<()> {
    let ids = deletions.iter().map(|deletion| TopicId(deletion.deleted_id));
    let ids: Vec<_> = ids.filter(|id| !id.is_zero()).collect();
    if ids.is_empty() {
        return Ok(());
    }

    let results =
        admin.admin.delete_topics_by_id(&ids).await.unwrap_or_else(|error| vec![Err(error)]);
    let is_final = |code: ErrorCode| !code.is_retriable() && code != ErrorCode::UnknownTopicId;
    let mut errors = results.into_iter().filter_map(Result::err);
    errors.find(|error| error.code().is_some_and(is_final)).map_or(Ok(()), Err)
}

/// Names the partitions whose waiting deletion a drained stop has not applied, as when their
/// leader has changed at that moment.
pub(super) fn remaining_records(
    before: &[PartitionRow],
    after: &[PartitionRow],
) -> Option<OperationError> {
    fn start(row: &PartitionRow) -> Option<(&str, i32, i64)> {
        Some((row.topic.as_str(), row.partition, row.destination.start_offset?))
    }

    let delayed = before.iter().filter(|row| row.destination.delayed_deletion.is_some());
    let delayed: BTreeSet<_> = delayed.filter_map(start).collect();
    let unmoved = after.iter().filter_map(start).filter(|start| delayed.contains(start));
    let unmoved: Vec<_> = unmoved.map(|(topic, partition, _)| (topic, partition)).collect();
    (!unmoved.is_empty()).then(|| {
        OperationError::DeletedRecordsRemain(unmoved.into_iter().collect::<PartitionsByTopic>())
    })
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirror_details_response::DelayedDeletion;

    use super::*;
    use crate::rows::row;

    #[test]
    fn waiting_deletion_remains_only_if_the_log_start_has_not_risen() {
        let plain = [row("t", 0, 0)];
        let delayed = plain.clone().map(|row| {
            row.with(|row| row.destination.delayed_deletion = Some(DelayedDeletion::default()))
        });
        let raised =
            plain.clone().map(|row| row.with(|row| row.destination.start_offset = Some(2)));

        assert!(remaining_records(&delayed, &plain).is_some());
        assert!(remaining_records(&delayed, &raised).is_none());
        assert!(remaining_records(&plain, &plain).is_none());
    }
}
