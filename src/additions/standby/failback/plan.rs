//! The plan of a failback or a restore. Planning builds it, and the other phases carry it out.

use std::time::Duration;

use client::admin::Admin;

use super::access::MissingAccess;
use super::blocker::Blocker;
use super::creation::Creation;
use super::rebinding::Rebinding;
use crate::backfill::differences::{ChangeSubject, LogDifference};
use crate::backfill::{self, BackfillReport};

/// The plan that the operator is asked to confirm.
pub struct FailbackPlan {
    /// A client of the source.
    pub source: Admin,
    /// What would be copied, apart from the new topics.
    pub preview: BackfillReport,
    pub creation: Creation,
    /// The topics of the mirror that are copied from their first record.
    pub lost_topics: Vec<String>,
    /// The source's topics that the standby has never copied. They keep their records.
    pub topics_only_at_source: Vec<String>,
    pub rebinding: Option<Rebinding>,
    /// Only if the source has lost data.
    pub access: Option<MissingAccess>,
    /// The bytes that the staging logs of lost topics need on the fullest broker of the standby.
    pub space_needed: Option<u64>,
    /// The refusals that the operator may overrule, each with an answer of its own.
    pub questions: Vec<Blocker>,
    /// The refusals with which a dry run ends, because differences have no choice that works.
    pub(super) open_choices: Vec<Blocker>,
    /// Whether applications have written to the source since the failover.
    pub is_source_in_use: bool,
    /// The groups that will be moved, and still have members at the source.
    pub groups_at_source: Vec<String>,
    /// The topics with records that the source has deleted, so that the swap needs consent.
    pub topics_with_discards: Vec<String>,
    /// For how long applications have been able to write what is now copied. `None` if the copy
    /// includes older records.
    pub time_since_failover: Option<Duration>,
    /// Whether the standby only has to follow the source again.
    pub is_standby_unused: bool,
    /// Whether the source has lost topics or records that the standby had mirrored.
    pub(super) has_lost_data: bool,
    /// The copies that must stop following the source before anything is written there.
    pub(super) topics_to_freeze: Vec<String>,
    /// Whether a failover has stopped the mirror, so that the run must start it again.
    pub(super) restarts_mirror: bool,
    /// The subjects in which a difference needs the operator's choice, or changes the source.
    pub(super) subjects: Vec<ChangeSubject>,
    pub(super) log_differences: Vec<LogDifference>,
    pub(super) backfill_options: backfill::BackfillOptions,
}
