//! Sends the requests of forwarded transactions to the coordinators of a mirror's source:
//! InitProducerId, TxnOffsetCommit and EndTxn.

use std::sync::Arc;
use std::time::Duration;

use coordinator::partition_for;
use coordinator::standby::offset_call::{OffsetCall, OffsetResult};
use coordinator::transactions::Producer;
use futures_util::future::BoxFuture;
use net::Client;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    ApiVersionsResponse, EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
};
use raft::MetadataImage;

use super::coordinators::{self, GROUP, TRANSACTION};
use crate::coordinators::standby::forwarding::{SourceCall, SourceCoordinators};
use crate::host::Host;
use crate::limits::log_limit::Shortened;
use crate::mirrors::RunningMirrors;
use crate::mirrors::source::temporary;
use crate::runtime::retries::Retries;

/// Connections to each broker, opened on demand. Kafka handles one request of each at a time.
const LANES: i32 = 128;
const FIRST_LANE: u16 = 0x5000;

/// Timeout for one request. Callers wait longer, so that a silent coordinator is noticed here.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The first pauses are short, because usually the previous transaction is just ending.
const RETRIES: Retries = Retries::doubling_ms(2, 250);

/// A node's access to the coordinators of its mirrors' sources.
#[derive(Debug)]
pub(crate) struct SourceTransactions {
    host: Arc<Host>,
    mirrors: RunningMirrors,
}

/// A request, and where it goes.
struct Call<'a> {
    mirror: &'a str,
    key: coordinators::CoordinatorKey,
    transactional_id: String,
    request: Request,
}

impl SourceCoordinators for SourceTransactions {
    fn init<'a>(&'a self, mirror: &'a str, request: InitProducerIdRequest) -> SourceCall<'a> {
        let transactional_id = request.transactional_id.clone().unwrap_or_default();
        let key = (TRANSACTION, transactional_id.clone());
        Box::pin(self.send(Call { mirror, key, transactional_id, request: request.into() }))
    }

    fn end<'a>(&'a self, mirror: &'a str, request: EndTxnRequest) -> SourceCall<'a> {
        let transactional_id = request.transactional_id.clone();
        let key = (TRANSACTION, transactional_id.clone());
        Box::pin(self.send(Call { mirror, key, transactional_id, request: request.into() }))
    }

    fn offsets(&self, call: OffsetCall) -> BoxFuture<'_, OffsetResult> {
        Box::pin(super::offsets::run(&self.host, &self.mirrors, call))
    }
}

impl SourceTransactions {
    pub(crate) fn new(host: &Arc<Host>, mirrors: &RunningMirrors) -> SourceTransactions {
        SourceTransactions { host: Arc::clone(host), mirrors: mirrors.clone() }
    }

    /// Whether all of these offsets are known to mean the same at the source as here.
    pub(crate) fn may_forward<'a>(
        &'a self,
        mirror: &'a str,
        request: &'a TxnOffsetCommitRequest,
    ) -> BoxFuture<'a, bool> {
        Box::pin(super::offsets::may_forward(&self.host, &self.mirrors, mirror, request))
    }

    /// Adds offsets to a transaction at the source, like the calls of [`SourceCoordinators`].
    pub(crate) fn commit_offsets<'a>(
        &'a self,
        mirror: &'a str,
        request: TxnOffsetCommitRequest,
    ) -> SourceCall<'a> {
        self.host.standby.forwarded_ids.groups.add(&request.group_id);
        let transactional_id = request.transactional_id.clone();
        let key = (GROUP, request.group_id.clone());
        Box::pin(self.send(Call { mirror, key, transactional_id, request: request.into() }))
    }

    async fn send(&self, call: Call<'_>) -> Option<Result<Producer, ErrorCode>> {
        let host = &self.host;
        let is_stopping =
            |_: &MetadataImage| !host.standby.forwarded_ids.is_running(&host.image(), call.mirror);
        let stopping = async { while !host.wait_for_image(TIMEOUT, is_stopping).await {} };
        let answering = async {
            let mut retries = RETRIES;
            loop {
                let answer = Box::pin(self.attempt(&call)).await;
                if let (GROUP, group) = &call.key {
                    match answer {
                        Err(code) if is_temporary(code) => {
                            host.standby.offset_owners.unserved.add(group)
                        }
                        _ => host.standby.offset_owners.unserved.remove(group),
                    }
                }
                match answer {
                    Err(code) if is_temporary(code) => retries.wait().await,
                    answer => return answer.inspect_err(|code| self.explain(&call, *code)),
                }
            }
        };
        tokio::select! {
            biased;
            () = stopping => None,
            answer = answering => Some(answer),
        }
    }

    async fn attempt(&self, call: &Call<'_>) -> Result<Producer, ErrorCode> {
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        // After a rebuild of the quorum, the application may have moved to the source.
        let is_held = self.host.image().is_mirror_held(call.mirror);
        let mirror = self.mirrors.get(call.mirror).filter(|_| !is_held).ok_or(unavailable)?;
        mirror.probe_soon();
        let client = mirror.own_client(TIMEOUT).await.ok_or(unavailable)?;
        if matches!(call.request, Request::InitProducerId(_)) {
            check_protocol(&client).await?;
        }
        let known = mirror.shared().standby.coordinators.lock().get(&call.key).copied();
        let broker = match known {
            Some(broker) => broker,
            None => coordinators::find(&self.host, &client, call.mirror, &call.key).await?,
        };
        let lane = partition_for(&call.transactional_id, LANES).0;
        let lane = FIRST_LANE + u16::try_from(lane).unwrap_or(0);
        let link = client.reconnecting(broker, lane);
        let answer = match link.call(&call.request, TIMEOUT).await {
            Ok(response) => answer_of(&call.request, response),
            Err(error) => {
                link.disconnect();
                Err(link_failed(&error))
            }
        };
        if answer.is_err_and(|code| code != ErrorCode::ConcurrentTransactions) {
            mirror.shared().standby.coordinators.lock().remove(&call.key);
        } else if known.is_none() {
            coordinators::remember(mirror.shared(), call.key.clone(), broker);
        }
        answer
    }

    /// These responses have no place for a message, so the log says what the client's error means.
    fn explain(&self, call: &Call<'_>, code: ErrorCode) {
        let advice = match code {
            ErrorCode::PolicyViolation => {
                "the source needs Kafka 4 with transaction.version=2: upgrade it, or connect the \
                 application to the source"
            }
            ErrorCode::TransactionalIdAuthorizationFailed => {
                "give the mirror's user WRITE on the transactional id at the source"
            }
            ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed => {
                "give the mirror's user READ on the group and on its topics at the source"
            }
            _ => return,
        };
        let id = &call.transactional_id;
        let limit = &self.host.standby.log_limit;
        limit.admit((id, code.code()), self.host.clock.now(), || {
            tracing::warn!(
                mirror = call.mirror, transactional_id = ?Shortened(id),
                "a transaction cannot be forwarded: {advice}"
            );
        });
    }
}

/// With an older protocol, a delayed EndTxn could end the producer's next transaction.
async fn check_protocol(client: &Client) -> Result<(), ErrorCode> {
    let request = net::versions_request();
    let response = client.call_any(request, TIMEOUT).await.map_err(|error| link_failed(&error))?;
    let response = ApiVersionsResponse::try_from(response).unwrap_or_default();
    if temporary::is_temporary(response.error_code) {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let features = response.finalized_features;
    let is_supported = features
        .iter()
        .any(|feature| feature.name == "transaction.version" && feature.max_version_level >= 2);
    if is_supported { Ok(()) } else { Err(ErrorCode::PolicyViolation) }
}

fn answer_of(request: &Request, response: Response) -> Result<Producer, ErrorCode> {
    let (code, id, epoch) = match (request, response) {
        (_, Response::InitProducerId(response)) => {
            (response.error_code, response.producer_id, response.producer_epoch)
        }
        (_, Response::EndTxn(response)) => {
            (response.error_code, response.producer_id, response.producer_epoch)
        }
        (Request::TxnOffsetCommit(sent), Response::TxnOffsetCommit(response)) => {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let code = partitions.map(|partition| partition.error_code).find(|code| *code != 0);
            (code.unwrap_or(0), sent.producer_id, sent.producer_epoch)
        }
        _ => return Err(ErrorCode::UnknownServerError),
    };
    if code != 0 {
        return Err(ErrorCode::from_code(code));
    }
    let is_valid = id >= 0 && epoch >= 0;
    is_valid.then_some(Producer::new(id, epoch)).ok_or(ErrorCode::InvalidProducerIdMapping)
}

/// A broker that is shutting down may fail with UNKNOWN_SERVER_ERROR, which decides nothing.
fn is_temporary(code: ErrorCode) -> bool {
    code.is_retriable()
        || matches!(code, ErrorCode::ConcurrentTransactions | ErrorCode::UnknownServerError)
}

fn link_failed(error: &net::Error) -> ErrorCode {
    tracing::debug!(%error, "a request of a forwarded transaction got no response");
    ErrorCode::CoordinatorNotAvailable
}
