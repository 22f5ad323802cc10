//! The context, timeouts and error handling that syncs, copies of offsets and checks share.

use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Problem;
use net::Client;
use protocol::api::Response;

use crate::host::Host;
use crate::mirrors::error::Error;
use crate::mirrors::shared::MirrorShared;

/// Timeout for one request to the source.
pub(in crate::mirrors) const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for one request within the cluster.
pub(in crate::mirrors) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// What every step works with.
pub struct SyncContext {
    pub host: Arc<Host>,
    /// The mirror.
    pub shared: Arc<MirrorShared>,
    /// The client for its source.
    pub client: Client,
}

impl SyncContext {
    pub(in crate::mirrors) fn mirror(&self) -> &str {
        &self.shared.name
    }

    /// Whether an operator is draining a topic of the mirror.
    pub(in crate::mirrors) fn is_draining(&self) -> bool {
        let image = self.host.image();
        image.mirror_topics(self.mirror()).any(|topic| self.host.drains.is_draining(topic.id))
    }
}

/// The response that a request of type `R` must have.
pub(in crate::mirrors) fn expect<R: TryFrom<Response, Error = protocol::Error>>(
    response: Result<Response, impl Into<Error>>,
) -> Result<R, Error> {
    match response {
        Ok(response) => Ok(R::try_from(response)?),
        Err(error) => Err(error.into()),
    }
}

/// Combines the errors of single items into the result of their step.
pub(in crate::mirrors) fn join_errors(errors: Vec<Error>) -> Result<(), Error> {
    Problem::several(errors.iter().map(Error::problem)).map_or(Ok(()), |all| Err(all.into()))
}
