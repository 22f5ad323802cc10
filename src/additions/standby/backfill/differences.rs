//! Finds what clients would notice in the logs and groups after the backfill. It only adds records
//! and offsets, so it cannot take along what the standby lacks. Nor is a lack always a deletion,
//! which is why the operator decides about each of these.

mod deleted_offsets;
mod deleted_records;
mod keys;

use std::fmt;

pub use self::deleted_offsets::DeletedOffsets;
pub use self::deleted_records::DeletedRecords;
pub use self::keys::DifferingKeys;
pub(super) use self::keys::is_key_repair;
use super::context::BackfillContext;
use super::error::Result;
use super::topics::partition::PartitionPair;

/// Something in which the two clusters can differ for their clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeSubject {
    Records,
    Keys,
    Groups,
    Settings,
    Acls,
    Quotas,
    Users,
}

impl ChangeSubject {
    /// All but the users, whose passwords cannot be copied.
    pub const CHOOSABLE: [ChangeSubject; 6] =
        [Self::Records, Self::Keys, Self::Groups, Self::Settings, Self::Acls, Self::Quotas];

    /// Its name on the command line, and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Keys => "keys",
            Self::Groups => "groups",
            Self::Settings => "settings",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::Users => "users",
        }
    }
}

impl fmt::Display for ChangeSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Acls { "ACLs" } else { self.name() })
    }
}

/// A difference in a log, or in a group's offsets.
#[derive(Clone, Debug, PartialEq)]
pub enum LogDifference {
    Records(DeletedRecords),
    Keys(DifferingKeys),
    Offsets(DeletedOffsets),
}

impl LogDifference {
    pub fn subject(&self) -> ChangeSubject {
        match self {
            LogDifference::Records(_) => ChangeSubject::Records,
            LogDifference::Keys(_) => ChangeSubject::Keys,
            LogDifference::Offsets(_) => ChangeSubject::Groups,
        }
    }

    /// Whether it only stands for keys that have yet to be compared, or that were all rewritten.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, LogDifference::Keys(keys) if keys.records.is_empty())
    }

    /// Whether the source can be made like the standby without harm to what only it has had.
    pub fn can_be_taken(&self) -> bool {
        match self {
            LogDifference::Records(records) => records.is_deletable && !records.includes_uncopied,
            LogDifference::Keys(keys) => keys.are_writable,
            LogDifference::Offsets(offsets) => offsets.is_certain,
        }
    }
}

/// Compares these `subjects`. The checkpoints must count only what the source really has.
pub(crate) async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    subjects: &[ChangeSubject],
) -> Result<Vec<LogDifference>> {
    let mut found = Vec::new();
    if subjects.contains(&ChangeSubject::Records) {
        found.extend(Box::pin(deleted_records::find(context, partitions)).await?);
    }
    if subjects.contains(&ChangeSubject::Keys) {
        found.extend(Box::pin(keys::find(partitions)).await?);
    }
    if subjects.contains(&ChangeSubject::Groups) {
        found.extend(Box::pin(deleted_offsets::find(context, partitions)).await?);
    }
    Ok(found)
}

/// Whether the source has a log of its own. A lost one gets exactly the standby's records.
fn has_common_history(partition: &PartitionPair) -> bool {
    !partition.topic.is_lost
        && partition.checkpoint.restored_from.is_none()
        && partition.existed_at_source()
}
