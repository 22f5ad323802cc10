//! The image on which the leader bases its decisions: the applied image plus its own records in
//! flight. The caller makes the proposals, and reports them and their commits here.

use crate::metadata::delta::MetadataDelta;
use crate::metadata::error::ReplayError;
use crate::metadata::image::MetadataImage;
use crate::metadata::records::MetadataRecord;

/// The applied image with the leader's uncommitted proposals on top.
///
/// A failed proposal invalidates every later one, because they build on it: the leader drops the
/// whole working image and responds with `NOT_CONTROLLER`.
#[derive(Clone, Debug)]
pub struct WorkingImage {
    image: MetadataImage,
    in_flight: usize,
}

impl WorkingImage {
    /// Starts from the applied image, once it includes the first entry of the leader's own term.
    pub fn new(applied: MetadataImage) -> Self {
        Self { image: applied, in_flight: 0 }
    }

    /// Sets whether unclean elections are allowed where the metadata has no setting for them.
    #[must_use]
    pub fn with_unclean_default(mut self, is_allowed: bool) -> Self {
        self.image.allows_unclean_by_default = is_allowed;
        self
    }

    /// The image to decide on.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Adds the records of a proposal.
    ///
    /// # Errors
    /// A decided record does not replay. This is a bug, and the node stops.
    pub fn propose(&mut self, records: &[MetadataRecord]) -> Result<MetadataDelta, ReplayError> {
        let delta = self.image.replay_batch(records)?;
        self.in_flight += 1;
        Ok(delta)
    }

    /// Counts the oldest proposal in flight as committed and applied.
    ///
    /// # Panics
    /// If nothing is in flight: the caller lost count of its proposals.
    pub fn committed(&mut self) {
        assert!(self.in_flight > 0, "a commit without a proposal in flight");
        self.in_flight -= 1;
    }

    /// The number of proposals that are not committed yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::features::bootstrap_records;

    #[test]
    fn proposals_show_before_they_are_committed_and_go_with_the_working_image() {
        let applied = MetadataImage::default();
        let mut working = WorkingImage::new(applied.clone());
        working.propose(&bootstrap_records("c", uuid::Uuid::from_u128(1))).unwrap();
        assert_eq!(working.image().cluster.id(), Some("c"));
        assert_eq!(working.in_flight(), 1);
        assert_eq!(applied.cluster.id(), None, "what is applied stays as it was");
        working.committed();
        assert_eq!(working.in_flight(), 0);
    }

    #[test]
    #[should_panic(expected = "without a proposal in flight")]
    fn a_commit_too_many_is_a_bug() {
        WorkingImage::new(MetadataImage::default()).committed();
    }
}
