//! Carries out a group coordinator's steps at the source that owns the group's offsets.

pub(crate) mod changelogs;
mod changes;
pub(in crate::mirrors) mod lanes;
mod local_logs;
mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator::standby::offset_call::{OffsetCall, OffsetFailure, OffsetResult, OffsetStep};
use net::Connection;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::TxnOffsetCommitRequest;
use raft::{MetadataImage, MirrorName};
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::coordinators::{self, GROUP};
use crate::host::Host;
use crate::limits::log_limit::Shortened;
use crate::mirrors::RunningMirrors;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source::check_cluster;
use crate::runtime::retries::Retries;

/// How long a step may take. By default, the handler of a commit waits a little longer.
const TIMEOUT: Duration = Duration::from_secs(4);

/// How long a step waits for each leader at the source to compare logs. One that is frozen must
/// leave time for the partitions of the others.
const COMPARISON_WAIT: Duration = Duration::from_secs(1);

/// The pauses while the source's coordinator moves or loads.
const RETRIES: Retries = Retries::doubling_ms(10, 250);

/// The source's answer to the deletion of a group that it does not have.
const NOT_FOUND: OffsetFailure = OffsetFailure::Refused(ErrorCode::GroupIdNotFound);

/// Runs a step, until it times out or a stop gives the offsets to this cluster.
pub(super) async fn run(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    call: OffsetCall,
) -> OffsetResult {
    let topics: BTreeSet<_> = call.step.partitions().iter().map(|id| id.topic_id).collect();
    let has_new_owner = |_: &MetadataImage| {
        let image = host.image();
        topics
            .iter()
            .any(|id| host.standby.offset_owners.of(&image, &call.group_id, *id).is_none())
    };
    let stopping = async { while !host.wait_for_image(TIMEOUT, has_new_owner).await {} };
    let is_unanswered = AtomicBool::new(false);
    let running = Box::pin(run_at_sources(host, mirrors, &call, &topics, &is_unanswered));
    let result = tokio::select! {
        biased;
        () = stopping => None,
        result = timeout(TIMEOUT, running) => {
            if result.is_err() && matches!(call.step, OffsetStep::Commit(_)) {
                host.standby.offset_owners.unserved.add(&call.group_id);
            }
            result.inspect_err(|_| report_timeout(host, &call.group_id)).ok()
        }
    };
    result.unwrap_or(Err(if is_unanswered.load(Ordering::Relaxed) {
        OffsetFailure::Unanswered
    } else {
        OffsetFailure::Unreachable
    }))
}

/// Whether all offsets of a transaction pass the check of a plain commit.
pub(super) async fn may_forward(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    name: &str,
    request: &TxnOffsetCommitRequest,
) -> bool {
    let Some(mirror) = mirrors.get(name) else { return false };
    let Some(client) = mirror.own_client(TIMEOUT).await else { return false };
    let shared = Arc::clone(mirror.shared());

    let image = host.image();
    let mut ids = BTreeSet::new();
    for topic in &request.topics {
        let Some(topic_id) = image.topics.id_of(topic.name.as_str()) else { return false };
        for offset in &topic.partitions {
            let partition = PartitionIndex(offset.partition_index);
            ids.insert(TopicIdPartition { topic_id, partition });
        }
    }

    let context = MirrorContext { host: Arc::clone(host), shared, client };
    let withheld = Box::pin(local_logs::withheld_topics(&context, &image, &ids)).await;
    withheld.is_ok_and(|topics| topics.is_empty())
}

/// The client sees only a retriable code, and the rest of the source may be working.
fn report_timeout(host: &Host, group_id: &str) {
    let message = "a group cannot commit or read its offsets, because its coordinator at the \
                   source is unavailable or slow";
    host.standby.log_limit.admit((group_id, message), host.clock.now(), || {
        tracing::warn!(group = ?Shortened(group_id), "{message}");
    });
}

/// A group can read the topics of several mirrors. Each source then gets its own part of a step.
async fn run_at_sources(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    OffsetCall { group_id, step }: &OffsetCall,
    topics: &BTreeSet<TopicId>,
    is_unanswered: &AtomicBool,
) -> OffsetResult {
    let queues_until = Instant::now() + TIMEOUT / 2;
    let image = host.image();
    let mut parts: BTreeMap<MirrorName, Vec<TopicId>> = BTreeMap::new();
    for topic in topics {
        let mirror = host.standby.offset_owners.of(&image, group_id, *topic);
        parts.entry(mirror.ok_or(OffsetFailure::Unreachable)?).or_default().push(*topic);
    }
    if *step == OffsetStep::DeleteGroup {
        let all = host.standby.offset_owners.mirrors_of(&image, group_id);
        parts.extend(all.into_iter().map(|mirror| (mirror, Vec::new())));
    } else if parts.is_empty() {
        return Ok(Default::default());
    }
    let mut merged: OffsetResult = Err(NOT_FOUND);
    for (mirror, topics) in parts {
        let context =
            context_of(host, mirrors, &mirror).await.ok_or(OffsetFailure::Unreachable)?;
        let by_source_id = image.by_source_id(topics.iter().copied());
        let topics: BTreeSet<_> = topics.into_iter().collect();
        let group = SourceGroup {
            context,
            image: &image,
            group_id,
            topics,
            by_source_id,
            is_unanswered,
            queues_until,
        };
        match (group.run(step).await, &mut merged) {
            (Err(NOT_FOUND), _) => {}
            (Err(failure), _) => return Err(failure),
            (Ok(report), Ok(earlier)) => {
                earlier.refused.extend(report.refused);
                earlier.found.extend(report.found);
            }
            (first, merged) => *merged = first,
        }
    }
    merged
}

/// `None` if the source is known to be unusable. A commit that waited for it anyway would delay
/// the heartbeats behind it on its client's connection.
async fn context_of(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    name: &str,
) -> Option<MirrorContext> {
    // After a rebuild of the quorum, the application may have moved to the source.
    let mirror = mirrors.get(name).filter(|_| !host.image().is_mirror_held(name))?;
    mirror.probe_soon();
    let shared = Arc::clone(mirror.shared());
    if !shared.is_source_usable() {
        return None;
    }
    Some(MirrorContext {
        host: Arc::clone(host),
        shared,
        client: mirror.own_client(TIMEOUT).await?,
    })
}

/// One group at the source of one mirror.
struct SourceGroup<'a> {
    context: MirrorContext,
    image: &'a MetadataImage,
    group_id: &'a str,
    /// The step's topics that belong to this mirror.
    topics: BTreeSet<TopicId>,
    by_source_id: BTreeMap<TopicId, TopicId>,
    /// Set while a request is on its way.
    is_unanswered: &'a AtomicBool,
    /// A call that got its lane later would be cancelled at the timeout, which closes the lane.
    queues_until: Instant,
}

impl SourceGroup<'_> {
    async fn run(&self, step: &OffsetStep) -> OffsetResult {
        match step {
            OffsetStep::Commit(positions) => Box::pin(self.commit(positions)).await,
            OffsetStep::Delete(partitions) => Box::pin(self.delete_offsets(partitions)).await,
            OffsetStep::DeleteGroup => Box::pin(self.delete_group()).await,
            OffsetStep::Read { local, requires_stable } => {
                Box::pin(self.read(local, *requires_stable)).await
            }
            OffsetStep::Repair(local) => Box::pin(self.repair(local)).await,
        }
    }

    /// Sorts the entries of a request by this mirror's topics, each with its name and source id.
    fn by_topic<T>(
        &self,
        entries: impl Iterator<Item = (TopicId, T)>,
    ) -> Vec<(String, Uuid, Vec<T>)> {
        let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
        for (id, entry) in entries.filter(|(id, _)| self.topics.contains(id)) {
            topics.entry(id).or_default().push(entry);
        }
        let named = topics.into_iter().filter_map(|(id, entries)| {
            let name = self.image.topics.name_of(id)?.to_string();
            Some((name, self.image.mirrors.source_topic_id(id).0, entries))
        });
        named.collect()
    }

    /// The partition that a response means. Depending on its version, it has a name or an id.
    fn local_id(&self, name: &str, source_id: Uuid, index: i32) -> Option<TopicIdPartition> {
        let topic_id = self
            .image
            .topics
            .id_of(name)
            .or_else(|| self.by_source_id.get(&TopicId(source_id)).copied())?;
        let id = TopicIdPartition { topic_id, partition: PartitionIndex(index) };
        self.topics.contains(&topic_id).then_some(id)
    }

    /// Calls the group's coordinator until it is the right one. A request without a response is
    /// not repeated, because our coordinator must know that it may still take effect.
    async fn call<R: TryFrom<Response>>(
        &self,
        request: impl Fn(&Connection) -> Request,
        first_code: fn(&R) -> Option<i16>,
    ) -> Result<R, OffsetFailure> {
        let key = (GROUP, self.group_id.to_owned());
        let mut retries = RETRIES;
        loop {
            match Box::pin(self.attempt(&key, &request)).await {
                Ok((broker, response)) => {
                    let response = R::try_from(response).map_err(|_| OffsetFailure::Unanswered)?;
                    if !first_code(&response).is_some_and(is_coordinator_missing) {
                        coordinators::remember(&self.context.shared, key, broker);
                        return Ok(response);
                    }
                }
                Err(OffsetFailure::Unreachable) => {}
                Err(failure) => return Err(failure),
            }
            retries.wait().await;
        }
    }

    async fn attempt(
        &self,
        key: &coordinators::CoordinatorKey,
        request: &impl Fn(&Connection) -> Request,
    ) -> Result<(i32, Response), OffsetFailure> {
        let MirrorContext { host, shared, client } = &self.context;
        // It is remembered again only if it responds.
        let known = shared.standby.coordinators.lock().remove(key);
        let broker = match known {
            Some(broker) => broker,
            None => coordinators::find(host, client, &shared.name, key).await.map_err(|code| {
                match code {
                    ErrorCode::GroupAuthorizationFailed => OffsetFailure::Refused(code),
                    _ => OffsetFailure::Unreachable,
                }
            })?,
        };
        let lane = shared.standby.offset_lanes.take(client, broker, lanes::of_one_mirror(host));
        let Ok(mut lane) = timeout_at(self.queues_until, lane).await else {
            coordinators::remember(shared, key.clone(), broker);
            // Unlike `Unreachable`, this is not tried again here.
            return Err(OffsetFailure::Refused(OffsetFailure::RETRY));
        };
        let connection = lane.connect(TIMEOUT).await.ok_or(OffsetFailure::Unreachable)?;
        // Another cluster may have taken over the address, and old versions have no topic ids.
        check_cluster(host, &shared.name, lane.cluster_id())
            .map_err(|_| OffsetFailure::Unreachable)?;
        self.is_unanswered.store(true, Ordering::Relaxed);
        let response = lane.call(&connection, &request(&connection), TIMEOUT).await;
        self.is_unanswered.store(false, Ordering::Relaxed);
        match response {
            Ok(response) => Ok((broker, response)),
            Err(net::Error::Unsupported { .. }) => {
                Err(OffsetFailure::Refused(ErrorCode::UnsupportedVersion))
            }
            Err(error) => {
                tracing::debug!(%error, "a forwarded request for offsets got no response");
                Err(OffsetFailure::Unanswered)
            }
        }
    }

    /// Reports that the mirror's user lacks a permission. The client retries: it is not at fault.
    fn hide_denial(&self, failure: OffsetFailure) -> OffsetFailure {
        if failure != OffsetFailure::Refused(ErrorCode::GroupAuthorizationFailed) {
            return failure;
        }
        self.context.host.standby.offset_owners.denied.add(self.group_id);
        OffsetFailure::Refused(OffsetFailure::RETRY)
    }
}

fn is_coordinator_missing(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
    )
}
