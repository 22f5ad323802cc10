//! Finds the topic names that belong to a mirror, although it has no such topic yet.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::SourceError;
use mirror::patterns::TopicPatterns;
use protocol::ids::TopicName;
use raft::{MetadataImage, MirrorName};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::MirrorContext;
use super::error::Error;
use super::source::scan::{MetadataScan, TopicListing};
use super::source::{self, check_cluster};
use super::sync::on_demand::add_scanned;
use super::{RunningMirrors, client_queries};
use crate::host::Host;

/// How long a client waits for the source's answer, and then again for the start of its topics.
const SOURCE_WAIT: Duration = Duration::from_secs(5);

/// How long a client waits for a source that was down at the last attempt.
const RETURN_WAIT: Duration = Duration::from_secs(2);

/// The pause before the source is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Mirrors that have not failed over, with their patterns. A matching topic is not created
/// automatically: it would take the name, and the mirror would never copy the source's topic.
pub struct ReservedNames(Vec<(MirrorName, TopicPatterns)>);

impl ReservedNames {
    /// The names that any mirror reserves.
    pub fn new(image: &MetadataImage) -> ReservedNames {
        ReservedNames::of_mirrors(image, |mirror| image.is_mirror_running(mirror))
    }

    /// The names that the patterns of the selected mirrors match.
    pub fn of_mirrors(image: &MetadataImage, is_selected: impl Fn(&str) -> bool) -> ReservedNames {
        let selected = image.mirror_names().filter(|name| is_selected(name));
        let with_patterns = selected.filter_map(|mirror| {
            let patterns = image.topic_patterns(&mirror)?;
            Some((mirror, patterns))
        });
        ReservedNames(with_patterns.collect())
    }

    /// The first mirror whose patterns match the name.
    pub fn mirror_of(&self, topic: &str) -> Option<&MirrorName> {
        let (mirror, _) = self.0.iter().find(|(_, patterns)| patterns.matches(topic))?;
        (!raft::is_internal(topic)).then_some(mirror)
    }
}

/// What the source has said about the topics that a client wants to create here.
#[derive(Default)]
pub struct SourceTopics {
    /// The topics that it has, and that the mirror is going to copy.
    pub found: BTreeSet<TopicName>,
    /// The topics on which it has given no answer, although it is not known to be down, and those
    /// of another cluster at its address.
    pub undecided: BTreeSet<TopicName>,
    last_scan: Option<(MirrorContext, MetadataScan)>,
}

impl SourceTopics {
    /// Looks for topics at a mirror's source. A name is free if the cluster at that address lacks
    /// it. All are free if the source is known to be unusable, and fails once more: this cluster
    /// must work without it, and the verdict names a name that is taken.
    pub async fn find(
        host: &Arc<Host>,
        mirrors: &RunningMirrors,
        mirror: &str,
        mut names: Vec<TopicName>,
    ) -> SourceTopics {
        if let Some(confinement) = host.peers.neighbours().confinement_of(mirror) {
            names.retain(|name| confinement.matches(name));
        }
        let mut topics = SourceTopics::default();
        topics.undecided.extend(names.iter().cloned());

        let is_known_unusable = || {
            host.image().is_mirror_held(mirror)
                || mirrors.get(mirror).is_some_and(|handle| !handle.shared().is_source_usable())
        };
        let deadline = Instant::now() + SOURCE_WAIT;
        while !topics.undecided.is_empty() && Instant::now() < deadline {
            let was_unusable = is_known_unusable();
            let limit = if was_unusable { Instant::now() + RETURN_WAIT } else { deadline };
            let attempt = Box::pin(scan_source(host, mirrors, mirror, &names));
            let is_unusable = match timeout_at(limit, attempt).await {
                Ok(Ok((context, scan))) => {
                    if check_cluster(host, mirror, scan.cluster_id.as_deref()).is_err() {
                        // It may be a rebuilt source, which a restore will accept.
                        let listing = scan.listing();
                        topics.undecided.retain(|name| {
                            listing.topics.contains_key(name) || is_unanswered(&listing, name)
                        });
                        break;
                    }
                    topics.add(context, scan);
                    false
                }
                // A broker that fetches nothing learns of an outage only from a probe.
                Ok(Err(_)) | Err(_) => {
                    if let Some(handle) = mirrors.get(mirror) {
                        drop(handle.probe_source(RETRY_PAUSE).await);
                    }
                    // A first failure may only show that an old connection has broken.
                    (was_unusable || Instant::now() >= deadline) && is_known_unusable()
                }
            };

            if is_unusable {
                topics.undecided.clear();
            } else if !topics.undecided.is_empty() {
                sleep(RETRY_PAUSE).await;
            }
        }
        topics
    }

    fn add(&mut self, context: MirrorContext, scan: MetadataScan) {
        let listing = scan.listing();
        self.undecided.retain(|name| is_unanswered(&listing, name));
        let listed = listing.topics.into_iter().filter(|(_, topic)| !topic.internal);
        self.found.extend(listed.map(|(name, _)| name));
        self.last_scan = Some((context, scan));
    }

    /// Best effort, because the periodic sync starts them too.
    pub async fn start_copies(&self) {
        let Some((context, scan)) = &self.last_scan else { return };
        // Only the sync applies the start position to the first topics of a mirror.
        let has_topics = context.host.image().mirror_topics(context.mirror()).next().is_some();
        if has_topics && !self.found.is_empty() {
            let result = timeout(SOURCE_WAIT, Box::pin(add_scanned(context, scan))).await;
            tracing::debug!(mirror = context.mirror(), ?result, "started topics for a client");
        }
    }
}

fn is_unanswered(listing: &TopicListing, name: &TopicName) -> bool {
    matches!(listing.refused.get(name), Some(SourceError::Temporary { .. }))
}

async fn scan_source(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &str,
    names: &[TopicName],
) -> Result<(MirrorContext, MetadataScan), Error> {
    let context = client_queries::context_despite_outage(host, mirrors, mirror).await?;
    let scan = source::scan(&context.client, Some(names), SOURCE_WAIT).await?;
    Ok((context, scan))
}

#[cfg(test)]
mod tests {
    use raft::MirrorDesired;

    use super::*;
    use crate::mirrors::unmirrored::tests::{image, setting, state_of_orders};

    #[test]
    fn mirror_reserves_even_deleted_names_until_all_its_topics_are_stopped() {
        let mut image = image();
        let names = ["orders-new", "orders-deleted-here", "payments"].map(TopicName::from);
        let mut free_after = |record| {
            image.replay(&record).unwrap();
            let reserved = ReservedNames::new(&image);
            names.iter().filter(|name| reserved.mirror_of(name).is_none()).collect::<Vec<_>>()
        };
        assert_eq!(free_after(setting("mirror.writes", "refuse")), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Paused)), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Stopped)), names.each_ref());
    }
}
