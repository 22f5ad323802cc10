//! Backfills to a source that deletes records at the wrong moment, or cannot serve a group.

use std::time::Duration;

use protocol::api::{Request, Response};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use standby::codes::{Blocker, FailbackNote};
use standby::failback::options::Goal;
use standby::failback::phases::Phase;
use tokio::time::sleep;
use tokio::{join, select};

use super::Story;
use crate::harness::faults::holds::Message;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::TOPIC;
use crate::harness::mirroring::workload::settled_records;

const VALUE: u64 = 7;

/// A batch reaches the source and the staging log, but its response is lost. The source then
/// deletes it, either during the same run, or while the next one takes over.
async fn delete_unconfirmed_batch(pair: &mut Pair, is_killed: bool) {
    let mut story = Box::pin(Story::after_planned_failover(pair)).await;
    let Pair { source, standby, .. } = &*story.pair;
    standby.write(&TopicPartition::new(TOPIC, 0), BatchBuilder::new(), &[VALUE]).await.unwrap();
    story.command.options.goal = Goal::Mirroring;
    let command = &story.command;
    let hold = command
        .tool
        .faults
        .holds
        .add(|message| matches!(message, Message::Response(Response::Produce(_))));
    let mut run = Box::pin(command.run());
    select! {
        biased;
        () = hold.reached() => {}
        ending = &mut run => panic!("{ending:?}"),
    }
    sleep(Duration::from_secs(5)).await;
    hold.lose();
    if is_killed {
        run = Box::pin(command.run());
    }
    let deletion = async {
        if is_killed {
            while command.phase.get() != Phase::Exporting {
                sleep(Duration::from_millis(10)).await;
            }
            sleep(Duration::from_secs(1)).await;
        }
        source.delete_records(0, source.leader(0).await.1.log_end().0).await;
    };
    let (ending, ()) = join!(run, Box::pin(deletion));
    if ending.is_err() {
        Box::pin(command.run()).await.unwrap();
    }
    for site in [source, standby] {
        let records = settled_records(site, 0).await;
        assert_eq!(records.values().filter(|value| **value == VALUE).count(), 1, "{records:?}");
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn unconfirmed_batch_that_the_source_deletes_is_not_doubled_on_the_standby() {
    for is_killed in [false, true] {
        // With this seed, the standby delays deletions.
        pair::run_with_kafka(2, async |pair| {
            Box::pin(delete_unconfirmed_batch(pair, is_killed)).await;
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn unrelated_group_that_cannot_be_read_refuses_the_plan_unless_that_is_waived() {
    pair::run_with_kafka(1, async |pair| {
        let story = Box::pin(Story::after_planned_failover(pair)).await;
        story.pair.source.commit_for("unrelated", 0, 0).await;
        let is_unrelated = |message: Message<'_>| {
            matches!(message, Message::Request(Request::OffsetFetch(request))
                if request.groups.iter().any(|group| group.group_id == "unrelated"))
        };
        let hold = story.command.tool.faults.holds.add(is_unrelated);
        let refusal = Box::pin(story.command.run()).await;
        hold.reached().await;
        let Err(standby::failback::error::Error::Blocked(blockers)) = refusal else {
            panic!("{refusal:?}");
        };
        assert_eq!(blockers, [Blocker::GroupsUnreadable { groups: vec!["unrelated".to_owned()] }]);

        let waiver = "__consumer_offsets";
        story.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.check.exclude", waiver).await;
        let _hold = story.command.tool.faults.holds.add(is_unrelated);
        let plan = Box::pin(story.command.dry_run()).await;
        assert_eq!(plan.partitions.len(), story.pair.partitions().len());
        let unchecked = FailbackNote::GroupsUnchecked { groups: vec!["unrelated".to_owned()] };
        assert!(plan.notes.contains(&unchecked));
    });
}
