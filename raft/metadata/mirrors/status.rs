//! Stores what brokers have observed of a mirror, so that it is still known when the source is
//! gone and the brokers have restarted.

use protocol::messages::{RecordMirrorStatusRequest, RecordMirrorStatusResponse};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::standby;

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
        let records = standby::status::status_records(self, mirror, request);
        Ok(Decision::new(records, RecordMirrorStatusResponse::default()))
    }
}
