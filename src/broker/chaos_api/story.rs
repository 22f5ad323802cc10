//! Tells what has happened to one record, from the entries of a journal.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use protocol::api::ApiKey;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, ErrorKind};
use crate::journal::{
    Event, EventKind, Page, PartitionEntry, RequestEntry, RequestFilter, time_of_day,
};

/// Of a longer story, the beginning and the end are shown.
const LINES_MAX: usize = 12;

/// The place of a record, written as `orders-0@42`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRef {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// What the journal knows about one record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Story {
    /// The client id of each request that has stored it. An idempotent retry counts too.
    pub written_by: Vec<String>,
    /// The client id of each fetch whose response contained it. A consumer may discard a response,
    /// so its application can have seen the record less often.
    pub delivered_to: Vec<String>,
    /// The groups whose last commit is past it.
    pub committed_by: Vec<String>,
    /// Whether the journal has dropped entries, so that parts of the story may be missing.
    pub dropped: bool,
    /// The story for people: a summary, and then what happened when.
    pub lines: Vec<String>,
}

impl FromStr for RecordRef {
    type Err = Error;

    /// # Errors
    /// [`ErrorKind::Invalid`] if the text has another form.
    fn from_str(text: &str) -> Result<RecordRef, Error> {
        let why =
            format!("'{text}' is not a record: write TOPIC-PARTITION@OFFSET, as orders-0@42");
        parse_record_ref(text).ok_or_else(|| ErrorKind::Invalid.because(why))
    }
}

fn parse_record_ref(text: &str) -> Option<RecordRef> {
    let (name, offset) = text.rsplit_once('@')?;
    let (topic, partition) = name.rsplit_once('-')?;
    let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
    Some(RecordRef { topic: topic.to_owned(), partition: partition.parse().ok()?, offset })
}

impl fmt::Display for RecordRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}@{}", self.topic, self.partition, self.offset)
    }
}

impl RecordRef {
    /// Selects the requests that [`RecordRef::story`] needs.
    pub fn filter(&self) -> RequestFilter {
        let topic = Some(self.topic.clone());
        let partition = Some(self.partition);
        RequestFilter { topic, partition, ..RequestFilter::default() }
    }

    /// Tells the record's story from the requests for its partition, and from all events.
    ///
    /// # Errors
    /// [`ErrorKind::NoMatch`] if no request has written, delivered or committed past it.
    pub fn story(
        &self,
        requests: &Page<RequestEntry>,
        events: &Page<Event>,
    ) -> Result<Story, Error> {
        // An earlier topic with the same name had other records at the same offsets.
        let is_creation = |event: &&Event| {
            event.kind == EventKind::TopicCreated && event.topic.as_ref() == Some(&self.topic)
        };
        let since = events.entries.iter().rfind(is_creation).map_or(0.0, |event| event.time_ms);
        let mut teller = Teller::new(self, &events.entries);
        teller.story.dropped = requests.dropped || events.dropped;
        for request in requests.entries.iter().filter(|request| request.time_ms >= since) {
            let is_ours = |entry: &&PartitionEntry| {
                entry.topic == self.topic && entry.partition == Some(self.partition)
            };
            for partition in request.partitions.iter().filter(is_ours) {
                teller.add(request, partition);
            }
        }
        teller.finish()
    }
}

/// A story in the making.
struct Teller<'a> {
    record: &'a RecordRef,
    events: &'a [Event],
    story: Story,
    /// Each with its time.
    moments: Vec<(f64, String)>,
    /// The groups that have tried to commit in the partition.
    groups: BTreeSet<&'a String>,
    /// Writes to the partition whose offsets are not known.
    unconfirmed_writes: usize,
}

impl<'a> Teller<'a> {
    fn new(record: &'a RecordRef, events: &'a [Event]) -> Teller<'a> {
        Teller {
            record,
            events,
            story: Story::default(),
            moments: Vec::new(),
            groups: BTreeSet::new(),
            unconfirmed_writes: 0,
        }
    }

    fn add(&mut self, request: &'a RequestEntry, entry: &PartitionEntry) {
        let has_record = entry.offsets().contains(&self.record.offset);
        let is_one_of = |apis: &[ApiKey]| apis.iter().any(|api| request.api == api.name());
        if is_one_of(&[ApiKey::Produce]) {
            if has_record {
                self.add_write(request, entry);
            } else if entry.offset.is_none() {
                self.unconfirmed_writes += 1;
            }
        } else if is_one_of(&[ApiKey::OffsetCommit, ApiKey::TxnOffsetCommit]) {
            self.add_commit(request, entry);
        } else if is_one_of(&[ApiKey::Fetch, ApiKey::ShareFetch])
            && has_record
            && request.responded
        {
            self.story.delivered_to.push(request.client_id.clone());
            let time_ms = request.time_ms + request.duration_ms;
            self.moments.push((time_ms, format!("delivered to {}", request.client_id)));
        }
    }

    fn add_write(&mut self, request: &RequestEntry, entry: &PartitionEntry) {
        self.story.written_by.push(request.client_id.clone());
        let text = format!("written by {}{}", request.client_id, lost_result(request, entry));
        self.moments.push((request.time_ms, text));
        if let Some(outcome) = self.outcome(request) {
            self.moments.push((outcome.time_ms, outcome.text.clone()));
        }
    }

    /// Tells only of the commits that try to take a group past the record, or back before it.
    fn add_commit(&mut self, request: &'a RequestEntry, entry: &PartitionEntry) {
        let Some(group) = &request.group else { return };
        let Some(offset) = entry.offset else { return };
        self.groups.insert(group);
        let is_past = offset > self.record.offset;
        if is_past == self.story.committed_by.contains(group) {
            return;
        }
        let outcome = self.outcome(request).map(|event| event.kind);
        let failure = match (&entry.error, &request.transactional_id, outcome) {
            (Some(error), ..) if !entry.stored => Some(format!("but got {error}")),
            _ if !entry.stored => Some("but its connection ended".to_owned()),
            (_, Some(_), Some(EventKind::Abort)) => Some("but aborted it".to_owned()),
            (_, Some(_), None) => Some("in a transaction that is still open".to_owned()),
            _ => None,
        };
        let result = lost_result(request, entry);
        let text = match (&failure, is_past) {
            (Some(failure), _) => format!("group {group} sent the commit {offset}, {failure}"),
            (None, true) => format!("group {group} committed past it, at {offset}{result}"),
            (None, false) => format!("group {group} went back to {offset}{result}"),
        };
        self.moments.push((request.time_ms, text));
        if failure.is_none() {
            self.story.committed_by.retain(|other| other != group);
            if is_past {
                self.story.committed_by.push(group.clone());
            }
        }
    }

    /// The end of the transaction that a request belongs to.
    fn outcome(&self, request: &RequestEntry) -> Option<&'a Event> {
        let id = request.transactional_id.as_ref()?;
        let later = self.events.partition_point(|event| event.time_ms < request.time_ms);
        self.events[later..].iter().find(|event| {
            matches!(event.kind, EventKind::Commit | EventKind::Abort)
                && event.transactional_id.as_ref() == Some(id)
        })
    }

    /// Whether an event can have affected the record's producer or its consumers.
    fn is_relevant(&self, event: &Event) -> bool {
        let RecordRef { topic, partition, .. } = self.record;
        let is_elsewhere = event.topic.as_ref().is_some_and(|other| other != topic)
            || event.partition.is_some_and(|other| other != *partition);
        let is_known_group = event.group.as_ref().is_some_and(|id| self.groups.contains(id));
        match event.kind {
            EventKind::Fault | EventKind::Leader | EventKind::TopicDeleted => !is_elsewhere,
            EventKind::Rebalance => is_known_group,
            EventKind::FaultEnd
            | EventKind::Control
            | EventKind::Restart
            | EventKind::TopicCreated
            | EventKind::Isr
            | EventKind::RebalanceEnd
            | EventKind::Commit
            | EventKind::Abort => false,
        }
    }

    fn finish(mut self) -> Result<Story, Error> {
        let times = || self.moments.iter().map(|(time_ms, _)| *time_ms);
        let (Some(first), Some(last)) = (times().reduce(f64::min), times().reduce(f64::max))
        else {
            let why = format!("the journal has no request for {}.", self.record);
            let why = [vec![why], self.caveats()].concat().join(" ");
            return Err(ErrorKind::NoMatch.because(why));
        };
        // Until a group has committed past the record, its story goes on.
        let last = if self.story.committed_by.is_empty() { f64::INFINITY } else { last };
        let between = self.events.iter().filter(|event| (first..=last).contains(&event.time_ms));
        let relevant = between.filter(|event| self.is_relevant(event));
        let relevant: Vec<_> = relevant
            .map(|event| (event.time_ms, format!("{}: {}", event.kind.name(), event.text)))
            .collect();
        self.moments.extend(relevant);
        self.moments.sort_by(|left, right| left.0.total_cmp(&right.0));
        let lines = [vec![self.summary()], timeline(&self.moments), self.caveats()].concat();
        Ok(Story { lines, ..self.story })
    }

    fn summary(&self) -> String {
        let delivered = match self.story.delivered_to.len() {
            0 => "was not delivered".to_owned(),
            1 => "was delivered once".to_owned(),
            count => format!("was delivered {count} times"),
        };
        let committed = match self.story.committed_by.as_slice() {
            [] => "no group has".to_owned(),
            [group] => format!("the group {group} has"),
            groups => format!("the groups {} have", groups.join(", ")),
        };
        format!("{} {delivered}, and {committed} committed past it.", self.record)
    }

    fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if self.story.written_by.is_empty() && self.unconfirmed_writes > 0 {
            let text = "A write that failed, or that had acks=0, may have stored it.";
            caveats.push(text.to_owned());
        }
        if self.story.dropped {
            caveats
                .push("The journal has dropped old entries, so some may be missing.".to_owned());
        }
        caveats
    }
}

/// What a client got instead of the news that its write or commit was stored.
fn lost_result(request: &RequestEntry, entry: &PartitionEntry) -> String {
    match (&entry.error, request.responded) {
        (_, false) => ", but got no response".to_owned(),
        (Some(error), true) => format!(", but got {error}"),
        (None, true) => String::new(),
    }
}

/// The line for a run of moments with the same text.
fn describe_run(run: &[(f64, String)]) -> String {
    let (time_ms, text) = &run[0];
    let repeats = if run.len() > 1 { format!(" ({} times)", run.len()) } else { String::new() };
    format!("{} {text}{repeats}", time_of_day(*time_ms))
}

/// One line for each run of equal moments.
fn timeline(moments: &[(f64, String)]) -> Vec<String> {
    let runs = moments.chunk_by(|(_, text), (_, next_text)| text == next_text);
    let mut lines: Vec<_> = runs.map(describe_run).collect();
    if lines.len() > LINES_MAX {
        let hidden = LINES_MAX / 2..lines.len() - LINES_MAX / 2 + 1;
        let note = format!("... {} more lines: see 'heliograph chaos events'", hidden.len());
        lines.splice(hidden, [note]);
    }
    lines
}

#[cfg(test)]
mod tests;
