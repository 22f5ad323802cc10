//! Follows one request of a client from its arrival to its end, and then adds it to the journal.
//!
//! Produce and Fetch are read directly, because they are frequent. All other APIs are read by the
//! names of their fields, which never shows the bytes of records or credentials.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use chaos_api::{PartitionEntry, RequestEntry};
use protocol::api::{ApiKey, Request, Response};
use protocol::batch::{self, BatchHeader};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::TopicId;
use protocol::inspect::{Inspect, Value};
use protocol::items::Item;
use protocol::messages::{FetchResponse, ProduceResponse, ShareFetchResponse};
use uuid::Uuid;

use super::edits;
use crate::host::Host;
use crate::host::faults::rules::{ActiveRule, Edit, FaultAction};
use crate::journal::{Frequency, now_ms, short_name};
use crate::request::context::RequestContext;
use crate::request::started::{ClientReply, StartedRequest};

/// Bounds the memory of one entry, and the time that a request spends on it.
const PARTITIONS_MAX: usize = 1000;

/// A request that has not ended. Dropping it adds its entry to the journal, so that a request
/// whose connection or node has ended is not missed.
#[derive(Debug)]
pub(crate) struct ObservedRequest {
    host: Arc<Host>,
    api: ApiKey,
    /// Only the drop takes it.
    entry: Option<RequestEntry>,
    frequency: Frequency,
}

/// A partition as a message names it.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    /// Empty in the versions that use ids.
    topic: &'a str,
    topic_id: Uuid,
    partition: Option<i32>,
}

/// The name of an error code in a response of `api`, such as `NOT_COORDINATOR`.
fn error_name(api: ApiKey, code: i16) -> String {
    let ours = MirrorErrorCode::known(code).filter(|_| api.is_mirroring());
    let name = ours.map(|code| format!("{code:?}"));
    let name = name.or_else(|| ErrorCode::known(code).map(|code| format!("{code:?}")));
    client::upper_snake_case(&name.unwrap_or_else(|| code.to_string()))
}

/// Lets an observation, if there is one, end with its request.
pub(crate) fn wrap(
    observation: Option<Box<ObservedRequest>>,
    started: StartedRequest,
) -> StartedRequest {
    let Some(mut observation) = observation else { return started };
    let is_closing = matches!(started, StartedRequest::Closing(_));
    let observed = Box::pin(async move {
        let mut reply = started.finish().await;
        observation.on_reply(&mut reply);
        observation.on_sent(&reply);
        reply
    });
    if is_closing { StartedRequest::Closing(observed) } else { StartedRequest::Later(observed) }
}

impl ObservedRequest {
    /// Begins to follow a request, if the cluster has a journal.
    pub(crate) fn begin(
        context: &RequestContext,
        request: &Request,
    ) -> Option<Box<ObservedRequest>> {
        let host = &context.broker.host;
        host.peers.neighbours().journal()?;
        let api = request.api_key();
        let scope = request.scope();
        let client_id = short_name(context.client_id.as_deref().unwrap_or_default());
        let entry =
            RequestEntry::new(now_ms(), host.node_id().0, client_id, api.name(), context.version);
        let host = Arc::clone(host);
        let entry = Some(entry);
        let frequency = Frequency::Ordinary;
        let mut observation = Box::new(ObservedRequest { host, api, entry, frequency });
        observation.note_names(scope);
        observation.note_request(request, context.version);
        Some(observation)
    }

    /// Notes a reply that is ready, and lets rules edit it.
    pub(super) fn on_reply(&mut self, reply: &mut ClientReply) {
        let ClientReply::Response(response) = reply else { return };
        let are_armed = self.host.peers.injected().rules.are_armed();
        if let Some(entry) = self.entry.as_ref().filter(|_| are_armed) {
            edits::withhold_records(&self.host, entry, response);
        }
        self.note_response(response);
        if let Some(entry) = self.entry.as_ref().filter(|_| are_armed) {
            for rule in edits::apply(&self.host, entry, response) {
                self.note_rule(&rule);
                if let FaultAction::Edit(Edit::PartitionError(code)) = rule.action {
                    self.note_error(None, code);
                }
            }
        }
    }

    /// Ends the observation: the connection gets this reply.
    pub(super) fn on_sent(mut self: Box<Self>, reply: &ClientReply) {
        self.entry().responded = matches!(reply, ClientReply::Response(_));
    }

    /// Whether the response shows that the request has stored or delivered nothing.
    pub(super) fn is_without_effect(&self) -> bool {
        let Some(RequestEntry { partitions, error, .. }) = &self.entry else { return false };
        if self.api == ApiKey::Fetch {
            return partitions.iter().all(|entry| entry.offsets().is_empty());
        }
        let is_certain = error
            .as_ref()
            .is_some_and(|name| *name != error_name(self.api, ErrorCode::RequestTimedOut.code()));
        is_certain && partitions.iter().all(|entry| entry.error.is_some() && !entry.stored)
    }

    pub(super) fn note_rule(&mut self, rule: &ActiveRule) {
        self.entry().rule.clone_from(&rule.spec.name);
        if rule.action != FaultAction::Count {
            self.frequency = Frequency::Ordinary;
        }
    }

    fn entry(&mut self) -> &mut RequestEntry {
        self.entry.as_mut().expect("only the drop takes the entry")
    }

    fn note_names(&mut self, item: Item<'_>) {
        let entry = self.entry();
        let name = |name: Option<&str>| name.filter(|name| !name.is_empty()).map(short_name);
        entry.group = entry.group.take().or_else(|| name(item.group));
        entry.transactional_id = entry.transactional_id.take().or_else(|| name(item.transaction));
    }

    fn note_request(&mut self, request: &Request, version: i16) {
        match request {
            Request::Produce(request) => {
                self.entry().acks = Some(request.acks);
                for topic in &request.topic_data {
                    for data in &topic.partition_data {
                        let records = data.records.as_deref().unwrap_or_default();
                        let count = BatchHeader::parse(records)
                            .ok()
                            .map(|header| header.record_count.into());
                        let place = Place::new(&topic.name, topic.topic_id, data.index);
                        if let Some(entry) = self.add(place) {
                            entry.count = count;
                        }
                    }
                }
            }
            Request::Fetch(request) => {
                self.frequency = Frequency::Frequent;
                self.entry().read_committed = Some(request.isolation_level != 0);
                for topic in &request.topics {
                    for from in &topic.partitions {
                        let place = Place::new(&topic.topic, topic.topic_id, from.partition);
                        let offset = Some(from.fetch_offset);
                        if let Some(entry) = self.add(place) {
                            entry.offset = offset;
                        }
                    }
                }
            }
            Request::ShareFetch(request) => {
                let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
                self.idle_if(
                    partitions.all(|partition| partition.acknowledgement_batches.is_empty()),
                );
                for topic in &request.topics {
                    for from in &topic.partitions {
                        self.add(Place::new("", topic.topic_id, from.partition_index));
                    }
                }
            }
            Request::ApiVersions(request) => {
                let name = &request.client_software_name;
                self.entry().software = (!name.is_empty()).then(|| short_name(name));
            }
            Request::Heartbeat(_) => self.frequency = Frequency::Frequent,
            Request::JoinGroup(request) => self.note_timeout(request.rebalance_timeout_ms),
            Request::ConsumerGroupHeartbeat(request) => {
                self.idle_if(request.member_epoch > 0);
                self.note_timeout(request.rebalance_timeout_ms);
            }
            Request::ShareGroupHeartbeat(request) => self.idle_if(request.member_epoch > 0),
            Request::StreamsGroupHeartbeat(request) => self.idle_if(request.member_epoch > 0),
            _ => self.note_items(request, version),
        }
    }

    /// A member sends -1 if its timeout has not changed, or if its version has none.
    fn note_timeout(&mut self, timeout_ms: i32) {
        self.entry().rebalance_timeout_ms = (timeout_ms > 0).then_some(timeout_ms);
    }

    fn is_commit(&self) -> bool {
        matches!(self.api, ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit)
    }

    fn idle_if(&mut self, is_idle: bool) {
        self.frequency = if is_idle { Frequency::Frequent } else { Frequency::Ordinary };
    }

    fn note_items(&mut self, request: &Request, version: i16) {
        if self.api.filters().is_empty() {
            return;
        }
        let this = RefCell::new(&mut *self);
        request.select(version, &|item| {
            let mut this = this.borrow_mut();
            this.note_names(item);
            if item.topic.is_some() || !item.topic_id.is_nil() {
                let Item { topic_id, partition, .. } = item;
                this.add(Place { topic: item.topic.unwrap_or_default(), topic_id, partition });
            }
            false
        });
        if self.is_commit() {
            self.note_fields(request, Place::default());
        }
    }

    /// Notes the offsets and the errors in a response. A later response to the same request, which
    /// a rule has put in its place, adds its errors.
    pub(super) fn note_response(&mut self, response: &Response) {
        self.note_error(None, response.error_code());
        match response {
            Response::Produce(response) => self.note_writes(response),
            Response::Fetch(response) => self.note_deliveries(response),
            Response::ShareFetch(response) => self.note_acquisitions(response),
            Response::ConsumerGroupHeartbeat(response) if response.assignment.is_some() => {
                self.frequency = Frequency::Ordinary;
            }
            Response::ShareGroupHeartbeat(response) if response.assignment.is_some() => {
                self.frequency = Frequency::Ordinary;
            }
            Response::StreamsGroupHeartbeat(response) if response.active_tasks.is_some() => {
                self.frequency = Frequency::Ordinary;
            }
            Response::ApiVersions(_) => {}
            _ => self.note_fields(response, Place::default()),
        }
    }

    fn note_writes(&mut self, response: &ProduceResponse) {
        for topic in &response.responses {
            for result in &topic.partition_responses {
                let place = Place::new(&topic.name, topic.topic_id, result.index);
                self.note_error(Some(place), result.error_code);
                if let Some(entry) = self.find(place).filter(|_| result.base_offset >= 0) {
                    entry.offset = Some(result.base_offset);
                    entry.stored = true;
                }
            }
        }
    }

    fn note_deliveries(&mut self, response: &FetchResponse) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let offsets = data.records.as_ref().and_then(offsets_in);
                if offsets.is_none() && data.error_code == 0 {
                    continue;
                }
                // A fetch in a session names only the partitions whose position has changed.
                let place = Place::new(&topic.topic, topic.topic_id, data.partition_index);
                if self.find(place).is_none() {
                    self.add(place);
                }
                self.frequency = Frequency::Ordinary;
                self.note_error(Some(place), data.error_code);
                if let Some((entry, (first, end))) = self.find(place).zip(offsets) {
                    // A consumer skips the records of the first batch that precede its position.
                    let first = entry.offset.unwrap_or(first).clamp(first, end);
                    (entry.offset, entry.count) = (Some(first), Some(end - first));
                }
            }
        }
    }

    fn note_acquisitions(&mut self, response: &ShareFetchResponse) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let place = Place::new("", topic.topic_id, data.partition_index);
                for range in &data.acquired_records {
                    self.frequency = Frequency::Ordinary;
                    // The first range goes into the request's own entry, if there is one.
                    let is_unused = self.find(place).is_some_and(|entry| entry.count.is_none());
                    let entry = if is_unused { self.find(place) } else { self.add(place) };
                    let Some(entry) = entry else { break };
                    entry.offset = Some(range.first_offset);
                    entry.count = Some(range.last_offset - range.first_offset + 1);
                }
                self.note_error(Some(place), data.error_code);
                self.note_error(Some(place), data.acknowledge_error_code);
            }
        }
    }

    /// Notes the errors and offsets in any part of a message that belongs to `place`.
    fn note_fields<'a>(&mut self, part: &'a dyn Inspect, mut place: Place<'a>) {
        let fields = match part.inspect() {
            Value::List(length, entry) => {
                for index in 0..length {
                    self.note_fields(entry(index), place);
                }
                return;
            }
            Value::Struct(fields) => fields,
            _ => return,
        };
        let mut code = None;
        let mut offset = None;
        let mut inner = Vec::new();
        for (name, field) in fields {
            match (name, field.inspect()) {
                ("name" | "topic" | "topic_name", Value::Text(name)) => place.topic = name,
                ("topic_id", Value::Id(id)) => place.topic_id = id,
                ("partition_index" | "partition", Value::Integer(index)) => {
                    place.partition = index.try_into().ok();
                }
                ("error_code" | "partition_error_code", Value::Integer(found)) => {
                    code = i16::try_from(found).ok()
                }
                ("offset" | "committed_offset", Value::Integer(found @ 0..)) => {
                    offset = Some(found)
                }
                (_, Value::List(..) | Value::Struct(_)) => inner.push(field),
                _ => {}
            }
        }
        self.note_error(Some(place), code.unwrap_or_default());
        if code == Some(0)
            && self.is_commit()
            && let Some(entry) = self.find(place)
        {
            entry.stored = true;
        }
        if offset.is_some()
            && let Some(entry) = self.find(place)
        {
            entry.offset = offset;
        }
        for field in inner {
            self.note_fields(field, place);
        }
    }

    fn note_error(&mut self, place: Option<Place<'_>>, code: i16) {
        if code == 0 {
            return;
        }
        let name = error_name(self.api, code);
        if let Some(entry) = place.and_then(|place| self.find(place)) {
            entry.error = Some(name.clone());
        }
        self.entry().error.get_or_insert(name);
        self.frequency = Frequency::Ordinary;
    }

    /// Calls `with` with the name of a place's topic, or else with its id.
    fn with_topic<T>(host: &Host, place: Place<'_>, with: impl FnOnce(&str) -> T) -> T {
        if !place.topic.is_empty() {
            return with(place.topic);
        }
        let image = host.image();
        let id = TopicId(place.topic_id);
        match image.logs().name_of(id) {
            Some(name) => with(name),
            None => with(&id.to_string()),
        }
    }

    fn add(&mut self, place: Place<'_>) -> Option<&mut PartitionEntry> {
        let entry = self.entry.as_mut()?;
        if entry.partitions.len() == PARTITIONS_MAX {
            entry.truncated = true;
            return None;
        }
        if entry.partitions.is_empty() {
            // Most requests have one partition, and a vector would begin with room for four.
            entry.partitions.reserve_exact(1);
        }
        let topic = Self::with_topic(&self.host, place, short_name);
        let partition = place.partition;
        entry.partitions.push(PartitionEntry { topic, partition, ..PartitionEntry::default() });
        entry.partitions.last_mut()
    }

    /// Finds nothing in a truncated entry, because such a request may be very large.
    fn find(&mut self, place: Place<'_>) -> Option<&mut PartitionEntry> {
        let entry = self.entry.as_mut().filter(|entry| !entry.truncated)?;
        let mut entries = entry.partitions.iter_mut();
        Self::with_topic(&self.host, place, |topic| {
            entries.find(|entry| entry.partition == place.partition && entry.topic == topic)
        })
    }
}

impl Drop for ObservedRequest {
    fn drop(&mut self) {
        if let Some((mut entry, journal)) =
            self.entry.take().zip(self.host.peers.neighbours().journal())
        {
            entry.duration_ms = (now_ms() - entry.time_ms).max(0.0);
            journal.add_request(entry, self.frequency);
        }
    }
}

impl Place<'_> {
    fn new(topic: &str, topic_id: Uuid, index: i32) -> Place<'_> {
        Place { topic, topic_id, partition: Some(index) }
    }
}

/// The first offset in the whole batches of a fetch, and the offset that follows them.
fn offsets_in(records: &Bytes) -> Option<(i64, i64)> {
    let mut headers = batch::whole_headers(records);
    let first = headers.next()?;
    let end = headers.last().as_ref().unwrap_or(&first).next_offset().0;
    Some((first.base_offset.0, end.max(first.base_offset.0)))
}
