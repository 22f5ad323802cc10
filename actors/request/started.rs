//! A request between its arrival and its response.

use std::pin::Pin;

use protocol::api::Response;

/// The reply to the client.
#[derive(Debug)]
pub enum ClientReply {
    /// A response.
    Response(Response),
    /// Nothing: a Produce request with acks 0.
    Nothing,
    /// Close the connection.
    Close,
}

/// A request that has been started.
pub enum StartedRequest {
    /// The response is ready.
    Done(Response),
    /// The response comes from this future, which runs once all earlier requests have their
    /// responses.
    Later(Pin<Box<dyn Future<Output = ClientReply> + Send>>),
    /// Like `Later`, but the connection is closed in place of the response, and none of its later
    /// requests is started.
    Closing(Pin<Box<dyn Future<Output = ClientReply> + Send>>),
}

impl StartedRequest {
    /// A request whose remaining work waits for its turn.
    pub fn later(rest: impl Future<Output = ClientReply> + Send + 'static) -> StartedRequest {
        StartedRequest::Later(Box::pin(rest))
    }

    /// Runs the remaining work.
    pub async fn finish(self) -> ClientReply {
        match self {
            StartedRequest::Done(response) => ClientReply::Response(response),
            StartedRequest::Later(rest) => rest.await,
            StartedRequest::Closing(rest) => {
                rest.await;
                ClientReply::Close
            }
        }
    }
}
