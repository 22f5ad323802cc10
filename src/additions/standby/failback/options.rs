//! The options of a failback, which the operator chooses before it begins.

use std::time::Duration;

use operations::request::TopicSelector;

use super::choices::Choices;
use crate::backfill::BackfillCluster;

/// The options of one run.
#[derive(Clone, Debug)]
pub struct FailbackOptions {
    pub mirror: String,
    pub goal: Goal,
    /// Whether to put back what the source has lost of topics that have not failed over.
    pub is_restore: bool,
    /// The id that the source must have. It is the operator's consent to a new one.
    pub cluster_id: Option<String>,
    /// What to do if a source that has lost data has other ACLs than the standby.
    pub acls: Option<AclChoice>,
    /// Whether the operator only wants to see the plan. Such a run leaves other runs alone, and
    /// relies on its operator to decline every question.
    pub is_dry_run: bool,
    /// The topics that fail back now; `None` for all. The others can follow in a later run.
    pub topics: Option<TopicSelector>,
    /// The applications may resume without these topics. The run that fails back the last of the
    /// other topics excludes these from the mirror.
    pub left_behind: Vec<String>,
    /// These new topics go to the source, although the mirror's patterns do not match them.
    pub taken_along: Vec<String>,
    /// Whether to write no fillers, so that records may get other offsets at the source.
    pub shifts_offsets: bool,
    /// The topics to treat as if `shifts_offsets` were set.
    pub shifted_topics: Vec<String>,
    /// Whose offsets count for groups that have worked on both clusters since the failover.
    pub preferred_offsets: Option<BackfillCluster>,
    /// Whose state counts where the clusters differ in something else that clients would notice.
    pub differences: Choices,
    /// Whether to go on although both clusters have registered schemas since the failover,
    /// records that the source has lost would follow newer ones, the source checks no ACLs, or an
    /// interrupted restore has skipped records that a failover has since committed.
    pub is_forced: bool,
    /// Limit of the writes to the source in MB/s, which must not be zero.
    pub rate_mb: Option<u32>,
    /// How to wait for the standby's clients. The timeout also applies to the source's consumers.
    pub drain: Drain,
}

impl FailbackOptions {
    /// The word for this kind of run in messages.
    pub fn noun(&self) -> &'static str {
        if self.is_restore { "restore" } else { "failback" }
    }
}

/// How far a run goes. A later run can continue from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The source has the records so far, and the offsets of groups without members. The
    /// applications keep running on the standby.
    Copied,
    /// The standby mirrors the source again.
    Mirroring,
}

/// How a run waits for the standby's clients to leave.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drain {
    /// How long there must be no new record or commit.
    pub quiet_period: Duration,
    pub timeout: Duration,
}

/// Which ACLs both clusters have afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclChoice {
    /// The source's, and those that the mirror has copied earlier.
    Merged,
    /// Only the source's.
    Source,
}
