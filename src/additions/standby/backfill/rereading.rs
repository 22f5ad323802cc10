//! Repeats a read whose records were deleted under it. Retention does that on both clusters, and a
//! running Kafka Streams application purges its repartition topics every 30 seconds.

use super::error::Result;

const ATTEMPTS_MAX: usize = 5;

/// Runs `read` again if it has failed with OFFSET_OUT_OF_RANGE. It must look up the start of each
/// log anew, and must write to neither cluster.
pub async fn despite_deletions<T>(mut read: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let mut attempts = 1;
    loop {
        match Box::pin(read()).await {
            Err(error) if error.is_out_of_range() && attempts < ATTEMPTS_MAX => attempts += 1,
            result => return result,
        }
    }
}
