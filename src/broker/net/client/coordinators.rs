//! Finds out whether a list of groups or transactions is complete. Each broker lists only what it
//! coordinates, so a coordinator that is offline causes no error: its keys are simply missing.
//!
//! The metadata of the coordinators' topic shows which of them are running. Few users may describe
//! that topic, so the others look up made-up keys, which between them belong to every partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use protocol::api::{ApiKey, Response};
use protocol::error_code::ErrorCode;
use protocol::items::{GROUP_KEY_TYPE, TRANSACTION_KEY_TYPE};
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use tokio::time::{Instant, sleep};

use super::Client;
use crate::error::Error;

/// The number of made-up keys, and so of the partitions that they reach. Kafka has 50 by default.
const PROBES: usize = 200;

/// How many listed keys are tried as prefixes of the made-up ones.
const PREFIXES_MAX: usize = 32;

/// Keys that agree in this many characters probably have the same ACLs, so only one is tried.
const STEM_CHARS: usize = 3;

/// A prefix is sent once for each made-up key, so a long one is cut.
const PREFIX_CHARS_MAX: usize = 255;

/// The first version of FindCoordinator with a list of keys (KIP-699).
const MANY_KEYS_VERSION: i16 = 4;

/// How long a refusal is believed. Each refused request is a line in the cluster's audit log.
const REFUSAL_MEMORY: Duration = Duration::from_secs(10);

/// The first lookup ever creates the topic. It gets this long, with this pause between lookups.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);
const CREATION_PAUSE: Duration = Duration::from_millis(200);

/// What a coordinator coordinates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorKind {
    /// Groups of every type.
    Group,
    /// Transactional ids.
    Transaction,
}

impl CoordinatorKind {
    /// The internal topic whose leaders are the coordinators.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            CoordinatorKind::Group => "__consumer_offsets",
            CoordinatorKind::Transaction => "__transaction_state",
        }
    }

    fn key_type(self) -> i8 {
        match self {
            CoordinatorKind::Group => GROUP_KEY_TYPE,
            CoordinatorKind::Transaction => TRANSACTION_KEY_TYPE,
        }
    }
}

/// How a list of groups or transactional ids was made.
#[derive(Debug, Clone)]
pub struct CoordinatorListing {
    kind: CoordinatorKind,
    /// The brokers that have responded.
    brokers: BTreeSet<i32>,
    /// Some of the keys that they have listed, by stem.
    examples: BTreeMap<String, String>,
    may_create_topic: bool,
}

impl CoordinatorListing {
    /// A listing to which no broker has contributed yet.
    #[must_use]
    pub fn new(kind: CoordinatorKind) -> CoordinatorListing {
        CoordinatorListing {
            kind,
            brokers: BTreeSet::new(),
            examples: BTreeMap::new(),
            may_create_topic: true,
        }
    }

    /// For a cluster that may never need the coordinators' topic, which a lookup would create. No
    /// key is then looked up unless one is listed.
    #[must_use]
    pub fn without_creation(self) -> CoordinatorListing {
        CoordinatorListing { may_create_topic: false, ..self }
    }

    /// Records that a broker has listed these keys.
    pub fn add<'a>(&mut self, broker: i32, keys: impl IntoIterator<Item = &'a str>) {
        self.brokers.insert(broker);
        for key in keys {
            let stem = key.chars().take(STEM_CHARS).collect();
            let example = self.examples.entry(stem).or_default();
            // The result must not depend on the order in which brokers respond.
            if example.is_empty() || key < example.as_str() {
                *example = key.chars().take(PREFIX_CHARS_MAX).collect();
            }
            if self.examples.len() > PREFIXES_MAX {
                self.examples.pop_last();
            }
        }
    }

    /// Whether no broker has listed anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.examples.is_empty()
    }
}

/// Whether a listing has reached every coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// It has everything that the user may see.
    Complete,
    /// A coordinator is offline, or was when the listing was made.
    Partial,
    /// The user may not find out.
    Unknown,
}

/// What a client has learnt about its user, who may not describe the coordinators' topic.
#[derive(Debug, Clone)]
pub(super) enum LookupAccess {
    /// The user may look up the keys that begin like this.
    Prefix(String),
    /// None of these keys has worked as a prefix.
    Refused { examples: BTreeMap<String, String>, until: Instant },
}

/// What a cluster says about the coordinator of one key, or of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Broker(i32),
    Offline,
    Refused,
}

impl Lookup {
    fn new(error_code: i16, broker: i32) -> Lookup {
        let code = ErrorCode::from_code(error_code);
        if code.is_none() && broker >= 0 {
            Lookup::Broker(broker)
        } else if code.is_none() || code.is_retriable() {
            Lookup::Offline
        } else {
            Lookup::Refused
        }
    }
}

impl Client {
    /// Whether a listing that has just been made is complete.
    pub async fn coverage(
        &self,
        listing: &CoordinatorListing,
        timeout: Duration,
    ) -> Result<Coverage, Error> {
        let check = CoverageCheck { client: self, listing, until: Instant::now() + timeout };
        let lookups = Box::pin(check.all_coordinators()).await?;
        check.judge(&lookups).await
    }

    /// Like [`Client::coverage`], if only these keys matter. Needs no permission for any others.
    pub async fn coverage_of(
        &self,
        listing: &CoordinatorListing,
        keys: &[String],
        timeout: Duration,
    ) -> Result<Coverage, Error> {
        let check = CoverageCheck { client: self, listing, until: Instant::now() + timeout };
        let lookups = Box::pin(check.look_up(keys)).await?;
        check.judge(&lookups).await
    }
}

struct CoverageCheck<'a> {
    client: &'a Client,
    listing: &'a CoordinatorListing,
    until: Instant,
}

impl CoverageCheck<'_> {
    async fn judge(&self, lookups: &[Lookup]) -> Result<Coverage, Error> {
        if lookups.contains(&Lookup::Offline) {
            return Ok(Coverage::Partial);
        }

        let unasked: BTreeSet<i32> = lookups
            .iter()
            .filter_map(|lookup| match lookup {
                Lookup::Broker(broker) => Some(*broker),
                Lookup::Offline | Lookup::Refused => None,
            })
            .filter(|broker| !self.listing.brokers.contains(broker))
            .collect();
        if !unasked.is_empty() {
            // Such a broker has only just returned, unless a proxy hides it behind another id.
            let view = Box::pin(self.client.refresh(self.time_left())).await?;
            if unasked.iter().any(|broker| view.brokers.contains_key(broker)) {
                return Ok(Coverage::Partial);
            }
        }

        Ok(if lookups.contains(&Lookup::Refused) { Coverage::Unknown } else { Coverage::Complete })
    }

    /// Looks up every coordinator, in whichever way the user may.
    async fn all_coordinators(&self) -> Result<Vec<Lookup>, Error> {
        let CoordinatorListing { kind, examples, .. } = self.listing;
        let memory = &self.client.inner.lookup_access;
        let known = memory.lock().get(kind).cloned();
        match known {
            Some(LookupAccess::Prefix(prefix)) => {
                let lookups = self.probe(&prefix).await?;
                if !lookups.contains(&Lookup::Refused) {
                    return Ok(lookups);
                }
            }
            Some(LookupAccess::Refused { examples: tried, until })
                if tried == *examples && Instant::now() < until =>
            {
                return Ok(vec![Lookup::Refused]);
            }
            Some(LookupAccess::Refused { .. }) | None => {}
        }

        memory.lock().remove(kind);
        if let Some(leaders) = self.leaders().await? {
            return Ok(leaders);
        }

        let Some(prefix) = self.allowed_prefix().await? else {
            let until = Instant::now() + REFUSAL_MEMORY;
            let refused = LookupAccess::Refused { examples: examples.clone(), until };
            memory.lock().insert(*kind, refused);
            return Ok(vec![Lookup::Refused]);
        };
        memory.lock().insert(*kind, LookupAccess::Prefix(prefix.clone()));
        self.probe(&prefix).await
    }

    /// The leaders of the coordinators' topic; `None` if the cluster does not show it.
    async fn leaders(&self) -> Result<Option<Vec<Lookup>>, Error> {
        let name = Some(self.listing.kind.topic().to_owned());
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name, ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = Box::pin(self.client.call_any(request, self.time_left())).await?;
        let Response::Metadata(metadata) = response else { return Ok(None) };
        let Some(topic) = metadata.topics.first() else { return Ok(None) };

        let code = ErrorCode::from_code(topic.error_code);
        if code == ErrorCode::UnknownTopicOrPartition {
            // A service that has keys, but no such topic, hides it.
            return Ok(self.listing.is_empty().then(Vec::new));
        }
        let leaders = topic.partitions.iter().map(|partition| Lookup::new(0, partition.leader_id));
        Ok((code.is_none() && !topic.partitions.is_empty()).then(|| leaders.collect()))
    }

    /// A prefix under which the user may look up any key. A listed key is one, if an ACL with a
    /// prefix has allowed it.
    async fn allowed_prefix(&self) -> Result<Option<String>, Error> {
        if !self.listing.may_create_topic && self.listing.is_empty() {
            return Ok(None);
        }
        if self.is_allowed("").await? {
            return Ok(Some(String::new()));
        }

        let mut attempts = Vec::new();
        for prefix in self.listing.examples.values() {
            attempts.push(self.is_allowed(prefix));
        }
        let results = try_join_all(attempts).await?;
        let mut prefixes = self.listing.examples.values().zip(results);
        Ok(prefixes.find(|(_, is_allowed)| *is_allowed).map(|(prefix, _)| prefix.clone()))
    }

    async fn is_allowed(&self, prefix: &str) -> Result<bool, Error> {
        let first: Vec<_> = probe_keys(prefix).take(1).collect();
        Ok(!self.look_up(&first).await?.contains(&Lookup::Refused))
    }

    async fn probe(&self, prefix: &str) -> Result<Vec<Lookup>, Error> {
        let keys: Vec<_> = probe_keys(prefix).collect();
        let created_by = Instant::now() + CREATION_TIMEOUT.min(self.time_left() / 2);
        loop {
            let lookups = self.look_up(&keys).await?;
            let may_be_new =
                self.listing.is_empty() && lookups.iter().all(|found| *found == Lookup::Offline);
            if !may_be_new || Instant::now() >= created_by {
                return Ok(lookups);
            }
            sleep(CREATION_PAUSE).await;
        }
    }

    /// Looks up the coordinators of keys. The results are in no particular order.
    async fn look_up(&self, keys: &[String]) -> Result<Vec<Lookup>, Error> {
        let versions = Box::pin(self.client.versions(self.time_left())).await?;
        let has_many_keys = versions.pick(ApiKey::FindCoordinator) >= Some(MANY_KEYS_VERSION);
        let mut lookups = Vec::with_capacity(keys.len());
        for part in keys.chunks(PROBES) {
            if has_many_keys {
                lookups.extend(self.look_up_many(part).await?);
            } else {
                let calls: Vec<_> = part.iter().map(|key| self.look_up_one(key)).collect();
                lookups.extend(try_join_all(calls).await?);
            }
        }
        Ok(lookups)
    }

    async fn look_up_many(&self, keys: &[String]) -> Result<Vec<Lookup>, Error> {
        let key_type = self.listing.kind.key_type();
        let coordinator_keys = keys.to_vec();
        let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
        let response = Box::pin(self.client.call_any(request, self.time_left())).await?;

        let mut lookups = Vec::new();
        if let Response::FindCoordinator(found) = response {
            let found = found.coordinators.iter();
            lookups.extend(found.map(|found| Lookup::new(found.error_code, found.node_id)));
        }
        // A key without a response proves nothing.
        lookups.resize(keys.len(), Lookup::Refused);
        Ok(lookups)
    }

    async fn look_up_one(&self, key: &str) -> Result<Lookup, Error> {
        let key_type = self.listing.kind.key_type();
        let key = key.to_owned();
        let request = FindCoordinatorRequest { key_type, key, ..Default::default() };
        let response = Box::pin(self.client.call_any(request, self.time_left())).await?;
        let Response::FindCoordinator(found) = response else { return Ok(Lookup::Refused) };
        Ok(Lookup::new(found.error_code, found.node_id))
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }
}

/// Keys with consecutive hash codes, which therefore belong to consecutive partitions. Java hashes
/// a string as a number in base 31.
pub fn probe_keys(prefix: &str) -> impl Iterator<Item = String> {
    let digits = || ('A'..).take(31);
    let suffixes = digits().flat_map(move |high| digits().map(move |low| (high, low)));
    suffixes.take(PROBES).map(move |(high, low)| format!("{prefix}~heliograph{high}{low}"))
}
