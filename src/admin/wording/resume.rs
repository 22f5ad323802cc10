//! Says where readers resume after a stop: consumer groups, and applications that store their own
//! offsets.

use mirror::problem::List;
use operations::notice::Notice;
use operations::rows::PartitionRow;
use operations::stop::groups::Group;
use operations::stop::report::StopSummary;

use crate::importance::Verbosity;
use crate::timestamp::utc;

/// How many groups a report names, unless it is verbose.
const GROUPS_MAX: usize = 5;

/// Where applications with their own offsets resume, in each partition of a stop that may lack
/// records.
pub fn rewinds(report: &StopSummary) -> Option<Notice> {
    let losses = report.losses.iter();
    offsets_reused(losses.map(|loss| (&loss.topic, loss.partition, loss.rewind_offset())))
}

/// Like [`rewinds`], from the description of partitions that were stopped earlier.
pub(crate) fn earlier_rewinds(rows: &[PartitionRow]) -> Option<Notice> {
    // A failback says itself where such applications resume.
    let rows = rows.iter().filter(|row| row.backfill.is_none());
    offsets_reused(rows.map(|row| (&row.topic, row.partition, row.rewind_offset())))
}

/// The list is never abbreviated: an application that misses one partition skips records.
fn offsets_reused<'a>(
    partitions: impl Iterator<Item = (&'a String, i32, Option<i64>)>,
) -> Option<Notice> {
    let rewinds = partitions.filter_map(|(topic, partition, offset)| {
        Some(Notice::PartitionRewind { topic: topic.clone(), partition, offset: offset? })
    });
    Some(Notice::OffsetsReused { rewinds: List::complete(rewinds).non_empty()? })
}

/// A sentence for each group, beginning with those that have the most to read.
pub fn groups(report: &StopSummary, verbosity: Verbosity) -> Vec<Notice> {
    let limit = if verbosity == Verbosity::Verbose { usize::MAX } else { GROUPS_MAX };
    let all = &report.groups.all;
    let mut notices: Vec<Notice> =
        all.iter().take(limit).map(|group| group_resumes(group, limit)).collect();

    if all.len() > limit {
        notices.push(Notice::MoreGroups { count: all.len() - limit });
    }
    if report.groups.is_partial {
        notices.push(Notice::GroupsUnread);
    }
    notices
}

fn group_resumes(group: &Group, partitions_max: usize) -> Notice {
    let positions = group.partitions.iter().map(|position| Notice::GroupPosition {
        topic: position.topic.clone(),
        partition: position.partition,
        offset: position.resume_offset,
    });
    let commit = group.last_commit().map_or(Notice::CommitTimeUnknown, |commit| {
        let time = utc(commit.stored_ms);
        Notice::CommitStored { age: age(commit.age_ms), time, copied: commit.is_copied }
    });
    Notice::GroupResumes {
        group: group.name.clone(),
        positions: List::first(partitions_max, positions),
        behind: group.offsets_behind,
        commit: commit.into(),
    }
}

/// Rounded down, because the age of a copied commit is a lower bound.
fn age(ms: i64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use mirror::MirroringState;
    use mirror::problem::Clusters;
    use operations::description::Description;
    use operations::rows::row;
    use operations::stop::groups::{CommitTime, GroupCommits, Position};
    use operations::stop::removals::Removals;
    use operations::stop::source::StopObservation;

    use super::*;
    use crate::line::printed;

    fn stopped(partition: i32) -> PartitionRow {
        row("a", partition, 0).with(|row| {
            row.state = MirroringState::Stopped.into();
            row.stop.last_mirrored_offset = Some(99);
        })
    }

    fn summary(rows: Vec<PartitionRow>) -> StopSummary {
        let description = Description { rows, ..Description::default() };
        StopSummary::new(description, StopObservation::default(), Removals::default())
    }

    #[test]
    fn every_partition_gets_a_rewind_unless_a_drain_has_copied_everything() {
        let mut rows: Vec<PartitionRow> = (0..40).map(stopped).collect();
        rows[7].stop.is_complete = true;
        rows[8].lag = None;

        let later = earlier_rewinds(&rows).unwrap();
        assert_eq!(rewinds(&summary(rows)).unwrap(), later);
        let text = later.to_string();
        assert!(text.contains("a-6 to 100, a-8 to 100") && text.contains("a-39 to 100"), "{text}");
    }

    #[test]
    fn each_topic_begins_a_line_of_rewinds_that_fits_a_terminal() {
        let mut rows: Vec<PartitionRow> = (0..7).map(stopped).collect();
        rows.push(PartitionRow { topic: "b".to_owned(), ..stopped(0) });

        let lines = printed(rewinds(&summary(rows)).as_slice(), Clusters::MIRROR);
        assert!(lines[0].ends_with("the last mirrored offset:"), "{lines:?}");
        assert_eq!(
            lines[1..],
            [
                "- rewind a-0 to 100, a-1 to 100, a-2 to 100, a-3 to 100, a-4 to 100, a-5 to 100",
                "- rewind a-6 to 100",
                "- rewind b-0 to 100"
            ]
        );
    }

    #[test]
    fn log_that_was_never_compared_is_read_from_its_first_new_record() {
        let row = stopped(0).with(|row| {
            row.source.end_offset = None;
            row.stop.last_mirrored_offset = None;
            row.stop.failover.log_end_offset = Some(31);
        });
        assert_eq!(row.rewind_offset(), Some(31));
    }

    #[test]
    fn of_many_groups_those_with_the_most_to_read_are_named() {
        let mut commits = GroupCommits::default();
        for number in 0..1_000 {
            let commit =
                CommitTime { stored_ms: 1_000 - number, age_ms: 179_000, is_copied: true };
            let positions = ["a", "other"].map(|topic| Position {
                topic: topic.to_owned(),
                partition: 0,
                resume_offset: if number == 500 { 40 } else { 100 },
                commit: Some(commit),
            });
            commits.by_group.insert(format!("g{number}"), positions.to_vec());
        }
        let report = summary(vec![stopped(0)]).with_groups(commits);

        let lines: Vec<String> =
            groups(&report, Verbosity::Normal).iter().map(Notice::to_string).collect();
        assert_eq!(
            lines[0],
            "Group g500 resumes at a-0 offset 40, with 60 copied offsets left to read. Its last \
             commit is at least 2 min old: it was copied to the destination at \
             1970-01-01T00:00:00Z."
        );
        assert!(lines[1].starts_with("Group g999 "), "the oldest commit: {lines:?}");
        assert!(lines[5].starts_with("995 more groups have") && lines.len() == 6, "{lines:?}");
        assert_eq!(groups(&report, Verbosity::Verbose).len(), 1_000);
    }
}
