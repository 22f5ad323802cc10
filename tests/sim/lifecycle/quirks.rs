//! How real sources differ from a polite Heliograph. A proxy rewrites their messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use protocol::api::{ApiKey, Request, Response};
use protocol::batch;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{ApiVersionsResponse, FetchResponse};
use tokio::time::Instant;

use super::names::{Api, names};
use crate::harness::faults::errors;
use crate::harness::faults::proxy::Rewriter;

names! {
    Quirk {
        /// Redpanda serves Fetch 13, but never compares the last fetched epoch with its log.
        IgnoresLastEpoch = "ignores-last-epoch",
        /// Redpanda returns no records while a read from object storage is under way. It lacks
        /// ListOffsets 8, which would say where its local log begins.
        Tiers = "tiers",
        /// AutoMQ answers with no error, no records and -1 for all offsets when it is overloaded.
        Busy = "busy",
        /// Apache Kafka delays a client that exceeds its quota. Large batches fill a response.
        Throttles = "throttles",
        /// Apache Kafka 2.6 has Fetch 11 and ListOffsets 5.
        OldVersions = "old-versions",
        /// Apache Kafka hides the topics that a user may not describe.
        HidesTopics = "hides-topics",
        /// Apache Kafka hides the groups that a user may not describe.
        HidesGroups = "hides-groups",
        /// Azure Event Hubs has no requests for ACLs.
        LacksAcls = "lacks-acls",
        /// Apache Kafka 4.5 refuses ListOffsets with a replica id, unless the user has
        /// ClusterAction. Only such a request shows the offsets above the high watermark.
        HidesLogEnd = "hides-log-end",
        /// Amazon MSK's smallest brokers accept four logins with IAM each second.
        LimitsLogins = "limits-logins",
    }
}

impl Quirk {
    /// Whether it withholds something that a mirror needs for as long as it lasts.
    pub fn is_obstacle(self) -> bool {
        matches!(self, Quirk::Busy | Quirk::HidesTopics | Quirk::HidesGroups | Quirk::LacksAcls)
    }

    /// Whether a mirror may need much longer to catch up.
    pub fn is_slow(self) -> bool {
        matches!(self, Quirk::Tiers | Quirk::Throttles)
    }

    /// Whether clients only notice it on a new connection.
    pub fn changes_versions(self) -> bool {
        matches!(self, Quirk::Tiers | Quirk::OldVersions | Quirk::LacksAcls)
    }

    fn concerns(self, key: ApiKey) -> bool {
        match self {
            Quirk::IgnoresLastEpoch | Quirk::Busy | Quirk::Throttles => key == ApiKey::Fetch,
            Quirk::Tiers => [ApiKey::Fetch, ApiKey::ApiVersions].contains(&key),
            Quirk::OldVersions | Quirk::LacksAcls => key == ApiKey::ApiVersions,
            Quirk::HidesTopics => [ApiKey::Metadata, ApiKey::Fetch].contains(&key),
            Quirk::HidesGroups => [ApiKey::ListGroups, ApiKey::OffsetFetch].contains(&key),
            Quirk::HidesLogEnd => key == ApiKey::ListOffsets,
            Quirk::LimitsLogins => key == ApiKey::SaslAuthenticate,
        }
    }
}

/// How long a throttled or overloaded source takes for a Fetch.
const SLOW_FETCH: Duration = Duration::from_millis(600);

/// With `tiers`, only this many offsets at the end of a log are local.
const LOCAL_OFFSETS: i64 = 4;

/// With `tiers`, a remote offset must be read this often before one read succeeds.
const EMPTY_READS: u64 = 3;

/// How many responses a delay applies to.
const DELAYED_RESPONSES: usize = 8;

const LOGINS_PER_SECOND: usize = 4;

/// The present behaviour of a source on one link.
#[derive(Default)]
pub struct Behaviour(Mutex<State>);

#[derive(Default)]
struct State {
    quirks: BTreeSet<Quirk>,
    delays: Vec<(Api, Duration)>,
    /// How often each remote batch was requested, by its checksum.
    remote_reads: BTreeMap<u32, u64>,
    logins: Vec<Instant>,
}

impl Behaviour {
    pub fn add(&self, quirk: Quirk) {
        self.0.lock().unwrap().quirks.insert(quirk);
    }

    pub fn delay_next(&self, api: Api, delay: Duration) {
        self.0.lock().unwrap().delays.extend([(api, delay); DELAYED_RESPONSES]);
    }

    /// Becomes polite again, and returns the quirks that it had.
    pub fn clear(&self) -> BTreeSet<Quirk> {
        std::mem::take(&mut *self.0.lock().unwrap()).quirks
    }
}

impl Rewriter for Behaviour {
    fn concerns(&self, key: ApiKey) -> bool {
        let state = self.0.lock().unwrap();
        state.delays.iter().any(|(api, _)| api.name() == key.name())
            || state.quirks.iter().any(|quirk| quirk.concerns(key))
    }

    fn on_request(&self, request: &mut Request) {
        if let Request::Fetch(body) = request
            && self.0.lock().unwrap().quirks.contains(&Quirk::IgnoresLastEpoch)
        {
            for partition in body.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.last_fetched_epoch = -1;
            }
        }
    }

    fn on_response(&self, request: &Request, response: &mut Response) -> Duration {
        let mut state = self.0.lock().unwrap();
        let key = request.api_key();
        let delayed = state.delays.iter().position(|(api, _)| api.name() == key.name());
        let mut delay = delayed.map_or(Duration::ZERO, |index| state.delays.remove(index).1);
        for quirk in state.quirks.clone().into_iter().filter(|quirk| quirk.concerns(key)) {
            delay += state.apply(quirk, request, response);
        }
        delay
    }
}

impl State {
    fn apply(&mut self, quirk: Quirk, request: &Request, response: &mut Response) -> Duration {
        match (quirk, &mut *response) {
            (Quirk::Tiers, Response::Fetch(body)) => {
                partitions(body).for_each(|data| self.withhold_remote_records(data));
            }
            (Quirk::Tiers, Response::ApiVersions(body)) => limit(body, ApiKey::ListOffsets, 6),
            (Quirk::OldVersions, Response::ApiVersions(body)) => {
                limit(body, ApiKey::Fetch, 11);
                limit(body, ApiKey::ListOffsets, 5);
            }
            (Quirk::LacksAcls, Response::ApiVersions(body)) => {
                body.api_keys.retain(|api| api.api_key != ApiKey::DescribeAcls as i16);
            }
            (Quirk::Busy, Response::Fetch(body)) => {
                for data in partitions(body) {
                    let partition_index = data.partition_index;
                    *data = PartitionData {
                        partition_index,
                        high_watermark: -1,
                        ..Default::default()
                    };
                }
                return SLOW_FETCH;
            }
            (Quirk::Throttles, Response::Fetch(body)) => {
                partitions(body).for_each(keep_first_batch);
                return SLOW_FETCH;
            }
            (Quirk::HidesTopics, Response::Metadata(body)) if lists_all_topics(request) => {
                body.topics.clear();
            }
            (Quirk::HidesTopics, _) => {
                errors::insert(response, ErrorCode::TopicAuthorizationFailed)
            }
            (Quirk::HidesGroups, Response::ListGroups(body)) => body.groups.clear(),
            (Quirk::HidesGroups, _) => {
                *response = request.refused_whole(ErrorCode::GroupAuthorizationFailed.code(), "");
            }
            (Quirk::HidesLogEnd, _) if names_replica(request) => {
                errors::insert(response, ErrorCode::TopicAuthorizationFailed);
            }
            (Quirk::LimitsLogins, _) if !self.admits_login() => {
                let code = ErrorCode::SaslAuthenticationFailed.code();
                *response = request.refused_whole(code, "Too many connects");
            }
            _ => {}
        }
        Duration::ZERO
    }

    fn withhold_remote_records(&mut self, data: &mut PartitionData) {
        let first = batch::split(data.records.clone().unwrap_or_default()).next();
        let Some(Ok(first)) = first else { return };
        if first.header.next_offset().0 + LOCAL_OFFSETS <= data.high_watermark {
            let reads = self.remote_reads.entry(first.header.crc).or_default();
            *reads += 1;
            if !reads.is_multiple_of(EMPTY_READS + 1) {
                data.records = Some(Default::default());
            }
        }
    }

    fn admits_login(&mut self) -> bool {
        self.logins.retain(|at| at.elapsed() < Duration::from_secs(1));
        let is_admitted = self.logins.len() < LOGINS_PER_SECOND;
        self.logins.extend(is_admitted.then(Instant::now));
        is_admitted
    }
}

fn lists_all_topics(request: &Request) -> bool {
    matches!(request, Request::Metadata(query) if query.topics.is_none())
}

fn names_replica(request: &Request) -> bool {
    matches!(request, Request::ListOffsets(query) if query.replica_id != -1)
}

fn partitions(response: &mut FetchResponse) -> impl Iterator<Item = &mut PartitionData> {
    response.responses.iter_mut().flat_map(|topic| &mut topic.partitions)
}

fn keep_first_batch(data: &mut PartitionData) {
    if let Some(Ok(first)) = batch::split(data.records.clone().unwrap_or_default()).next() {
        data.records = Some(first.bytes);
    }
}

fn limit(versions: &mut ApiVersionsResponse, key: ApiKey, last: i16) {
    for api in versions.api_keys.iter_mut().filter(|api| api.api_key == key as i16) {
        api.max_version = api.max_version.min(last);
    }
}
