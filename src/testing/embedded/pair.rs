//! Two clusters, one of which mirrors the other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mirror::problem::Clusters;
use operations::request::{Deletions, TopicRequest, TopicSelector};
use operations::wait::WaitOptions;
use operations::{catch_up, stop};

use crate::cluster::Cluster;
use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(60);
const ALL_TOPICS: &str = ".*";

/// A `source` cluster, and a `destination` that mirrors all its current and future topics; see
/// [`start_pair`](crate::builder::ClusterBuilder::start_pair). Each wait ends after 60 seconds.
#[derive(Debug)]
#[must_use = "the clusters stop when the pair is dropped"]
pub struct MirroredPair {
    // The destination is declared first so that it is dropped first. Otherwise it would log the
    // loss of its source.
    pub destination: Cluster,
    pub source: Cluster,
    has_failed_over: AtomicBool,
}

impl MirroredPair {
    /// The mirror's name. For example, `destination.cut("mirror:standby", "source")` interrupts
    /// the mirror.
    pub const MIRROR: &str = "standby";

    pub(super) fn connect(source: Cluster, destination: Cluster) -> Result<MirroredPair> {
        let text = match source.client_files() {
            Some(files) => std::fs::read_to_string(&files.java).map_err(Error::start)?,
            None => format!("bootstrap.servers={}", source.bootstrap()),
        };
        let settings = config::parse_properties(&text).map_err(Error::start)?;
        let settings = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        destination.create_mirror_with(Self::MIRROR, &settings.collect::<Vec<_>>())?;
        let pair = MirroredPair { destination, source, has_failed_over: AtomicBool::new(false) };
        pair.catch_up()?;
        Ok(pair)
    }

    /// Waits until the destination has the topics and records that the source has now.
    ///
    /// # Errors
    /// [`Error::Mirror`] if the pair has failed over or a partition cannot be copied, and
    /// [`Error::TimedOut`] if the copy is still behind after 60 seconds. Also those of
    /// [`Cluster::start_mirror_topics`].
    pub fn catch_up(&self) -> Result<()> {
        if self.has_failed_over.load(Ordering::Relaxed) {
            let why = "the pair has failed over, and mirrors nothing any more";
            return Err(Error::Mirror(why.to_owned()));
        }
        let topics = self.destination.start_mirror_topics(Self::MIRROR, &[ALL_TOPICS])?;
        if topics.is_empty() {
            return Ok(());
        }
        let failures = self.destination.admin(async |admin| {
            let wait = catch_up::wait(admin, Self::MIRROR, &topics, WaitOptions::silent(TIMEOUT));
            let Some(caught_up) = Box::pin(wait).await? else { return Ok(None) };
            let copy = catch_up::copy_group_offsets(admin, Self::MIRROR, &topics);
            for warning in wording::wait::offset_warnings(&Box::pin(copy).await, Clusters::MIRROR)
            {
                tracing::warn!("{warning}");
            }
            Ok(Some(wording::wait::failures(&caught_up)))
        })?;
        let Some(failures) = failures else {
            return Err(Error::TimedOut(format!(
                "the mirror did not catch up within {TIMEOUT:?}"
            )));
        };
        ensure_no_failures(&failures)
    }

    /// Makes the destination's topics writable, even if the source is gone.
    ///
    /// # Errors
    /// [`Error::Mirror`] if a topic cannot be stopped, or is not writable after 60 seconds.
    /// [`Error::Unavailable`] if the destination does not respond, and [`Error::Refused`] if it
    /// refuses the request.
    pub fn fail_over(&self) -> Result<()> {
        self.stop_topics(None)
    }

    /// Fails over once the clients have left the source, and the destination has all records and
    /// group offsets.
    ///
    /// # Errors
    /// [`Error::Mirror`] if the drain fails or takes longer than 60 seconds, in which case no
    /// topic is stopped. Also those of [`fail_over`](Self::fail_over).
    pub fn fail_over_after_drain(&self) -> Result<()> {
        self.stop_topics(Some(TIMEOUT))
    }

    fn stop_topics(&self, drain_timeout: Option<Duration>) -> Result<()> {
        let topics = TopicSelector::parse(ALL_TOPICS);
        let request = TopicRequest {
            deletions: Some(Deletions::Apply),
            ..TopicRequest::new(Self::MIRROR, &topics)
        };
        let failures = self.destination.admin(async |admin| {
            let options = WaitOptions::silent(TIMEOUT);
            let stopped = match drain_timeout {
                None => stop::run(admin, &request, options).await?,
                Some(timeout) => {
                    let drain_options = WaitOptions::silent(timeout);
                    let drain = stop::after_drain(admin, &request, None, drain_options, options);
                    Box::pin(drain).await?
                }
            };
            Ok(wording::outcome::failure_lines(&stopped.outcome, Self::MIRROR, Clusters::MIRROR))
        })?;
        ensure_no_failures(&failures)?;
        self.has_failed_over.store(true, Ordering::Relaxed);
        Ok(())
    }
}

fn ensure_no_failures(failures: &[String]) -> Result<()> {
    if failures.is_empty() { Ok(()) } else { Err(Error::Mirror(failures.join("\n"))) }
}
