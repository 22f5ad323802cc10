//! Tests of what a drain counts as activity.

use protocol::messages::check_mirror_source_response::UnmirroredTopic;

use super::*;
use crate::rows::row;
use crate::stop::activity::QuietPeriod;

pub(super) type Change = fn(&mut SourceStatus, &mut PartitionRow);

pub(super) fn partition(index: i32, why: PartitionActivity) -> Activity {
    Activity::Partitions(why, vec![TopicPartition::new("a", index)])
}

fn not_mirroring(state: &str, reason: Option<&str>) -> Activity {
    let reason = reason.map(Problem::other);
    partition(0, PartitionActivity::NotMirroring { state: state.to_owned(), reason })
}

fn group(why: GroupActivity) -> Activity {
    Activity::Groups(why, vec!["g".to_owned()])
}

pub(super) fn quiet(seconds: u64, slowest: &[i32]) -> Activity {
    let slowest = slowest.iter().map(|index| TopicPartition::new("a", *index)).collect();
    Activity::QuietPeriod(QuietPeriod { length: Duration::from_secs(seconds), slowest })
}

/// What is active 0.5, 1.4 and 1.5 s after an idle first response, with a change after that.
pub(super) fn active_after(change: Change) -> [Vec<Activity>; 3] {
    let partitions = vec![SourcePartitionStatus {
        topic_name: "a".to_owned(),
        partition_index: 0,
        high_watermark: 100,
        last_stable_offset: 100,
        ..SourcePartitionStatus::default()
    }];
    let groups = vec![SourceGroupStatus { group_id: "g".to_owned(), ..Default::default() }];
    let mut status = SourceStatus { partitions, groups, ..SourceStatus::default() };
    let mut drain = Drain::default();
    let start = Instant::now();
    let mut rows = [row("a", 0, 0).with(|row| row.destination.write_gap_ms = Some(0))];
    drain.update(&status, &rows, start, start);
    change(&mut status, &mut rows[0]);
    let times = [500, 1_400, 1_500].map(|millis| start + Duration::from_millis(millis));
    times.map(|at| drain.update(&status, &rows, at, at))
}

#[test]
fn writes_and_commits_restart_the_quiet_period() {
    assert_eq!(active_after(|_, _| {}), [vec![quiet(1, &[])], vec![], vec![]]);
    let written = active_after(|status, at_destination| {
        let source = &mut status.partitions[0];
        (source.high_watermark, source.last_stable_offset) = (101, 101);
        at_destination.destination.high_watermark = Some(101);
    });
    assert_eq!(
        written[1..],
        [vec![partition(0, PartitionActivity::Written), quiet(1, &[])], vec![]]
    );
    let committed = active_after(|status, _| status.groups[0].offset_sum = 1);
    assert_eq!(committed[1..], [vec![group(GroupActivity::RecentlyUsed)], vec![]]);
}

#[test]
fn deletion_at_the_source_is_awaited_until_the_copy_knows_of_it() {
    let unfetched = active_after(|status, _| status.partitions[0].log_start_offset = 5);
    assert_eq!(unfetched[2], [partition(0, PartitionActivity::Behind)]);
    let fetched = active_after(|status, at_destination| {
        status.partitions[0].log_start_offset = 5;
        at_destination.destination.start_offset = Some(2);
        at_destination.destination.delayed_deletion.get_or_insert_default().records = 3;
    });
    assert_eq!(fetched[2], []);
}

#[test]
fn drain_fails_at_once_only_if_the_unknown_minimum_isr_is_denied() {
    let refusal = |is_min_isr_denied| {
        let partitions = vec![SourcePartitionStatus {
            topic_name: "a".to_owned(),
            is_min_isr_unknown: true,
            is_min_isr_denied,
            ..SourcePartitionStatus::default()
        }];
        refuse_below_min_isr(&SourceStatus { partitions, ..SourceStatus::default() }, &[])
    };
    let Some(OperationError::BelowMinIsr(named)) = refusal(true) else { panic!("accepted") };
    assert!(named[0].topic_name == "a" && named[0].is_min_isr_denied);
    assert!(refusal(false).is_none());
}

#[test]
fn anything_active_or_unknown_outlasts_the_quiet_period() {
    let cases: [(Change, Activity); 15] = [
        (
            |status, _| status.groups[0].has_pending_offsets = true,
            group(GroupActivity::PendingOffsets),
        ),
        (|status, _| status.groups[0].is_connect = true, group(GroupActivity::ConnectWorkers)),
        (
            |status, _| status.partitions[0].log_end_offset = 101,
            partition(0, PartitionActivity::SourceFollowersBehind),
        ),
        (
            |_, at_destination| at_destination.destination.write_gap_ms = Some(3_000),
            quiet(6, &[0]),
        ),
        (
            |status, _| (status.groups[0].has_members, status.groups[0].offset_sum) = (true, -1),
            group(GroupActivity::MembersWithoutOffsets),
        ),
        (
            |_, at_destination| {
                (at_destination.state, at_destination.reason) =
                    ("FAILED".into(), Some(Problem::other("deleted")))
            },
            not_mirroring("FAILED", Some("deleted")),
        ),
        (
            |status, _| status.errors.push(Problem::other("down").encode()),
            Activity::SourceError(Problem::other("down")),
        ),
        (|status, _| status.partitions.clear(), partition(0, PartitionActivity::SourceEndUnknown)),
        (
            |status, _| status.partitions[0].high_watermark = -1,
            partition(0, PartitionActivity::SourceEndUnknown),
        ),
        (
            |status, _| status.partitions[0].last_stable_offset = 7,
            partition(0, PartitionActivity::OpenTransaction),
        ),
        (
            |status, _| status.partitions[0].partition_index = 1,
            partition(1, PartitionActivity::OnlyAtSource),
        ),
        (|status, _| status.groups[0].has_members = true, group(GroupActivity::Members)),
        (
            |_, at_destination| at_destination.destination.high_watermark = Some(99),
            partition(0, PartitionActivity::Behind),
        ),
        (
            |_, at_destination| at_destination.state = "PAUSED".into(),
            not_mirroring("PAUSED", None),
        ),
        (
            |status, _| {
                let new = UnmirroredTopic { topic_name: "b".to_owned(), awaits_discovery: true };
                status.unmirrored_topics.push(new);
            },
            Activity::NewTopics(vec!["b".into()]),
        ),
    ];
    for (change, expected) in cases {
        let [.., active] = active_after(change);
        assert!(active.contains(&expected), "{expected:?}: {active:?}");
    }
}
