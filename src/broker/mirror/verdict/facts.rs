//! The facts from which a broker computes a mirror's verdict. All times are wall times.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::NodeId;
use protocol::messages::describe_mirror_details_response::{
    DescribedMirrorPartition, ExpiringCertificate, MirrorSync,
};

use super::comparison::Comparison;
use crate::loss::TopicLoss;
use crate::problem::{Item, Problem};
use crate::protection::Timeline;
use crate::states::{DesiredState, MirroringState};
use crate::sync_step::SyncStep;

/// What the verdict of every mirror depends on.
#[derive(Clone, Debug, Default)]
pub struct Facts<'a> {
    pub now_ms: i64,
    /// Without those of topics that were deleted at the source, which a failover leaves alone.
    pub partitions: Vec<PartitionFacts<'a>>,
    /// The losses at the source, for the topics that are not stopped.
    pub losses: BTreeMap<&'a str, TopicLoss>,
    /// The topics whose restore has begun.
    pub frozen_topics: BTreeSet<&'a str>,
    /// The problems that the mirror's coordinator reports about the mirror as a whole.
    pub mirror_problems: Vec<Problem>,
    /// The problems that the coordinator reports about topics, with each topic's name.
    pub topic_problems: Vec<(&'a str, Problem)>,
    pub syncs: Vec<SyncFacts>,
    pub timeline: Timeline,
    /// Whether it is a developer's copy, to which no application fails over.
    pub is_for_development: bool,

    /// The latest comparison with the source.
    pub comparison: Option<Comparison>,
    /// Why an attempt to renew it has just failed.
    pub comparison_error: Option<Problem>,
    /// How often it should be renewed.
    pub check_interval_ms: i64,
    /// The users that it reports as missing, but who can log in by now.
    pub created_users: Vec<Item>,
    /// The entries of `mirror.check.exclude`.
    pub check_exclude: Vec<String>,

    pub cluster: ClusterFacts<'a>,
    /// The brokers' stores that expire soon or have expired.
    pub certificates: Vec<ExpiringCertificate>,
    /// `None` if the operator has excluded the source's security protocol from the check.
    pub login: Option<LoginFacts<'a>>,
    /// The keys that are recommended for a standby, and that have no value.
    pub unset_settings: Vec<&'a str>,
    /// The topics that leave out older records on purpose, which their lag does not show.
    pub partial_topics: Vec<&'a str>,
    /// The topics that are in no mirror, while this one forwards writes.
    pub topics_in_no_mirror: Vec<&'a str>,
    /// The missing topics that clients have asked for, whose names the mirror reserves.
    pub reserved_topics: Vec<&'a str>,
    /// The topics that stay closed to applications until their ACLs are copied.
    pub topics_awaiting_acls: Vec<&'a str>,
    /// Whether the destination has users but no authorizer, and its operator has not accepted it.
    pub lacks_authorizer: bool,
    /// Whether `heliograph.version` is too low to store who owns what, and what a source denies.
    pub lacks_ownership_formats: bool,
}

/// The facts about one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionFacts<'a> {
    pub topic: &'a str,
    pub desired: DesiredState,
    /// Whether the mirror's settings exclude the topic. It may stay stopped, but not be resumed.
    pub is_excluded: bool,
    /// Whether it refuses new records because of full disks.
    pub lacks_space: bool,
    /// When it last became writable.
    pub stopped_ms: Option<i64>,
    /// Whether it is stopped, and on its way back to the source.
    pub is_failing_back: bool,
    pub progress: Progress,
    /// Its description, for the figures of forwarded writes.
    pub row: &'a DescribedMirrorPartition,
}

/// How far the copy of a partition has come. `None` means that its leader does not know.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub state: Option<MirroringState>,
    pub is_reading_denied: bool,
    /// Whether it has yet to catch up for the first time.
    pub is_incomplete: bool,
    pub source_offset: Option<i64>,
    pub source_offset_age_ms: Option<i64>,
    pub source_heard_ms: Option<i64>,
    /// `None` if the partition is offline.
    pub destination_offset: Option<i64>,
    pub lag: Option<i64>,
    pub lag_ms: Option<i64>,
}

impl From<&DescribedMirrorPartition> for Progress {
    fn from(row: &DescribedMirrorPartition) -> Progress {
        let reason = row.reason.as_ref().map(Problem::decode);

        Progress {
            state: MirroringState::from_name(&row.state),
            is_reading_denied: matches!(reason, Some(Problem::NotAuthorized { .. })),
            is_incomplete: row.copy_incomplete,
            source_offset: known(row.source_offset),
            source_offset_age_ms: known(row.source_offset_age_ms),
            source_heard_ms: known(row.source_heard_ms),
            destination_offset: known(row.destination_offset),
            lag: known(row.lag),
            lag_ms: known(row.lag_ms),
        }
    }
}

/// The results of one step of the periodic sync.
#[derive(Clone, Debug)]
pub struct SyncFacts {
    pub name: String,
    /// `None` for a step of a newer version.
    pub step: Option<SyncStep>,
    pub last_success_ms: Option<i64>,
    /// How many runs have failed.
    pub errors: i64,
    /// Why the last run has failed, or what it has left out.
    pub problem: Option<Problem>,
}

impl From<&MirrorSync> for SyncFacts {
    fn from(sync: &MirrorSync) -> SyncFacts {
        SyncFacts {
            name: sync.name.clone(),
            step: SyncStep::from_name(&sync.name),
            last_success_ms: known(sync.last_success_ms),
            errors: sync.errors,
            problem: sync.last_error.as_ref().map(Problem::decode),
        }
    }
}

/// On the wire, a negative number stands for an unknown one.
fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

/// The health of the destination cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts<'a> {
    pub lacks_controller: bool,
    pub lacks_mirror_coordinator: bool,
    /// The brokers that have no space for the mirror's topics.
    pub full_brokers: BTreeSet<NodeId>,
    /// Whether some partition has too few replicas with space to accept writes after a failover.
    pub lacks_space_for_writes: bool,
    /// The topics that would have too few replicas in sync to accept writes after a failover.
    pub topics_below_min_isr: Vec<&'a str>,
}

/// How the mirror logs in to its source. That is the only clue to how applications do.
#[derive(Clone, Copy, Debug)]
pub struct LoginFacts<'a> {
    /// The security protocol, such as `SASL_SSL`.
    pub protocol: &'a str,
    pub mechanism: Option<Mechanism<'a>>,
    /// Whether a listener of the destination has that protocol and mechanism.
    pub is_offered: bool,
    /// Whether the destination has any SCRAM user.
    pub has_scram_users: bool,
}

/// A SASL mechanism, with its name.
#[derive(Clone, Copy, Debug)]
pub enum Mechanism<'a> {
    Iam,
    Scram(&'a str),
    /// One whose users a source cannot list.
    Other(&'a str),
}
