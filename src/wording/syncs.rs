//! Describes the status of mirrors' periodic syncs.

use std::collections::{BTreeMap, BTreeSet};

use client::mirrors::rows::PartitionRow;
use client::mirrors::syncs::{MirrorSyncs, SyncRow};
use mirror::describe::NO_GROUPS;

use crate::text::some_of;
use crate::timestamp::utc;

/// A line per mirror: when each sync last succeeded. Most share the time of their neighbours.
pub fn lines(mirrors: &MirrorSyncs) -> Vec<String> {
    let with_syncs = mirrors.iter().filter(|(_, syncs)| !syncs.is_empty());
    let together = |a: &SyncRow, b: &SyncRow| last_success(a) == last_success(b);
    let line = |(mirror, syncs): (&String, &Vec<SyncRow>)| {
        let group = |group: &[SyncRow]| format!("{} {}", names(group), last_success(&group[0]));
        let groups: Vec<String> = syncs.chunk_by(together).map(group).collect();
        format!("Mirror {mirror}, last syncs: {}", groups.join("; "))
    };
    with_syncs.map(line).collect()
}

/// How old the copied offsets of groups are, by topic: consumers read again here what they
/// committed later.
pub fn offset_copies(rows: &[PartitionRow]) -> Vec<String> {
    let mut topics: BTreeMap<i64, BTreeSet<&str>> = BTreeMap::new();
    for row in rows {
        let time = row.offsets_copied_ms;
        let whole_seconds = if time < 0 { time } else { time - time % 1_000 };
        topics.entry(whole_seconds).or_default().insert(&row.topic);
    }
    let lines = topics.into_iter().map(|(time, topics)| {
        let topics = some_of(&Vec::from_iter(topics));
        match time {
            0.. => format!(
                "The offsets of consumer groups in {topics} were last copied at {}.",
                utc(time)
            ),
            _ if time == NO_GROUPS.0 => {
                format!("The last sync found no offsets of consumer groups to copy in {topics}.")
            }
            _ => format!(
                "It is not known when the offsets of consumer groups were last copied for \
                 {topics}. Brokers forget that time when they restart, but they keep the offsets."
            ),
        }
    });
    lines.collect()
}

/// The problems of syncs whose latest run failed. Neighbours with the same error share one.
pub fn problems(syncs: &[SyncRow]) -> Vec<String> {
    let problem = |group: &[SyncRow]| {
        let error = group[0].last_error.as_deref()?;
        Some(format!("sync of {}: {error}", names(group)))
    };
    syncs.chunk_by(|a, b| a.last_error == b.last_error).filter_map(problem).collect()
}

fn names(syncs: &[SyncRow]) -> String {
    syncs.iter().map(|sync| sync.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn last_success(sync: &SyncRow) -> String {
    if sync.last_success_ms < 0 { "?".to_owned() } else { utc(sync.last_success_ms) }
}

#[cfg(test)]
mod tests {
    use client::mirrors::rows::row;

    use super::*;

    #[test]
    fn offset_sync_time_is_shown_per_topic() {
        let copied = PartitionRow { offsets_copied_ms: 1_798_059_845_000, ..row("a", 0, 0) };
        let unread = PartitionRow { offsets_copied_ms: NO_GROUPS.0, ..row("c", 0, 0) };
        assert_eq!(
            offset_copies(&[copied, row("b", 0, 0), unread]),
            [
                "The last sync found no offsets of consumer groups to copy in c.",
                "It is not known when the offsets of consumer groups were last copied for b. \
                 Brokers forget that time when they restart, but they keep the offsets.",
                "The offsets of consumer groups in a were last copied at 2026-12-23T21:04:05Z."
            ]
        );
    }

    #[test]
    fn failing_sync_is_reported_and_every_sync_shows_its_last_success() {
        let sync = |name: &str, last_success_ms, last_error: Option<&str>| SyncRow {
            name: name.to_owned(),
            last_success_ms,
            last_error: last_error.map(str::to_owned),
            errors: 3,
        };
        let syncs = vec![
            sync("topics", 1_798_059_845_000, None),
            sync("settings", 1_798_059_845_300, None),
            sync("groups", -1, Some("no right")),
            sync("acls", -1, Some("no right")),
        ];
        assert_eq!(problems(&syncs), ["sync of groups, acls: no right"]);
        let mirrors = MirrorSyncs::from([("m".to_owned(), syncs), ("n".to_owned(), Vec::new())]);
        assert_eq!(
            lines(&mirrors),
            ["Mirror m, last syncs: topics, settings 2026-12-23T21:04:05Z; groups, acls ?"]
        );
    }
}
