//! Finds what clients would notice in the logs and groups after the backfill. It only adds records
//! and offsets, so it cannot take along what the standby lacks. Nor is a lack always a deletion,
//! which is why the operator decides about each of these.

mod deleted_offsets;
mod deleted_records;
mod keys;

use std::fmt;

use client::admin::Admin;
use protocol::ids::TopicPartition;

pub use self::deleted_records::DeletedRecords;
pub use self::keys::DifferingKeys;
use super::context::BackfillContext;
use super::error::{Error, Result};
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
    /// Only the source has the group's offsets here, and the standby may have deleted its own.
    Offsets {
        group: String,
        partitions: Vec<TopicPartition>,
    },
}

impl LogDifference {
    pub fn subject(&self) -> ChangeSubject {
        match self {
            LogDifference::Records(_) => ChangeSubject::Records,
            LogDifference::Keys(_) => ChangeSubject::Keys,
            LogDifference::Offsets { .. } => ChangeSubject::Groups,
        }
    }

    /// Makes the source like the standby. For keys, no backfill may be under way, because it
    /// would take their records for those of another writer.
    pub(crate) async fn take_to_source(&self, standby: &Admin, source: &Admin) -> Result<()> {
        match self {
            LogDifference::Records(records) => {
                Box::pin(records.delete(source)).await.map_err(Error::at_source)
            }
            LogDifference::Keys(keys) => Box::pin(keys.write(standby, source)).await,
            LogDifference::Offsets { group, partitions } => {
                let deletion = deleted_offsets::delete(source, group, partitions);
                Box::pin(deletion).await.map_err(Error::at_source)
            }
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
