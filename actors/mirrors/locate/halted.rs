//! Compares logs that no fetcher compares with the source's. The source may have lost records and
//! written others since, so equal ends are not enough: it must also have the copy's last epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use protocol::messages::locate_offsets_response::LocatedOffset;
use tokio::time::timeout;

use super::epochs::{EpochProbe, ask_leader};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source;
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;

/// A copy that does not fetch: its high watermark, and the epoch of the record before that.
struct HaltedCopy {
    partition: SourcePartition,
    end: LocatedOffset,
}

/// Whether the source continues each log that ends at one of these `ends`. A partition is missing
/// if its leader at the source has not answered within `wait`.
pub(in crate::mirrors) async fn are_continued(
    context: &MirrorContext,
    scan: &MetadataScan,
    ends: &BTreeMap<TopicIdPartition, LocatedOffset>,
    wait: Duration,
) -> BTreeMap<TopicIdPartition, bool> {
    let image = context.host.image();
    let mut continued = BTreeMap::new();
    let mut without_epoch = Vec::new();
    let mut by_leader: BTreeMap<i32, Vec<HaltedCopy>> = BTreeMap::new();
    for (id, end) in ends {
        let Some(name) = image.topics.name_of(id.topic_id) else { continue };
        let partition = SourcePartition::new(name.clone(), id.topic_id, id.partition);
        if end.offset == 0 {
            continued.insert(*id, true);
        } else if end.leader_epoch < 0 {
            without_epoch.push(partition);
        } else if let Some(leader) = scan.leader(&partition).ok().and_then(|found| found.broker) {
            by_leader.entry(leader).or_default().push(HaltedCopy { partition, end: end.clone() });
        }
    }

    let mut queries = Vec::new();
    for (leader, copies) in &by_leader {
        queries.push(timeout(wait, compare_epochs(context, *leader, copies)));
    }
    continued.extend(join_all(queries).await.into_iter().flatten().flatten());

    if !without_epoch.is_empty() {
        let client = &context.client;
        let found = source::log_ends_at_leaders(client, scan, &without_epoch, wait).await;
        for id in without_epoch.iter().map(SourcePartition::id) {
            if let Some(end) = found.get(&id).filter(|end| **end >= Offset::ZERO) {
                continued.insert(id, end.0 >= ends[&id].offset);
            }
        }
    }
    continued
}

/// Whether each copy's last epoch reaches at least as far at the source's `leader`, if it answers.
async fn compare_epochs(
    context: &MirrorContext,
    leader: i32,
    copies: &[HaltedCopy],
) -> Vec<(TopicIdPartition, bool)> {
    let mut probes = BTreeMap::new();
    for HaltedCopy { partition, end } in copies {
        let probe = EpochProbe {
            id: partition.id(),
            topic: partition.topic.clone(),
            leader,
            current_epoch: LeaderEpoch::NONE,
            epoch: LeaderEpoch(end.leader_epoch),
            offset: Offset(end.offset),
        };
        probes.insert(probe.id, probe);
    }

    let asked: Vec<_> = probes.values().collect();
    let answers = ask_leader(context, leader, &asked).await;
    answers.into_iter().map(|(id, epoch)| (id, epoch == Some(probes[&id].epoch))).collect()
}
