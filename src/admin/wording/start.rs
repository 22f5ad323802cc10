//! Says which records a start would discard, and why a start is refused.

use std::collections::BTreeSet;

use mirror::problem::{Clusters, List};
use operations::admin::TopicPreview;
use operations::notice::Notice;
use operations::request::LocalRecordsPolicy;
use operations::start::is_incomparable;

use crate::line::printed;
use crate::timestamp::utc;

/// Why nothing may be started, and the remedies; empty if nothing blocks the start.
pub fn obstacles(previews: &[TopicPreview], policy: LocalRecordsPolicy) -> Vec<String> {
    printed(&refusal(previews, policy), Clusters::MIRROR)
}

/// The [`obstacles`] with their codes.
pub(crate) fn refusal(previews: &[TopicPreview], policy: LocalRecordsPolicy) -> Vec<Notice> {
    let incomparable = previews.iter().filter(|preview| is_incomparable(preview));
    let incomparable: Vec<_> =
        incomparable.filter_map(|preview| preview.outcome.refusal()).collect();
    let losses = match policy {
        LocalRecordsPolicy::Keep => {
            previews.iter().filter_map(losses).chain(lost_progress(previews)).collect()
        }
        LocalRecordsPolicy::Discard => Vec::new(),
    };
    if !losses.is_empty() {
        [incomparable, losses, vec![Notice::StartNeedsConsent]].concat()
    } else if !incomparable.is_empty() {
        [incomparable, vec![Notice::StartRefused { preview: false }]].concat()
    } else {
        Vec::new()
    }
}

/// The groups whose offsets a start would replace, or why they are not known.
pub fn lost_progress(previews: &[TopicPreview]) -> Vec<Notice> {
    let mut notices = Vec::new();
    let mut causes = BTreeSet::new();
    for preview in previews {
        match &preview.rewinds {
            Ok(rewinds) => {
                let losing = rewinds.iter().filter(|rewind| rewind.loses_progress);
                let names = losing.map(|rewind| rewind.group_id.as_deref().unwrap_or("<hidden>"));
                let groups = List::abbreviated(names.map(str::to_owned)).non_empty();
                let topic = preview.outcome.topic.clone();
                notices.extend(groups.map(|groups| Notice::HasGroupProgress { topic, groups }));
            }
            Err(cause) => {
                causes.insert(cause.clone());
            }
        }
    }

    let causes = List::abbreviated(causes).non_empty();
    notices.extend(causes.map(|causes| Notice::RewindsUnknown { causes, preview: true }));
    notices
}

/// The records of each kind that a start would discard, if there are any.
pub fn losses(preview: &TopicPreview) -> Option<Notice> {
    let topic = || preview.outcome.topic.clone();
    let mut removals: Vec<_> = local_records(preview).into_iter().collect();
    let (records, minimum) = preview.deleted_at_source.bound();
    if records > 0 {
        removals.push(Notice::HasDeletedRecords { topic: topic(), records, minimum });
    }
    let (records, minimum) = preview.copied_again.bound();
    if records > 0 {
        removals.push(Notice::HasOutdatedRecords { topic: topic(), records, minimum });
    }
    let removals = List::complete(removals).non_empty()?;
    Some(Notice::TopicLosesRecords { topic: topic(), removals })
}

fn local_records(preview: &TopicPreview) -> Option<Notice> {
    let (records, minimum) = preview.records_to_truncate.bound();
    if records <= 0 {
        return None;
    }
    let (first, last) = preview.timestamps.map(|(first, last)| (utc(first), utc(last))).unzip();
    let last = last.filter(|last| !minimum && Some(last) != first.as_ref());
    let onwards = minimum && first.is_some();
    let topic = preview.outcome.topic.clone();
    Some(Notice::HasLocalRecords { topic, records, minimum, first, last, onwards })
}

/// The commands and options that deal with records which block a start.
pub(crate) fn ways_out(Clusters { source, .. }: Clusters) -> [String; 4] {
    [
        format!("  --discard-local-records --export FILE  start, and save those {source} lacks"),
        "  --discard-local-records                start, and discard them".to_owned(),
        format!("  heliograph standby failback            copy new records, if any, to {source}"),
        "  --stop                                 make a FAILED topic writable again".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use mirror::problem::Problem;
    use operations::admin::NOT_COMPARABLE_NOW;
    use operations::count::Count;
    use operations::start::{is_blocked, needs_consent};
    use protocol::error_code::ErrorCode;
    use protocol::messages::preview_mirror_start_response::{GroupRewind, StartPreview};

    use super::*;

    fn in_the_way(preview: &TopicPreview) -> Option<String> {
        losses(preview).as_ref().map(Notice::to_string)
    }

    fn preview(records_to_truncate: i64, timestamps: (i64, i64)) -> TopicPreview {
        let name = "orders".to_owned();
        let (first_timestamp, last_timestamp) = timestamps;
        TopicPreview::from(StartPreview {
            name,
            records_to_truncate,
            first_timestamp,
            last_timestamp,
            ..Default::default()
        })
    }

    #[test]
    fn only_local_data_records_block_a_start() {
        let from = 1_798_059_845_000;
        let to = 1_798_059_900_000;
        assert_eq!(
            in_the_way(&preview(3, (from, to))).unwrap(),
            "Topic orders has 3 records from 2026-12-23T21:04:05Z to 2026-12-23T21:05:00Z that \
             the source does not have."
        );
        let many =
            TopicPreview { records_to_truncate: Count::AtLeast(3), ..preview(3, (from, to)) };
        let expected = "Topic orders has at least 3 records from 2026-12-23T21:04:05Z on that";
        assert!(in_the_way(&many).unwrap().starts_with(expected));
        assert!(needs_consent(&many));
        assert!(!needs_consent(&preview(0, (-1, -1))) && !needs_consent(&preview(-1, (-1, -1))));
        let unknown = in_the_way(&preview(3, (-1, -1))).unwrap();
        assert_eq!(unknown, "Topic orders has 3 records that the source does not have.");
        assert_eq!(in_the_way(&preview(0, (-1, -1))), None, "a stop's own records do not count");
        assert_eq!(in_the_way(&preview(-1, (-1, -1))), None, "the start itself fails");
    }

    #[test]
    fn records_deleted_at_the_source_or_copied_again_block_a_start() {
        let deleted =
            TopicPreview { deleted_at_source: Count::AtLeast(9), ..preview(0, (-1, -1)) };
        let emptied = TopicPreview { copied_again: Count::Exact(5), ..preview(0, (-1, -1)) };
        assert!(needs_consent(&deleted) && needs_consent(&emptied));
        let lines = obstacles(&[deleted, emptied], LocalRecordsPolicy::Keep);
        assert!(lines[0].contains("at least 9 old records that the source has deleted"));
        assert!(lines[1].contains("5 records in compacted logs that must be copied again"));
    }

    #[test]
    fn replaced_or_unknown_progress_of_groups_needs_consent() {
        let with = |rewinds| [TopicPreview { rewinds, ..preview(0, (-1, -1)) }];
        let rewind = |loses_progress| {
            vec![GroupRewind { group_id: Some("billing".to_owned()), distance: 1, loses_progress }]
        };
        assert!(!is_blocked(&with(Ok(rewind(false))), LocalRecordsPolicy::Keep));

        for (rewinds, named) in
            [(Ok(rewind(true)), "billing"), (Err(Problem::other("why")), "why")]
        {
            let previews = with(rewinds);
            assert!(is_blocked(&previews, LocalRecordsPolicy::Keep));
            assert!(!is_blocked(&previews, LocalRecordsPolicy::Discard));
            assert!(obstacles(&previews, LocalRecordsPolicy::Keep)[0].contains(named));
        }
    }

    #[test]
    fn one_incomparable_log_blocks_all_topics_under_either_policy() {
        for code in [ErrorCode::InvalidRequest, NOT_COMPARABLE_NOW] {
            let refused = StartPreview { error_code: code.code(), ..Default::default() };
            let previews = [preview(0, (-1, -1)), refused.into()];
            for policy in [LocalRecordsPolicy::Keep, LocalRecordsPolicy::Discard] {
                assert!(is_blocked(&previews, policy));
                assert_eq!(obstacles(&previews, policy).last().unwrap(), "Nothing was started.");
            }
        }
    }

    #[test]
    fn suggested_remedies_fit_80_columns() {
        let lines = ways_out(Clusters::MIRROR);
        assert!(lines.iter().all(|line| line.len() <= 80), "{lines:?}");
    }
}
