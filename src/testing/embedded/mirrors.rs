//! The eight Admin operations of KIP-1279 as typed calls.

use client::settings::ClientSettings;
use operations::admin::MirrorAdmin;

use crate::admin::command::{AdminCommand, AdminReport, MirrorListing, MirrorPartition};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The options of [`Cluster::start_mirror_topics_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartOptions {
    /// Regular expressions for topics to leave out. If one is already mirrored, it is stopped
    /// (failed over), and takes writes.
    pub exclude: Vec<String>,
    /// Allows truncating records that only this cluster has, as a failback may need to.
    pub discard_local_records: bool,
}

/// The options of [`Cluster::await_mirror_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AwaitOptions {
    /// Names or regular expressions of the topics to wait for; by default all.
    pub topics: Vec<String>,
    /// 60 seconds by default.
    pub timeout_ms: Option<u32>,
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
        let configs = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let command = AdminCommand::CreateMirror { mirror: mirror.into(), configs };
        for warning in self.administer(command)?.warnings {
            tracing::warn!(mirror, "{warning}");
        }
        Ok(())
    }

    /// Starts mirroring topics, given as names or regular expressions, and makes them read-only.
    ///
    /// # Errors
    /// [`Error::Refused`] if the start would discard records of this cluster (`POLICY_VIOLATION`),
    /// or a log cannot be compared with the source's. In both cases no topic is started. Also if
    /// the mirror does not exist, or a topic cannot be mirrored.
    pub fn start_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        self.start_mirror_topics_with(mirror, topics, &StartOptions::default())
    }

    /// [`start_mirror_topics`](Self::start_mirror_topics) with options.
    ///
    /// # Errors
    /// The same as for [`start_mirror_topics`](Self::start_mirror_topics), except that
    /// [`StartOptions::discard_local_records`] allows the loss of records.
    pub fn start_mirror_topics_with(
        &self,
        mirror: &str,
        topics: &[&str],
        options: &StartOptions,
    ) -> Result<Vec<String>> {
        let command = AdminCommand::StartMirrorTopics {
            mirror: mirror.into(),
            topics: owned(topics),
            exclude: options.exclude.clone(),
            discard_local_records: options.discard_local_records,
        };
        Ok(self.administer(command)?.hit)
    }

    /// Fails over topics, given as names or regular expressions. They take writes once they are
    /// [`Stopped`](mirror::MirroringState::Stopped). The source is not needed.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a named topic is not in it.
    pub fn stop_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let mirror = mirror.into();
        let topics = owned(topics);
        Ok(self.administer(AdminCommand::StopMirrorTopics { mirror, topics })?.hit)
    }

    /// Pauses topics, given as names or regular expressions. They stay read-only.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a topic is not in it or is stopped.
    pub fn pause_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let mirror = mirror.into();
        let topics = owned(topics);
        Ok(self.administer(AdminCommand::PauseMirrorTopics { mirror, topics })?.hit)
    }

    /// Resumes topics, given as names or regular expressions, where they were paused.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or a topic is not in it or is stopped.
    pub fn resume_mirror_topics(&self, mirror: &str, topics: &[&str]) -> Result<Vec<String>> {
        let mirror = mirror.into();
        let topics = owned(topics);
        Ok(self.administer(AdminCommand::ResumeMirrorTopics { mirror, topics })?.hit)
    }

    /// Deletes a mirror whose topics are all stopped. The topics stay.
    ///
    /// # Errors
    /// [`Error::Refused`] if the mirror does not exist, or is still in use: a topic is not
    /// stopped, or it has a bootstrap port.
    pub fn delete_mirror(&self, mirror: &str) -> Result<()> {
        self.administer(AdminCommand::DeleteMirror { mirror: mirror.into() }).map(drop)
    }

    /// Lists the cluster's mirrors.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the cluster does not respond.
    pub fn list_mirrors(&self) -> Result<Vec<MirrorListing>> {
        Ok(self.administer(AdminCommand::ListMirrors {})?.mirrors)
    }

    /// Describes the partitions of the named mirrors, or of all if none is named. They are sorted
    /// by mirror, topic and index.
    ///
    /// # Errors
    /// [`Error::Refused`] if a named mirror does not exist.
    pub fn describe_mirrors(&self, mirrors: &[&str]) -> Result<Vec<MirrorPartition>> {
        Ok(self.administer(AdminCommand::DescribeMirrors { mirrors: owned(mirrors) })?.partitions)
    }

    /// Waits until a mirror has partitions and all of them meet `condition`, and returns them.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after 60 seconds. An error of
    /// [`describe_mirrors`](Self::describe_mirrors) ends the wait at once.
    pub fn await_mirror(
        &self,
        mirror: &str,
        condition: impl Fn(&MirrorPartition) -> bool + Sync,
    ) -> Result<Vec<MirrorPartition>> {
        self.await_mirror_with(mirror, &AwaitOptions::default(), condition)
    }

    /// [`await_mirror`](Self::await_mirror) with options.
    ///
    /// # Errors
    /// The same as for [`await_mirror`](Self::await_mirror).
    pub fn await_mirror_with(
        &self,
        mirror: &str,
        options: &AwaitOptions,
        condition: impl Fn(&MirrorPartition) -> bool + Sync,
    ) -> Result<Vec<MirrorPartition>> {
        let AwaitOptions { topics, timeout_ms } = options;
        self.block_on(async || {
            self.admin_client.await_mirror(mirror, topics, *timeout_ms, &condition).await
        })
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

    fn administer(&self, command: AdminCommand) -> Result<AdminReport> {
        self.block_on(async || Box::pin(self.admin_client.execute(command)).await)
    }

    pub(super) fn admin<T: Send>(
        &self,
        call: impl AsyncFnOnce(&MirrorAdmin) -> client::Result<T> + Send,
    ) -> Result<T> {
        self.block_on(async || call(&self.admin_client.connect()).await).map_err(Error::from)
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}
