//! The part of the sync that a client can cause, by creating a topic or a partition.

use config::StartPosition;
use mirror::patterns::TopicPatterns;

use super::{partitions, topics};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::{locate, loss};

/// Mirrors the new topics and partitions of a scan now, because a client is waiting for them.
/// Any broker may do that: the controller refuses what another has done first.
///
/// # Errors
/// Why some of them were not added.
pub(in crate::mirrors) async fn add_scanned(
    context: &MirrorContext,
    scan: &MetadataScan,
) -> Result<(), Error> {
    // With a new topic in the mirror, the loss of all others would look like their deletion.
    loss::update(context, None).await?;
    let image = context.host.image();
    let config = image.mirror_config(context.mirror())?;
    let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude)?;
    let listing = scan.listing();
    let errors = topics::start(context, StartPosition::Earliest, &patterns, &listing).await?;
    let has_grown = listing.topics.iter().any(|(name, listed)| {
        image.topics.by_name(name).is_some_and(|topic| topic.partition_count() < listed.partitions)
    });
    if has_grown {
        let copied = locate::copied_topics(context).await;
        partitions::sync(context, scan, &copied.all).await?;
    }
    join_errors(errors)
}
