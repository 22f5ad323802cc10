//! A fake single-broker cluster for tests that records every request. It serves the handshake and
//! the broker list itself, and everything else as the test specifies.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use client::settings::ClientSettings;
use net::task;
use operations::admin::MirrorAdmin;
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response};
use protocol::frame::response_frame;
use protocol::messages::api_versions_response::{ApiVersion, SupportedFeatureKey};
use protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::{ApiVersionsResponse, MetadataResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Respond = dyn Fn(&Request) -> Response + Send + Sync;

/// The broker. It ends with the test's runtime.
pub struct FakeCluster {
    port: u16,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl FakeCluster {
    /// Every topic exists and has one partition. `respond` decides the rest.
    pub async fn start(respond: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
        let respond: Arc<Respond> = Arc::new(respond);
        let seen = requests.clone();
        task::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                task::spawn(serve(stream, port, respond.clone(), seen.clone()));
            }
        });
        FakeCluster { port, requests }
    }

    pub fn admin(&self) -> MirrorAdmin {
        MirrorAdmin::new(ClientSettings::plain("test").client(&format!("127.0.0.1:{}", self.port)))
    }

    /// The requests that `pick` accepts, in order.
    pub fn requests<T>(&self, pick: impl Fn(&Request) -> Option<T>) -> Vec<T> {
        self.requests.lock().unwrap().iter().filter_map(pick).collect()
    }
}

async fn serve(
    mut stream: TcpStream,
    port: u16,
    respond: Arc<Respond>,
    seen: Arc<Mutex<Vec<Request>>>,
) {
    while let Ok(length) = stream.read_i32().await {
        let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
        stream.read_exact(&mut frame).await.unwrap();
        let mut input = Reader::new(frame.freeze());
        let header = RequestHeader::decode(&mut input).unwrap();
        let key = ApiKey::from_i16(header.api_key).unwrap();
        let request = Request::decode(key, header.api_version, &mut input).unwrap();
        let response = if let Request::Metadata(request) = &request {
            let names = request.topics.iter().flatten().filter_map(|topic| topic.name.clone());
            metadata(port, names).into()
        } else if key == ApiKey::ApiVersions {
            versions().into()
        } else {
            seen.lock().unwrap().push(request.clone());
            respond(&request)
        };
        let frame = response_frame(&response, header.api_version, header.correlation_id).unwrap();
        stream.write_all(&frame).await.unwrap();
    }
}

fn versions() -> ApiVersionsResponse {
    let version = |key: &ApiKey| ApiVersion {
        api_key: key.as_i16(),
        min_version: *key.versions().start(),
        max_version: *key.versions().end(),
    };
    let api_keys = ApiKey::ALL.iter().map(version).collect();
    let name = "heliograph.version".to_owned();
    let supported_features = vec![SupportedFeatureKey { name, min_version: 1, max_version: 1 }];
    ApiVersionsResponse { api_keys, supported_features, ..ApiVersionsResponse::default() }
}

fn metadata(port: u16, names: impl Iterator<Item = String>) -> MetadataResponse {
    let broker = MetadataResponseBroker {
        node_id: 1,
        host: "127.0.0.1".to_owned(),
        port: port.into(),
        ..MetadataResponseBroker::default()
    };
    let topic = |name| MetadataResponseTopic {
        name: Some(name),
        partitions: vec![MetadataResponsePartition { leader_id: 1, ..Default::default() }],
        ..MetadataResponseTopic::default()
    };
    MetadataResponse {
        brokers: vec![broker],
        topics: names.map(topic).collect(),
        ..MetadataResponse::default()
    }
}
