//! Proxies that make a cluster behave on the wire like another implementation.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response};
use protocol::frame::{read_response, request_frame, response_frame};
use protocol::messages::ApiVersionsResponse;
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::describe_mirrors_response::DescribedMirrorPartition;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{Fixture, address};

/// What the cluster appears to be.
#[derive(Clone, Copy, PartialEq)]
pub enum Implementation {
    /// The reference broker of KIP-1279, which has none of our own operations.
    Reference,
    /// A Kafka that uses keys 94 to 107 and Fetch 19 for other things than mirroring.
    FutureKafka,
    /// A hosted broker that serves neither DescribeAcls nor DescribeConfigs.
    Hosted,
}

/// One proxy for each broker. They end with the test's runtime.
pub struct Disguise {
    implementation: Implementation,
    ports: BTreeMap<i32, u16>,
    /// Requests that the other implementation could not have decoded.
    pub undecodable: Mutex<Vec<(ApiKey, i16)>>,
}

impl Disguise {
    pub async fn start(cluster: &Fixture, implementation: Implementation) -> Arc<Disguise> {
        let mut ports = BTreeMap::new();
        let mut listeners = Vec::new();
        for broker in cluster.cluster.brokers().values() {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            ports.insert(broker.host.node_id().0, listener.local_addr().unwrap().port());
            listeners.push((listener, address(broker)));
        }
        let disguise = Arc::new(Disguise { implementation, ports, undecodable: Mutex::default() });
        for (listener, broker) in listeners {
            let disguise = Arc::clone(&disguise);
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&disguise).relay(client, broker));
                }
            });
        }
        disguise
    }

    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.ports[&1])
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream, broker: SocketAddr) -> Option<()> {
        let mut broker = TcpStream::connect(broker).await.ok()?;
        loop {
            let mut input = Reader::new(read_frame(&mut client).await?);
            let header = RequestHeader::decode(&mut input).unwrap();
            let key = ApiKey::from_i16(header.api_key).unwrap();
            let version = header.api_version;
            let is_from_kip = key.is_mirroring() || (key, version) == (ApiKey::Fetch, 19);
            let is_kafka = self.implementation == Implementation::FutureKafka;
            if key.is_private() || (is_from_kip && is_kafka) {
                self.undecodable.lock().unwrap().push((key, version));
                return None;
            }
            let mut request = Request::decode(key, version, &mut input).unwrap();
            if let Request::StopMirrorTopics(stop) = &mut request {
                // There, the client has to name the topics that a pattern matches.
                stop.patterns.clear();
            }
            broker.write_all(&request_frame(&request, version, 0, None).unwrap()).await.ok()?;
            let frame = read_frame(&mut broker).await?;
            let (_, mut response) = read_response(frame, key, version, usize::MAX).unwrap();
            self.rewrite(&mut response);
            let frame = response_frame(&response, version, header.correlation_id).unwrap();
            client.write_all(&frame).await.ok()?;
        }
    }

    fn rewrite(&self, response: &mut Response) {
        match response {
            Response::ApiVersions(versions) => self.rewrite_versions(versions),
            Response::Metadata(metadata) => {
                for broker in &mut metadata.brokers {
                    broker.port = self.ports[&broker.node_id].into();
                }
            }
            Response::DescribeMirrors(described) => {
                let topics = described.mirrors.iter_mut().flat_map(|mirror| &mut mirror.topics);
                for row in topics.flat_map(|topic| &mut topic.partitions) {
                    hide_idle_offsets(row);
                }
            }
            _ => {}
        }
    }

    fn rewrite_versions(&self, versions: &mut ApiVersionsResponse) {
        versions.supported_features.retain(|feature| feature.name != "heliograph.version");
        versions.finalized_features.retain(|feature| feature.name != "heliograph.version");
        versions.api_keys.retain(|api| api.api_key <= 105);
        if self.implementation == Implementation::Hosted {
            let missing = [ApiKey::DescribeAcls as i16, ApiKey::DescribeConfigs as i16];
            versions.api_keys.retain(|api| api.api_key < 94 && !missing.contains(&api.api_key));
        }
        if self.implementation == Implementation::FutureKafka {
            versions.api_keys.retain(|api| api.api_key < 94);
            let api = |api_key| ApiVersion { api_key, min_version: 0, max_version: 0 };
            versions.api_keys.extend((94..=107).map(api));
        }
    }
}

/// The reference broker reports offsets only while it copies.
fn hide_idle_offsets(row: &mut DescribedMirrorPartition) {
    if row.state != "MIRRORING" {
        row.source_offset = -1;
        row.destination_offset = -1;
        row.lag = -1;
    }
}

async fn read_frame(stream: &mut TcpStream) -> Option<Bytes> {
    let mut frame = BytesMut::zeroed(usize::try_from(stream.read_i32().await.ok()?).unwrap());
    stream.read_exact(&mut frame).await.ok()?;
    Some(frame.freeze())
}
