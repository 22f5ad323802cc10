//! Finds the topic names that belong to a mirror, although it has no such topic yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mirror::patterns::TopicPatterns;
use parking_lot::Mutex;
use protocol::ids::TopicName;
use raft::{MetadataImage, MirrorName};
use tokio::time::{Instant, sleep, timeout};

use super::context::MirrorContext;
use super::error::Error;
use super::source::scan::MetadataScan;
use super::source::{self, check_cluster};
use super::sync::on_demand::add_scanned;
use super::{RunningMirrors, client_queries};
use crate::host::Host;

/// How many refused names a broker remembers for a mirror, and for how long.
const REFUSED_MAX: usize = 20;
const REFUSED_KEPT_FOR: Duration = Duration::from_secs(600);

/// How long a client waits for the source's answer, and then again for the start of its topics.
const SOURCE_WAIT: Duration = Duration::from_secs(5);

/// The pause before the source is asked again about a topic with a temporary error.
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

/// The reserved names that clients have asked this broker to create automatically, oldest first.
#[derive(Debug, Default)]
pub struct RefusedNames(Mutex<VecDeque<(String, Instant)>>);

impl RefusedNames {
    pub fn insert(&self, name: &str) {
        let mut names = self.0.lock();
        names.retain(|(other, _)| other != name);
        if names.len() >= REFUSED_MAX {
            names.pop_front();
        }
        names.push_back((name.to_owned(), Instant::now()));
    }

    pub fn recent(&self) -> Vec<String> {
        let mut names = self.0.lock();
        names.retain(|(_, refused_at)| refused_at.elapsed() < REFUSED_KEPT_FOR);
        names.iter().map(|(name, _)| name.clone()).collect()
    }
}

/// What the source has of the topics that a client wants to create here.
pub struct SourceTopics {
    context: MirrorContext,
    scan: MetadataScan,
}

impl SourceTopics {
    /// The topics that the mirror is going to copy.
    pub fn names(&self) -> impl Iterator<Item = String> + use<> {
        let listed = self.scan.listing().topics.into_iter();
        listed.filter(|(_, topic)| !topic.internal).map(|(name, _)| name.to_string())
    }

    /// Best effort, because the periodic sync starts them too.
    pub async fn start_copies(&self) {
        let SourceTopics { context, scan } = self;
        // Only the sync applies the start position to the first topics of a mirror.
        let has_topics = context.host.image().mirror_topics(context.mirror()).next().is_some();
        if has_topics && self.names().next().is_some() {
            let result = timeout(SOURCE_WAIT, Box::pin(add_scanned(context, scan))).await;
            tracing::debug!(mirror = context.mirror(), ?result, "started topics for a client");
        }
    }
}

/// Looks for topics at a mirror's source. Returns `None` if that does not answer: this cluster
/// must remain usable without it, and the verdict names a topic that has taken a name meanwhile.
pub async fn find_at_source(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &str,
    mut names: Vec<TopicName>,
) -> Option<SourceTopics> {
    if let Some(confinement) = host.peers.neighbours().confinement_of(mirror) {
        names.retain(|name| confinement.matches(name));
    }
    if names.is_empty() {
        return None;
    }
    let search = Box::pin(scan_until_known(host, mirrors, mirror, &names));
    timeout(SOURCE_WAIT, search).await.ok()?.ok()
}

async fn scan_until_known(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &str,
    names: &[TopicName],
) -> Result<SourceTopics, Error> {
    let context = client_queries::context(host, mirrors, mirror).await?;
    loop {
        let scan = source::scan(&context.client, Some(names), SOURCE_WAIT).await?;
        check_cluster(host, mirror, scan.cluster_id.as_deref())?;
        if scan.check_complete(|_| true).is_ok() {
            return Ok(SourceTopics { context, scan });
        }
        sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use raft::MirrorDesired;

    use super::*;
    use crate::mirrors::unmirrored::tests::{image, setting, state_of_orders};

    #[test]
    fn only_the_latest_refused_names_are_remembered() {
        let refused = RefusedNames::default();
        for number in (0..=REFUSED_MAX).chain([1]) {
            refused.insert(&number.to_string());
        }

        let names = refused.recent();
        assert_eq!(names.len(), REFUSED_MAX);
        assert_eq!([&names[0], &names[REFUSED_MAX - 1]], ["2", "1"]);
    }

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
