//! Checks the batches of a Produce request: small ones where the request is handled, the others on
//! a blocking thread. Knows no rule about records.

use bytes::Bytes;
use protocol::batch::{
    ProduceRules, RefusedBatch, ValidatedBatch, validate_if_quick, validate_produced,
};
use protocol::compression::Compression;

use crate::request::context::RequestContext;

/// What one request may decompress without leaving its thread, in bytes: about a millisecond.
const QUICK_BYTES_MAX: usize = 1 << 20;

/// The batches of one request.
#[derive(Debug)]
pub struct Validation<'a> {
    context: &'a RequestContext,
    quick_bytes_left: usize,
}

impl<'a> Validation<'a> {
    pub fn new(context: &'a RequestContext) -> Validation<'a> {
        Validation { context, quick_bytes_left: QUICK_BYTES_MAX }
    }

    /// Checks the records for one partition; `None` if the node is stopping.
    pub async fn check(
        &mut self,
        records: Bytes,
        rules: ProduceRules,
    ) -> Option<Result<ValidatedBatch, RefusedBatch>> {
        let Some(checked) = validate_if_quick(&records, &rules, self.quick_bytes_left) else {
            // Trying the next batch inline would cost as much again.
            self.quick_bytes_left = 0;
            let validate = move || validate_produced(&records, &rules);
            return self
                .context
                .broker
                .budgets
                .long_validations
                .run(self.context.session.owner(), validate)
                .await;
        };
        if let Ok(ValidatedBatch { batch, plain_bytes, .. }) = &checked
            && !matches!(batch.header.compression(), Ok(Compression::None))
        {
            let unpacked = usize::try_from(*plain_bytes).unwrap_or(usize::MAX);
            self.quick_bytes_left = self.quick_bytes_left.saturating_sub(unpacked);
        }
        Some(checked)
    }
}
