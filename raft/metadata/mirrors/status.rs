//! Stores what brokers have observed of a mirror, so that it is still known when the source is
//! gone and the brokers have restarted.

use mirror::standby::protection::Timeline;
use protocol::messages::{RecordMirrorStatusRequest, RecordMirrorStatusResponse};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::records::{MetadataRecord, MirrorStatus};

impl MetadataImage {
    /// Stores a mirror's timeline, its comparison, or the source's topic ids or losses.
    ///
    /// # Errors
    /// No such mirror (137).
    pub fn decide_record_mirror_status(
        &self,
        request: &RecordMirrorStatusRequest,
    ) -> Result<Decision<RecordMirrorStatusResponse>, Error> {
        let mirror = self.existing_mirror(&request.mirror)?;
        if !request.source_topic_ids.is_empty() {
            let records = self.first_source_id_records(&mirror, &request.source_topic_ids);
            return Ok(Decision::new(records, RecordMirrorStatusResponse::default()));
        }
        if !request.losses.is_empty() {
            let records = self.loss_records(&mirror, &request.losses);
            return Ok(Decision::new(records, RecordMirrorStatusResponse::default()));
        }
        let known = |time_ms: i64| (time_ms >= 0).then_some(time_ms);
        let status = if request.comparison.is_empty() {
            let timeline = Timeline {
                protected_ms: known(request.protected_ms),
                lapsed_ms: known(request.lapsed_ms),
                source_written_ms: known(request.source_written_ms),
            };
            MirrorStatus { mirror, timeline: Some(timeline), comparison: None }
        } else {
            MirrorStatus { mirror, timeline: None, comparison: Some(request.comparison.to_vec()) }
        };
        let record = MetadataRecord::MirrorStatus(status);
        Ok(Decision::new(vec![record], RecordMirrorStatusResponse::default()))
    }
}
