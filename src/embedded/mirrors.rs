//! The eight admin operations of KIP-1279 as typed calls, sent by the client of `kafka-mirrors`.

use std::time::{Duration, Instant};

use client::settings::ClientSettings;
use mirror::MirroringState;
use operations::admin::{MirrorAdmin, TopicOutcome};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::{PartitionRow, PartitionState};
use operations::start::{self, Verdict};

use crate::cluster::Cluster;
use crate::error::{Error, Result};

const AWAIT_TIMEOUT: Duration = Duration::from_secs(60);
const AWAIT_POLL: Duration = Duration::from_millis(20);

/// The options of [`Cluster::start_mirror_topics_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartOptions {
    /// Regular expressions for topics to leave out.
    pub exclude: Vec<String>,
    /// Allows truncating records that only this cluster has, as a failback may need to.
    pub discard_local_records: bool,
}

/// One mirror of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorListing {
    pub name: String,
    pub topic_count: i32,
    /// Absent until the source has responded.
    pub source_cluster_id: Option<String>,
    /// The mirror's `bootstrap.servers`.
    pub source_bootstrap: String,
}

/// One partition of a mirror. Figures that are not known are absent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPartition {
    pub mirror: String,
    pub topic: String,
    pub partition: i32,
    pub state: MirroringState,
    /// The source's end offset, when the source last responded.
    pub source_offset: Option<i64>,
    /// The end offset of the copy.
    pub destination_offset: Option<i64>,
    /// Offsets that the copy is behind, as of the source's last response. To wait for a record
    /// that was just written, compare `destination_offset` instead.
    pub lag: Option<i64>,
    /// Why the partition has failed or makes no progress.
    pub reason: Option<String>,
}

/// # Mirroring (KIP-1279)
///
/// Call these on the destination. They are requests of a client with the id `heliograph-library`,
/// so faults for clients apply. In addition to the errors that it names, each fails with
/// [`Error::Unavailable`] if the cluster does not respond, and with [`Error::Refused`] if it
/// responds with any other error code, such as an injected one.
///
/// Operations on topics return the names of the affected topics once the change is recorded; the
/// partitions follow, see [`await_mirror`](Self::await_mirror). If one topic is refused, the
/// change still applies to the others.
impl Cluster {
    /// Creates a mirror of the cluster at the bootstrap servers `source`, which may be down.
    ///
    /// # Errors
    /// [`Error::Refused`] if the name is taken or invalid, or `source` is not a list of addresses.
    pub fn create_mirror(&self, mirror: &str, source: &str) -> Result<()> {
        self.create_mirror_with(mirror, &[("bootstrap.servers", source)])
    }

    /// Creates a mirror from its settings, which must include `bootstrap.servers`.
    ///
    /// # Errors
    /// [`Error::Refused`] if the name is taken or invalid, or a setting is missing or invalid.
    pub fn create_mirror_with(&self, mirror: &str, settings: &[(&str, &str)]) -> Result<()> {
        let settings = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        if let Some(problem) = self.admin(async |admin| admin.create(mirror, &settings).await)? {
            tracing::warn!(mirror, "{problem}");
        }
        Ok(())
    }

    /// Starts mirroring topics, given as names or regular expressions, and makes them read-only.
    ///
    /// # Errors
    /// [`Error::LocalRecords`] if the start would discard records of this cluster, and
    /// [`Error::Refused`] if a log cannot be compared with the source's. In both cases no topic is
    /// started. Also [`Error::Refused`] if the mirror does not exist, or a topic cannot be
    /// mirrored.
    pub fn start_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        self.start_mirror_topics_with(mirror, topics, &StartOptions::default())
    }

    /// [`start_mirror_topics`](Self::start_mirror_topics) with options.
    ///
    /// # Errors
    /// The same as for [`start_mirror_topics`](Self::start_mirror_topics), except that
    /// [`StartOptions::discard_local_records`] rules out [`Error::LocalRecords`].
    pub fn start_mirror_topics_with(
        &self,
        mirror: &str,
        topics: &[&str],
        options: &StartOptions,
    ) -> Result<Vec<String>> {
        let topics = TopicSelector::parse(&topics.join(","));
        let request =
            TopicRequest { exclude: &options.exclude, ..TopicRequest::new(mirror, &topics) };
        let policy = if options.discard_local_records {
            LocalRecordsPolicy::Discard
        } else {
            LocalRecordsPolicy::Keep
        };
        match self.admin(async |admin| start::if_allowed(admin, &request, policy).await)? {
            Verdict::Allowed(outcomes) => names(outcomes),
            Verdict::Blocked(previews) => {
                let losing = previews.iter().filter(|preview| start::needs_consent(preview));
                let losing = Vec::from_iter(losing.map(|preview| preview.outcome.topic.clone()));
                if policy == LocalRecordsPolicy::Keep && !losing.is_empty() {
                    return Err(Error::LocalRecords(losing));
                }
                // A log cannot be compared, so its preview has failed.
                names(previews.into_iter().map(|preview| preview.outcome).collect())
            }
        }
    }

    /// Fails over topics, given as names or regular expressions. They take writes once they are
    /// [`MirroringState::Stopped`]. The source is not needed.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a named topic is not in it.
    pub fn stop_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let topics = TopicSelector::parse(&topics.join(","));
        let request = TopicRequest::new(mirror, &topics);
        names(self.admin(async |admin| admin.stop(&request).await)?)
    }

    /// Pauses the named topics. They stay read-only.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a topic is not in it or is stopped.
    pub fn pause_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
        names(self.admin(async |admin| admin.pause(mirror, &topics).await)?)
    }

    /// Resumes the named topics where they were paused.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a topic is not in it or is stopped.
    pub fn resume_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
        names(self.admin(async |admin| admin.resume(mirror, &topics).await)?)
    }

    /// Deletes a mirror whose topics are all stopped. The topics stay.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or is still in use: a topic is not
    /// stopped, or it has a bootstrap port.
    pub fn delete_mirror(&self, mirror: &str) -> Result<()> {
        self.admin(async |admin| admin.delete(mirror).await)
    }

    /// Lists the cluster's mirrors.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the cluster does not respond.
    pub fn list_mirrors(&self) -> Result<Vec<MirrorListing>> {
        let rows = self.admin(async |admin| admin.list().await)?;
        let listings = rows.into_iter().map(|row| MirrorListing {
            name: row.mirror,
            topic_count: row.topics,
            source_cluster_id: Some(row.source_cluster_id).filter(|id| !id.is_empty()),
            source_bootstrap: row.source_bootstrap,
        });
        Ok(listings.collect())
    }

    /// Describes the partitions of a mirror, sorted by topic and index.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist.
    pub fn describe_mirror(&self, mirror: &str) -> Result<Vec<MirrorPartition>> {
        let mut rows = self.admin(async |admin| admin.describe(Some(mirror)).await)?;
        rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(rows.into_iter().map(partition).collect())
    }

    /// Waits until a mirror has partitions and all of them meet `condition`, and returns them.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after 60 seconds. An error of
    /// [`describe_mirror`](Self::describe_mirror) ends the wait at once.
    pub fn await_mirror(
        &self,
        mirror: &str,
        condition: impl Fn(&MirrorPartition) -> bool,
    ) -> Result<Vec<MirrorPartition>> {
        let until = Instant::now() + AWAIT_TIMEOUT;
        loop {
            let partitions = self.describe_mirror(mirror)?;
            let obstacle = match partitions.iter().find(|partition| !condition(partition)) {
                Some(partition) => format!("{partition:?}"),
                None if partitions.is_empty() => "no partitions".to_owned(),
                None => return Ok(partitions),
            };
            if Instant::now() >= until {
                let why = format!("after {AWAIT_TIMEOUT:?}, mirror '{mirror}' has {obstacle}");
                return Err(Error::TimedOut(why));
            }
            std::thread::sleep(AWAIT_POLL);
        }
    }

    /// A client of this cluster at `bootstrap`, which logs in as the first user.
    #[doc(hidden)]
    pub fn mirror_admin(&self, bootstrap: &str, client_id: &str) -> MirrorAdmin {
        let settings = ClientSettings {
            client_id: client_id.to_owned(),
            security: self.security.of_own_client(),
        };
        MirrorAdmin::new(settings.client(bootstrap))
    }

    /// Each call opens new connections, so that none fails on a connection that chaos has broken
    /// earlier.
    pub(super) fn admin<T: Send>(
        &self,
        call: impl AsyncFnOnce(&MirrorAdmin) -> client::Result<T> + Send,
    ) -> Result<T> {
        let work = async || call(&self.mirror_admin(self.bootstrap(), "heliograph-library")).await;
        self.block_on(work).map_err(|error| match error.refusal_code() {
            Some(code) => Error::Refused { code, message: error.to_string() },
            None => Error::Unavailable(error.to_string()),
        })
    }
}

/// The sorted names of the topics, unless any was refused.
fn names(mut outcomes: Vec<TopicOutcome>) -> Result<Vec<String>> {
    outcomes.sort_by(|a, b| a.topic.cmp(&b.topic));
    if let Some(first) = outcomes.iter().find(|outcome| outcome.failure.is_some()) {
        let lines: Vec<String> = outcomes.iter().filter_map(TopicOutcome::failure_line).collect();
        return Err(Error::Refused { code: first.code, message: lines.join("\n") });
    }
    Ok(outcomes.into_iter().map(|outcome| outcome.topic).collect())
}

fn partition(row: PartitionRow) -> MirrorPartition {
    MirrorPartition {
        state: match row.state {
            PartitionState::Known(state) => state,
            PartitionState::Other(_) => MirroringState::Unknown,
        },
        mirror: row.mirror,
        topic: row.topic,
        partition: row.partition,
        source_offset: row.source.end_offset,
        destination_offset: row.destination.end_offset,
        lag: row.lag,
        reason: row.reason.as_ref().map(ToString::to_string),
    }
}
