//! The journal of a cluster on which chaos is enabled: its clients' requests, and the events that
//! explain them. It belongs to the process, and so outlives a node.
//!
//! Entries are kept in four rings, each with its own limit. So idle fetches and heartbeats never
//! push out writes and commits, and frequent events never push out faults and rebalances.

mod coordinators;
mod metadata;
mod ring;
mod seen_names;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use chaos_api::{Error, Event, EventFilter, Page, RequestEntry, RequestFilter};
use coordinator::events;
use parking_lot::Mutex;
use protocol::api::ApiKey;
use protocol::ids::NodeId;
use raft::{MetadataDelta, MetadataImage};

use ring::{Ring, RingEntry};
use seen_names::SeenNames;

const KIB: usize = 1024;

/// How the event ends that says that a group is empty.
pub(crate) const NO_MEMBERS: &str = "no members";

/// Clients choose their ids, and can make them long.
const NAME_CHARS_MAX: usize = 256;
const TEXT_CHARS_MAX: usize = 1000;

/// The APIs whose requests can be [`Frequency::Frequent`].
const IDLE_APIS: [ApiKey; 6] = [
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
];

/// Which ring an entry goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Frequency {
    Ordinary,
    /// An idle fetch or heartbeat, or an event that can occur for each request or partition.
    Frequent,
}

/// The journal of one cluster in this process.
#[derive(Debug)]
pub struct Journal {
    rings: Mutex<Rings>,
    /// The newest metadata that any node has published, and its version.
    metadata: Mutex<(u64, Arc<MetadataImage>)>,
}

#[derive(Debug)]
struct Rings {
    /// The number of the newest entry in any ring.
    last: u64,
    /// The names seen so far, including those in entries that were dropped or cleared.
    seen: SeenNames,
    requests: Ring<RequestEntry>,
    idle_requests: Ring<RequestEntry>,
    events: Ring<Event>,
    frequent_events: Ring<Event>,
}

impl Rings {
    /// Together they hold 21 MiB, which are about 40,000 small writes.
    fn new(last: u64, seen: SeenNames) -> Rings {
        Rings {
            last,
            seen,
            requests: Ring::new(15 * KIB * KIB),
            idle_requests: Ring::new(KIB * KIB),
            events: Ring::new(2 * KIB * KIB),
            frequent_events: Ring::new(3 * KIB * KIB),
        }
    }
}

impl Default for Journal {
    fn default() -> Journal {
        Journal {
            rings: Mutex::new(Rings::new(0, SeenNames::default())),
            metadata: Mutex::default(),
        }
    }
}

/// The time for a new entry. Nothing depends on it, so a simulation uses the real clock too.
pub(crate) fn now_ms() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64() * 1000.0
}

/// A name that a client has chosen, as the journal keeps it.
pub(crate) fn short_name(name: &str) -> String {
    one_line(name, NAME_CHARS_MAX)
}

fn shorten<const N: usize>(names: [&mut Option<String>; N]) {
    for name in names.into_iter().flatten() {
        *name = short_name(name);
    }
}

/// Truncates a text, and replaces control characters, with which a client could forge lines.
fn one_line(text: &str, chars_max: usize) -> String {
    if text.len() <= chars_max && text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return text.to_owned();
    }
    let mut chars = text.chars().map(|character| {
        if character.is_control() { char::REPLACEMENT_CHARACTER } else { character }
    });
    let kept: String = chars.by_ref().take(chars_max).collect();
    if chars.next().is_some() { kept + "..." } else { kept }
}

impl Journal {
    pub(crate) fn add_event(&self, mut event: Event, frequency: Frequency) {
        event.text = one_line(&event.text, TEXT_CHARS_MAX);
        shorten([&mut event.topic, &mut event.group, &mut event.transactional_id]);
        let event = Arc::new(event);
        let rings = &mut *self.rings.lock();
        rings.seen.add([&event.group, &event.transactional_id]);
        rings.last += 1;
        match frequency {
            Frequency::Ordinary => rings.events.push(rings.last, event),
            Frequency::Frequent => rings.frequent_events.push(rings.last, event),
        }
    }

    pub(crate) fn add_request(&self, request: RequestEntry, frequency: Frequency) {
        let request = Arc::new(request);
        let rings = &mut *self.rings.lock();
        rings.seen.add([&request.group, &request.transactional_id]);
        rings.last += 1;
        match frequency {
            Frequency::Ordinary => rings.requests.push(rings.last, request),
            Frequency::Frequent => rings.idle_requests.push(rings.last, request),
        }
    }

    pub(crate) fn add_coordinator_events(
        &self,
        node: NodeId,
        events: Vec<events::CoordinatorEvent>,
    ) {
        for event in events {
            let (event, frequency) = coordinators::describe(node, event);
            self.add_event(event, frequency);
        }
    }

    /// Notes the changes in a node's new metadata, unless another node has published them before.
    /// A node that `is_starting` replays old changes, which are no events.
    pub(crate) fn on_metadata(
        &self,
        (version, image): (u64, &Arc<MetadataImage>),
        delta: &MetadataDelta,
        is_starting: bool,
    ) {
        let mut newest = self.metadata.lock();
        if version <= newest.0 {
            return;
        }
        let (_, before) = std::mem::replace(&mut *newest, (version, Arc::clone(image)));
        if !is_starting {
            for (event, frequency) in metadata::changes(&before, image, delta) {
                self.add_event(event, frequency);
            }
        }
    }

    /// Removes all entries. They do not count as dropped, and their numbers are not used again.
    pub(crate) fn clear(&self) {
        let mut rings = self.rings.lock();
        *rings = Rings::new(rings.last, std::mem::take(&mut rings.seen));
    }

    /// The events that match a filter.
    ///
    /// # Errors
    /// The filter names an unknown kind of event.
    pub fn events(&self, filter: &EventFilter) -> Result<Page<Event>, Error> {
        let mut filter = filter.clone();
        shorten([&mut filter.group, &mut filter.transactional_id]);
        let matches = filter.matcher()?;
        let is_hidden = |event: &Event| {
            !filter.all
                && filter.topic.is_none()
                && event.topic.as_deref().is_some_and(raft::is_internal)
        };
        let rings = self.rings.lock();
        let found = Found::of(&[&rings.events, &rings.frequent_events], filter.after, rings.last);
        let warnings = rings.seen.warnings([&filter.group, &filter.transactional_id]);
        drop(rings);
        Ok(found.page(filter.last, warnings, |event| !is_hidden(event) && matches(event)))
    }

    /// The requests that match a filter, whose APIs must be spelled as Kafka spells them.
    pub fn requests(&self, filter: &RequestFilter) -> Page<RequestEntry> {
        let mut filter = filter.clone();
        shorten([&mut filter.client_id, &mut filter.group, &mut filter.transactional_id]);
        let mut apis = filter.api.iter().flat_map(|list| list.split(','));
        let is_named = apis.any(|name| IDLE_APIS.iter().any(|api| api.name() == name));
        let has_idle = (filter.all || is_named) && !filter.errors;
        let rings = self.rings.lock();
        let searched = [&rings.requests, &rings.idle_requests];
        let found = Found::of(&searched[..if has_idle { 2 } else { 1 }], filter.after, rings.last);
        let warnings = rings.seen.warnings([&filter.group, &filter.transactional_id]);
        drop(rings);
        found.page(filter.last, warnings, |request| filter.matches(request))
    }
}

/// The entries of some rings. A query filters and copies them after it has released the lock,
/// because every request needs that lock.
struct Found<T> {
    entries: Vec<Arc<T>>,
    dropped: bool,
    next: u64,
}

impl<T: RingEntry + Clone> Found<T> {
    fn of(rings: &[&Ring<T>], after: Option<u64>, next: u64) -> Found<T> {
        let after = after.unwrap_or(0);
        let entries = rings.iter().flat_map(|ring| ring.after(after)).cloned().collect();
        Found { entries, dropped: rings.iter().any(|ring| ring.has_dropped_after(after)), next }
    }

    fn page(
        self,
        last: Option<usize>,
        warnings: Vec<String>,
        matches: impl Fn(&T) -> bool,
    ) -> Page<T> {
        let Found { mut entries, dropped, next } = self;
        entries.retain(|entry| matches(entry));
        entries.sort_by(|left, right| left.time_ms().total_cmp(&right.time_ms()));
        let skipped = last.map_or(0, |last| entries.len().saturating_sub(last));
        let entries = entries.drain(skipped..).map(Arc::unwrap_or_clone).collect();
        Page { entries, dropped, next, warnings }
    }
}

#[cfg(test)]
mod tests {
    use chaos_api::EventKind;

    use super::*;

    fn request(api: ApiKey) -> RequestEntry {
        RequestEntry::new(now_ms(), 1, "c".repeat(NAME_CHARS_MAX), api.name(), 0)
    }

    fn of_api(api: &str) -> RequestFilter {
        RequestFilter { api: Some(api.to_owned()), ..RequestFilter::default() }
    }

    #[test]
    fn idle_requests_push_out_only_each_other_and_a_query_says_so() {
        let journal = Journal::default();
        journal.add_request(request(ApiKey::Produce), Frequency::Ordinary);
        (0..5000).for_each(|_| journal.add_request(request(ApiKey::Fetch), Frequency::Frequent));
        let page = journal.requests(&RequestFilter::default());
        assert_eq!((page.entries.len(), page.dropped), (1, false));
        let page = journal.requests(&of_api("Fetch"));
        assert!(page.dropped && (1000..2500).contains(&page.entries.len()));
        journal.add_request(request(ApiKey::Fetch), Frequency::Frequent);
        let page = journal.requests(&RequestFilter { after: Some(page.next), ..of_api("Fetch") });
        assert_eq!((page.entries.len(), page.dropped), (1, false));
    }

    #[test]
    fn text_from_a_client_cannot_forge_lines_or_fill_the_journal() {
        let journal = Journal::default();
        let text = format!("a\n\x1b[2J{}", "b".repeat(100_000));
        journal.add_event(Event::new(0.0, EventKind::Rebalance, text), Frequency::Ordinary);
        let text = &journal.events(&EventFilter::default()).unwrap().entries[0].text;
        assert!(text.len() < 2 * TEXT_CHARS_MAX && !text.contains(char::is_control), "{text}");
    }
}
