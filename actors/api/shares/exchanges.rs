//! Takes an admitted request to its share partitions, one after another since they share its
//! limits. Waits while there are no records, and then until the results are stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::shares::{Demand, RENEW, ShareKey};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::error_code::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchTopic};
use protocol::messages::share_fetch_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use raft::acl::Operation;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{Injected, max_wait};
use crate::api::cluster::listener_view::leader_endpoints;
use crate::api::records::serving_replica::{AllowedReplicas, read_error_code, serving_replica};
use crate::request::access::Denial;
use crate::request::context::RequestContext;
use crate::request::share_sessions::Member;
use crate::request::throttle::FetchQuota;
use crate::runtime::clock::wire_millis;
use crate::shares::{Exchange, Exchanged, NO_STATE_ADVICE, ReadLimits, settings_of};

/// One partition of a request or of its session.
#[derive(Default)]
struct RequestedPartition {
    is_named: bool,
    is_fetched: bool,
    /// Until they are passed on.
    acknowledgements: Vec<AcknowledgementBatch>,
    writes: Vec<PendingWrite>,
    /// Unlike other errors it does not end the wait, because clients retry at once.
    lacks_state: bool,
    data: PartitionData,
}

/// A write of the share coordinator that the response waits for.
struct PendingWrite {
    stored: oneshot::Receiver<()>,
    acknowledges: bool,
    delivers: bool,
}

/// Acknowledges what the request says, and acquires records of the `fetched` partitions.
pub(super) async fn run(
    context: &RequestContext,
    Member { group, id: member }: &Member,
    request: ShareFetchRequest,
    fetched: Vec<ShareKey>,
    injected: &Injected,
    ended: &CancellationToken,
) -> ShareFetchResponse {
    let settings = settings_of(&context.broker.host, group);
    let quota = FetchQuota::of(context).filter(|_| !fetched.is_empty());
    let mut limits = limits_of(context, &request);
    limits.bytes_max =
        limits.bytes_max.min(quota.as_ref().map_or(usize::MAX, FetchQuota::bytes_max));
    let (deadline, turn) = (Instant::now() + max_wait(&request), request.share_session_epoch);
    let mut may_wait = !fetched.is_empty() && limits.bytes_max > 0;
    let mut parts = parts_of(group, request, fetched, settings.allows_renewal);
    // The partitions take turns at being first.
    let mut all = Vec::from_iter(0..parts.len());
    all.rotate_left(usize::try_from(turn).unwrap_or(0) % parts.len().max(1));
    let (mut due, mut changes) = (all.clone(), FuturesUnordered::new());
    loop {
        for index in due {
            let (key, part) = &mut parts[index];
            let fault = injected.get(&(key.topic_id, key.partition)).copied();
            let changed = part.exchange(context, key, member, fault, &mut limits).await;
            changes.extend(changed.map(|changed| changed.map(move |_| index)));
            may_wait &= limits.is_first && part.data.error_code == 0;
        }
        if !may_wait {
            break;
        }
        let next = async {
            let Some(index) = changes.next().await else { return std::future::pending().await };
            index
        };
        due = match timeout_at(deadline, ended.run_until_cancelled(next)).await {
            Ok(None) => break,
            Ok(Some(index)) if Instant::now() < deadline => vec![index],
            // Take what there is, however little.
            _ if limits.bytes_min > 1 => {
                limits.bytes_min = 0;
                all.clone()
            }
            _ => break,
        };
    }
    drop(changes);
    let mut bytes = 0;
    for (_, part) in &mut parts {
        part.await_writes().await;
        bytes += part.data.records.as_ref().map_or(0, bytes::Bytes::len);
    }
    ShareFetchResponse {
        throttle_time_ms: quota.map_or(0, |quota| quota.spend(bytes)),
        acquisition_lock_timeout_ms: wire_millis(settings.lock_duration),
        ..response(context, parts)
    }
}

fn limits_of(context: &RequestContext, request: &ShareFetchRequest) -> ReadLimits {
    let size = |bytes| usize::try_from(bytes).unwrap_or(0);
    ReadLimits {
        demand: Demand {
            records: request.max_records.into(),
            is_strict: request.share_acquire_mode == 1,
            range_size: request.batch_size.into(),
        },
        bytes_min: size(request.min_bytes),
        bytes_max: size(request.max_bytes)
            .clamp(1, context.broker.host.config.network.fetch_max_bytes),
        is_first: true,
        account: context.broker.budgets.response_bytes.account(context.session.owner()),
    }
}

fn parts_of(
    group: &Arc<str>,
    request: ShareFetchRequest,
    fetched: Vec<ShareKey>,
    allows_renewal: bool,
) -> Vec<(ShareKey, RequestedPartition)> {
    let mut parts = BTreeMap::<_, RequestedPartition>::new();
    for key in fetched {
        parts.entry((key.topic_id, key.partition)).or_default().is_fetched = true;
    }
    for FetchTopic { topic_id, partitions } in request.topics {
        for named in partitions {
            let part = parts.entry((topic_id, named.partition_index)).or_default();
            part.is_named = true;
            part.acknowledgements.extend(named.acknowledgement_batches);
        }
    }
    Vec::from_iter(parts.into_iter().map(|((topic_id, partition), mut part)| {
        let renews = part.acknowledgements.iter().any(|it| it.acknowledge_types.contains(&RENEW));
        if renews && !(allows_renewal && request.is_renew_ack) {
            let (code, why) = match request.is_renew_ack {
                true => (ErrorCode::InvalidRecordState, "share.renew.acknowledge.enable is off."),
                false => (ErrorCode::InvalidRequest, "Set IsRenewAck to renew locks."),
            };
            part.data.acknowledge_error_code = code.code();
            part.data.acknowledge_error_message = Some(why.to_owned());
            part.acknowledgements.clear();
        }
        (ShareKey { group: Arc::clone(group), topic_id, partition }, part)
    }))
}

/// Checks that the caller may read the partition, and that this node leads it.
fn check(context: &RequestContext, key: &ShareKey) -> Result<(), ErrorCode> {
    let (image, id) = (context.broker.host.image(), key.id());
    let topic = image.topics.name_of(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    context.access().check_cached(Operation::Read, topic).map_err(Denial::code)?;
    let running = context.broker.partitions.get(&id);
    serving_replica(running, &image, id, LeaderEpoch::NONE, AllowedReplicas::Leader).map(drop)
}

impl RequestedPartition {
    /// Calls the share partition, and deducts what it delivers from `limits`. If that is nothing,
    /// returns what to wait for.
    async fn exchange(
        &mut self,
        context: &RequestContext,
        key: &ShareKey,
        member: &Arc<str>,
        fault: Option<ErrorCode>,
        limits: &mut ReadLimits,
    ) -> Option<oneshot::Receiver<()>> {
        let acknowledges = !self.acknowledgements.is_empty();
        let has_room =
            limits.demand.records > 0 && limits.bytes_max > 0 && limits.account.room() > 0;
        let exchange = Exchange {
            member: Arc::clone(member),
            is_new: self.is_named
                && self.is_fetched
                && !acknowledges
                && self.data.records.is_none(),
            acknowledgements: std::mem::take(&mut self.acknowledgements),
            fetch: (self.is_fetched && has_room).then(|| limits.clone()),
        };
        let result = match fault.or_else(|| check(context, key).err()) {
            Some(code) => Err(code),
            None if !acknowledges && !exchange.is_new && exchange.fetch.is_none() => return None,
            None => context.broker.share_sessions.partitions.exchange(key, exchange).await,
        };
        let result = result.unwrap_or_else(|code| {
            self.data.error_code = code.code();
            let acknowledge_error = (acknowledges || !self.is_fetched).then_some(code);
            Exchanged { acknowledge_error, ..Exchanged::default() }
        });
        if let Some(code) = result.acknowledge_error {
            self.data.acknowledge_error_code = code.code();
        }
        if let Some(error) = &result.read_error {
            self.data.error_code = read_error_code(&context.broker.host, key.id(), error).code();
        }
        self.lacks_state = result.lacks_state;
        let delivers = !result.acquired.is_empty();
        self.writes.extend(result.stored.map(|stored| PendingWrite {
            stored,
            acknowledges,
            delivers,
        }));
        for range in &result.acquired {
            limits.demand.records -= range.last_offset - range.first_offset + 1;
            (limits.is_first, limits.bytes_min) = (false, 0);
        }
        limits.bytes_max = limits.bytes_max.saturating_sub(result.records.len());
        (self.data.records, self.data.acquired_records) = (Some(result.records), result.acquired);
        result.changed
    }

    /// Without its write, an acknowledgement may or may not last, and no record is delivered.
    async fn await_writes(&mut self) {
        for PendingWrite { stored, acknowledges, delivers } in self.writes.drain(..) {
            let has_failed = stored.await.is_err();
            if has_failed && delivers {
                (self.data.records, self.data.acquired_records) = (None, Vec::new());
            }
            if has_failed && acknowledges {
                self.data.acknowledge_error_code = ErrorCode::NotLeaderOrFollower.code();
            }
        }
    }
}

fn response(
    context: &RequestContext,
    parts: Vec<(ShareKey, RequestedPartition)>,
) -> ShareFetchResponse {
    let (mut responses, mut leaders) = (Vec::<ShareFetchableTopicResponse>::new(), Vec::new());
    for (key, RequestedPartition { is_named, lacks_state, mut data, .. }) in parts {
        if lacks_state {
            data.error_code = ErrorCode::UnknownServerError.code();
            data.error_message = Some(NO_STATE_ADVICE.to_owned());
        }
        if !is_named && data.error_code == 0 && data.acquired_records.is_empty() {
            continue;
        }
        data.partition_index = key.partition;
        data.records.get_or_insert_default();
        if data.error_code != 0 || data.acknowledge_error_code != 0 {
            data.current_leader = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1 };
        }
        if data.error_code == ErrorCode::NotLeaderOrFollower.code()
            && context.may_name_leader(key.id().topic_id)
            && let Some(partition) = context.broker.host.image().topics.partition(key.id())
        {
            let (leader_id, leader_epoch) = (partition.leader_id().0, partition.leader_epoch.0);
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            leaders.push(leader_id);
        }
        let topic_id = key.topic_id;
        match responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => {
                responses.push(ShareFetchableTopicResponse { topic_id, partitions: vec![data] })
            }
        }
    }
    let node_endpoints =
        leader_endpoints(context, leaders.into_iter(), |broker, listener| NodeEndpoint {
            node_id: broker.id.0,
            host: listener.host.clone(),
            port: i32::from(listener.port),
            rack: broker.rack.clone(),
        });
    ShareFetchResponse { responses, node_endpoints, ..Default::default() }
}
