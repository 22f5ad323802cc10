//! Checks the batches of a Produce request: small ones where the request is handled, the others on
//! a blocking thread. Knows no rule about records.

use bytes::Bytes;
use protocol::batch::{
    ProduceRules, QuickValidation, RefusedBatch, ValidatedBatch, validate_if_quick,
};

use crate::limits::sizes::{DECOMPRESSED_BYTES, QUICK_EFFORT_MAX, ordinary_decoder_bytes};
use crate::request::context::RequestContext;

/// The batches of one request.
#[derive(Debug)]
pub struct Validation<'a> {
    context: &'a RequestContext,
    effort_left: usize,
}

impl<'a> Validation<'a> {
    pub fn new(context: &'a RequestContext) -> Validation<'a> {
        Validation { context, effort_left: QUICK_EFFORT_MAX }
    }

    /// Checks the records for one partition; `None` if the node is stopping.
    pub async fn check(
        &mut self,
        records: Bytes,
        rules: ProduceRules,
    ) -> Option<Result<ValidatedBatch, RefusedBatch>> {
        let mut unfinished = match validate_if_quick(&records, &rules, &mut self.effort_left) {
            QuickValidation::Done(checked) => return Some(checked),
            QuickValidation::Unfinished(unfinished) => unfinished,
        };

        let broker = &self.context.broker;
        let is_large = unfinished.decoder_bytes() > ordinary_decoder_bytes(broker.host.memory);
        let threads = if is_large {
            &broker.budgets.large_decoders
        } else {
            &broker.budgets.long_validations
        };
        if !threads.has_free_thread() {
            // No budget covers what is decompressed so far, and any number of requests may wait.
            unfinished.release_memory();
        }

        let limit = broker.host.memory.size(DECOMPRESSED_BYTES);
        threads.run(self.context.session.owner(), move || unfinished.finish(limit)).await
    }
}
