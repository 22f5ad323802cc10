//! Reads logs from async code, choosing the thread that each read runs on.

use std::sync::Arc;

use storage::{Error, ReadMode, ReadView};

/// Reads from the page cache, or on a blocking thread if the data is not cached.
///
/// # Errors
/// Those of `read`.
pub async fn read_cached_first<T: Send + 'static>(
    view: &Arc<ReadView>,
    read: impl Fn(&ReadView, ReadMode) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match read(view, ReadMode::CachedOnly) {
        Err(Error::WouldBlock) => {}
        found => return found,
    }
    let view = Arc::clone(view);
    let read = tokio::task::spawn_blocking(move || read(&view, ReadMode::MayBlock));
    read.await.unwrap_or(Err(Error::WouldBlock))
}
