//! Says which records a start would discard, and why a start is refused.

use client::mirrors::admin::TopicPreview;
use client::mirrors::count::Count;
use client::mirrors::request::LocalRecordsPolicy;
use client::mirrors::start::is_incomparable;
use client::text::plural;

use crate::timestamp::utc;

/// Why nothing may be started, and the remedies; empty if nothing blocks the start.
pub fn obstacles(previews: &[TopicPreview], policy: LocalRecordsPolicy) -> Vec<String> {
    let incomparable = previews.iter().filter(|preview| is_incomparable(preview));
    let incomparable =
        Vec::from_iter(incomparable.filter_map(|preview| preview.outcome.failure_line()));
    let in_the_way: Vec<String> = match policy {
        LocalRecordsPolicy::Keep => previews.iter().filter_map(in_the_way).collect(),
        LocalRecordsPolicy::Discard => Vec::new(),
    };
    if !in_the_way.is_empty() {
        [incomparable, in_the_way, ways_out()].concat()
    } else if !incomparable.is_empty() {
        [incomparable, vec!["Nothing was started.".to_owned()]].concat()
    } else {
        Vec::new()
    }
}

/// The records that a start would discard, if there are any: a sentence for each kind.
pub fn in_the_way(preview: &TopicPreview) -> Option<String> {
    let TopicPreview { outcome, deleted_at_source: deleted, copied_again, .. } = preview;
    let topic = &outcome.topic;
    let deleted = (deleted.minimum() > 0).then(|| {
        format!(
            "Topic {topic} has {} that the source has deleted. On this cluster, those records \
             are still within the topic's retention limits, but mirroring would delete them.",
            plural(deleted, "old record")
        )
    });
    let copied_again = (copied_again.minimum() > 0).then(|| {
        format!(
            "Topic {topic} has {} in compacted logs that must be emptied on this cluster to \
             match the source. The mirror empties those logs automatically, and copies their \
             records again. Until the mirror has caught up, only the source has all the records.",
            plural(copied_again, "record")
        )
    });
    let sentences = [local_records(preview), deleted, copied_again].into_iter().flatten();
    sentences.reduce(|all, next| format!("{all} {next}"))
}

fn local_records(preview: &TopicPreview) -> Option<String> {
    let topic = &preview.outcome.topic;
    let records = preview.records_to_truncate;
    let is_minimum = matches!(records, Count::AtLeast(_));
    let when = match preview.timestamps {
        None => String::new(),
        Some((first, _)) if is_minimum => format!(" from {} on", utc(first)),
        Some((first, last)) if utc(first) == utc(last) => format!(" from {}", utc(first)),
        Some((first, last)) => format!(" from {} to {}", utc(first), utc(last)),
    };
    let what = "that the source does not have";
    (records.minimum() > 0)
        .then(|| format!("Topic {topic} has {}{when} {what}.", plural(records, "record")))
}

fn ways_out() -> Vec<String> {
    [
        "Nothing was started, because that would discard these records. Your choices are:",
        "  heliograph standby failback            copy the new records to the source",
        "  --discard-local-records                start, and discard them",
        "  --discard-local-records --export FILE  first save those that the source lacks",
        "  --stop                                 make a FAILED topic writable again",
    ]
    .map(str::to_owned)
    .to_vec()
}

#[cfg(test)]
mod tests {
    use client::mirrors::admin::NOT_COMPARABLE_NOW;
    use client::mirrors::start::{is_blocked, needs_consent};
    use protocol::error_code::ErrorCode;
    use protocol::messages::preview_mirror_start_response::StartPreview;

    use super::*;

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
        assert!(lines[1].contains("5 records in compacted logs that must be emptied"));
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
        assert!(ways_out().iter().all(|line| line.len() <= 80), "{:?}", ways_out());
    }
}
