//! `--start --dry-run`: what would be created or discarded, topic by topic. Fails where the real
//! command would.

use anyhow::Result;
use client::mirrors::admin::{MirrorAdmin, TopicPreview};
use client::mirrors::bootstrap::start_notes;
use client::mirrors::count::Count;
use client::mirrors::request::{LocalRecordsPolicy, TopicRequest};
use client::mirrors::rewinds;
use client::mirrors::start::{is_blocked, notes, to_be_stopped};
use client::mirrors::unmatched;
use client::text::plural;
use indicatif::DecimalBytes;
use serde_json::{Value, json};
use wording::notes::Mode;
use wording::start::in_the_way;

use super::printout::Printout;

const FOLLOWS_DELETIONS: &str = "Once mirroring starts, whatever the source deletes would be \
    deleted on this cluster too, regardless of this cluster's retention.";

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
        let mirror = request.mirror;
        outcome.notes.push(if request.topics.patterns.is_empty() {
            format!("Mirror {mirror} would not change.")
        } else {
            format!(
                "No matching topics found yet. Mirror {mirror} would save the patterns, and copy \
                 matching topics when they appear at the source."
            )
        });
    }
    let unmatched = Box::pin(unmatched::find(admin, request, &names)).await?;
    outcome.notes.extend(unmatched.iter().map(wording::unmatched::explanation));
    let mut notes = notes(previews.iter().map(|preview| &preview.outcome));
    notes.extend(rewinds::notes(&previews));
    outcome.notes.extend(wording::notes::lines(&notes, Mode::Preview));
    if !existing.is_empty() {
        outcome.notes.push(FOLLOWS_DELETIONS.to_owned());
    }
    let excluded = to_be_stopped(admin, request).await;
    outcome.notes.extend(wording::notes::lines(excluded.as_slice(), Mode::Preview));
    let policy = if discard { LocalRecordsPolicy::Discard } else { LocalRecordsPolicy::Keep };
    if is_blocked(&previews, policy) {
        outcome.output.clear();
        outcome.failures.push("Nothing would be started.".to_owned());
    } else if request.redirect_clients && outcome.failures.is_empty() && !previews.is_empty() {
        let port_notes = start_notes(admin, request, &names, true).await;
        outcome.notes.extend(port_notes.iter().map(wording::bootstrap::note));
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
    let new = Vec::from_iter(previews.iter().filter(|preview| preview.offsets_to_copy.is_some()));
    if let Some(size) = size(&new).filter(|_| new.len() > 1) {
        outcome.output +=
            &format!("Together, for each replica of {} topics: {size}.\n", new.len());
    }
    if new.iter().any(|preview| preview.bytes_to_copy.is_none()) {
        let note = "The source did not report the sizes of some topics. To read the sizes, the \
                    mirror's user needs DESCRIBE on the source cluster.";
        outcome.notes.push(note.to_owned());
    }
}

fn topic_json(preview: &TopicPreview, exists: bool) -> Value {
    let records = if exists { preview.records_to_truncate } else { Count::Exact(0) };
    let (first_ms, last_ms) = preview.timestamps.unzip();
    let rewound = preview.rewinds.as_ref().ok().map(|rewinds| {
        let rewinds = rewinds.iter();
        Vec::from_iter(rewinds.map(|one| json!({"group": one.group_id, "offsets": one.distance})))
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
    line: impl Fn(&TopicPreview) -> Result<String, String>,
) -> Printout {
    let mut sorted: Vec<&TopicPreview> = previews.iter().collect();
    sorted.sort_by(|a, b| a.outcome.topic.cmp(&b.outcome.topic));
    let mut outcome = Printout::default();
    for preview in sorted {
        let line = preview.outcome.failure_line().map_or_else(|| line(preview), Err);
        match line {
            Ok(line) => outcome.output.push_str(&format!("{line}\n")),
            Err(line) => outcome.failures.push(line),
        }
    }
    outcome
}

fn start_line(preview: &TopicPreview, exists: bool, discard: bool) -> Result<String, String> {
    let topic = &preview.outcome.topic;
    match in_the_way(preview) {
        Some(line) if discard => Ok(format!("{line} They would be discarded.")),
        Some(line) => Err(line),
        None if !exists => {
            let size = size(&[preview]).map(|size| format!(": {size}")).unwrap_or_default();
            Ok(format!("Topic {topic} would be created and mirrored{size}."))
        }
        None if preview.records_to_truncate == Count::Unknown => Ok(format!(
            "Topic {topic} already exists on this cluster, and would be mirrored. It is not known \
             yet whether the topic has records that the source lacks. If it does, mirroring it \
             requires --discard-local-records, which deletes those records from this cluster."
        )),
        None => Ok(format!(
            "Topic {topic} already exists on this cluster, and would be mirrored without being \
             truncated."
        )),
    }
}

#[cfg(test)]
mod tests {
    use client::mirrors::admin::TopicOutcome;

    use super::*;

    fn preview(topic: &str, records: i64, failure: Option<&str>) -> TopicPreview {
        TopicPreview {
            outcome: TopicOutcome {
                topic: topic.to_owned(),
                code: 0,
                failure: failure.map(str::to_owned),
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
