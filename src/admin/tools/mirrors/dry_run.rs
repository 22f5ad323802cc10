//! `--start --dry-run`: what would be created or discarded, topic by topic. Fails where the real
//! command would.

use anyhow::Result;
use client::text::plural;
use indicatif::DecimalBytes;
use operations::admin::{MirrorAdmin, TopicPreview};
use operations::bootstrap::start_notes;
use operations::count::Count;
use operations::note::Mode;
use operations::notice::Notice;
use operations::request::{LocalRecordsPolicy, TopicRequest};
use operations::rewinds;
use operations::start::{is_blocked, notes};
use operations::{unmatched, unstarted};
use serde_json::{Value, json};
use wording::start::{losses, lost_progress};

use super::printout::Printout;

/// Previews `--start`, with or without `--discard-local-records`.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Printout> {
    let previews = admin.estimate_start(request).await?;
    let names: Vec<&str> = previews.iter().map(|preview| preview.outcome.topic.as_str()).collect();
    let existing = admin.existing(&names).await?;
    let mut printout = topic_lines(&previews, |preview| {
        let exists = existing.contains(&preview.outcome.topic);
        start_line(preview, exists, policy)
    });
    add_total(&previews, &mut printout);
    let topics = previews
        .iter()
        .map(|preview| topic_json(preview, existing.contains(&preview.outcome.topic)));
    printout.json = json!({ "topics": topics.collect::<Vec<_>>() });
    if previews.is_empty() {
        let mirror = request.mirror.to_owned();
        printout.notes.add([if request.topics.patterns.is_empty() {
            Notice::WouldNotChange { mirror }
        } else {
            Notice::WouldSavePatterns { mirror }
        }]);
    }
    let unmatched = Box::pin(unmatched::find(admin, request, &names)).await?;
    printout.notes.add(unmatched.iter().map(wording::unmatched::explanation));
    let mut notes = notes(previews.iter().map(|preview| &preview.outcome));
    notes.extend(rewinds::notes(&previews));
    printout.notes.add(wording::notes::notices(&notes, Mode::Preview));
    if !existing.is_empty() {
        printout.notes.add([Notice::WouldFollowDeletions]);
        printout.notes.add(Box::pin(unstarted::notice(admin, request, &names)).await);
    }
    if is_blocked(&previews, policy) {
        printout.output.clear();
        if policy == LocalRecordsPolicy::Keep {
            printout.failures.add(lost_progress(&previews));
        }
        printout.failures.add([Notice::StartRefused { preview: true }]);
    } else if request.redirect_clients && printout.failures.is_empty() && !previews.is_empty() {
        let port_notes = start_notes(admin, request, &names, Mode::Preview).await;
        printout.notes.add(port_notes);
    }
    Ok(printout)
}

/// The offsets and bytes to copy for these new topics. Each total needs the figures of all.
fn size(previews: &[&TopicPreview]) -> Option<String> {
    let offsets: Option<u64> = previews.iter().map(|preview| preview.offsets_to_copy).sum();
    let bytes: Option<u64> = previews.iter().map(|preview| preview.bytes_to_copy).sum();
    let bytes = bytes.map(|bytes| format!(", about {}", DecimalBytes(bytes)));
    Some(plural(offsets?, "offset") + &bytes.unwrap_or_default())
}

fn add_total(previews: &[TopicPreview], printout: &mut Printout) {
    let new: Vec<_> =
        previews.iter().filter(|preview| preview.offsets_to_copy.is_some()).collect();
    if let Some(size) = size(&new).filter(|_| new.len() > 1) {
        printout.output +=
            &format!("Together, for each replica of {} topics: {size}.\n", new.len());
    }
    if new.iter().any(|preview| preview.bytes_to_copy.is_none()) {
        printout.notes.add([Notice::SizesUnknown]);
    }
}

fn topic_json(preview: &TopicPreview, exists: bool) -> Value {
    let records = if exists { preview.records_to_truncate } else { Count::Exact(0) };
    let (first_ms, last_ms) = preview.timestamps.unzip();
    let rewound = preview.rewinds.as_ref().ok().map(|rewinds| {
        let rewinds = rewinds.iter();
        rewinds
            .map(|rewind| json!({"group": rewind.group_id, "offsets": rewind.distance}))
            .collect::<Vec<_>>()
    });
    json!({
        "topic": preview.outcome.topic,
        "exists": exists,
        "localRecords": records.json(),
        "recordsDeletedAtSource": preview.deleted_at_source.json(),
        "recordsCopiedAgain": preview.copied_again.json(),
        "firstTimestampMs": first_ms,
        "lastTimestampMs": last_ms.filter(|_| matches!(records, Count::Exact(_))),
        "truncationOffsets": preview.truncations,
        "rewoundGroups": rewound,
        "offsetsToCopy": preview.offsets_to_copy,
        "bytesToCopy": preview.bytes_to_copy,
        "error": preview.outcome.failure,
    })
}

/// Sorts the lines of all topics into output and failures.
fn topic_lines(
    previews: &[TopicPreview],
    line: impl Fn(&TopicPreview) -> Result<String, Box<Notice>>,
) -> Printout {
    let mut sorted: Vec<&TopicPreview> = previews.iter().collect();
    sorted.sort_by(|a, b| a.outcome.topic.cmp(&b.outcome.topic));
    let mut printout = Printout::default();
    for preview in sorted {
        let line = preview.outcome.refusal().map(Box::new).map_or_else(|| line(preview), Err);
        match line {
            Ok(line) => printout.output.push_str(&format!("{line}\n")),
            Err(failure) => printout.failures.add([*failure]),
        }
    }
    printout
}

fn start_line(
    preview: &TopicPreview,
    exists: bool,
    policy: LocalRecordsPolicy,
) -> Result<String, Box<Notice>> {
    let topic = &preview.outcome.topic;
    match losses(preview) {
        Some(losses) if policy == LocalRecordsPolicy::Discard => {
            Ok(format!("{losses} They would be discarded."))
        }
        Some(losses) => Err(losses.into()),
        None if !exists => {
            let size = size(&[preview]).map(|size| format!(": {size}")).unwrap_or_default();
            Ok(format!("Topic {topic} would be created and mirrored{size}."))
        }
        None if preview.records_to_truncate == Count::Unknown => Ok(format!(
            "Topic {topic} already exists on the destination, and would be mirrored. It is not \
             known yet whether the topic has records that the source lacks. If it does, mirroring \
             it requires --discard-local-records, which deletes those records from the \
             destination."
        )),
        None => Ok(format!(
            "Topic {topic} already exists on the destination, and would be mirrored without being \
             truncated."
        )),
    }
}

#[cfg(test)]
mod tests {
    use mirror::problem::Problem;
    use operations::admin::TopicOutcome;

    use super::*;

    fn preview(topic: &str, records: i64, failure: Option<&str>) -> TopicPreview {
        TopicPreview {
            outcome: TopicOutcome {
                topic: topic.to_owned(),
                code: 0,
                failure: failure.map(Problem::other),
                ..TopicOutcome::default()
            },
            records_to_truncate: if records < 0 { Count::Unknown } else { Count::Exact(records) },
            timestamps: None,
            truncations: [].into(),
            deleted_at_source: Count::Exact(0),
            deletions: [].into(),
            copied_again: Count::Exact(0),
            rewinds: Ok(Vec::new()),
            offsets_to_copy: None,
            bytes_to_copy: None,
        }
    }

    #[test]
    fn dry_run_fails_where_the_real_start_would() {
        let previews = [preview("c", 0, Some("no")), preview("b", 2, None), preview("a", 0, None)];
        let keep = topic_lines(&previews, |preview| {
            let exists = preview.outcome.topic != "a";
            start_line(preview, exists, LocalRecordsPolicy::Keep)
        });
        assert_eq!(keep.output, "Topic a would be created and mirrored.\n");
        assert_eq!(keep.failures.len(), 2);
        assert!(keep.failures[0].ends_with("that the source does not have."));
        let discard = topic_lines(&previews[1..], |preview| {
            let exists = true;
            start_line(preview, exists, LocalRecordsPolicy::Discard)
        });
        assert!(discard.failures.is_empty());
        assert!(discard.output.contains("They would be discarded."), "{}", discard.output);
    }
}
