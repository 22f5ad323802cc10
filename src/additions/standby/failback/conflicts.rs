//! Saves the records that the operator must give up to get past a refusal.

use client::admin::Admin;
use client::topic::Topic;
use operations::admin::MirrorAdmin;
use operations::export::sink::Sink;
use operations::request::TopicSelector;
use protocol::ids::TimestampMs;

use super::blocker::Blocker;
use crate::backfill::exports::save_from;
use crate::backfill::{DivergedLogs, Error};

/// Topics in which the records of the two clusters cannot be combined.
pub enum Conflict<'a> {
    /// The source's topics must be deleted, so their records are saved.
    NamesTaken(&'a [String]),
    /// The source has newer values, so the records that only the standby has are saved.
    ValuesOvertaken(&'a [String]),
}

impl<'a> Conflict<'a> {
    /// The conflict behind a blocker, if there is one.
    pub fn of(blocker: &'a Blocker) -> Option<Conflict<'a>> {
        if let Blocker::TopicNamesTaken { topics } = blocker {
            Some(Conflict::NamesTaken(topics))
        } else if let Blocker::LostValuesOvertaken { topics } = blocker {
            Some(Conflict::ValuesOvertaken(topics))
        } else {
            None
        }
    }

    /// Saves the records, and returns their number. Changes nothing in either cluster.
    pub async fn save(
        &self,
        admin: &MirrorAdmin,
        source: Admin,
        mirror: &str,
        now: TimestampMs,
        sink: Box<dyn Sink>,
    ) -> Result<u64, Error> {
        let (Conflict::NamesTaken(names) | Conflict::ValuesOvertaken(names)) = *self;
        if matches!(self, Conflict::NamesTaken(_)) {
            let rows = admin.describe(Some(mirror)).await?;
            let has_begun =
                |name| rows.iter().any(|row| &row.topic == name && row.backfill.is_some());
            if !names.iter().all(has_begun) {
                return Box::pin(save_whole_topics(&source, names, sink)).await;
            }
        }
        let topics = Some(TopicSelector::names(names.to_vec()));
        let logs = Box::pin(DivergedLogs::find(admin, source, mirror, topics, now)).await?;
        match self {
            // This leaves out the padding and the records of earlier runs.
            Conflict::NamesTaken(_) => Box::pin(logs.export_source_records(sink)).await,
            Conflict::ValuesOvertaken(_) => Box::pin(logs.export_standby_records(sink)).await,
        }
    }
}

async fn save_whole_topics(
    source: &Admin,
    names: &[String],
    mut sink: Box<dyn Sink>,
) -> Result<u64, Error> {
    let mut records = 0;
    for topic in Topic::open_all(source.client(), names).await {
        let topic = topic?;
        for &partition in topic.listed_partitions() {
            records += Box::pin(save_from(&topic, partition, 0, sink.as_mut())).await?;
        }
    }
    sink.finish()?;
    Ok(records)
}
