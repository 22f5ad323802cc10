//! A source of one broker for tests, over a real socket. The test supplies its responses.

use std::sync::Arc;

use bytes::BytesMut;
use net::{Client, ClientOptions, ResponseLimits};
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response};
use protocol::frame::response_frame;
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
use protocol::messages::{ApiVersionsResponse, MetadataResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The id of its broker.
pub const BROKER: i32 = 7;

/// The response to a request other than Metadata and ApiVersions. With `None`, no response is
/// sent.
type Handler = dyn Fn(&Request) -> Option<Response> + Send + Sync;

/// Lists the topics that a Metadata request names.
type Topics = dyn Fn(&str) -> MetadataResponseTopic + Send + Sync;

struct FakeSource {
    port: u16,
    topics: Box<Topics>,
    handler: Box<Handler>,
}

/// Starts a source, and returns a client to it.
pub async fn start(
    topics: impl Fn(&str) -> MetadataResponseTopic + Send + Sync + 'static,
    handler: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
) -> Client {
    start_with(ResponseLimits::default(), topics, handler).await
}

/// The same, for a client with these limits.
pub async fn start_with(
    limits: ResponseLimits,
    topics: impl Fn(&str) -> MetadataResponseTopic + Send + Sync + 'static,
    handler: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let source = FakeSource { port, topics: Box::new(topics), handler: Box::new(handler) };
    let source = Arc::new(source);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&source).serve(stream));
        }
    });
    let mut options = ClientOptions::new(vec![format!("127.0.0.1:{port}")], "test", 1);
    options.connection.responses = limits;
    Client::new(options)
}

impl FakeSource {
    async fn serve(self: Arc<FakeSource>, mut stream: TcpStream) {
        while let Ok(length) = stream.read_i32().await {
            let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
            stream.read_exact(&mut frame).await.unwrap();
            let mut input = Reader::new(frame.freeze());
            let header = RequestHeader::decode(&mut input).unwrap();
            let key = ApiKey::from_i16(header.api_key).unwrap();
            let request = Request::decode(key, header.api_version, &mut input).unwrap();
            let Some(response) = self.respond(&request) else { continue };
            let frame = response_frame(&response, header.api_version, header.correlation_id);
            stream.write_all(&frame.unwrap()).await.unwrap();
        }
    }

    fn respond(&self, request: &Request) -> Option<Response> {
        match request {
            Request::ApiVersions(_) => Some(all_versions().into()),
            Request::Metadata(request) => {
                let names = request.topics.iter().flatten().filter_map(|one| one.name.as_deref());
                let topics = names.map(&self.topics).collect();
                let broker = MetadataResponseBroker {
                    node_id: BROKER,
                    host: "127.0.0.1".to_owned(),
                    port: self.port.into(),
                    ..MetadataResponseBroker::default()
                };
                let brokers = vec![broker];
                Some(MetadataResponse { brokers, topics, ..Default::default() }.into())
            }
            other => (self.handler)(other),
        }
    }
}

fn all_versions() -> ApiVersionsResponse {
    let version = |key: &ApiKey| ApiVersion {
        api_key: key.as_i16(),
        min_version: *key.versions().start(),
        max_version: *key.versions().end(),
    };
    let api_keys = ApiKey::ALL.iter().filter(|key| !key.is_private()).map(version).collect();
    ApiVersionsResponse { api_keys, ..ApiVersionsResponse::default() }
}
