//! Queries a mirror's source on behalf of an operator who is about to stop topics, or just has:
//! where their partitions end, which groups use them, and which matching topics are not mirrored.
//! Offsets and groups are never taken from an earlier response.

mod groups;
mod log_ends;
pub(super) mod min_isr;
mod pending_offsets;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use mirror::SourceError;
use mirror::patterns::PatternSet;
use mirror::problem::{Item, List, Problem};
use net::Client;
use protocol::api::RequestBody;
use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{
    SourcePartitionStatus, SourceStatus, UnmirroredTopic,
};
use protocol::messages::{ListOffsetsRequest, MetadataResponse};
use protocol::queries::{EARLIEST, LATEST};
use raft::MetadataImage;
use tokio::time::{Instant, timeout_at};

use self::min_isr::Shortfall;
use crate::host::Host;
use crate::mirrors::error::Error;
use crate::mirrors::shared::MirrorShared;
use crate::mirrors::source::scan::{MetadataScan, TopicListing, metadata_request};
use crate::mirrors::source::{check_cluster, loops, temporary};
use crate::mirrors::sync_status::UncopiedOffsets;
use crate::mirrors::unmirrored;

/// The kind of caller of ListOffsets, which decides where a log seems to end.
#[derive(Clone, Copy)]
struct Reader {
    replica_id: i32,
    isolation_level: i8,
}

/// Consumers see a log up to its high watermark, or up to its last stable offset.
const READ_UNCOMMITTED: Reader = Reader { replica_id: -1, isolation_level: 0 };
const READ_COMMITTED: Reader = Reader { replica_id: -1, isolation_level: 1 };

/// The topics to check, with their ids here.
type Topics = BTreeMap<TopicName, TopicId>;

/// A leader's responses to one kind of ListOffsets, by topic and partition.
type ListedOffsets = BTreeMap<(String, i32), Result<i64, ErrorCode>>;

/// One check of a source.
pub struct SourceChecker<'a> {
    pub host: &'a Host,
    pub shared: &'a MirrorShared,
    /// The client for its source.
    pub client: Client,
    /// Anything without a response by this deadline stays unknown.
    pub until: Instant,
}

impl SourceChecker<'_> {
    /// Runs the check. Unknown offsets are -1, and the result's errors say why. `uncopied` is what
    /// a copy of offsets for this check has left out, in all topics of the mirror.
    pub async fn run(&self, check: &SourceCheck, uncopied: &UncopiedOffsets) -> SourceStatus {
        let mut status = SourceStatus::default();
        if let Err(error) = self.fill(check, uncopied, &mut status).await {
            status.errors.push(error.problem().encode());
        }
        status.errors.sort_unstable();
        status.errors.dedup();
        status
    }

    async fn fill(
        &self,
        check: &SourceCheck,
        uncopied: &UncopiedOffsets,
        status: &mut SourceStatus,
    ) -> Result<(), Error> {
        let patterns = PatternSet::new(&check.patterns)?;
        let named: BTreeSet<&str> = check.topics.iter().map(String::as_str).collect();
        let image = self.host.image();
        let mut topics: Topics = image
            .protected_topics(&self.shared.name)
            .filter(|topic| named.contains(&*topic.name) || patterns.matches(&topic.name))
            .map(|topic| (topic.name.clone(), topic.id))
            .collect();
        status.errors.extend(copy_errors(uncopied, &topics).iter().map(Problem::encode));
        // Without the source, its last listing is all there is.
        if let Some(inventory) = self.shared.inventory.load_full() {
            status.unmirrored_topics = self.unmirrored(&inventory, &patterns);
        }
        let began = self.host.clock.wall_time();
        let metadata = self.metadata(patterns.is_empty().then_some(&topics)).await?;
        status.heard_ms = began.0;
        let scan = MetadataScan::new(metadata.clone());
        let is_needed = |name: &TopicName| topics.contains_key(name) || patterns.matches(name);
        if let Err(error) = scan.check_complete(is_needed) {
            status.errors.push(error.problem().encode());
        }
        let listing = scan.listing();
        status.errors.extend(first_denial(&listing, &image).as_ref().map(Problem::encode));
        status.unmirrored_topics = self.unmirrored(&listing, &patterns);
        if check.except_mirrored_back {
            let names = topics.keys().map(ToString::to_string).collect();
            let query = loops::mirrored_back(self.host, &self.client, &names);
            let back = timeout_at(self.until, query).await;
            let back = back.map_err(|_| Problem::MirrorsTimedOut)?;
            topics.retain(|name, _| !back.contains(&**name));
        }
        self.add_ends(&metadata, &topics, check.only_below_min_isr, status).await;
        if check.include_groups {
            status.groups = self.groups(&metadata, &topics).await?;
            Box::pin(standby::remove_forwarded_groups(self, status)).await;
        }
        Ok(())
    }

    /// The metadata of some topics and of the groups' coordinators, or of everything.
    async fn metadata(&self, topics: Option<&Topics>) -> Result<MetadataResponse, Error> {
        let names: Option<Vec<TopicName>> = topics.map(|topics| {
            topics.keys().cloned().chain([TopicName::from(raft::CONSUMER_OFFSETS)]).collect()
        });
        let request = metadata_request(names.as_deref());
        let metadata = self.call_any(request).await?;
        temporary::check_metadata(&metadata)?;
        check_cluster(self.host, &self.shared.name, metadata.cluster_id.as_deref())?;
        Ok(metadata)
    }

    /// The source's topics that match the patterns and are not in the mirror.
    fn unmirrored(&self, listing: &TopicListing, patterns: &PatternSet) -> Vec<UnmirroredTopic> {
        let image = self.host.image();
        let mirror = &self.shared.name;
        let discovery = image.topic_patterns(mirror);
        let new = discovery
            .iter()
            .flat_map(|patterns| unmirrored::new_topics(listing, &image, mirror, patterns));
        let new: BTreeSet<&TopicName> = new.map(|(name, _)| name).collect();
        let mirrored: BTreeSet<&TopicName> =
            image.mirror_topics(mirror).map(|topic| &topic.name).collect();
        let missing = listing.topics.iter().filter(|(name, listed)| {
            !listed.internal && !mirrored.contains(name) && patterns.matches(name)
        });
        missing
            .map(|(name, _)| UnmirroredTopic {
                topic_name: name.to_string(),
                awaits_discovery: new.contains(name),
            })
            .collect()
    }

    /// Adds the partitions that the source has of the topics.
    async fn add_ends(
        &self,
        metadata: &MetadataResponse,
        topics: &Topics,
        only_below_min_isr: bool,
        status: &mut SourceStatus,
    ) {
        let image = self.host.image();
        let found = metadata.topics.iter().filter_map(|topic| {
            let name = TopicName::from(topic.name.as_deref()?);
            let id = *topics.get(&name)?;
            image.may_be_same_topic(id, TopicId(topic.topic_id)).then_some((name, topic))
        });
        let found: Vec<_> = found.collect();
        let below = self.below_min_isr(&found, &mut status.errors).await;
        let mut by_leader: BTreeMap<i32, Vec<SourcePartitionStatus>> = BTreeMap::new();
        for (name, topic) in found {
            for partition in &topic.partitions {
                let key = (name.to_string(), partition.partition_index);
                let shortfall = below.get(&key).copied();
                if shortfall.is_some() || !only_below_min_isr {
                    by_leader.entry(partition.leader_id).or_default().push(
                        SourcePartitionStatus {
                            topic_name: key.0,
                            partition_index: key.1,
                            is_below_min_isr: shortfall == Some(Shortfall::Certain),
                            is_min_isr_unknown: shortfall
                                .is_some_and(|kind| kind != Shortfall::Certain),
                            is_min_isr_denied: shortfall == Some(Shortfall::Denied),
                            ..SourcePartitionStatus::default()
                        },
                    );
                }
            }
        }
        let leaders = by_leader.range_mut(0..);
        let queries: Vec<_> =
            leaders.map(|(leader, led)| self.query_ends(*leader, led, metadata)).collect();
        let errors = join_all(queries).await.into_iter().filter_map(Result::err);
        status.errors.extend(errors.map(|error| error.problem().encode()));
        status.partitions = by_leader.into_values().flatten().collect();
    }

    /// Fills in the offsets of the partitions of one leader. The high watermark is queried first:
    /// a last stable offset below it is then an open transaction, and not a write between the two
    /// requests.
    async fn query_ends(
        &self,
        leader: i32,
        led: &mut [SourcePartitionStatus],
        metadata: &MetadataResponse,
    ) -> Result<(), Error> {
        let high_watermarks = self.list_offsets(leader, led, LATEST, READ_UNCOMMITTED).await?;
        let (stable_offsets, log_ends, starts) = tokio::try_join!(
            self.list_offsets(leader, led, LATEST, READ_COMMITTED),
            self.log_ends(leader, led, &high_watermarks, metadata),
            self.list_offsets(leader, led, EARLIEST, READ_UNCOMMITTED)
        )?;
        for partition in led {
            let key = (partition.topic_name.clone(), partition.partition_index);
            let offset_in = |offsets: &ListedOffsets| offsets.get(&key)?.ok();
            partition.log_start_offset = offset_in(&starts).unwrap_or(-1);
            partition.log_end_offset = log_ends.get(&key).copied().unwrap_or(-1);
            // Without the log end, the high watermark would pass for it.
            if let (Some(Ok(end)), Some(Ok(stable))) =
                (high_watermarks.get(&key), stable_offsets.get(&key))
                && partition.log_end_offset >= 0
            {
                partition.high_watermark = *end;
                partition.last_stable_offset = *stable;
            }
        }
        Ok(())
    }

    async fn list_offsets(
        &self,
        leader: i32,
        led: &[SourcePartitionStatus],
        timestamp: i64,
        reader: Reader,
    ) -> Result<ListedOffsets, Error> {
        let request = list_offsets_request(led, timestamp, reader);
        let response = self.call(leader, request).await?;
        let mut offsets = BTreeMap::new();
        for (topic, result) in response.results() {
            let code = ErrorCode::from_code(result.error_code);
            let offset = if code.is_none() { Ok(result.offset) } else { Err(code) };
            offsets.insert((topic.to_owned(), result.partition_index), offset);
        }
        Ok(offsets)
    }

    async fn call<R: RequestBody>(&self, broker: i32, request: R) -> Result<R::Response, Error> {
        let time_left = self.until.saturating_duration_since(Instant::now());
        Ok(self.client.ask(broker, request, time_left).await?)
    }

    pub(crate) async fn call_any<R: RequestBody>(&self, request: R) -> Result<R::Response, Error> {
        let time_left = self.until.saturating_duration_since(Instant::now());
        Ok(self.client.ask_any(request, time_left).await?)
    }
}

/// A source leaves the topics that it hides out of its list, but denies them if they are named. A
/// stopped topic needs no permission there.
fn first_denial(listing: &TopicListing, image: &MetadataImage) -> Option<Problem> {
    let is_running =
        |name: &str| image.topics.by_name(name).is_some_and(|topic| topic.is_running());
    let mut refused = listing.refused.iter();
    let (_, error) = refused.find(|(name, error)| {
        matches!(error, SourceError::NotAuthorized { .. }) && is_running(name.as_str())
    })?;
    Some(error.problem())
}

/// Why offsets in these topics were not copied. The mirror's other topics do not matter.
fn copy_errors(uncopied: &UncopiedOffsets, topics: &Topics) -> Vec<Problem> {
    let names: BTreeMap<&TopicId, &TopicName> =
        topics.iter().map(|(name, id)| (id, name)).collect();
    let partitions = uncopied.partitions.iter();
    let partitions = partitions.filter_map(|id| {
        let topic = names.get(&id.topic_id)?.to_string();
        Some(Item::Partition { topic, partition: id.partition.0 })
    });
    let partitions = List::abbreviated(partitions)
        .non_empty()
        .map(|partitions| Problem::OffsetsAwaitMirroring { partitions });
    let groups: BTreeSet<&String> =
        topics.values().filter_map(|id| uncopied.groups_in_use.get(id)).flatten().collect();
    let groups = List::abbreviated(groups.into_iter().cloned())
        .non_empty()
        .map(|groups| Problem::OffsetsAwaitMembers { groups });
    partitions.into_iter().chain(groups).chain(uncopied.holdup.clone()).collect()
}

fn list_offsets_request(
    led: &[SourcePartitionStatus],
    timestamp: i64,
    Reader { replica_id, isolation_level }: Reader,
) -> ListOffsetsRequest {
    let partitions = led.iter().map(|status| (status.topic_name.as_str(), status.partition_index));
    ListOffsetsRequest {
        replica_id,
        isolation_level,
        ..ListOffsetsRequest::for_partitions(partitions, timestamp)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicIdPartition};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn uncopied_offsets_count_only_in_the_checked_topics() {
        let [failed, in_use, fine] = [1, 2, 3].map(|id| TopicId(Uuid::from_u128(id)));
        let partition = TopicIdPartition { topic_id: failed, partition: PartitionIndex(0) };
        let uncopied = UncopiedOffsets {
            partitions: [partition].into(),
            groups_in_use: [(in_use, ["billing".to_owned()].into())].into(),
            holdup: None,
        };
        let errors = |id| {
            let errors = copy_errors(&uncopied, &[(TopicName::from("t"), id)].into());
            errors.iter().map(Problem::to_string).collect::<String>()
        };
        assert!(errors(failed).ends_with("MIRRORING: t-0"));
        assert!(errors(in_use).ends_with("timed out: billing"));
        assert_eq!(errors(fine), "");
    }
}
