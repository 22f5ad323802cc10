//! Formats records and images for the scripts.

use protocol::ids::{NodeId, TopicId};

use crate::metadata::image::{MetadataImage, MirrorRole, MirrorTopic, PartitionImage, TopicImage};
use crate::metadata::records::{
    Eligibility, MetadataRecord, MirrorDesired, MirrorTopicState, PartitionChange,
};

/// One record as one line.
#[expect(clippy::too_many_lines, reason = "one flat match over all records")]
pub(super) fn record(image: &MetadataImage, record: &MetadataRecord) -> String {
    let topic =
        |id: TopicId| image.logs().name_of(id).map_or_else(|| short(id), |n| n.to_string());

    match record {
        MetadataRecord::ClusterCreated(r) => format!("ClusterCreated {}", r.cluster_id),
        MetadataRecord::FeatureLevel(r) => format!("FeatureLevel {}={}", r.name, r.level),
        MetadataRecord::RegisterBroker(r) => {
            format!("RegisterBroker {} epoch={} fenced={}", r.id, r.epoch, r.fenced)
        }
        MetadataRecord::BrokerChanged(r) => {
            let fenced = r.fenced.map(|on| format!(" fenced={on}")).unwrap_or_default();
            let down = r.in_controlled_shutdown.map(|on| format!(" shutting_down={on}"));
            format!("BrokerChanged {}{fenced}{}", r.id, down.unwrap_or_default())
        }
        MetadataRecord::UnregisterBroker(r) => format!("UnregisterBroker {}", r.id),
        MetadataRecord::Topic(r) => format!("Topic {} id={}", r.name, short(r.topic_id)),
        MetadataRecord::RemoveTopic(r) => format!("RemoveTopic {}", topic(r.topic_id)),
        MetadataRecord::Partition(r) => format!(
            "Partition {}-{} replicas={} isr={} leader={} epoch={}/{}",
            topic(r.topic_id),
            r.partition,
            ids(&r.replicas),
            ids(&r.isr),
            leader(r.leader),
            r.leader_epoch,
            r.partition_epoch
        ),
        MetadataRecord::PartitionChange(r) => {
            format!("PartitionChange {}-{}{}", topic(r.topic_id), r.partition, change(r))
        }
        MetadataRecord::ClearElr
        | MetadataRecord::Acl(_)
        | MetadataRecord::RemoveAcl(_)
        | MetadataRecord::MirrorAcl(_)
        | MetadataRecord::MirrorDenial(_)
        | MetadataRecord::KeptDenials(_)
        | MetadataRecord::TopicAwaitsAcls(_) => format!("{record:?}"),
        MetadataRecord::Config(r) => {
            let value = r.value.as_deref().map_or("(removed)".to_owned(), |v| format!("= {v}"));
            format!("Config {:?} '{}' {} {value}", r.resource, r.name, r.key)
        }
        MetadataRecord::ClientQuota(r) => format!("{r:?}"),
        MetadataRecord::MirrorQuota(r) => format!("{r:?}"),
        MetadataRecord::MirrorStatus(r) => format!("{r:?}"),
        MetadataRecord::ProducerIds(r) => {
            format!("ProducerIds broker={} next={}", r.broker, r.next_producer_id)
        }
        MetadataRecord::Scram(r) => format!("{r:?}"),
        MetadataRecord::MirrorStoppedPatterns(r) => format!("{r:?}"),
        MetadataRecord::MirrorTopicLoss(r) => format!("{r:?}"),
        MetadataRecord::MirrorPolicyChange(r) => format!("{r:?}"),
        MetadataRecord::MirrorTopicReturned(r) => format!("{r:?}"),
        MetadataRecord::MirrorSourceEnd(r) => format!("{r:?}"),
        MetadataRecord::MirrorOffsetsCopied(r) => format!("{r:?}"),
        MetadataRecord::MirrorHold(r) => format!("{r:?}"),
        MetadataRecord::MirrorGroupMove(r) => format!("{r:?}"),
        MetadataRecord::MirrorRefusedMember(r) => format!("{r:?}"),
        MetadataRecord::MirrorLeftBehind(r) => format!("{r:?}"),
        MetadataRecord::MirrorClientsRedirected(r) => format!("{r:?}"),
        MetadataRecord::MirrorSourceClusterId(r) => {
            format!("MirrorSourceClusterId {} {}", r.mirror, r.cluster_id)
        }
        MetadataRecord::MirrorSourceTopicId(r) => {
            format!("MirrorSourceTopicId {} {}", topic(r.topic_id), short(r.source_id))
        }
        MetadataRecord::MirrorTopicState(r) => mirror_topic_state(&topic(r.topic_id), r),
        MetadataRecord::MirrorTopicRemoved(r) => {
            format!("MirrorTopicRemoved {}", topic(r.topic_id))
        }
        MetadataRecord::MirrorPartitionStopped(r) => format!(
            "MirrorPartitionStopped {}-{} {} epoch={} lme={} lmo={}",
            topic(r.topic_id),
            r.partition,
            r.stop.mirror,
            r.stop.leader_epoch,
            r.stop.last_mirror_epoch,
            r.stop.last_mirrored_offset
        ),
        MetadataRecord::MirrorPartitionStarted(r) => {
            format!("MirrorPartitionStarted {}-{}", topic(r.topic_id), r.partition)
        }
        MetadataRecord::MirrorPartitionRestore(r) => {
            let state = r.restore.as_ref().map(|restore| (restore.version, restore.phase));
            format!("MirrorPartitionRestore {}-{} {state:?}", topic(r.topic_id), r.partition)
        }
        MetadataRecord::MirrorKeyRepair(r) => {
            format!("MirrorKeyRepair {}-{} {:?}", topic(r.topic_id), r.partition, r.repair)
        }
        MetadataRecord::MirrorPartitionHistory(r) => history(&topic(r.topic_id), r),
        MetadataRecord::MirrorTopicListing(r) => {
            format!("MirrorTopicListing {} {} {:?}", r.mirror, r.topic, r.listing)
        }
        MetadataRecord::Staging(r) => {
            let seal = if r.staging.is_sealed { " sealed" } else { "" };
            format!("Staging {} run={}{seal}", topic(r.topic_id), r.staging.run_id)
        }
        MetadataRecord::Swap(r) => {
            let from = &r.swap.staging_name;
            let first = r.swap.first_incarnation;
            format!("Swap {} from={from} first_incarnation={first}", topic(r.topic_id))
        }
        MetadataRecord::RequestCompleted(r) => format!("RequestCompleted {}", r.request_id),
        MetadataRecord::DeletedMirrorTopics(r) => format!(
            "DeletedMirrorTopics incarnation={} epoch={}",
            r.last_incarnation, r.last_leader_epoch
        ),
    }
}

fn mirror_topic_state(topic: &str, r: &MirrorTopicState) -> String {
    let adopted = if r.adopted { " adopted" } else { "" };
    let keeps = if r.keeps_local_records { " keeps-local" } else { "" };
    let mirror = &r.mirror;
    let desired = r.desired;
    let life = r.incarnation;
    format!("MirrorTopicState {topic} {mirror} {desired:?}{adopted}{keeps} incarnation={life}")
}

fn change(r: &PartitionChange) -> String {
    let mut text = String::new();
    if let Some(replicas) = &r.replicas {
        text.push_str(&format!(" replicas={}", ids(replicas)));
    }
    if let Some(isr) = &r.isr {
        text.push_str(&format!(" isr={}", ids(isr)));
    }
    if let Some(new) = &r.eligibility {
        let is_empty = *new == Eligibility::default();
        text.push_str(&if is_empty { " elr=[]".to_owned() } else { eligibility(new) });
    }
    if let Some(new) = r.leader {
        text.push_str(&format!(" leader={}", leader(new)));
    }
    if let Some(min) = r.min_leader_epoch {
        text.push_str(&format!(" epoch>{min}"));
    }
    match &r.reassignment {
        Some(Some(moving)) => {
            text.push_str(&format!(
                " adding={} removing={}",
                ids(&moving.adding),
                ids(&moving.removing)
            ));
        }
        Some(None) => text.push_str(" reassignment=none"),
        None => {}
    }
    text
}

/// The lists that are not empty.
fn eligibility(eligibility: &Eligibility) -> String {
    let last_known: Vec<_> = eligibility.last_known_elr.iter().map(|known| known.broker).collect();
    let lists = [
        ("elr", &eligibility.elr),
        ("last_known", &last_known),
        ("emptied", &eligibility.emptied),
        ("survivors", &eligibility.survivors),
        ("passed_over", &eligibility.passed_over),
    ];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let faults = eligibility.faults.iter().map(|(id, fault)| format!(" {id}:{fault:?}"));
    let causes = eligibility.may_truncate.iter();
    let causes = causes.map(|(id, cause)| format!(" {id}:may_truncate({cause:?})"));
    let lists = lists.map(|(name, list)| format!(" {name}={}", ids(list)));
    let ends = eligibility.log_ends.iter();
    let ends = ends.map(|(id, end)| format!(" {id}:end({}@{})", end.offset, end.epoch));
    lists.chain(faults).chain(causes).chain(ends).collect()
}

/// Small ids as numbers, others in Kafka's text form.
pub(super) fn short(id: TopicId) -> String {
    match u16::try_from(id.0.as_u128()) {
        Ok(number) => format!("#{number}"),
        Err(_) => id.to_string(),
    }
}

fn ids(ids: &[NodeId]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    format!("[{}]", ids.join(","))
}

fn leader(leader: Option<NodeId>) -> String {
    leader.map_or_else(|| "none".to_owned(), |id| id.to_string())
}

pub(super) fn brokers(image: &MetadataImage) -> Vec<String> {
    let line = |b: &crate::metadata::records::BrokerRegistration| {
        let fenced = if b.fenced { " fenced" } else { "" };
        let down = if b.in_controlled_shutdown { " shutting_down" } else { "" };
        format!("{} epoch={}{fenced}{down}", b.id, b.epoch)
    };
    image.cluster.brokers.values().map(|broker| line(broker)).collect()
}

/// A mirror's name, with a suffix if the topic is paused or stopped.
fn mirror_of(topic: &MirrorTopic) -> String {
    match topic.desired {
        MirrorDesired::Active => topic.mirror.to_string(),
        MirrorDesired::Paused => format!("{}.paused", topic.mirror),
        MirrorDesired::Stopped => format!("{}.stopped", topic.mirror),
    }
}

pub(super) fn topics(image: &MetadataImage) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in image.topics.iter_by_name() {
        let mirror = topic.mirror.as_ref().map(|mirror| format!(" mirror={}", mirror_of(mirror)));
        lines.push(format!("{} id={}{}", topic.name, short(topic.id), mirror.unwrap_or_default()));
        for (index, partition) in &topic.partitions {
            lines.push(format!(
                "  {index}: replicas={} isr={}{} leader={} epoch={}/{}{}",
                ids(&partition.replicas),
                ids(&partition.isr),
                eligibility(&partition.eligibility),
                leader(partition.leader),
                partition.leader_epoch,
                partition.partition_epoch,
                role(topic, partition)
            ));
        }
    }
    lines
}

fn role(topic: &TopicImage, partition: &PartitionImage) -> String {
    match topic.mirror_role(partition) {
        MirrorRole::Ordinary { last_stop: None } => String::new(),
        MirrorRole::Ordinary { last_stop: Some(stop) } => {
            format!(" (was mirrored up to epoch {})", stop.last_mirror_epoch)
        }
        MirrorRole::Mirroring { desired, adopted, last_stop, .. } => {
            let adopted = if adopted { " adopted" } else { "" };
            let last = last_stop.map(|s| format!(" last_epoch={}", s.last_mirror_epoch));
            format!(" read-only {desired:?}{adopted}{}", last.unwrap_or_default())
        }
        MirrorRole::Stopped { stop, .. } => {
            format!(" stopped lme={} lmo={}", stop.last_mirror_epoch, stop.last_mirrored_offset)
        }
    }
}

pub(super) fn mirrors(image: &MetadataImage) -> Vec<String> {
    let mut lines = Vec::new();
    for mirror in image.mirror_names() {
        let source = image.mirrors.source_cluster_id(&mirror).unwrap_or("?");
        lines.push(format!(
            "{mirror} source={source} active={}",
            image.active_topic_count(&mirror)
        ));
        for (key, value) in image.configs.mirror(&mirror).into_iter().flat_map(|s| s.iter()) {
            lines.push(format!("  {key} = {value}"));
        }
        for (topic, listing) in image.mirrors.get(&mirror).into_iter().flat_map(|m| &m.listings) {
            lines.push(format!("  {topic}: {listing:?}"));
        }
    }
    lines
}

fn history(topic: &str, record: &crate::MirrorPartitionHistory) -> String {
    let history = &record.history;
    let offsets: Vec<i64> = history.truncations.iter().map(|one| one.offset.0).collect();
    let survivor = history.survivor_election.map(|found| format!(" survivor={}", found.log_end));
    format!(
        "MirrorPartitionHistory {topic}-{} truncations={offsets:?} stopped={} fetched={}{}{}{}{}",
        record.partition,
        history.stopped_at,
        history.fetched_at,
        if history.has_copied_offsets { " offsets-copied" } else { "" },
        if history.may_lack_tombstones { " late" } else { "" },
        if history.copy_start.0 > 0 { format!(" from={}", history.copy_start) } else { "".into() },
        survivor.unwrap_or_default(),
    )
}
