//! Collects the rows of DescribeMirrors, which has only the fields that KIP-1279 defines. Most
//! come from the reports that leaders have published. The others are taken from the detailed rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::describe_mirror_details_response as detailed;
use protocol::messages::describe_mirrors_response::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};
use raft::{MetadataImage, PartitionImage, TopicImage};

use super::rows::Progress;
use super::{complete, lag_of, leader_rows};
use crate::api::mirrors::source_ends::{self, EndCheck, RefreshScope};
use crate::mirrors::MirrorHandle;
use crate::request::broker::Broker;

/// The partitions that this broker leads. The lowest live broker adds those without a leader.
/// As in KIP-1279, an unknown mirror is described like an empty one.
pub(in crate::api::mirrors) async fn own_partitions(
    broker: &Arc<Broker>,
    mut names: Vec<String>,
) -> Vec<DescribedMirror> {
    names.sort();
    let image = broker.host.image();
    let known: Vec<_> = names.iter().filter(|name| image.mirror_exists(name)).cloned().collect();

    let mut summary = Summary::of(broker, &image, &known);
    if summary.lacks_source_ends {
        source_ends::refresh(broker, &image, &known, RefreshScope::AllTopics).await;
        summary = Summary::of(broker, &image, &known);
    }
    if !summary.unpublished.is_empty() {
        Box::pin(summary.add_unpublished(broker, &image, &known)).await;
    }

    let mirrors = names.into_iter().map(|mirror_name| {
        let topics = summary.topics.remove(&mirror_name).unwrap_or_default();
        DescribedMirror { mirror_name, topics, ..DescribedMirror::default() }
    });
    mirrors.collect()
}

#[derive(Default)]
struct Summary {
    /// By mirror, in order of their names.
    topics: BTreeMap<String, Vec<DescribedMirrorTopic>>,
    /// The partitions whose rows have only their index so far.
    unpublished: BTreeSet<TopicIdPartition>,
    /// Whether the source has to be queried for the end of a partition.
    lacks_source_ends: bool,
}

impl Summary {
    fn of(broker: &Broker, image: &MetadataImage, mirrors: &[String]) -> Summary {
        let mut summary = Summary::default();
        for name in mirrors {
            let topics = summary.topics_of(broker, image, name);
            summary.topics.insert(name.clone(), topics);
        }
        summary
    }

    fn topics_of(
        &mut self,
        broker: &Broker,
        image: &MetadataImage,
        name: &str,
    ) -> Vec<DescribedMirrorTopic> {
        let me = Some(broker.host.node_id());
        let lowest = image.cluster.brokers.keys().copied().find(|id| image.cluster.is_active(*id));
        let mirror = broker.mirrors.get(name);
        let end_check = mirror.as_ref().map(|mirror| EndCheck::new(broker, mirror));

        let mut topics = Vec::new();
        for topic in image.mirror_topics(name) {
            let mut partitions = Vec::new();
            for (id, partition) in topic.partitions_by_id() {
                let row = if partition.leader == me {
                    self.lacks_source_ends |=
                        end_check.as_ref().is_some_and(|check| check.needs_query(topic, id));
                    published_row(broker, image, mirror.as_ref(), topic, id, partition)
                } else if partition.leader.or(lowest) == me {
                    None
                } else {
                    continue;
                };

                partitions.push(row.unwrap_or_else(|| {
                    self.unpublished.insert(id);
                    let partition_index = id.partition.0;
                    DescribedMirrorPartition { partition_index, ..Default::default() }
                }));
            }

            if !partitions.is_empty() {
                let topic_name = String::from(&*topic.name);
                topics.push(DescribedMirrorTopic { topic_name, partitions });
            }
        }
        topics
    }

    /// Completes the rows for which actors or coordinators have to be asked.
    async fn add_unpublished(
        &mut self,
        broker: &Arc<Broker>,
        image: &MetadataImage,
        mirrors: &[String],
    ) {
        let includes = |id| self.unpublished.contains(&id);
        let rows = leader_rows(broker, image, mirrors, includes).await;
        let mut rows = complete(broker, image, mirrors, rows, |id, _| includes(id)).await;

        for (mirror, topics) in &mut self.topics {
            for topic in topics {
                let mut key = (mirror.clone(), topic.topic_name.clone(), PartitionIndex(0));
                for row in &mut topic.partitions {
                    key.2 = PartitionIndex(row.partition_index);
                    if let Some(detailed) = rows.remove(&key) {
                        *row = without_details(detailed);
                    }
                }
            }
        }
    }
}

/// The row of a partition that this node leads, if its published report is current.
fn published_row(
    broker: &Broker,
    image: &MetadataImage,
    mirror: Option<&MirrorHandle>,
    topic: &TopicImage,
    id: TopicIdPartition,
    partition: &PartitionImage,
) -> Option<DescribedMirrorPartition> {
    let handle = broker.partitions.get(&id).filter(|handle| handle.shared().belongs_to(topic))?;
    let role = topic.mirror_role(partition);
    let publication = handle.shared().publication(&role, partition.leader_epoch)?;

    let report = &publication.report;
    // A stopped leader keeps no row. The coordinator's may be newer than the controller's stop.
    let stored = report.row.as_ref()?;
    let lag = lag_of(image, mirror, id, &role, report, handle.shared().view()?.log_end());
    let Progress { state, lag, last_mirror_epoch } =
        Progress::new(&role, report.state, Some(stored), lag);

    Some(DescribedMirrorPartition {
        partition_index: id.partition.0,
        source_offset: lag.source_offset,
        destination_offset: lag.destination_offset,
        lag: lag.lag,
        state: state.name().to_owned(),
        last_mirror_epoch: last_mirror_epoch.0,
    })
}

fn without_details(row: detailed::DescribedMirrorPartition) -> DescribedMirrorPartition {
    DescribedMirrorPartition {
        partition_index: row.partition_index,
        source_offset: row.source_offset,
        destination_offset: row.destination_offset,
        lag: row.lag,
        state: row.state,
        last_mirror_epoch: row.last_mirror_epoch,
    }
}
