//! The entries of a cluster's journal, and the filters that select them.
//!
//! Each process keeps the requests that its nodes have received from clients, and the events that
//! explain them. No entry has the content of a record, a password or a token.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::error::{Error, ErrorKind};

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// Oldest first.
    pub entries: Vec<T>,
    /// Whether the journal was full, and has dropped entries that might have matched.
    pub dropped: bool,
    /// As `after` in a later query, it selects only what has been added since this one.
    pub next: u64,
    /// What may be a mistake, such as a filter for a group that the journal has never seen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Something that has happened in the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Milliseconds since 1970, with a fraction.
    pub time_ms: f64,
    pub kind: EventKind,
    /// What has happened, for people.
    pub text: String,
    pub node: Option<i32>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
}

/// What an [`Event`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A fault was caused, or a rule has hit a request.
    Fault,
    /// A fault was undone.
    FaultEnd,
    /// A test has changed the cluster without breaking it.
    Control,
    /// An actor has ended, and its supervisor restarts it.
    Restart,
    TopicCreated,
    TopicDeleted,
    /// A partition has another leader, or none.
    Leader,
    /// A partition has other in-sync replicas.
    Isr,
    /// A group has to rebalance. The text has the reason.
    Rebalance,
    /// A group is stable or empty again. The text has the assignment.
    RebalanceEnd,
    /// A transaction is committed.
    Commit,
    /// A transaction is aborted.
    Abort,
}

/// A client's request. The journal gets it when it has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RequestEntry {
    /// When it arrived, in milliseconds since 1970, with a fraction.
    pub time_ms: f64,
    /// From its arrival until its response was ready.
    pub duration_ms: f64,
    pub node: i32,
    pub client_id: String,
    /// Kafka's name of the API, such as `Produce`.
    pub api: Cow<'static, str>,
    pub version: i16,
    /// The first group that it names.
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    /// The topics and partitions that it names, or that its response has records of.
    pub partitions: Vec<PartitionEntry>,
    /// For a write: -1 for all replicas, 1 or 0.
    pub acks: Option<i16>,
    /// For a fetch: whether it asks only for the records of committed transactions.
    pub read_committed: Option<bool>,
    /// For `ApiVersions`: the name of the client library, if that sends one.
    pub software: Option<String>,
    /// For a request to join a group: the consumer's `max.poll.interval.ms`.
    pub rebalance_timeout_ms: Option<i32>,
    /// Whether it has more partitions than the journal keeps for one request.
    pub truncated: bool,
    /// The first error anywhere in its response, such as `NOT_COORDINATOR`.
    pub error: Option<String>,
    /// The last rule that has hit it.
    pub rule: Option<String>,
    /// False if its connection ended first, or if it is a write with `acks=0`.
    pub responded: bool,
}

/// One partition of a request, or a topic that it names without partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionEntry {
    pub topic: String,
    pub partition: Option<i32>,
    /// The first offset that was written or fetched, or the one that was committed or looked up.
    pub offset: Option<i64>,
    /// How many offsets were written or delivered.
    pub count: Option<i64>,
    /// For a write or a commit: the broker has stored it, even if the client then got an error or
    /// no response. False also if the journal does not know.
    pub stored: bool,
    pub error: Option<String>,
}

/// Selects the events that match everything that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventFilter {
    /// Only what was added after the query that returned this number as `next`.
    pub after: Option<u64>,
    /// Only the newest ones.
    pub last: Option<usize>,
    /// One kind, or several with commas between them.
    pub kind: Option<String>,
    pub node: Option<i32>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    /// Also the events of Kafka's internal topics, which are otherwise left out unless named.
    #[serde(default)]
    pub all: bool,
}

/// Selects the requests that match everything that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RequestFilter {
    /// Only what was added after the query that returned this number as `next`.
    pub after: Option<u64>,
    /// Only the newest ones.
    pub last: Option<usize>,
    /// One API, such as `Produce`, or several with commas between them.
    pub api: Option<String>,
    pub client_id: Option<String>,
    pub node: Option<i32>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    /// Only requests that got an error.
    #[serde(default)]
    pub errors: bool,
    /// Also idle fetches and heartbeats. Without it, they are left out unless `api` names them.
    #[serde(default)]
    pub all: bool,
}

impl Event {
    /// An event that names no node, topic, group or transaction.
    pub fn new(time_ms: f64, kind: EventKind, text: String) -> Event {
        Event {
            time_ms,
            kind,
            text,
            node: None,
            topic: None,
            partition: None,
            group: None,
            transactional_id: None,
        }
    }
}

impl RequestEntry {
    /// A request that names nothing, and has got no response.
    pub fn new(
        time_ms: f64,
        node: i32,
        client_id: String,
        api: &'static str,
        version: i16,
    ) -> RequestEntry {
        RequestEntry {
            time_ms,
            duration_ms: 0.0,
            node,
            client_id,
            api: api.into(),
            version,
            group: None,
            transactional_id: None,
            partitions: Vec::new(),
            acks: None,
            read_committed: None,
            software: None,
            rebalance_timeout_ms: None,
            truncated: false,
            error: None,
            rule: None,
            responded: false,
        }
    }
}

impl EventKind {
    const ALL: [EventKind; 12] = [
        EventKind::Fault,
        EventKind::FaultEnd,
        EventKind::Control,
        EventKind::Restart,
        EventKind::TopicCreated,
        EventKind::TopicDeleted,
        EventKind::Leader,
        EventKind::Isr,
        EventKind::Rebalance,
        EventKind::RebalanceEnd,
        EventKind::Commit,
        EventKind::Abort,
    ];

    /// Whether every process of a cluster reports such an event, with the same text.
    pub fn is_metadata_change(self) -> bool {
        use EventKind::{Isr, Leader, TopicCreated, TopicDeleted};
        matches!(self, TopicCreated | TopicDeleted | Leader | Isr)
    }

    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Fault => "fault",
            EventKind::FaultEnd => "fault-end",
            EventKind::Control => "control",
            EventKind::Restart => "restart",
            EventKind::TopicCreated => "topic-created",
            EventKind::TopicDeleted => "topic-deleted",
            EventKind::Leader => "leader",
            EventKind::Isr => "isr",
            EventKind::Rebalance => "rebalance",
            EventKind::RebalanceEnd => "rebalance-end",
            EventKind::Commit => "commit",
            EventKind::Abort => "abort",
        }
    }
}

/// Whether a filter's value is absent, or equal to that of an entry.
fn admits<T: PartialEq>(wanted: Option<T>, found: Option<T>) -> bool {
    wanted.is_none() || wanted == found
}

impl EventFilter {
    /// Returns a predicate for events. It ignores `after`, `last` and `all`, which the journal
    /// applies.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if a kind is unknown, or no event can match.
    pub fn matcher(&self) -> Result<impl Fn(&Event) -> bool, Error> {
        let parse = |name: &str| {
            EventKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
                let known = EventKind::ALL.map(EventKind::name).join(", ");
                ErrorKind::Invalid.because(format!("'{name}' is no kind of event: use {known}"))
            })
        };
        let names = self.kind.iter().flat_map(|list| list.split(','));
        let kinds = names.map(parse).collect::<Result<Vec<_>, _>>()?;
        let is_outcome = |kind: &EventKind| matches!(kind, EventKind::Commit | EventKind::Abort);
        if self.group.is_some() && !kinds.is_empty() && kinds.iter().all(is_outcome) {
            let why = "commit and abort are the ends of transactions, and name no group: a \
                       group's commits are among the requests, as OffsetCommit";
            return Err(ErrorKind::Invalid.because(why));
        }
        Ok(move |event: &Event| {
            (kinds.is_empty() || kinds.contains(&event.kind))
                && admits(self.node, event.node)
                && admits(self.topic.as_ref(), event.topic.as_ref())
                && admits(self.partition, event.partition)
                && admits(self.group.as_ref(), event.group.as_ref())
                && admits(self.transactional_id.as_ref(), event.transactional_id.as_ref())
        })
    }
}

impl RequestFilter {
    /// Whether `request` matches, ignoring `after`, `last` and `all`, which the journal applies.
    /// APIs must be spelled as Kafka spells them.
    pub fn matches(&self, request: &RequestEntry) -> bool {
        let is_named = |entry: &PartitionEntry| {
            admits(self.topic.as_ref(), Some(&entry.topic))
                && admits(self.partition, entry.partition)
        };
        let has_partition = (self.topic.is_none() && self.partition.is_none())
            || request.partitions.iter().any(is_named);
        self.api.as_ref().is_none_or(|list| list.split(',').any(|api| api == request.api))
            && admits(self.client_id.as_ref(), Some(&request.client_id))
            && admits(self.node, Some(request.node))
            && admits(self.group.as_ref(), request.group.as_ref())
            && admits(self.transactional_id.as_ref(), request.transactional_id.as_ref())
            && (!self.errors || request.error.is_some())
            && has_partition
    }
}

impl PartitionEntry {
    /// The offsets that were written or delivered.
    pub fn offsets(&self) -> Range<i64> {
        self.offset.zip(self.count).map_or(0..0, |(first, n)| first..first.saturating_add(n))
    }
}

/// Formats an entry's `time_ms` as the time of day in UTC, such as `12:30:05.123`.
pub(crate) fn time_of_day(time_ms: f64) -> String {
    let time = std::time::Duration::try_from_secs_f64(time_ms / 1000.0).unwrap_or_default();
    let seconds = time.as_secs() % 86_400;
    let millis = time.subsec_millis();
    format!("{:02}:{:02}:{:02}.{millis:03}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:13} {}", time_of_day(self.time_ms), self.kind.name(), self.text)
    }
}

/// Such as `orders-0@42`, or with several offsets `orders-0@42..44`, which includes 44.
impl fmt::Display for PartitionEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.topic)?;
        if let Some(index) = self.partition {
            write!(f, "-{index}")?;
        }
        if let Some(offset) = self.offset {
            write!(f, "@{offset}")?;
        }
        let last = self.offsets().next_back().filter(|last| Some(*last) != self.offset);
        if let Some(last) = last {
            write!(f, "..{last}")?;
        }
        Ok(())
    }
}

impl fmt::Display for RequestEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PARTITIONS_SHOWN: usize = 3;
        let RequestEntry { api, client_id, node, .. } = self;
        write!(f, "{} {api:13} {client_id} -> node {node}", time_of_day(self.time_ms))?;
        if let Some(group) = &self.group {
            write!(f, " group={group}")?;
        }
        if let Some(id) = &self.transactional_id {
            write!(f, " transaction={id}")?;
        }
        // A fetch also names the partitions in which it has found nothing.
        let has_records = self.partitions.iter().any(|entry| entry.count.is_some());
        let mut partitions =
            self.partitions.iter().filter(|partition| !has_records || partition.count.is_some());
        for entry in partitions.by_ref().take(PARTITIONS_SHOWN) {
            write!(f, " {entry}")?;
        }
        let more = partitions.count();
        if more > 0 {
            write!(f, " and {more} more")?;
        }
        if let Some(error) = &self.error {
            write!(f, " {error}")?;
        }
        if let Some(rule) = &self.rule {
            write!(f, " [{rule}]")?;
        }
        let ending = if self.responded { "" } else { ", no response" };
        write!(f, " ({:.0} ms{ending})", self.duration_ms)
    }
}
