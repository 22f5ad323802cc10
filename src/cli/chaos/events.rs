//! `heliograph chaos events` and `heliograph chaos why`: read the journals of all processes of a
//! cluster as one.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use chaos_api::{Error, Event, EventFilter, Page, RecordRef, RequestEntry, RequestFilter, Story};
use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tools::interrupt::Interrupt;
use wording::text::printable;

use super::Output;
use super::processes::Processes;

const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args, Debug)]
pub struct Arguments {
    /// Keep printing new entries until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Begin with this many of the newest entries
    #[arg(long, value_name = "N", default_value_t = 50)]
    last: usize,
    /// Also print idle fetches and heartbeats, and the events of internal topics
    #[arg(long)]
    all: bool,
    /// Only events, and no requests
    #[arg(long, help_heading = "Filters", conflicts_with_all = ["api", "client_id", "errors"])]
    no_requests: bool,
    /// Only events of these kinds, such as fault,rebalance
    #[arg(long, help_heading = "Filters", conflicts_with_all = ["api", "client_id", "errors"])]
    kind: Option<String>,
    /// Only requests of these APIs, such as Produce,Metadata
    #[arg(long, help_heading = "Filters")]
    api: Option<String>,
    /// Only requests with this client.id
    #[arg(long, value_name = "ID", help_heading = "Filters")]
    client_id: Option<String>,
    /// Only requests that got an error
    #[arg(long, help_heading = "Filters")]
    errors: bool,
    /// Only entries of the node with this id
    #[arg(long, value_name = "ID", help_heading = "Filters")]
    node: Option<i32>,
    /// Only entries that name this topic
    #[arg(long, help_heading = "Filters")]
    topic: Option<String>,
    /// Only entries that name this partition
    #[arg(long, value_name = "N", help_heading = "Filters")]
    partition: Option<i32>,
    /// Only entries that name this consumer group
    #[arg(long, help_heading = "Filters")]
    group: Option<String>,
    /// Only entries that name this transactional.id
    #[arg(long, value_name = "ID", help_heading = "Filters")]
    transactional_id: Option<String>,
}

impl Arguments {
    /// `None` if only requests are wanted.
    fn event_filter(&self) -> Option<EventFilter> {
        let is_for_requests = self.api.is_some() || self.client_id.is_some() || self.errors;
        (!is_for_requests).then(|| EventFilter {
            kind: self.kind.clone(),
            node: self.node,
            topic: self.topic.clone(),
            partition: self.partition,
            group: self.group.clone(),
            transactional_id: self.transactional_id.clone(),
            all: self.all,
            ..EventFilter::default()
        })
    }

    /// `None` if only events are wanted.
    fn request_filter(&self) -> Option<RequestFilter> {
        (!self.no_requests && self.kind.is_none()).then(|| RequestFilter {
            api: self.api.clone(),
            client_id: self.client_id.clone(),
            node: self.node,
            topic: self.topic.clone(),
            partition: self.partition,
            group: self.group.clone(),
            transactional_id: self.transactional_id.clone(),
            errors: self.errors,
            all: self.all,
            ..RequestFilter::default()
        })
    }
}

/// Prints the newest entries, and with `--follow` those that come later.
pub async fn print(processes: &Processes, arguments: &Arguments, output: Output) -> Result<()> {
    let interrupt = arguments.follow.then(|| Interrupt::listen(|| {})).transpose()?;
    let event_filter = arguments.event_filter();
    let request_filter = arguments.request_filter();
    let mut reader = Reader::new(processes);
    let mut last = Some(arguments.last);
    loop {
        let mut lines = Vec::new();
        let mut dropped = false;
        let mut warnings = Vec::new();
        if let Some(filter) = &event_filter {
            let page = reader.events(&EventFilter { last, ..filter.clone() }).await?;
            lines.extend(page.entries.iter().map(|entry| (entry.time_ms, line(entry, output))));
            dropped |= page.dropped;
            warnings = page.warnings;
        }
        if let Some(filter) = &request_filter {
            let page = reader.requests(&RequestFilter { last, ..filter.clone() }).await?;
            lines.extend(page.entries.iter().map(|entry| (entry.time_ms, line(entry, output))));
            dropped |= page.dropped;
            warnings = page.warnings;
        }
        // With --follow, only the first query warns.
        if last.is_some() {
            for warning in &warnings {
                eprintln!("warning: {}", printable(warning));
            }
        }
        lines.sort_by(|one, other| one.0.total_cmp(&other.0));
        let skipped = last.take().map_or(0, |last| lines.len().saturating_sub(last));
        if dropped {
            eprintln!("The journal was full, and has dropped older entries.");
        }
        let text: String = lines.drain(skipped..).map(|(_, line)| line + "\n").collect();
        let is_read = std::io::stdout().write_all(text.as_bytes()).is_ok();
        let Some(interrupt) = interrupt.as_ref().filter(|_| is_read) else {
            if text.is_empty() {
                eprintln!("No entry of the journal matches.");
            }
            return Ok(());
        };
        if tokio::time::timeout(FOLLOW_INTERVAL, interrupt.received()).await.is_ok() {
            return Ok(());
        }
    }
}

fn line(entry: &(impl Serialize + ToString), output: Output) -> String {
    if output.json {
        serde_json::to_string(entry).expect("all keys are strings")
    } else {
        printable(&entry.to_string()).into_owned()
    }
}

/// The story of a record, whose leader and coordinators may be in different processes.
pub async fn why(processes: &Processes, record: &RecordRef) -> Result<Story, Error> {
    let mut reader = Reader::new(processes);
    let requests = reader.requests(&record.filter()).await?;
    record.story(&requests, &reader.events(&EventFilter::default()).await?)
}

/// Each query returns what is new since the previous one.
struct Reader<'a> {
    processes: &'a Processes,
    /// For each process.
    event_positions: Vec<u64>,
    request_positions: Vec<u64>,
    /// The texts of the changes in the metadata, which every process reports.
    changes_seen: BTreeSet<String>,
}

impl Reader<'_> {
    fn new(processes: &Processes) -> Reader<'_> {
        let start = vec![0; processes.count()];
        let event_positions = start.clone();
        let request_positions = start;
        Reader { processes, event_positions, request_positions, changes_seen: BTreeSet::new() }
    }

    async fn events(&mut self, filter: &EventFilter) -> Result<Page<Event>, Error> {
        let mut page: Page<Event> =
            read(self.processes, "/api/events", filter, &mut self.event_positions).await?;
        page.entries.sort_by(|one, other| one.time_ms.total_cmp(&other.time_ms));
        if self.processes.count() > 1 {
            let mut is_new = |event: &Event| self.changes_seen.insert(event.text.clone());
            page.entries.retain(|event| !event.kind.is_metadata_change() || is_new(event));
        }
        Ok(page)
    }

    async fn requests(&mut self, filter: &RequestFilter) -> Result<Page<RequestEntry>, Error> {
        let mut page: Page<RequestEntry> =
            read(self.processes, "/api/requests", filter, &mut self.request_positions).await?;
        page.entries.sort_by(|one, other| one.time_ms.total_cmp(&other.time_ms));
        Ok(page)
    }
}

/// Queries every process from its position on, and advances the positions.
async fn read<T: DeserializeOwned>(
    processes: &Processes,
    path: &str,
    filter: &impl Serialize,
    positions: &mut [u64],
) -> Result<Page<T>, Error> {
    let fields = serde_json::to_value(filter).expect("a filter is plain data");
    let fields = fields.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let text = |value: &serde_json::Value| value.as_str().map_or(value.to_string(), str::to_owned);
    let fields = &fields.map(|(name, value)| (name.as_str(), text(value))).collect::<Vec<_>>();
    let queries = positions.iter().enumerate().map(async |(index, position)| {
        let after = position.to_string();
        let mut query: Vec<_> =
            fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
        query.push(("after", &after));
        processes.query_one::<Page<T>>(index, path, &query).await
    });
    let pages = try_join_all(queries).await?;
    // A name is unknown only if no process has seen it.
    let mut warnings = pages.first().map(|page| page.warnings.clone()).unwrap_or_default();
    warnings.retain(|warning| pages.iter().all(|page| page.warnings.contains(warning)));
    let mut all = Page { entries: Vec::new(), dropped: false, next: 0, warnings };
    for (page, position) in pages.into_iter().zip(positions) {
        // A process that was restarted counts from the beginning again.
        *position = if page.next < *position { 0 } else { page.next };
        all.dropped |= page.dropped;
        all.entries.extend(page.entries);
    }
    Ok(all)
}
