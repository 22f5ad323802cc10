//! The faults of a running group, and the wait until it is stable. Each fault returns once its
//! effect has happened, and fails otherwise.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chaos_api::{
    Error, ErrorKind, EventFilter, PartitionEntry, Report, RequestEntry, RequestFilter,
};
use client::admin::group::description::GroupDescription;
use client::admin::offsets::{OffsetMap, OffsetSpec};
use client::text::plural;
use coordinator::groups::{Disruption, STREAMS_ASSIGNOR};
use coordinator::{GroupCommand, GroupResponse};
use parking_lot::Mutex;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::OffsetCommitRequest;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use super::names::{CoordinatorKey, Existence};
use super::test_client::{CLIENT_ID, Deadline, TestClient, not_yet};
use crate::coordinators::locate;
use crate::error::ActorRefusal;
use crate::journal::{self, Frequency, Journal, NO_MEMBERS};

/// The type of a group that uses the classic protocol.
const CLASSIC_TYPE: &str = "classic";

/// How many records of each partition are redelivered by default.
const REDELIVERED: u64 = 100;

/// How long a wait for a group gives its members to look up their first offsets.
const POSITIONS_WAIT_MS: u32 = 2_000;

/// How long a fault that has no timeout of its own waits for a coordinator.
const COORDINATOR_WAIT_MS: u32 = 10_000;

/// A group that a command names.
pub struct TestedGroup<'a> {
    client: &'a TestClient,
    id: &'a str,
}

/// The partitions that a group's members have.
fn assigned(group: &GroupDescription) -> BTreeSet<TopicPartition> {
    group.members.iter().flat_map(|member| &member.assignment).cloned().collect()
}

impl<'a> TestedGroup<'a> {
    pub fn new(client: &'a TestClient, id: &'a str) -> TestedGroup<'a> {
        TestedGroup { client, id }
    }

    fn report(&self) -> Report {
        vec![format!("group/{}", self.id)].into()
    }

    fn lacks(&self, what: impl std::fmt::Display) -> Error {
        not_yet(format!("group '{}' {what}", self.id))
    }

    /// Describes the group if it is stable or empty.
    pub async fn settled(&self) -> Result<GroupDescription, Error> {
        let missing = || self.lacks("does not exist");
        // The query would create the topic of the offsets.
        CoordinatorKey::Group(self.id).shard(&*self.client.image()?).ok_or_else(missing)?;
        let group = self.client.admin.group(self.id);
        let group = Box::pin(group.describe()).await.map_err(not_yet)?.ok_or_else(missing)?;
        if !group.is_stable() && !group.is_empty() {
            let members = plural(group.members.len(), "member");
            return Err(self.lacks(format!(
                "is rebalancing ({}, {members}). It may be waiting for a consumer that has \
                 crashed, until that member's session ends; expire-members ends it at once",
                group.state
            )));
        }
        Ok(group)
    }

    /// Describes the group if it is stable with this many members, or with any, and if those have
    /// partitions.
    async fn running(&self, members: Option<u32>) -> Result<GroupDescription, Error> {
        let group = self.settled().await?;
        let found = u32::try_from(group.members.len()).unwrap_or(u32::MAX);
        match members {
            Some(wanted) if wanted != found => {
                Err(self.lacks(format!("has {}, not {wanted}", plural(found, "member"))))
            }
            None if found == 0 => Err(self.lacks("has no members")),
            _ if found > 0 && assigned(&group).is_empty() => {
                Err(self.lacks("has no partitions: do the topics of its members exist?"))
            }
            _ => Ok(group),
        }
    }

    /// The group's committed offsets.
    pub async fn commits(&self, group: &GroupDescription) -> Result<OffsetMap, Error> {
        let handle = self.client.admin.group(self.id).of_type(group.group_type);
        let commits = Box::pin(handle.committed()).await.map_err(not_yet)?;
        Ok(commits.into_iter().map(|(partition, commit)| (partition, commit.offset)).collect())
    }

    /// The existing topics that it reads. Members may not have noticed a new topic yet, and those
    /// that have ended may never have committed in theirs.
    pub async fn topics(&self, group: &GroupDescription) -> Result<BTreeSet<String>, Error> {
        let mut topics: BTreeSet<_> =
            group.members.iter().flat_map(|member| member.topics.clone()).collect();
        topics.extend(assigned(group).iter().map(|partition| partition.topic.to_string()));
        if group.members.is_empty() {
            topics.extend(
                self.commits(group).await?.keys().map(|partition| partition.topic.to_string()),
            );
            if let Some(journal) = self.client.cluster.neighbours().journal() {
                topics.extend(self.topics_of_last_members(journal)?);
            }
        }
        let image = self.client.image()?;
        topics.retain(|topic| image.topics.by_name(topic).is_some());
        Ok(topics)
    }

    /// The topics in which the group's offsets were looked up while it last had members.
    fn topics_of_last_members(&self, journal: &Journal) -> Result<Vec<String>, Error> {
        let group = Some(self.id.to_owned());
        let kind = Some("rebalance-end".to_owned());
        let filter = EventFilter { group: group.clone(), kind, ..EventFilter::default() };
        let results = journal.events(&filter)?.entries;
        let mut periods = results.split_inclusive(|event| event.text.ends_with(NO_MEMBERS));
        let Some([first, .., last]) = periods.rfind(|period| period.len() > 1) else {
            return Ok(Vec::new());
        };
        let api = Some(ApiKey::OffsetFetch.name().to_owned());
        let mut lookups =
            journal.requests(&RequestFilter { api, group, ..Default::default() }).entries;
        lookups.retain(|lookup| (first.time_ms..=last.time_ms).contains(&lookup.time_ms));
        Ok(lookups
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .map(|entry| entry.topic)
            .collect())
    }

    /// The topics besides `known` that its members may be waiting for. In the classic protocol,
    /// librdkafka subscribes only to topics that exist, and looks for the others every five
    /// minutes.
    pub fn awaited_topics(
        &self,
        group: &GroupDescription,
        known: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let api = Some(ApiKey::Metadata.name().to_owned());
        let filter = RequestFilter { api, errors: true, ..RequestFilter::default() };
        let journal = self.client.cluster.neighbours().journal();
        let mut requests: Vec<_> =
            journal.into_iter().flat_map(|journal| journal.requests(&filter).entries).collect();
        // A producer with the same client id would not name the group's topics too.
        requests.retain(|request| {
            is_from_member(request, group)
                && request.partitions.iter().any(|partition| known.contains(&partition.topic))
        });
        let named = requests.into_iter().flat_map(|request| request.partitions);
        let missing = named.filter(|entry| entry.error.is_some()).map(|entry| entry.topic);
        missing
            .filter(|topic| !known.contains(topic) && self.client.partitions_of(topic).is_ok())
            .collect()
    }

    pub async fn wait(&self, members: Option<u32>, deadline: Deadline) -> Result<Report, Error> {
        let group = deadline.wait(|| self.running(members)).await?;
        if let Some(journal) = self.client.cluster.neighbours().journal() {
            // Best effort: an application may seek, or pause its partitions.
            let positions = Deadline::after(Some(POSITIONS_WAIT_MS));
            drop(positions.wait(|| self.check_positions(&group, journal)).await);
        }
        Ok(self.report())
    }

    /// A consumer that starts at the end of a partition would miss the records that a test writes
    /// before it has looked that end up.
    async fn check_positions(
        &self,
        group: &GroupDescription,
        journal: &Journal,
    ) -> Result<(), Error> {
        let id = Some(self.id.to_owned());
        let kind = Some("rebalance".to_owned());
        let filter = EventFilter { group: id, kind, last: Some(1), ..EventFilter::default() };
        let since = journal.events(&filter)?.entries.last().map_or(0.0, |event| event.time_ms);
        let commits = self.commits(group).await?;
        let mut unknown = assigned(group);
        unknown.retain(|partition| !commits.contains_key(partition));
        let api = Some([ApiKey::ListOffsets, ApiKey::Fetch].map(ApiKey::name).join(","));
        for request in journal.requests(&RequestFilter { api, ..Default::default() }).entries {
            if request.time_ms >= since && is_from_member(&request, group) {
                for entry in request.partitions.iter().filter(|entry| entry.error.is_none()) {
                    let index = entry.partition.unwrap_or(-1);
                    unknown.remove(&TopicPartition::new(entry.topic.as_str(), index));
                }
            }
        }
        let is_done = unknown.is_empty() || group.is_share_group();
        if is_done { Ok(()) } else { Err(self.lacks("has not looked up its first offsets")) }
    }

    /// Fails at once for a mistaken name, and if another process has to execute the command.
    async fn check_target(&self) -> Result<(), Error> {
        let name = CoordinatorKey::Group(self.id);
        if let Existence::Missing(missing) = name.check(&self.client.cluster).await? {
            let why = format!("{missing}: start its consumers, and wait for it with await-group");
            return Err(ErrorKind::NoMatch.because(why));
        }
        match name.coordinator(&*self.client.image()?) {
            Some(node) if !self.client.cluster.node_ids().contains(&node) => {
                let why = format!("its coordinator, node {node}, runs in another process");
                Err(ErrorKind::NoMatch.because(why))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fails with a temporary error only if the coordinator has done nothing.
    async fn disrupt(&self, what: Disruption, deadline: Deadline) -> Result<GroupResponse, Error> {
        let node = CoordinatorKey::Group(self.id).coordinator(&*self.client.image()?);
        let node = node.and_then(|node| self.client.cluster.brokers().remove(&node));
        let node = node.ok_or_else(|| self.lacks("has no coordinator in this process"))?;
        let shard = locate::group_shard(&node.shards, self.id).map_err(not_yet)?;
        let command = GroupCommand::Disrupt(self.id.to_owned(), what);
        let failed = |why| ErrorKind::Failed.because(format!("group '{}': {why}", self.id));
        match shard.call(command, deadline.left().max(Duration::from_secs(1))).await {
            Ok(GroupResponse::Refused(ErrorCode::RebalanceInProgress, _)) => {
                Err(self.lacks("is rebalancing"))
            }
            Ok(GroupResponse::Refused(_, why)) => Err(failed(why)),
            Ok(response) => Ok(response),
            Err(crate::Error::Refused(ActorRefusal::CoordinatorSilent(_))) => {
                Err(self.lacks("has not finished the rebalance: are its members still polling?"))
            }
            Err(crate::Error::Refused(why @ ActorRefusal::CoordinatorLoading)) => {
                Err(not_yet(why))
            }
            Err(error) => Err(failed(error.to_string())),
        }
    }

    pub async fn expire_members(&self) -> Result<Report, Error> {
        self.check_target().await?;
        let deadline = Deadline::after(Some(COORDINATOR_WAIT_MS));
        match deadline.wait(|| self.disrupt(Disruption::Expire(None), deadline)).await? {
            GroupResponse::Disrupted(members) if !members.is_empty() => Ok(self.report()),
            _ => Err(ErrorKind::Failed.because(format!("group '{}' has no members", self.id))),
        }
    }

    pub async fn rebalance(&self, deadline: Deadline) -> Result<Report, Error> {
        self.check_target().await?;
        let mut report = self.report();
        if deadline.wait(|| self.start_rebalance(deadline)).await? {
            let why = "Kafka Streams cannot be made to revoke its tasks in the classic protocol, \
                       so its members were removed, and have lost them";
            report.warnings.push(why.to_owned());
        }
        // Kafka Streams first assigns nothing, while it waits for its members' tasks to close.
        deadline.wait(|| self.running(None)).await?;
        Ok(report)
    }

    /// Returns whether the members were removed instead, as in a classic Kafka Streams group.
    async fn start_rebalance(&self, deadline: Deadline) -> Result<bool, Error> {
        let group = self.running(None).await?;
        let is_streams = group.group_type == CLASSIC_TYPE && group.assignor == STREAMS_ASSIGNOR;
        let disruption = if is_streams { Disruption::Expire(None) } else { Disruption::Rebalance };
        self.disrupt(disruption, deadline).await.map(|_| is_streams)
    }

    pub async fn redeliver(
        &self,
        count: Option<u64>,
        journal: &Journal,
        deadline: Deadline,
    ) -> Result<Report, Error> {
        let count = usize::try_from(count.unwrap_or(REDELIVERED)).unwrap_or(usize::MAX);
        if count == 0 {
            return Err(ErrorKind::Invalid.because("the count must be at least 1"));
        }
        self.check_target().await?;
        let (targets, began_ms) = deadline.wait(|| self.lower_offsets(count, deadline)).await?;
        journal.add_request(self.rewind_entry(&targets, began_ms)?, Frequency::Ordinary);
        let awaited = Mutex::new((targets.clone(), 0));
        deadline.wait(|| self.check_redelivery(&awaited, began_ms, journal)).await?;
        let positions: Vec<_> =
            targets.iter().map(|(partition, offset)| format!("{partition}@{offset}")).collect();
        Ok(positions.into())
    }

    /// Moves the committed offsets back by `count` records. Returns the new offsets, and the time
    /// just before the change.
    async fn lower_offsets(
        &self,
        count: usize,
        deadline: Deadline,
    ) -> Result<(OffsetMap, f64), Error> {
        let targets = self.rewind_targets(count).await?;
        let began_ms = journal::now_ms();
        let rewind = self.rewind(&targets)?;
        let response = self.disrupt(rewind, deadline).await?;
        let is_stored = matches!(&response, GroupResponse::CommitOffsets(commit)
            if commit.topics.iter()
                .flat_map(|topic| &topic.partitions)
                .all(|partition| partition.error_code == 0));
        if !is_stored {
            return Err(ErrorKind::Failed.because("the coordinator did not store the offsets"));
        }
        Ok((targets, began_ms))
    }

    /// For each partition, the first of the last `count` records that the group has committed.
    async fn rewind_targets(&self, count: usize) -> Result<OffsetMap, Error> {
        let group = self.running(None).await?;
        if group.is_share_group() {
            return Err(ErrorKind::Invalid.because("a share group has no offsets to lower"));
        }
        let partitions: Vec<_> = assigned(&group).into_iter().collect();
        let commits = self.commits(&group).await?;
        let starts = self.client.offsets(&partitions, OffsetSpec::Earliest).await?;
        let committed = OffsetSpec::Latest(client::admin::fetch::Isolation::Committed);
        let ends = self.client.offsets(&partitions, committed).await?;
        let mut targets = OffsetMap::new();
        for (partition, commit) in
            commits.iter().filter(|(partition, _)| starts.contains_key(partition))
        {
            let start = starts[partition];
            let end = ends[partition].min(*commit);
            // Markers, aborted records and compaction leave gaps, so the range may have to grow.
            let mut length = i64::try_from(count).unwrap_or(i64::MAX);
            loop {
                let from = end.saturating_sub(length).max(start);
                let mut last = VecDeque::new();
                let mut keep = |record: protocol::record::Record| {
                    last.push_back(record.offset.0);
                    last.drain(..last.len().saturating_sub(count));
                    Ok(true)
                };
                self.client.visit_records(partition, from..end, &mut keep).await?;
                if last.len() == count || from == start {
                    targets.extend(last.front().map(|first| (partition.clone(), *first)));
                    break;
                }
                length = length.saturating_mul(4);
            }
        }
        if targets.is_empty() {
            return Err(self.lacks("has not committed past any record that could be repeated"));
        }
        Ok(targets)
    }

    fn rewind(&self, targets: &OffsetMap) -> Result<Disruption, Error> {
        let image = self.client.image()?;
        let mut topics = BTreeMap::new();
        for (partition, offset) in targets {
            let Some(topic_id) = image.topics.id_of(&partition.topic).map(|id| id.0) else {
                return Err(not_yet(format!("there is no topic '{}'", partition.topic)));
            };
            let name = partition.topic.to_string();
            let partitions = Vec::new();
            let topic = topics.entry(topic_id);
            let topic = topic.or_insert(OffsetCommitRequestTopic { name, topic_id, partitions });
            topic.partitions.push(OffsetCommitRequestPartition {
                partition_index: partition.partition.0,
                committed_offset: *offset,
                ..Default::default()
            });
        }
        let group_id = self.id.to_owned();
        let topics = topics.into_values().collect();
        Ok(Disruption::Rewind(OffsetCommitRequest { group_id, topics, ..Default::default() }))
    }

    /// A rewind as the commit that it is, so that a record's story has the group going back.
    fn rewind_entry(&self, targets: &OffsetMap, time_ms: f64) -> Result<RequestEntry, Error> {
        let node = CoordinatorKey::Group(self.id)
            .coordinator(&*self.client.image()?)
            .map_or(-1, |id| id.0);
        let api = ApiKey::OffsetCommit;
        Ok(RequestEntry {
            group: Some(journal::short_name(self.id)),
            partitions: targets
                .iter()
                .map(|(partition, offset)| PartitionEntry {
                    topic: partition.topic.to_string(),
                    partition: Some(partition.partition.0),
                    offset: Some(*offset),
                    stored: true,
                    ..PartitionEntry::default()
                })
                .collect(),
            responded: true,
            ..RequestEntry::new(
                time_ms,
                node,
                CLIENT_ID.to_owned(),
                api.name(),
                *api.versions().end(),
            )
        })
    }

    /// `awaited` has the offsets that no member has fetched yet, and the position in the journal.
    async fn check_redelivery(
        &self,
        awaited: &Mutex<(OffsetMap, u64)>,
        since_ms: f64,
        journal: &Journal,
    ) -> Result<(), Error> {
        let not_back =
            "has lower offsets now, but its members have not rejoined: are they polling?";
        let group = self.running(None).await.map_err(|_| self.lacks(not_back))?;
        let (awaited, position) = &mut *awaited.lock();
        let api = Some(ApiKey::Fetch.name().to_owned());
        let after = Some(*position);
        let page = journal.requests(&RequestFilter { api, after, ..RequestFilter::default() });
        *position = page.next;
        let is_new = |request: &&RequestEntry| request.time_ms >= since_ms && request.responded;
        for fetch in
            page.entries.iter().filter(is_new).filter(|entry| is_from_member(entry, &group))
        {
            for entry in &fetch.partitions {
                let partition =
                    TopicPartition::new(entry.topic.as_str(), entry.partition.unwrap_or(-1));
                if awaited.get(&partition).is_some_and(|offset| entry.offsets().contains(offset)) {
                    awaited.remove(&partition);
                }
            }
        }
        let Some((partition, offset)) = awaited.first_key_value() else { return Ok(()) };
        let why = format!("has rejoined, but no member has fetched {partition}@{offset} again");
        Err(self.lacks(why))
    }
}

/// A fetch names no group, so this goes by the client id.
fn is_from_member(request: &RequestEntry, group: &GroupDescription) -> bool {
    group.members.iter().any(|member| journal::short_name(&member.client_id) == request.client_id)
}
