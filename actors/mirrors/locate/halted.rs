//! Compares logs that no fetcher compares with the source's. The source may have lost records and
//! written others since, so equal ends are not enough: it must also have the copy's last epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use protocol::messages::locate_offsets_response::LocatedOffset;

use super::epochs::{EpochProbe, have_same_history};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source;
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;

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
    let mut probes = Vec::new();
    for (id, end) in ends {
        let Some(name) = image.topics.name_of(id.topic_id) else { continue };
        let partition = SourcePartition::new(name.clone(), id.topic_id, id.partition);
        if end.offset == 0 {
            continued.insert(*id, true);
        } else if end.leader_epoch < 0 {
            without_epoch.push(partition);
        } else if let Some(leader) = scan.leader(&partition).ok().and_then(|found| found.broker) {
            probes.push(EpochProbe {
                id: *id,
                topic: partition.topic,
                leader,
                current_epoch: LeaderEpoch::NONE,
                epoch: LeaderEpoch(end.leader_epoch),
                offset: Offset(end.offset),
            });
        }
    }

    continued.extend(have_same_history(context, &probes, Some(wait)).await);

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
