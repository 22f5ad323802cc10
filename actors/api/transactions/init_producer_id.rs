//! InitProducerId, versions 0 to 5: a new id for every idempotent producer, and the next epoch for
//! a transactional one. As in Kafka, version 6 is not served, so no client can request two-phase
//! commit (KIP-939).

use coordinator::transactions::{Producer, ProducerRequest};
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId};
use protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use crate::api::transactions;
use crate::request::context::RequestContext;

/// First version with PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

/// Handles an InitProducerId request.
pub async fn init_producer_id(
    context: RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (code, Producer { id, epoch }) = match init(&context, &request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(code) => (code, Producer { id: ProducerId::NONE, epoch: ProducerEpoch::NONE }),
    };
    InitProducerIdResponse {
        error_code: transactions::versioned(code, context.version >= FENCED_FROM).code(),
        producer_id: id.0,
        producer_epoch: epoch.0,
        ..InitProducerIdResponse::default()
    }
}

async fn init(
    context: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    let given = Producer::new(request.producer_id, request.producer_epoch);
    let current = match (given.id, given.epoch) {
        (ProducerId::NONE, ProducerEpoch::NONE) => None,
        (ProducerId::NONE, _) | (_, ProducerEpoch::NONE) => return Err(ErrorCode::InvalidRequest),
        _ => Some(given),
    };
    let Some(transactional_id) = &request.transactional_id else {
        // As in Kafka, an idempotent producer gets a new id even if it sends its old one.
        let id = context.broker.producer_ids.next().await.map_err(|error| error.code())?;
        return Ok(Producer { id, epoch: ProducerEpoch(0) });
    };
    let timeout_ms = request.transaction_timeout_ms;
    let first_id = context.broker.host.image().first_producer_id();
    let init = |fresh_id| ProducerRequest::Init { timeout_ms, current, first_id, fresh_id };
    transactions::change(context, transactional_id, init).await
}
