//! Asks the source's leaders where epochs end. A log in which an epoch still reaches an offset has
//! the same history up to there.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition, TopicName};
use protocol::messages::OffsetForLeaderEpochRequest;
use protocol::queries::EpochQuery;
use tokio::time::timeout;

use crate::mirrors::context::MirrorContext;
use crate::mirrors::source::SOURCE_TIMEOUT;

/// The question whether `epoch` reaches `offset` in the log of a partition's `leader`.
pub(in crate::mirrors) struct EpochProbe {
    pub id: TopicIdPartition,
    pub topic: TopicName,
    pub leader: i32,
    /// The epoch in which the leader must answer, if that matters.
    pub current_epoch: LeaderEpoch,
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

/// Whether each partition's leader has the epoch, and that reaches the offset. A partition is
/// missing if its leader has not answered, or has taken longer than `wait`.
pub(in crate::mirrors) async fn have_same_history(
    context: &MirrorContext,
    probes: &[EpochProbe],
    wait: Option<Duration>,
) -> BTreeMap<TopicIdPartition, bool> {
    let answers = ask_leaders(context, probes, wait).await;
    let compared = probes
        .iter()
        .filter_map(|probe| Some((probe.id, *answers.get(&probe.id)? == Some(probe.epoch))));
    compared.collect()
}

/// Each log's last epoch that is not above the probed one, if it reaches the offset.
pub(in crate::mirrors) async fn reaching_epochs(
    context: &MirrorContext,
    probes: &[EpochProbe],
) -> BTreeMap<TopicIdPartition, LeaderEpoch> {
    let answers = ask_leaders(context, probes, None).await;
    answers.into_iter().filter_map(|(id, epoch)| Some((id, epoch?))).collect()
}

/// Like [`reaching_epochs`], but a partition is missing only if it has no answer within `wait`.
async fn ask_leaders(
    context: &MirrorContext,
    probes: &[EpochProbe],
    wait: Option<Duration>,
) -> BTreeMap<TopicIdPartition, Option<LeaderEpoch>> {
    let mut by_leader: BTreeMap<i32, Vec<&EpochProbe>> = BTreeMap::new();
    for probe in probes {
        by_leader.entry(probe.leader).or_default().push(probe);
    }

    let mut queries = Vec::new();
    for (leader, probes) in &by_leader {
        let query = ask_leader(context, *leader, probes);
        queries.push(timeout(wait.unwrap_or(Duration::MAX), query));
    }
    join_all(queries).await.into_iter().flatten().flatten().collect()
}

async fn ask_leader(
    context: &MirrorContext,
    leader: i32,
    probes: &[&EpochProbe],
) -> Vec<(TopicIdPartition, Option<LeaderEpoch>)> {
    let request = OffsetForLeaderEpochRequest::for_partitions(probes.iter().map(|probe| {
        let EpochProbe { id, epoch, current_epoch, .. } = **probe;
        EpochQuery { topic: probe.topic.as_str(), partition: id.partition.0, epoch, current_epoch }
    }));
    let Ok(response) = context.client.ask(leader, request, SOURCE_TIMEOUT).await else {
        return Vec::new();
    };

    let mut epoch_ends = BTreeMap::new();
    for topic in &response.topics {
        for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
            epoch_ends.insert((topic.topic.as_str(), found.partition), found);
        }
    }
    let reaching = probes.iter().filter_map(|probe| {
        let found = epoch_ends.get(&(probe.topic.as_str(), probe.id.partition.0))?;
        // A broker may name its current epoch instead of the one whose end it reports.
        let epoch = LeaderEpoch(found.leader_epoch).min(probe.epoch);
        let reaches = epoch.0 >= 0 && found.end_offset >= probe.offset.0;
        Some((probe.id, reaches.then_some(epoch)))
    });
    reaching.collect()
}
