//! Looks at a cluster with the requests of clients and operators. Only the logs are read directly,
//! because a client cannot read a follower's, and the moment at which a loss is recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::admin::acls::AclOperation;
use client::admin::configs::{MIRROR, SettingsResource};
use client::admin::fetch::Isolation;
use client::admin::offsets::OffsetSpec;
use client::admin::topics::TopicDescription;
use mirror::MirroringState;
use mirror::problem::Item;
use operations::rows::{PartitionRow, PartitionState};
use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::record::Record;
use serde_json::json;
use storage::{ReadView, ServingRole};

use super::venue::Venue;
use crate::harness::mirroring::site::{batches, retry};
use crate::lifecycle::names::{Group, Partition, Topic, User};
use crate::lifecycle::observation::{
    ClusterView, Log, PartitionView, Report, StoredRecord, codes_in,
};

const TOPIC_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.ms", "max.message.bytes"];

const MIRROR_SETTINGS: [&str; 7] = [
    "mirror.acl.include",
    "mirror.deletion.delay.ms",
    "mirror.follow.truncation",
    "mirror.groups.exclude",
    "mirror.topics.exclude",
    "mirror.topics.include",
    "mirror.writes",
];

const END_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits until all partitions and groups have leaders.
pub async fn cluster(venue: &Venue) -> ClusterView {
    let attempt = async || Box::pin(try_cluster(venue)).await.map_err(|error| error.to_string());
    retry(&format!("a look at {}", venue.cluster), attempt).await
}

async fn try_cluster(venue: &Venue) -> anyhow::Result<ClusterView> {
    let admin = &venue.admin;
    let mut topics = admin.all_topics().await?;
    topics.retain(|topic| topic.name.parse::<Topic>().is_ok());
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let ids: Vec<_> = topics.iter().flat_map(TopicDescription::topic_partitions).collect();

    let (mirror, rows) = describe_mirror(venue).await?;
    let settings = admin.topic_settings(&names).await?;
    let denied = denied_topics(venue, &names).await?;
    let mut commits = BTreeMap::new();
    for &group in Group::ALL {
        commits.insert(group, admin.group(group.name()).committed().await?);
    }
    let impatient = admin.with_timeout(END_TIMEOUT);
    let ends = impatient
        .offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted))
        .await
        .unwrap_or_default();

    let mut partitions = BTreeMap::new();
    for &partition in Partition::ALL {
        let id = partition.id();
        let name = partition.topic().name();
        let Some(topic) = topics.iter().find(|topic| topic.name == name) else { continue };
        let unavailable = || anyhow::anyhow!("{partition} is unavailable");
        let (log, followers) = logs(venue, topic, partition).ok_or_else(unavailable)?;
        let row = rows.iter().find(|row| row.topic == name && row.partition == partition.index());
        let settings = settings.get(name).ok_or_else(unavailable)?;
        let value = |key: &str| (key.to_owned(), settings[key].value.clone().unwrap());
        let readers = denied.iter().filter(|(_, denied)| !denied.contains(&topic.name));
        let offsets =
            commits.iter().filter_map(|(group, commits)| Some((*group, commits.get(&id)?.offset)));
        let view = PartitionView {
            topic_id: topic.id,
            settings: TOPIC_SETTINGS.map(value).into(),
            readers: readers.map(|(user, _)| *user).collect(),
            offsets: offsets.collect(),
            state: row.map(state),
            reason: row.and_then(|row| row.reason.clone()),
            has_loss: has_loss(venue, topic),
            lag: row.and_then(|row| row.lag),
            listed_end: ends.get(&id).copied(),
            log,
            followers,
        };
        partitions.insert(partition, view);
    }
    Ok(ClusterView { now: venue.now(), partitions, mirror })
}

async fn describe_mirror(
    venue: &Venue,
) -> client::Result<(Option<BTreeMap<String, String>>, Vec<PartitionRow>)> {
    let admin = venue.mirror_admin();
    if admin.list().await?.is_empty() {
        return Ok((None, Vec::new()));
    }
    let name = venue.cluster.mirror();
    let resource = SettingsResource { kind: MIRROR, name: name.to_owned() };
    let settings = venue.admin.settings(&resource, &MIRROR_SETTINGS).await?;
    Ok((Some(settings), admin.describe(Some(name)).await?))
}

async fn denied_topics(
    venue: &Venue,
    names: &[String],
) -> client::Result<BTreeMap<User, Vec<String>>> {
    let mut denied = BTreeMap::new();
    for (user, admin) in &venue.users {
        let mut topics = admin.denied_topics(names, AclOperation::Read).await?;
        // A user who may not even describe a topic is not told its permissions.
        let visible = admin.all_topics().await?;
        let is_hidden = |name: &&String| !visible.iter().any(|topic| topic.name == **name);
        topics.extend(names.iter().filter(is_hidden).cloned());
        denied.insert(*user, topics);
    }
    Ok(denied)
}

fn has_loss(venue: &Venue, topic: &TopicDescription) -> bool {
    venue.brokers().iter().any(|broker| {
        let image = broker.host.image();
        image.mirrors.loss(topic.id).is_some() || !image.policy(topic.id).may_follow_source
    })
}

fn state(row: &PartitionRow) -> MirroringState {
    match row.state {
        PartitionState::Known(state) => state,
        PartitionState::Other(_) => MirroringState::Unknown,
    }
}

/// The logs of the leader and of its in-sync followers.
fn logs(venue: &Venue, topic: &TopicDescription, partition: Partition) -> Option<(Log, Vec<Log>)> {
    let described = topic.partitions.iter().find(|found| found.index == partition.index())?;
    let id = TopicIdPartition { topic_id: topic.id, partition: PartitionIndex(partition.index()) };
    let mut leader = None;
    let mut leaders = 0;
    let mut followers = Vec::new();
    for broker in venue.brokers() {
        let node = broker.host.node_id().0;
        let view = broker.partitions.get(&id).and_then(|replica| replica.shared().view());
        let Some(view) = view else { continue };
        let is_leading = view.serving().role == ServingRole::Leader;
        leaders += usize::from(is_leading);
        if Some(node) == described.leader && is_leading {
            leader = Some(read(&view));
        } else if described.isr.contains(&node) {
            followers.push(read(&view));
        }
    }
    // A leader that does not know of its successor yet may lack acknowledged records.
    Some((leader.filter(|_| leaders == 1)?, followers))
}

/// Takes the aborted transactions from the index that consumers get with a fetch.
fn read(view: &ReadView) -> Log {
    let aborted = view.aborted_transactions(view.log_start(), view.log_end());
    let mut records = BTreeMap::<_, StoredRecord>::new();
    for batch in batches(view).into_iter().filter(|batch| !batch.header.is_control()) {
        let header = batch.header;
        let is_aborted = header.is_transactional()
            && aborted.iter().any(|transaction| {
                transaction.producer_id == header.producer_id
                    && (transaction.first_offset..=transaction.last_offset)
                        .contains(&header.base_offset)
            });
        for record in batch.records().unwrap().map(Result::unwrap) {
            // A failback's own tombstone has no id. The key's records count as compacted by it.
            if let Some(key) = record.key.as_ref().filter(|_| is_bare_tombstone(&record)) {
                records.retain(|_, earlier| earlier.key.to_be_bytes()[..] != key[..]);
                continue;
            }
            let Some(stored) = stored(&record, header.leader_epoch.0) else {
                // A failback may pad a log, but no consumer must get those records.
                let is_hidden = is_aborted || record.offset < view.log_start();
                assert!(is_hidden, "no application has written {record:?}");
                continue;
            };
            records.insert(record.offset.0, StoredRecord { is_aborted, ..stored });
        }
    }

    let start = view.log_start().0;
    let stable_end = view.last_stable_offset().0;
    Log { start, stable_end, end: view.log_end().0, records: records.split_off(&start) }
}

fn is_bare_tombstone(record: &Record) -> bool {
    record.value.is_none() && record.headers.is_empty()
}

fn stored(record: &Record, leader_epoch: i32) -> Option<StoredRecord> {
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    let id = record.headers.first()?.value.as_ref()?;
    Some(StoredRecord {
        id: number(id)?,
        has_own_value: record.value.as_ref().is_none_or(|value| value == id),
        timestamp: record.timestamp.0,
        key: number(record.key.as_ref()?)?,
        is_tombstone: record.value.is_none(),
        is_aborted: false,
        leader_epoch,
    })
}

/// What the cluster's mirror says about itself, if it has one.
pub async fn report(venue: &Venue) -> Option<Report> {
    let name = venue.cluster.mirror();
    let readiness = venue.mirror_admin().check(name, CHECK_TIMEOUT).await.ok()?;
    let rows = venue.mirror_admin().describe(Some(name)).await.ok()?;
    let codes = codes_in(&json!([readiness, rows]));

    let mut named = Vec::new();
    for finding in &readiness.findings {
        let names = finding.items.iter().filter_map(Item::name);
        named.extend(names.map(|name| (name, &finding.problem)));
    }
    for row in &rows {
        let problems = row.reason.iter().chain(&row.topic_status.problems);
        named.extend(problems.map(|problem| (row.topic.as_str(), problem)));
    }
    let mut topic_codes = BTreeSet::new();
    for (name, problem) in named {
        let Ok(topic) = name.parse() else { continue };
        topic_codes.extend(codes_in(&json!(problem)).into_iter().map(|code| (topic, code)));
    }
    Some(Report { readiness, codes, topic_codes })
}
