//! What a drain does about the source's deletions that the destination has not taken over. The
//! stop itself applies those of records. The others cannot be undone, so the operator chooses.
//! The copy of a deleted topic may be the last one, and no drain deletes it. Neither does
//! it delete a writable topic, or an ACL or a quota that an operator has set.

use std::collections::BTreeSet;

use mirror::problem::Problem;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{SourceStatus, WaitingDeletion};

use crate::admin::MirrorAdmin;
use crate::note::Note;
use crate::outcome::OperationError;
use crate::partitions::PartitionsByTopic;
use crate::request::{Deletions, TopicRequest};
use crate::rows::PartitionRow;
use crate::selection::{PatternScope, select};

/// How long the source gets for a [`preview`].
const PREVIEW_TIMEOUT_MS: i32 = 10_000;

/// How long it gets for a drain's first look, if it responds but an ordinary check was too short.
const LONG_TIMEOUT_MS: i32 = 30_000;

/// What a drain would ask about. An error leaves that to the drain itself.
pub async fn preview(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Vec<WaitingDeletion> {
    let check = SourceCheck {
        timeout_ms: PREVIEW_TIMEOUT_MS,
        finds_deletions: true,
        ..SourceCheck::default()
    };
    admin.check_source(request, check).await.map(|status| status.deletions).unwrap_or_default()
}

/// Whether no drain can end this difference, so that the operator can only choose to keep it.
pub fn remains(deletion: &WaitingDeletion) -> bool {
    let lists = [&deletion.topics, &deletion.acls, &deletion.missing_acls, &deletion.quotas];
    lists.iter().any(|list| !list.is_empty()) || !deletion.problems.is_empty()
}

/// Whether a drain with this choice refuses what was found.
pub fn is_refused(found: &[WaitingDeletion], choice: Option<Deletions>) -> bool {
    match choice {
        None => !found.is_empty(),
        Some(Deletions::Apply) => found.iter().any(remains),
        Some(Deletions::Keep | Deletions::ApplyAndKeep) => false,
    }
}

/// Follows the deletions through a drain. It looks for them at the beginning, so that the operator
/// is asked before the applications stop, and with each last copy, which also applies them.
pub(super) struct DeletionCheck {
    choice: Option<Deletions>,
    /// What the first complete check has found. A choice to apply covers nothing else.
    first: Option<Vec<WaitingDeletion>>,
    /// Whether the source has responded in the last check that had errors.
    is_source_alive: bool,
}

impl DeletionCheck {
    pub(super) fn new(choice: Option<Deletions>) -> DeletionCheck {
        DeletionCheck { choice, first: None, is_source_alive: false }
    }

    /// What to add to the next check of the source.
    pub(super) fn request(&self, is_last_copy: bool) -> SourceCheck {
        let is_due = is_last_copy || self.first.is_none();
        let applied = self.first.as_deref().filter(|_| is_last_copy).unwrap_or_default();
        SourceCheck {
            timeout_ms: if is_due && self.is_source_alive { LONG_TIMEOUT_MS } else { 0 },
            finds_deletions: is_due && self.choice != Some(Deletions::Keep),
            applied_settings: settings(applied).into_iter().collect(),
            applied_groups: groups(applied).into_iter().cloned().collect(),
            ..SourceCheck::default()
        }
    }

    /// Returns the question, if the operator has yet to choose. What a last copy has not applied
    /// becomes an error of `status`, so that the copy is repeated.
    pub(super) fn on_status(&mut self, status: &mut SourceStatus) -> Option<OperationError> {
        if !status.errors.is_empty() {
            self.is_source_alive = status.heard_ms >= 0;
            return None;
        }
        let mut found = std::mem::take(&mut status.deletions);
        if is_refused(&found, self.choice) {
            return Some(OperationError::DeletionsWait(found));
        }

        found.retain(|deletion| !remains(deletion));
        found.retain(|deletion| !deletion.settings.is_empty() || !deletion.groups.is_empty());
        let Some(first) = &self.first else {
            self.first = Some(found);
            return None;
        };
        if !settings(&found).is_subset(&settings(first))
            || !groups(&found).is_subset(&groups(first))
        {
            return Some(OperationError::DeletionsWait(found));
        }
        if !found.is_empty() {
            let topics: Vec<_> = found.iter().map(|found| found.topic_name.as_str()).collect();
            let text = format!("deletions that are being applied in {}", topics.join(", "));
            status.errors.push(Problem::other(text).encode());
        }
        None
    }

    /// Names what a drain that has succeeded has applied.
    pub(super) fn into_note(self) -> Option<Note> {
        self.first.filter(|first| !first.is_empty()).map(Note::DeletionsApplied)
    }
}

/// The settings in the form of a request.
fn settings(deletions: &[WaitingDeletion]) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for WaitingDeletion { topic_name, settings, .. } in deletions {
        all.extend(settings.iter().map(|setting| format!("{topic_name} {setting}")));
    }
    all
}

fn groups(deletions: &[WaitingDeletion]) -> BTreeSet<&String> {
    deletions.iter().flat_map(|deletion| &deletion.groups).collect()
}

/// Names the selected topics that a drained stop leaves out, because the source has deleted them.
pub(super) fn left_out(request: &TopicRequest<'_>, before: &[PartitionRow]) -> Option<Note> {
    let names = select(request.topics, PatternScope::All, before).ok()?.names;
    let deleted = before.iter().filter(|row| row.is_deleted_copy() && names.contains(&row.topic));
    let topics: BTreeSet<_> = deleted.map(|row| row.topic.clone()).collect();
    (!topics.is_empty()).then(|| Note::DeletedTopicsLeftOut(topics.into_iter().collect()))
}

/// Names the records that a drained stop has deleted before their delay was over.
pub(super) fn removed_records(before: &[PartitionRow], after: &[PartitionRow]) -> Option<Note> {
    let starts: BTreeSet<_> = after.iter().filter_map(start).collect();
    let topics: BTreeSet<_> = after.iter().map(|row| &row.topic).collect();
    let raised = before.iter().filter(|row| {
        row.destination.delayed_deletion.is_some()
            && topics.contains(&row.topic)
            && start(row).is_some_and(|start| !starts.contains(&start))
    });
    let raised: Vec<_> = raised.collect();
    let delayed = raised.iter().filter_map(|row| row.destination.delayed_deletion.as_ref());
    let records = delayed.map(|delayed| delayed.records).sum();
    let partitions: PartitionsByTopic =
        raised.iter().map(|row| (row.topic.as_str(), row.partition)).collect();
    Some(Note::DelayedRecordsDeleted { partitions: partitions.non_empty()?, records })
}

fn start(row: &PartitionRow) -> Option<(&str, i32, i64)> {
    Some((row.topic.as_str(), row.partition, row.destination.start_offset?))
}

/// Names the partitions whose waiting deletion a drained stop has not applied, as when their
/// leader has changed at that moment.
pub(super) fn remaining_records(
    before: &[PartitionRow],
    after: &[PartitionRow],
) -> Option<OperationError> {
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
        assert!(removed_records(&delayed, &raised).is_some());
        assert!(removed_records(&delayed, &plain).is_none());
        assert!(removed_records(&delayed, &[]).is_none());
    }

    fn with_groups(groups: &[&str]) -> SourceStatus {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        let deletion = WaitingDeletion { groups, ..WaitingDeletion::default() };
        SourceStatus { deletions: vec![deletion], ..SourceStatus::default() }
    }

    #[test]
    fn choice_to_apply_does_not_cover_what_no_drain_can_change() {
        let acls = vec!["ALLOW User:alice READ on TOPIC t".to_owned()];
        let deletions = vec![WaitingDeletion { acls, ..WaitingDeletion::default() }];
        assert!(is_refused(&deletions, None) && !is_refused(&deletions, Some(Deletions::Keep)));
        let mut status = SourceStatus { deletions, ..SourceStatus::default() };
        assert!(DeletionCheck::new(Some(Deletions::Apply)).on_status(&mut status).is_some());
    }

    #[test]
    fn choice_to_apply_and_keep_applies_only_what_a_drain_can_change() {
        let mut status = with_groups(&["old"]);
        status.deletions.push(WaitingDeletion {
            settings: vec!["retention.ms=1".to_owned()],
            problems: vec![Problem::SyncSuspended.encode()],
            ..WaitingDeletion::default()
        });
        let mut check = DeletionCheck::new(Some(Deletions::ApplyAndKeep));

        assert!(check.on_status(&mut status).is_none());
        assert_eq!(check.request(true).applied_groups, ["old"]);
        assert!(check.request(true).applied_settings.is_empty());
    }

    #[test]
    fn choice_to_apply_covers_only_what_the_first_complete_check_has_found() {
        let mut check = DeletionCheck::new(Some(Deletions::Apply));
        let errors = vec![Problem::SourceTimedOut.encode()];
        assert!(
            check
                .on_status(&mut SourceStatus { errors, heard_ms: 1, ..SourceStatus::default() })
                .is_none()
        );
        assert!(check.request(false).finds_deletions);
        assert_eq!(check.request(false).timeout_ms, LONG_TIMEOUT_MS);

        assert!(check.on_status(&mut with_groups(&["old"])).is_none());
        assert!(!check.request(false).finds_deletions);
        assert_eq!(check.request(true).applied_groups, ["old"]);

        let mut unfinished = with_groups(&["old"]);
        assert!(check.on_status(&mut unfinished).is_none() && !unfinished.errors.is_empty());
        assert!(check.on_status(&mut with_groups(&["new"])).is_some());
    }
}
