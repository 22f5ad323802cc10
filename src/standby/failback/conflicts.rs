//! Saves the records that the operator must give up to get past a refusal.

use client::admin::Admin;
use client::topic::{Isolation, Topic};
use operations::admin::MirrorAdmin;
use operations::export::sink::Sink;
use operations::export::tail::Tail;
use operations::request::TopicSelector;
use protocol::ids::TimestampMs;

use super::blocker::Blocker;
use crate::backfill::{Error, export_source_records, export_standby_records};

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
        let topics = Some(TopicSelector::names(names.to_vec()));
        if matches!(self, Conflict::ValuesOvertaken(_)) {
            let export = export_standby_records(admin, source, mirror, topics, now, sink);
            return Ok(Box::pin(export).await?.records);
        }
        let rows = admin.describe(Some(mirror)).await?;
        let has_begun = |name| rows.iter().any(|row| &row.topic == name && row.backfill.is_some());
        if names.iter().all(has_begun) {
            // This leaves out the padding and the records of earlier runs.
            let export = export_source_records(admin, source, mirror, topics, now, sink);
            return Ok(Box::pin(export).await?.records);
        }
        Box::pin(save_whole_topics(&source, names, sink)).await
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
            let end = topic.end(partition, Isolation::Uncommitted).await?;
            let whole_log = Tail::open(&topic, partition, 0..end).await?;
            records += whole_log.save(|_, _| true, sink.as_mut()).await?;
        }
    }
    sink.finish()?;
    Ok(records)
}
