//! Finds where the new topics of a start begin, and tells the operator what that leaves out. The
//! offsets are recorded with the topics, so every leader begins at the same ones, however late.

use std::collections::{BTreeMap, BTreeSet};

use config::StartPosition;
use mirror::SourceError;
use protocol::error_code::ErrorCode;
use protocol::messages::StartMirrorTopicsRequest;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;

use super::{SOURCE_DEADLINE, StartError, handle, refusal_of};
use crate::mirrors::source::CallError;
use crate::mirrors::source::copy_ranges::{
    CopyRange, CopyRanges, RangeQuery, Sample, copy_starts,
};
use crate::request::context::RequestContext;

const EXISTS: &str = "The start position applies only to topics that are new here. Others \
                      continue where their logs end.";
const COMPACTED: &str = "Compacted topics are copied whole, whatever the start position is.";
const SKIPS: &str = "Records before the start position are not copied. After a failover, groups \
                     that have not read them yet skip them.";
const TIERED: &str = "The source does not report the size of records in tiered storage, so it \
                      can only be estimated from a few records.";
const UNREAD: &str = "The first records of some partitions could not be read in time, so their \
                      format was not checked. The mirror's user needs READ on the topic.";

/// What a start copies.
#[derive(Debug, Default)]
pub(super) struct StartRanges {
    ranges: CopyRanges,
    notes: BTreeMap<String, &'static str>,
    /// Whether this is a dry run that has sampled the ranges.
    is_estimate: bool,
}

impl StartRanges {
    /// Fills in the request's `copy_starts`.
    ///
    /// # Errors
    /// The position is invalid, or cannot be looked up for every topic. The whole request fails
    /// then: its patterns would discover the others, and copy them whole.
    pub(super) async fn find(
        context: &RequestContext,
        request: &mut StartMirrorTopicsRequest,
        compacted: &BTreeSet<String>,
    ) -> Result<StartRanges, StartError> {
        let (host, mirror) = (&context.broker.host, &request.mirror_name);
        let image = host.image();
        let position = match &request.start_position {
            Some(text) => text.parse().map_err(|why| {
                StartError::new(
                    ErrorCode::InvalidRequest,
                    format!("invalid start position: {why}"),
                )
            })?,
            None => image.mirror_config(mirror).map(|it| it.start_position).unwrap_or_default(),
        };
        let (is_late, with_sizes) = (position != StartPosition::Earliest, request.estimate_sizes);
        let (mut found, mut late, mut whole) = (StartRanges::default(), Vec::new(), Vec::new());
        for topic in &request.topics {
            let name = topic.topic_name.clone();
            if image.topics.by_name(&name).is_some() {
                found.notes.extend(request.start_position.is_some().then_some((name, EXISTS)));
            } else if is_late && !compacted.contains(&name) {
                late.push(topic);
            } else {
                found.notes.extend(is_late.then_some((name, COMPACTED)));
                whole.extend(with_sizes.then_some(topic));
            }
        }
        if !late.is_empty() || !whole.is_empty() {
            let client = handle(context, mirror).await?.source_client(SOURCE_DEADLINE).await;
            let client = &client.ok_or_else(|| refusal_of(&SourceError::NotLeader))?;
            let query = RangeQuery { client, position, now: host.clock.wall_time(), with_sizes };
            found.ranges = query.run(&late).await.map_err(refusal)?;
            // These can start without their sizes.
            let query = RangeQuery { position: StartPosition::Earliest, ..query };
            found.ranges.extend(query.run(&whole).await.unwrap_or_default());
        }
        found.is_estimate = with_sizes && request.validate_only;
        request.copy_starts = copy_starts(&found.ranges);
        Ok(found)
    }

    /// Adds sizes and notes to the results of topics that start.
    pub(super) fn report(&self, results: &mut [MirrorTopicResult]) {
        for result in results.iter_mut().filter(|result| result.error_code == 0) {
            let mut note = self.notes.get(&result.name).copied();
            let mut caveats = Vec::new();
            if let Some(ranges) = self.ranges.get(&result.name) {
                if self.is_estimate {
                    if let Some(message) = old_format(ranges) {
                        let code = ErrorCode::UnsupportedForMessageFormat;
                        *result = StartError::new(code, message).result(result.name.clone());
                        continue;
                    }
                    let is_unread =
                        |range: &CopyRange| range.start < range.end && range.sample.is_none();
                    caveats.extend(ranges.iter().any(CopyRange::is_tiered).then_some(TIERED));
                    caveats.extend(ranges.iter().any(is_unread).then_some(UNREAD));
                }
                let offsets = ranges.iter().map(|range| range.end - range.start);
                result.offsets_to_copy = offsets.fold(0, i64::saturating_add);
                let bytes = ranges.iter().try_fold(0, |sum, it| it.bytes()?.checked_add(sum));
                result.bytes_to_copy = bytes.unwrap_or(-1);
                note = note.or(ranges.iter().any(|it| it.start > it.log_start).then_some(SKIPS));
            }
            let notes = note.into_iter().chain(caveats).map(str::to_owned);
            let notes = notes.chain(result.error_message.take());
            result.error_message = notes.reduce(|first, second| format!("{first} {second}"));
        }
    }
}

/// Why a topic can never be copied, if a partition begins with a record of an old format.
fn old_format(ranges: &[CopyRange]) -> Option<String> {
    ranges.iter().enumerate().find_map(|(partition, range)| {
        let Some(Sample::OldFormat { offset }) = range.sample else { return None };
        Some(format!(
            "partition {partition} has a record of format v0 or v1 at offset {offset}, which \
             cannot be copied. If the topic is compacted, write the keys of such records again at \
             the source, and wait for its compaction. Otherwise start after them, with --from."
        ))
    })
}

fn refusal(error: CallError) -> StartError {
    let why = match error {
        CallError::Link(why) => why,
        CallError::Source(error @ SourceError::NotLeader) => error.to_string(),
        CallError::Source(error) => return refusal_of(&error),
    };
    let message = format!("cannot look up the start position, so start again later: {why}");
    StartError::new(ErrorCode::BrokerNotAvailable, message)
}
