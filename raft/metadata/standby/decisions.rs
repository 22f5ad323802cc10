//! Extends the core's decisions about a topic for a failback or a restore that is under way.

use super::error::StandbyError;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, PartitionImage, TopicImage};
use crate::metadata::records::{MetadataRecord, MirrorDesired};

/// The records with which a topic's stop ends its failback, or interrupts its restore.
pub(crate) fn records_for_stop(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let removal = image.staging_removal(topic.id).into_iter();
    removal.chain(topic.reopening_records()).chain(topic.records_interrupting_restore()).collect()
}

/// The records that end a topic's failback, whose staging topic would lack the new partitions.
pub(crate) fn records_before_growth(image: &MetadataImage, topic: &str) -> Vec<MetadataRecord> {
    image.topics.id_of(topic).map(|id| image.abandon_staging(id)).unwrap_or_default()
}

/// The failback of an unused standby makes its topics read-only, without a checkpoint, and
/// then starts them. A failover in between has made them writable again.
pub(crate) fn check_not_stopped(image: &MetadataImage, name: &str) -> Result<(), Error> {
    let is_about_to_start = |partition: &PartitionImage| {
        partition.backfill().is_some_and(|backfill| {
            backfill.phase.is_read_only() && backfill.checkpoint.is_empty()
        })
    };
    let topic = image.topics.by_name(name);
    let topic = topic
        .filter(|topic| !topic.partitions.values().all(|partition| is_about_to_start(partition)));
    let member = topic.and_then(|topic| topic.mirror.as_ref());
    let is_stopped = member.is_some_and(|member| member.desired == MirrorDesired::Stopped);
    if is_stopped { Err(StandbyError::StagingFenced.into()) } else { Ok(()) }
}
