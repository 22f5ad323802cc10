//! The options of a backfill.

use std::time::Duration;

use operations::request::TopicSelector;

/// The options of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackfillOptions {
    pub mirror: String,
    /// `None` selects all stopped topics.
    pub topics: Option<TopicSelector>,
    /// Whether to write no fillers or padding, so that records may get other offsets.
    pub shifts_offsets: bool,
    /// The topics to treat as if `shifts_offsets` were set.
    pub shifted_topics: Vec<String>,
    /// Whether the `topics` are copies that were never stopped. A real run needs them frozen.
    pub are_frozen: bool,
    /// Whether the source may be a cluster that the mirror is not bound to yet.
    pub accepts_new_cluster: bool,
    /// Whose offsets count for groups that have worked on both clusters, or whose offset at the
    /// source lies before the one that the mirror has copied. The former need a choice. So do
    /// repeated transactions, which are left out if the source is preferred.
    pub preferred_offsets: Option<BackfillCluster>,
    /// Whether the run ends by moving all groups, so that it has to foresee where those that still
    /// read on the standby will stop.
    pub moves_running_groups: bool,
    /// Whether to go on despite conflicting schemas, lost records that would follow newer ones,
    /// commits that a restore has skipped, transactions that the selection of topics splits, or
    /// repeated transactions that cannot be left out.
    pub is_forced: bool,
    /// Topics that may stay on the standby although they have changed since the failover.
    pub left_behind: Vec<String>,
    /// Whether the source's topics will get the standby's settings.
    pub takes_settings: bool,
    /// Write limit in MB/s, which must not be zero.
    pub rate_mb: Option<u32>,
    /// How long to wait for the source's transactions. It is kept within Kafka's own limits.
    pub timeout: Duration,
}

/// One of the two clusters of a backfill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackfillCluster {
    Standby,
    Source,
}
