//! `--start --dry-run`: what would be created or discarded, topic by topic. Fails where the real
//! command would.

use anyhow::Result;
use client::text::plural;
use indicatif::DecimalBytes;
use operations::admin::{MirrorAdmin, TopicPreview};
use operations::bootstrap::start_notes;
use operations::count::Count;
use operations::notice::Notice;
use operations::request::{LocalRecordsPolicy, TopicRequest};
use operations::rewinds;
use operations::start::{is_blocked, notes, to_be_stopped};
use operations::unmatched;
use serde_json::{Value, json};
use wording::notes::Mode;
use wording::start::losses;

use super::printout::Printout;

/// Previews `--start`, with or without `--discard-local-records`.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    discard: bool,
) -> Result<Printout> {
    let previews = admin.estimate_start(request).await?;
    let names: Vec<&str> = previews.iter().map(|one| one.outcome.topic.as_str()).collect();
    let existing = admin.existing(&names).await?;
    let mut outcome = outcome(&previews, |preview| {
        let exists = existing.contains(&preview.outcome.topic);
        start_line(preview, exists, discard)
    });
    add_total(&previews, &mut outcome);
    let topics = previews
        .iter()
        .map(|preview| topic_json(preview, existing.contains(&preview.outcome.topic)));
    outcome.json = json!({ "topics": topics.collect::<Vec<_>>() });
    if previews.is_empty() {
        let mirror = request.mirror.to_owned();
        outcome.notes.add([if request.topics.patterns.is_empty() {
            Notice::WouldNotChange { mirror }
        } else {
            Notice::WouldSavePatterns { mirror }
        }]);
    }
    let unmatched = Box::pin(unmatched::find(admin, request, &names)).await?;
    outcome.notes.add(unmatched.iter().map(wording::unmatched::explanation));
    let mut notes = notes(previews.iter().map(|preview| &preview.outcome));
    notes.extend(rewinds::notes(&previews));
    outcome.notes.add(wording::notes::notices(&notes, Mode::Preview));
    if !existing.is_empty() {
        outcome.notes.add([Notice::WouldFollowDeletions]);
    }
    let excluded = to_be_stopped(admin, request).await?;
    outcome.notes.add(wording::notes::notices(excluded.as_slice(), Mode::Preview));
    let policy = if discard { LocalRecordsPolicy::Discard } else { LocalRecordsPolicy::Keep };
    if is_blocked(&previews, policy) {
        outcome.output.clear();
        outcome.failures.add([Notice::StartRefused { preview: true }]);
    } else if request.redirect_clients && outcome.failures.is_empty() && !previews.is_empty() {
        let port_notes = start_notes(admin, request, &names, true).await;
        outcome.notes.add(port_notes);
    }
    Ok(outcome)
}

/// What there is to copy of new topics, as far as that is known for all of them.
fn size(previews: &[&TopicPreview]) -> Option<String> {
    let offsets: Option<u64> = previews.iter().map(|preview| preview.offsets_to_copy).sum();
    let bytes: Option<u64> = previews.iter().map(|preview| preview.bytes_to_copy).sum();
    let bytes = bytes.map(|bytes| format!(", about {}", DecimalBytes(bytes)));
    Some(plural(offsets?, "offset") + &bytes.unwrap_or_default())
}

fn add_total(previews: &[TopicPreview], outcome: &mut Printout) {
    let new: Vec<_> =
        previews.iter().filter(|preview| preview.offsets_to_copy.is_some()).collect();
    if let Some(size) = size(&new).filter(|_| new.len() > 1) {
        outcome.output +=
            &format!("Together, for each replica of {} topics: {size}.\n", new.len());
    }
    if new.iter().any(|preview| preview.bytes_to_copy.is_none()) {
        outcome.notes.add([Notice::SizesUnknown]);
    }
}

fn topic_json(preview: &TopicPreview, exists: bool) -> Value {
    let records = if exists { preview.records_to_truncate } else { Count::Exact(0) };
    let (first_ms, last_ms) = preview.timestamps.unzip();
    let rewound = preview.rewinds.as_ref().ok().map(|rewinds| {
        let rewinds = rewinds.iter();
        rewinds
            .map(|one| json!({"group": one.group_id, "offsets": one.distance}))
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
fn outcome(
    previews: &[TopicPreview],
    line: impl Fn(&TopicPreview) -> Result<String, Box<Notice>>,
) -> Printout {
    let mut sorted: Vec<&TopicPreview> = previews.iter().collect();
    sorted.sort_by(|a, b| a.outcome.topic.cmp(&b.outcome.topic));
    let mut outcome = Printout::default();
    for preview in sorted {
        let line = preview.outcome.refusal().map(Box::new).map_or_else(|| line(preview), Err);
        match line {
            Ok(line) => outcome.output.push_str(&format!("{line}\n")),
            Err(failure) => outcome.failures.add([*failure]),
        }
    }
    outcome
}

fn start_line(preview: &TopicPreview, exists: bool, discard: bool) -> Result<String, Box<Notice>> {
    let topic = &preview.outcome.topic;
    match losses(preview) {
        Some(losses) if discard => Ok(format!("{losses} They would be discarded.")),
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
            records_to_truncate: Count::new(records, true),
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
        let keep = outcome(&previews, |one| start_line(one, one.outcome.topic != "a", false));
        assert_eq!(keep.output, "Topic a would be created and mirrored.\n");
        assert_eq!(keep.failures.len(), 2);
        assert!(keep.failures[0].ends_with("that the source does not have."));
        let discard = outcome(&previews[1..], |one| start_line(one, true, true));
        assert!(discard.failures.is_empty());
        assert!(discard.output.contains("They would be discarded."), "{}", discard.output);
    }
}
