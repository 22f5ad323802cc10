//! The way back to the source, which may have aborted what the standby committed at its stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, StartMirroringRequest};
use serde_json::Value;
use tokio::time::sleep;

use super::clusters::{COPIES, Clusters, STATUS, partitions, reader};
use super::history::Contents;
use super::story::{Story, StoryEvent};
use crate::harness::mirroring::connection::group_coordinator;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::site::{Records, Site, accepted, batches, retry};
use crate::harness::mirroring::tool::{FAULTS_MAX, QUIET_PERIOD, RUNS_MAX, Tool};
use crate::harness::simulation::WAIT_TIMEOUT;

/// Another producer overwrites the keys of the latest transactions, which may still be open.
pub async fn replace_status(story: &Story<'_>) {
    let source = &story.clusters.pair.source;
    let now = reader(source).now().await;
    let mut batch = BatchBuilder::new();
    let last = story.application.shared().history.transactions.keys().last().map_or(0, |key| *key);
    for key in last.saturating_sub(1)..=last {
        batch.append(
            now,
            Some(&key.to_be_bytes()[..]),
            Some(&(2 * key + 1).to_be_bytes()[..]),
            &[],
        );
    }
    source.write(&TopicPartition::new(STATUS, 0), batch, &[]).await.unwrap();
    source.sleep_up_to(100).await;
}

/// The keys whose latest value is from [`replace_status`].
async fn replaced_keys(site: &Site) -> BTreeSet<u64> {
    let values = reader(site).read_all(&TopicPartition::new(STATUS, 0)).await.into_values();
    let latest: BTreeMap<_, _> = values.map(|value| (value / 2, value)).collect();
    latest.into_iter().filter(|(_, value)| value % 2 == 1).map(|(key, _)| key).collect()
}

/// Returns once the source has everything, and the standby follows it again.
pub async fn run(story: &Story<'_>) {
    let Story { clusters, application, .. } = story;
    let pair = &clusters.pair;
    // The requests that the link has held arrive.
    sleep(Duration::from_millis(100)).await;
    let on_standby = application.check(&pair.standby).await;
    let at_source = Box::pin(Contents::of(&pair.source)).await;
    at_source.check_outputs();
    let replaced = replaced_keys(&pair.standby).await;
    let mut groups = Vec::new();
    let mut unsaved = 0;
    for target in partitions(&[COPIES]) {
        let records = &on_standby.records[&target];
        let common_end = common_end(clusters, &target).await;
        let mut missing = records.clone();
        missing.retain(|_, value| !at_source.has(&target, *value));
        unsaved += missing.len();
        if missing.range(..common_end).next().is_some() {
            story.record(StoryEvent::CommittedOnlyOnStandby);
            groups.extend(Group::place_around(clusters, &target, records, common_end).await);
        }
    }
    let counted = count_local_records(&pair.standby).await;
    assert!(counted >= unsaved, "a start would discard {unsaved} records, but counts {counted}");

    let tool = Arc::new(Tool::new(pair));
    // The source may have committed a last transaction that the standby has not repeated. In every
    // other case the failback must not ask.
    let is_further_at_source =
        at_source.offsets.iter().any(|(input, offset)| *offset > on_standby.offsets[input]);
    let choice = if is_further_at_source { "--offsets standby" } else { "" };
    let command = format!("failback --yes --on {STANDBY} {choice}");
    let result = if story.happens(4) {
        Box::pin(Laptop::new(pair, &tool).run(&command)).await
    } else {
        Box::pin(fail_back_with_faults(story, &tool, &command)).await
    };
    assert_eq!(result["result"], "done", "{result}");
    assert!(result["discardedFile"].is_null(), "records had to be discarded: {result}");
    clusters.wait_for_copy().await;
    clusters.note("story: the standby follows the source again");
    let at_source = application.check(&pair.source).await;
    for (target, records) in &on_standby.records {
        let backfilled = &at_source.records[target];
        assert_eq!(values_from(backfilled, 0), values_from(records, 0), "the records of {target}");
    }
    let kept = replaced_keys(&pair.source).await;
    assert!(kept.is_superset(&replaced), "old values are back: {replaced:?} became {kept:?}");
    for group in groups {
        group.check(&pair.source, &at_source).await;
    }
}

/// The application has gone on at the source, whose records the failback must not change.
pub async fn run_after_work_at_source(story: &Story<'_>) {
    let pair = &story.clusters.pair;
    let before = story.application.check(&pair.source).await;
    let command = format!("failback --yes --offsets kafka --on {STANDBY}");
    let tool = Arc::new(Tool::new(pair));
    let result = Box::pin(fail_back_with_faults(story, &tool, &command)).await;
    if result["discardedFile"].is_string() {
        story.record(StoryEvent::RepeatedAtSource);
    }
    story.clusters.wait_for_copy().await;
    assert_eq!(story.application.check(&pair.source).await.records, before.records);
}

/// Repeats the failback until it succeeds, and then waits for all late requests.
async fn fail_back_with_faults(story: &Story<'_>, tool: &Arc<Tool>, command: &str) -> Value {
    let pair = &story.clusters.pair;
    let shift = if story.happens(4) { "--shift-offsets" } else { "" };
    let command = format!("{command} --quiet-period {QUIET_PERIOD:?} {shift}");
    let command = format!("{command} --timeout {WAIT_TIMEOUT:?}");
    tool.faults.allow(pair.below(2) * pair.below(FAULTS_MAX));
    for _ in 0..RUNS_MAX {
        let laptop = Laptop::new(pair, tool);
        let Some(result) = tool.unless_killed(Box::pin(laptop.run(&command))).await else {
            continue;
        };
        assert_ne!(result["result"], "refused", "{result}");
        assert_ne!(result["blocked"], true, "{result}");
        if result["result"] == "done" {
            tool.faults.end().await;
            return result;
        }
        sleep(QUIET_PERIOD).await;
    }
    panic!("the failback did not succeed in {RUNS_MAX} runs");
}

/// The offset at which the two logs part.
async fn common_end(clusters: &Clusters, target: &TopicPartition) -> i64 {
    let original = reader(&clusters.pair.source).log(target).await;
    let copy = reader(&clusters.pair.standby).log(target).await;
    let both = batches(&original).into_iter().zip(batches(&copy));
    let common = both.take_while(|(original, copy)| original == copy);
    common.last().map_or(0, |(batch, _)| batch.header.next_offset().0)
}

/// The number of copies for whose loss a start would need consent.
async fn count_local_records(standby: &Site) -> usize {
    let request = StartMirroringRequest {
        mirror_name: MIRROR.to_owned(),
        topics: vec![StartMirrorTopic { topic_name: COPIES.to_owned(), ..Default::default() }],
        ..Default::default()
    };
    retry("the dry run of a start", async || {
        let response = standby.call_any(request.clone().into_preview()).await?;
        let topic = response.topics.first().ok_or_else(|| format!("{response:?}"))?;
        accepted(topic.error_code).map(|()| topic.records_to_truncate.try_into().unwrap())
    })
    .await
}

fn values_from(records: &Records, offset: i64) -> BTreeSet<u64> {
    records.range(offset..).map(|(_, value)| *value).collect()
}

/// Another group, which has read a part of one partition on the standby.
#[derive(Debug)]
struct Group {
    name: String,
    input: TopicPartition,
    unread: BTreeSet<u64>,
    /// Whether it has unread records below the offset at which the logs part.
    may_repeat: bool,
}

impl Group {
    /// Places a group at `common_end`, and one at each of the last few records below it.
    async fn place_around(
        clusters: &Clusters,
        input: &TopicPartition,
        records: &Records,
        common_end: i64,
    ) -> Vec<Group> {
        let reader = reader(&clusters.pair.standby);
        let topic_id = reader.topic_id(COPIES).await.0;
        let below = records.range(..common_end).rev().take(3).map(|(offset, _)| *offset);
        let mut groups = Vec::new();
        for offset in below.chain([common_end]) {
            let name = format!("{input}-at-{offset}-of-{common_end}");
            let partitions = vec![OffsetCommitRequestPartition {
                partition_index: input.partition.0,
                committed_offset: offset,
                ..Default::default()
            }];
            let topics =
                vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
            let request =
                OffsetCommitRequest { group_id: name.clone(), topics, ..Default::default() };
            let code_of =
                |response: &OffsetCommitResponse| response.topics[0].partitions[0].error_code;
            reader.call(&group_coordinator(), request, code_of).await.unwrap();
            let unread = values_from(records, offset);
            groups.push(Group {
                name,
                input: input.clone(),
                unread,
                may_repeat: offset < common_end,
            });
        }
        groups
    }

    async fn check(&self, source: &Site, contents: &Contents) {
        let offset = reader(source).stable_offset(&self.name, &self.input).await;
        let ahead = values_from(&contents.records[&self.input], offset);
        assert!(ahead.is_superset(&self.unread), "{self:?} skips records, and gets {ahead:?}");
        assert!(self.may_repeat || ahead == self.unread, "{self:?} repeats records in {ahead:?}");
    }
}
