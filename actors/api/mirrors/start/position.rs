//! Finds the offsets at which new topics begin, and warns of the records that this leaves out.
//! The controller records the offsets, so a leader that is elected later begins at the same ones.

use std::collections::{BTreeMap, BTreeSet};

use config::StartPosition;
use mirror::SourceError;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::messages::StartMirroringRequest;
use protocol::messages::preview_mirror_start_response::StartPreview;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;
use protocol::messages::start_mirroring_request::CopyStart;
use raft::MetadataImage;

use super::{SOURCE_TIMEOUT, StartError, handle, refusal_of};
use crate::mirrors::source::CallError;
use crate::mirrors::source::copy_ranges::{
    CopyRange, CopyRanges, RangeQuery, RangeSample, copy_starts,
};
use crate::request::context::RequestContext;

/// Whether the source is also queried for the size and the format of the records to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sizes {
    Estimate,
    Skip,
}

/// The offset ranges that a mirror will copy for the topics in a start request.
#[derive(Debug)]
pub(super) struct StartRanges {
    ranges: CopyRanges,
    /// For each topic to which the start position does not apply, the reason.
    notes: BTreeMap<String, Problem>,
    /// Whether the source was also queried for the size and the format of the records to copy.
    with_sizes: bool,
}

impl StartRanges {
    /// Looks up the start position at the source.
    ///
    /// # Errors
    /// The position is invalid, or cannot be looked up for some topic. The whole request must then
    /// fail: otherwise its patterns would discover that topic later, and copy all of it.
    pub(super) async fn find(
        context: &RequestContext,
        request: &StartMirroringRequest,
        compacted: &BTreeSet<String>,
        sizes: Sizes,
    ) -> Result<StartRanges, StartError> {
        let with_sizes = sizes == Sizes::Estimate;
        let host = &context.broker.host;
        let image = host.image();
        let position = start_position(&image, request)?;
        let starts_late = position != StartPosition::Earliest;
        let mut notes = BTreeMap::new();
        let mut late_topics = Vec::new();
        let mut whole_topics = Vec::new();
        for topic in &request.topics {
            let name = &topic.topic_name;
            if image.topics.by_name(name).is_some() {
                if request.start_position.is_some() {
                    notes.insert(name.clone(), Problem::StartPositionIgnored);
                }
            } else if starts_late && !compacted.contains(name) {
                late_topics.push(topic);
            } else {
                if starts_late {
                    notes.insert(name.clone(), Problem::CompactedCopiedWhole);
                }
                if with_sizes {
                    whole_topics.push(topic);
                }
            }
        }
        if late_topics.is_empty() && whole_topics.is_empty() {
            return Ok(StartRanges { ranges: CopyRanges::default(), notes, with_sizes });
        }
        let mirror = handle(context, &request.mirror_name).await?;
        let client = mirror.source_client(SOURCE_TIMEOUT).await;
        let client = &client.ok_or_else(|| refusal_of(&SourceError::NotLeader))?;
        let query = RangeQuery { client, position, now: host.clock.wall_time(), with_sizes };
        let mut ranges = query.run(&late_topics).await.map_err(refusal)?;
        // Topics that are copied whole can start even if their sizes are unknown.
        let query = RangeQuery { position: StartPosition::Earliest, ..query };
        ranges.extend(query.run(&whole_topics).await.unwrap_or_default());
        Ok(StartRanges { ranges, notes, with_sizes })
    }

    /// The offsets for the controller to record.
    pub(super) fn copy_starts(&self) -> Vec<CopyStart> {
        copy_starts(&self.ranges)
    }

    /// Adds notes to the results of the topics that start. If sizes were queried, a topic whose
    /// first records have an old format gets an error instead.
    pub(super) fn add_notes(&self, results: &mut [MirrorTopicResult]) {
        for result in results.iter_mut().filter(|result| result.error_code == 0) {
            let ranges = self.ranges.get(&result.name).map(Vec::as_slice).unwrap_or_default();
            if self.with_sizes
                && let Some(message) = old_format(ranges)
            {
                result.error_code = ErrorCode::UnsupportedForMessageFormat.code();
                result.error_message = Some(message);
                continue;
            }
            let notes = self.notes_on(&result.name, ranges);
            result.notes.splice(..0, notes.iter().map(Problem::encode));
        }
    }

    fn notes_on(&self, topic: &str, ranges: &[CopyRange]) -> Vec<Problem> {
        let mut notes = Vec::new();
        if let Some(note) = self.notes.get(topic) {
            notes.push(note.clone());
        } else if ranges.iter().any(|range| range.start > range.log_start) {
            notes.push(Problem::OlderRecordsSkipped);
        }
        if self.with_sizes {
            if ranges.iter().any(CopyRange::is_tiered) {
                notes.push(Problem::TieredSizeEstimated);
            }
            if ranges.iter().any(|range| range.start < range.end && range.sample.is_none()) {
                notes.push(Problem::FormatNotChecked);
            }
        }
        notes
    }

    /// Fills in the offsets and bytes to copy in the preview of each topic that would start.
    pub(super) fn add_sizes(&self, previews: &mut [StartPreview]) {
        for preview in previews.iter_mut().filter(|preview| preview.error_code == 0) {
            let Some(ranges) = self.ranges.get(&preview.name) else { continue };
            let offsets = ranges.iter().map(|range| range.end - range.start);
            preview.offsets_to_copy = offsets.fold(0, i64::saturating_add);
            let bytes = ranges.iter().try_fold(0, |sum, range| range.bytes()?.checked_add(sum));
            preview.bytes_to_copy = bytes.unwrap_or(-1);
        }
    }
}

/// The position in the request, or else the one in the mirror's settings.
fn start_position(
    image: &MetadataImage,
    request: &StartMirroringRequest,
) -> Result<StartPosition, StartError> {
    let Some(text) = &request.start_position else {
        let config = image.mirror_config(&request.mirror_name);
        return Ok(config.map(|config| config.start_position).unwrap_or_default());
    };
    text.parse().map_err(|error| {
        StartError::new(ErrorCode::InvalidRequest, format!("invalid start position: {error}"))
    })
}

/// Why a topic can never be copied, if a partition begins with a record of an old format.
fn old_format(ranges: &[CopyRange]) -> Option<String> {
    ranges.iter().enumerate().find_map(|(partition, range)| {
        let Some(RangeSample::OldFormat { offset }) = range.sample else { return None };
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
