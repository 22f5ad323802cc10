//! A proxy that understands requests. It can lose or delay single requests and responses, and make
//! a simulated cluster look like Apache Kafka.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response, SOFTWARE_NAME};
use protocol::error_code::ErrorCode;
use protocol::frame::{PREFIX_BYTES, read_response, request_frame, response_frame};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream,
};
use tokio::sync::{Notify, RwLock};
use tokio::time::sleep;

use crate::harness::faults::errors;
use crate::harness::faults::holds::{Holds, Message};
use crate::harness::faults::kill_plan::{KillPlan, Moment};
use crate::harness::trace::Trace;

/// Longer than a backfill waits for the last requests of an earlier run.
const DELAY_MAX_MS: u64 = 4_500;

/// What happens to one request. A lost or late message also breaks the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LostRequest,
    /// The request reaches the broker this long after its client has seen the connection break.
    /// So do the requests that were sent behind it.
    LateRequest(Duration),
    LostResponse,
    SlowResponse(Duration),
    /// The broker seems to have too few replicas.
    ActorRefusal,
}

/// The faults that a test has planned for writes, and what the proxy has seen of them.
#[derive(Default)]
struct Writes {
    refused_keys: Vec<ApiKey>,
    refused_numbers: Range<usize>,
    next_number: usize,
    marker_delay: Option<Duration>,
    has_refused_in_pipeline: bool,
    most_batches_in_flight: usize,
}

impl Writes {
    fn planned_fault(&mut self, call: &Call, behind: &VecDeque<Call>) -> Option<Fault> {
        let batches = behind.iter().chain([call]).filter(|call| call.key == ApiKey::Produce);
        self.most_batches_in_flight = self.most_batches_in_flight.max(batches.count());
        if self.refused_keys.contains(&call.key) {
            let number = self.next_number;
            self.next_number += 1;
            if self.refused_numbers.contains(&number) {
                self.has_refused_in_pipeline |= !behind.is_empty();
                return Some(Fault::ActorRefusal);
            }
        }
        self.marker_delay.filter(|_| call.key == ApiKey::WriteTxnMarkers).map(Fault::SlowResponse)
    }
}

/// Changes the messages that pass a proxy, so that a cluster behaves like another broker.
pub trait Rewriter: Send + Sync {
    /// Whether it has anything to do for this API now.
    fn concerns(&self, _key: ApiKey) -> bool {
        true
    }

    fn on_request(&self, _request: &mut Request) {}

    /// Returns how much later the response arrives.
    fn on_response(&self, request: &Request, response: &mut Response) -> Duration;
}

/// Chooses the faults on all connections of one client, and the moments at which it is killed.
pub struct RequestFaults {
    pub holds: Holds,
    rewriter: Option<Arc<dyn Rewriter>>,
    random: Entropy,
    trace: Trace,
    remaining: Mutex<u64>,
    writes: Mutex<Writes>,
    corrupts_fetches: Mutex<bool>,
    inserted_error: Mutex<Option<(ApiKey, ErrorCode)>>,
    late_apis: Mutex<Vec<ApiKey>>,
    response_sizes: Mutex<BTreeMap<ApiKey, Vec<usize>>>,
    /// Each late request holds a read lock until it has been served.
    late_requests: RwLock<()>,
    kill: Notify,
    kill_plan: Mutex<KillPlan>,
}

impl RequestFaults {
    /// Causes no fault until [`RequestFaults::allow`] is called.
    pub fn new(random: Entropy, trace: &Trace) -> RequestFaults {
        RequestFaults {
            holds: Holds::default(),
            rewriter: None,
            random,
            trace: trace.clone(),
            remaining: Mutex::default(),
            writes: Mutex::default(),
            corrupts_fetches: Mutex::default(),
            inserted_error: Mutex::default(),
            late_apis: Mutex::default(),
            response_sizes: Mutex::default(),
            late_requests: RwLock::default(),
            kill: Notify::new(),
            kill_plan: Mutex::default(),
        }
    }

    pub fn with_rewriter(self, rewriter: Arc<dyn Rewriter>) -> RequestFaults {
        RequestFaults { rewriter: Some(rewriter), ..self }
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

    /// Numbers the requests with these keys from 0, and refuses those with the given numbers.
    pub fn refuse(&self, keys: &[ApiKey], numbers: Range<usize>) {
        let mut writes = self.writes.lock().unwrap();
        writes.refused_keys = keys.to_vec();
        writes.refused_numbers = numbers;
    }

    /// Begins or ends the damaging of all fetched records.
    pub fn corrupt_fetches(&self, is_on: bool) {
        *self.corrupts_fetches.lock().unwrap() = is_on;
    }

    /// Puts an error into all responses of one API, or with `None` into no more.
    pub fn insert_error(&self, error: Option<(ApiKey, ErrorCode)>) {
        *self.inserted_error.lock().unwrap() = error;
    }

    /// Makes each request with markers take this much longer.
    pub fn delay_markers(&self, delay: Duration) {
        self.writes.lock().unwrap().marker_delay = Some(delay);
    }

    /// Whether a request was refused when another one had already been sent behind it.
    pub fn has_refused_in_pipeline(&self) -> bool {
        self.writes.lock().unwrap().has_refused_in_pipeline
    }

    /// The most Produce requests that one connection has had without a response.
    pub fn most_batches_in_flight(&self) -> usize {
        self.writes.lock().unwrap().most_batches_in_flight
    }

    /// The size of each response since the last call.
    pub fn take_response_sizes(&self) -> BTreeMap<ApiKey, Vec<usize>> {
        std::mem::take(&mut self.response_sizes.lock().unwrap())
    }

    /// Whether a request of this API has outlived its connection.
    pub fn was_late(&self, key: ApiKey) -> bool {
        self.late_apis.lock().unwrap().contains(&key)
    }

    /// Resolves when the client is to be killed.
    pub async fn killed(&self) {
        self.kill.notified().await;
    }

    /// The kills that are not left to chance.
    pub fn kill_plan(&self) -> MutexGuard<'_, KillPlan> {
        self.kill_plan.lock().unwrap()
    }

    fn choose(&self, key: ApiKey) -> Option<Fault> {
        if let Some(moment) = self.kill_plan().on_request(key) {
            self.trace.note(&format!("proxy: a kill {moment:?} {key:?}"));
            self.kill.notify_waiters();
            return Some(match moment {
                Moment::Before => Fault::LostRequest,
                // Unlike a lost response, this lets `end` wait until the request is served.
                Moment::After => Fault::LateRequest(Duration::ZERO),
            });
        }
        let below = |limit| self.random.next_u64() % limit;
        // Most requests only read, so the few that change something need a higher chance.
        let one_in = match key {
            ApiKey::StopMirroring | ApiKey::SwapMirrorTopics => 2,
            ApiKey::Produce | ApiKey::WriteTxnMarkers | ApiKey::OffsetCommit => 6,
            ApiKey::LeaseMirrorDrain | ApiKey::StageMirrorTopics => 8,
            ApiKey::UpdateBackfill | ApiKey::CheckMirrorSource => 20,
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

    fn fault_for(&self, call: &Call, behind: &VecDeque<Call>) -> Option<Fault> {
        let planned = self.writes.lock().unwrap().planned_fault(call, behind);
        planned.or_else(|| self.choose(call.key))
    }

    fn on_response(&self, call: &Call, frame: Bytes) -> Bytes {
        self.response_sizes.lock().unwrap().entry(call.key).or_default().push(frame.len());
        let inserted_error = *self.inserted_error.lock().unwrap();
        if let Some((_, error)) = inserted_error.filter(|(key, _)| *key == call.key) {
            call.with_error(&frame, error)
        } else if *self.corrupts_fetches.lock().unwrap() {
            call.with_corrupt_records(frame)
        } else {
            frame
        }
    }

    async fn deliver_late(
        &self,
        calls: VecDeque<Call>,
        delay: Duration,
        server: &mut DuplexStream,
    ) {
        let _under_way = self.late_requests.read().await;
        self.late_apis.lock().unwrap().extend(calls.iter().map(|call| call.key));
        sleep(delay).await;
        for call in calls {
            self.trace.note(&format!("proxy: the late {:?} arrives", call.key));
            call.send(server).await;
        }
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
        client: DuplexStream,
        mut server: DuplexStream,
        latency: Duration,
    ) -> Option<()> {
        let mut client = BufReader::new(client);
        let mut calls = VecDeque::new();
        loop {
            if calls.is_empty() {
                // An idle client must see that the server has closed the connection.
                tokio::select! {
                    biased;
                    _ = client.fill_buf() => {}
                    _ = server.read_u8() => return None,
                }
            }
            while calls.is_empty() || has_input(&mut client) {
                let mut call = Call::new(read_frame(&mut client).await?);
                if self.poses_as_kafka {
                    call.frame = call.as_kafka_reads_it()?;
                }
                calls.push_back(call);
            }
            let mut call = calls.pop_front()?;
            if let Some(rewriter) = self.rewriter(call.key) {
                call.rewrite(rewriter);
            }
            let mut response_delay = latency;
            match self.faults.as_ref().and_then(|faults| faults.fault_for(&call, &calls)) {
                None => {}
                Some(Fault::SlowResponse(delay)) => response_delay += delay,
                Some(Fault::ActorRefusal) => {
                    client.write_all(&call.refusal()).await.ok()?;
                    continue;
                }
                Some(Fault::LostRequest) => return None,
                Some(Fault::LostResponse) => return call.send(&mut server).await.map(drop),
                Some(Fault::LateRequest(delay)) => {
                    drop(client);
                    calls.push_front(call);
                    self.faults?.deliver_late(calls, delay, &mut server).await;
                    return None;
                }
            }
            if let Some(holds) = self.active_holds()
                && let Err(disconnect) = holds.pass(Message::Request(&call.request())).await
            {
                drop(client);
                if disconnect.arrives_late().await {
                    call.send(&mut server).await;
                }
                return None;
            }
            let response = call.send(&mut server).await?;
            if let Some(holds) = self.active_holds() {
                holds.pass(Message::Response(&call.decode_response(&response))).await.ok()?;
            }
            let (response, delay) = self.alter(&call, response);
            sleep(response_delay + delay).await;
            client.write_all(&response).await.ok()?;
        }
    }

    /// The response as the client gets it, and how much later it arrives.
    fn alter(&self, call: &Call, mut frame: Bytes) -> (Bytes, Duration) {
        if self.poses_as_kafka && call.key == ApiKey::ApiVersions {
            frame = versions_of_kafka(&frame, call.header.api_version);
        }
        if let Some(faults) = &self.faults {
            frame = faults.on_response(call, frame);
        }
        let Some(rewriter) = self.rewriter(call.key) else { return (frame, Duration::ZERO) };
        let mut response = call.decode_response(&frame);
        let delay = rewriter.on_response(&call.request(), &mut response);
        (call.frame_of(&response), delay)
    }

    fn rewriter(&self, key: ApiKey) -> Option<&dyn Rewriter> {
        self.faults.as_ref()?.rewriter.as_deref().filter(|rewriter| rewriter.concerns(key))
    }

    fn active_holds(&self) -> Option<&Holds> {
        self.faults.as_ref().map(|faults| &faults.holds).filter(|holds| holds.is_active())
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

    fn request(&self) -> Request {
        let mut input = Reader::new(self.frame.slice(PREFIX_BYTES..));
        RequestHeader::decode(&mut input).unwrap();
        Request::decode(self.key, self.header.api_version, &mut input).unwrap()
    }

    fn decode_response(&self, frame: &Bytes) -> Response {
        let body = frame.slice(PREFIX_BYTES..);
        read_response(body, self.key, self.header.api_version, usize::MAX).unwrap().1
    }

    fn frame_of(&self, response: &Response) -> Bytes {
        response_frame(response, self.header.api_version, self.header.correlation_id).unwrap()
    }

    fn frame_with(&self, request: &Request) -> Bytes {
        let RequestHeader { api_version, correlation_id, client_id, .. } = &self.header;
        request_frame(request, *api_version, *correlation_id, client_id.as_deref()).unwrap()
    }

    fn rewrite(&mut self, rewriter: &dyn Rewriter) {
        let mut request = self.request();
        rewriter.on_request(&mut request);
        self.frame = self.frame_with(&request);
    }

    /// Flips a bit in the last batch of each partition, if the response is that of a fetch.
    fn with_corrupt_records(&self, frame: Bytes) -> Bytes {
        let Response::Fetch(mut body) = self.decode_response(&frame) else { return frame };
        let partitions = body.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for records in partitions.filter_map(|partition| partition.records.as_mut()) {
            let mut bytes = records.to_vec();
            if let Some(last) = bytes.last_mut() {
                *last ^= 1;
            }
            *records = bytes.into();
        }
        self.frame_of(&Response::Fetch(body))
    }

    fn with_error(&self, frame: &Bytes, error: ErrorCode) -> Bytes {
        let mut response = self.decode_response(frame);
        errors::insert(&mut response, error);
        self.frame_of(&response)
    }

    fn refusal(&self) -> Bytes {
        self.frame_of(&self.request().refused_whole(ErrorCode::NotEnoughReplicas.code(), ""))
    }

    /// The frame without what Kafka would ignore, or `None` if Kafka would close the connection.
    fn as_kafka_reads_it(&self) -> Option<Bytes> {
        let version = self.header.api_version;
        if version > last_version_in_kafka(self.key)? {
            return None;
        }
        let mut request = self.request();
        match &mut request {
            Request::ApiVersions(body) => body.client_software_name = "any-client".to_owned(),
            Request::OffsetFetch(body) => body.include_origins = false,
            Request::DescribeShareGroupOffsets(body) => body.include_origins = false,
            _ => return Some(self.frame.clone()),
        }
        Some(self.frame_with(&request))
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

fn has_input(stream: &mut BufReader<DuplexStream>) -> bool {
    matches!(stream.fill_buf().now_or_never(), Some(Ok([_, ..])))
}

/// Reads a frame together with its length prefix.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
    let length = stream.read_u32().await.ok()?;
    let mut frame = BytesMut::from(&length.to_be_bytes()[..]);
    frame.resize(PREFIX_BYTES + usize::try_from(length).unwrap(), 0);
    stream.read_exact(&mut frame[PREFIX_BYTES..]).await.ok()?;
    Some(frame.freeze())
}
