//! A proxy that understands requests. It can lose or delay single requests and responses, and make
//! a simulated cluster look like Apache Kafka.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use bytes::{Bytes, BytesMut};
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response, SOFTWARE_NAME};
use protocol::frame::{PREFIX_BYTES, read_response, request_frame, response_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Notify, RwLock};
use tokio::time::sleep;

use crate::harness::trace::Trace;

/// Longer than a push-back waits for the last requests of an earlier run.
const DELAY_MAX_MS: u64 = 4_500;

/// What happens to one request. All faults but the slow response also break the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LostRequest,
    /// The request reaches the broker this long after its client has seen the connection break.
    LateRequest(Duration),
    LostResponse,
    SlowResponse(Duration),
}

/// Chooses the faults on all connections of one client, and the moments at which it is killed.
pub struct RequestFaults {
    random: Entropy,
    trace: Trace,
    remaining: Mutex<u64>,
    late_apis: Mutex<Vec<ApiKey>>,
    /// Each late request holds a read lock until it has been served.
    late_requests: RwLock<()>,
    kill: Notify,
}

impl RequestFaults {
    /// Causes no fault until [`RequestFaults::allow`] is called.
    pub fn new(random: Entropy, trace: &Trace) -> RequestFaults {
        RequestFaults {
            random,
            trace: trace.clone(),
            remaining: Mutex::default(),
            late_apis: Mutex::default(),
            late_requests: RwLock::default(),
            kill: Notify::new(),
        }
    }

    /// Causes at most this many more faults.
    pub fn allow(&self, count: u64) {
        *self.remaining.lock().unwrap() = count;
    }

    /// Causes no more faults, and waits until all late requests have been served.
    pub async fn end(&self) {
        self.allow(0);
        drop(self.late_requests.write().await);
    }

    /// Whether a request of this API has outlived its connection.
    pub fn was_late(&self, key: ApiKey) -> bool {
        self.late_apis.lock().unwrap().contains(&key)
    }

    /// Resolves when the client is to be killed.
    pub async fn killed(&self) {
        self.kill.notified().await;
    }

    fn choose(&self, key: ApiKey) -> Option<Fault> {
        let below = |limit| self.random.next_u64() % limit;
        // Most requests only read, so the few that change something need a higher chance.
        let one_in = match key {
            ApiKey::StopMirroring => 2,
            ApiKey::Produce | ApiKey::WriteTxnMarkers | ApiKey::OffsetCommit => 6,
            ApiKey::LeaseMirrorDrain => 8,
            ApiKey::UpdatePushBack | ApiKey::CheckMirrorSource => 20,
            _ => 200,
        };
        let mut remaining = self.remaining.lock().unwrap();
        if *remaining == 0 || below(one_in) > 0 {
            return None;
        }
        *remaining -= 1;
        let delay = Duration::from_millis(below(DELAY_MAX_MS) >> below(3));
        let fault = match below(6) {
            0 => Fault::LostRequest,
            1 | 2 => Fault::LateRequest(delay),
            3 | 4 => Fault::LostResponse,
            _ => Fault::SlowResponse(delay),
        };
        self.trace.note(&format!("proxy: {fault:?} for {key:?}"));
        if below(2) == 0 {
            self.kill.notify_waiters();
        }
        Some(fault)
    }

    async fn deliver_late(&self, call: &Call, delay: Duration, server: &mut DuplexStream) {
        let _under_way = self.late_requests.read().await;
        self.late_apis.lock().unwrap().push(call.key);
        sleep(delay).await;
        self.trace.note(&format!("proxy: the late {:?} arrives", call.key));
        call.send(server).await;
    }
}

/// What a route does to the requests on its connections.
#[derive(Clone)]
pub struct Proxy {
    /// Whether it hides all features, API keys, versions and tags that Apache Kafka lacks.
    pub poses_as_kafka: bool,
    pub faults: Option<Arc<RequestFaults>>,
}

impl Proxy {
    /// Relays one request at a time, as Kafka serves them, until the connection ends.
    pub async fn relay(
        self,
        mut client: DuplexStream,
        mut server: DuplexStream,
        latency: Duration,
    ) -> Option<()> {
        loop {
            let mut call = Call::new(read_frame(&mut client).await?);
            if self.poses_as_kafka {
                call.frame = call.as_kafka_reads_it()?;
            }
            let mut response_delay = latency;
            match self.faults.as_ref().and_then(|faults| faults.choose(call.key)) {
                None => {}
                Some(Fault::SlowResponse(delay)) => response_delay += delay,
                Some(Fault::LostRequest) => return None,
                Some(Fault::LostResponse) => return call.send(&mut server).await.map(drop),
                Some(Fault::LateRequest(delay)) => {
                    drop(client);
                    self.faults?.deliver_late(&call, delay, &mut server).await;
                    return None;
                }
            }
            let mut response = call.send(&mut server).await?;
            if self.poses_as_kafka && call.key == ApiKey::ApiVersions {
                response = versions_of_kafka(&response, call.header.api_version);
            }
            sleep(response_delay).await;
            client.write_all(&response).await.ok()?;
        }
    }
}

/// One request on its way through the proxy.
struct Call {
    key: ApiKey,
    header: RequestHeader,
    frame: Bytes,
}

impl Call {
    fn new(frame: Bytes) -> Call {
        let header = RequestHeader::decode(&mut Reader::new(frame.slice(PREFIX_BYTES..))).unwrap();
        Call { key: ApiKey::from_i16(header.api_key).unwrap(), header, frame }
    }

    async fn send(&self, server: &mut DuplexStream) -> Option<Bytes> {
        server.write_all(&self.frame).await.ok()?;
        read_frame(server).await
    }

    /// The frame without what Kafka would ignore, or `None` if Kafka would close the connection.
    fn as_kafka_reads_it(&self) -> Option<Bytes> {
        let version = self.header.api_version;
        if version > last_version_in_kafka(self.key)? {
            return None;
        }
        let mut input = Reader::new(self.frame.slice(PREFIX_BYTES..));
        RequestHeader::decode(&mut input).unwrap();
        let mut request = Request::decode(self.key, version, &mut input).unwrap();
        match &mut request {
            Request::ApiVersions(body) => body.client_software_name = "any-client".to_owned(),
            Request::OffsetFetch(body) => body.include_origins = false,
            Request::DescribeShareGroupOffsets(body) => body.include_origins = false,
            _ => return Some(self.frame.clone()),
        }
        let client_id = self.header.client_id.as_deref();
        Some(request_frame(&request, version, self.header.correlation_id, client_id).unwrap())
    }
}

/// `None` for an API that Kafka does not have.
fn last_version_in_kafka(key: ApiKey) -> Option<i16> {
    let exists = !key.is_mirroring() && !key.is_private();
    exists.then(|| net::last_version_without_mirroring(key).unwrap_or(*key.versions().end()))
}

/// Removes from an ApiVersions response what Kafka does not have.
fn versions_of_kafka(frame: &Bytes, version: i16) -> Bytes {
    let decoded =
        read_response(frame.slice(PREFIX_BYTES..), ApiKey::ApiVersions, version, usize::MAX);
    let Ok((header, Response::ApiVersions(mut body))) = decoded else {
        panic!("the response to ApiVersions cannot be decoded");
    };
    body.api_keys.retain_mut(|api| {
        let last = ApiKey::from_i16(api.api_key).and_then(last_version_in_kafka);
        last.inspect(|last| api.max_version = api.max_version.min(*last)).is_some()
    });
    body.supported_features.retain(|feature| !feature.name.starts_with(SOFTWARE_NAME));
    body.finalized_features.retain(|feature| !feature.name.starts_with(SOFTWARE_NAME));
    response_frame(&Response::ApiVersions(body), version, header.correlation_id).unwrap()
}

/// Reads a frame together with its length prefix.
async fn read_frame(stream: &mut DuplexStream) -> Option<Bytes> {
    let length = stream.read_u32().await.ok()?;
    let mut frame = BytesMut::from(&length.to_be_bytes()[..]);
    frame.resize(PREFIX_BYTES + usize::try_from(length).unwrap(), 0);
    stream.read_exact(&mut frame[PREFIX_BYTES..]).await.ok()?;
    Some(frame.freeze())
}
