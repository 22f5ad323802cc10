//! Reads the journal, and tells it what commands have done.

use std::sync::Arc;

use chaos_api::{
    Command, Error, ErrorKind, Event, EventFilter, Page, RecordRef, Report, RequestEntry,
    RequestFilter, Story,
};

use super::{Chaos, rules};
use crate::journal::{Frequency, Journal};

impl Chaos {
    /// The events of this process that match a filter.
    ///
    /// # Errors
    /// The filter is invalid, or chaos is off.
    pub fn events(&self, filter: &EventFilter) -> Result<Page<Event>, Error> {
        self.journal()?.events(filter)
    }

    /// The requests to the nodes of this process that match a filter.
    ///
    /// # Errors
    /// The filter names an unknown API, or chaos is off.
    pub fn requests(&self, filter: &RequestFilter) -> Result<Page<RequestEntry>, Error> {
        let api = filter.api.as_deref().map(canonical_api_names).transpose()?;
        let names_group =
            |name| rules::find_api(name).is_ok_and(|api| api.filters().contains(&"group"));
        if let (Some(list), Some(_)) = (&api, &filter.group)
            && !list.split(',').any(names_group)
        {
            let why = format!("{list} names no group, so nothing can match: use the client id");
            return Err(ErrorKind::Invalid.because(why));
        }
        Ok(self.journal()?.requests(&RequestFilter { api, ..filter.clone() }))
    }

    /// The story of a record, as far as this process knows it.
    ///
    /// # Errors
    /// The journal has nothing about the record, or chaos is off.
    pub fn why(&self, record: &RecordRef) -> Result<Story, Error> {
        let requests = self.requests(&record.filter())?;
        let events = self.events(&EventFilter::default())?;
        let story = record.story(&requests, &events);
        let Some(note) = rules::holds_note(&self.cluster.neighbours().injected.rules) else {
            return story;
        };
        let note = format!("{note}, and the journal gets a request only when it ends");
        let mut story =
            story.map_err(|error| error.kind.because(format!("{} ({note})", error.message)))?;
        story.lines.push(format!("This may be incomplete: {note}."));
        Ok(story)
    }

    pub(super) fn journal(&self) -> Result<&Arc<Journal>, Error> {
        let why = "there is no journal, because chaos is off: set 'chaos.enable=true'";
        self.cluster.neighbours().journal().ok_or_else(|| ErrorKind::Forbidden.because(why))
    }

    /// Adds a command that has succeeded. It gets the time at which it began, so that it precedes
    /// its consequences.
    pub(super) fn add_to_journal(&self, began_ms: f64, command: &Command, report: &Report) {
        if let Ok(journal) = self.journal()
            && let Some(event) = command.event(began_ms, report)
        {
            journal.add_event(event, Frequency::Ordinary);
        }
    }
}

/// Spells a comma-separated list of APIs as the journal does.
fn canonical_api_names(list: &str) -> Result<String, Error> {
    let apis = list.split(',').map(|name| Ok(rules::find_api(name)?.name()));
    Ok(apis.collect::<Result<Vec<_>, Error>>()?.join(","))
}
