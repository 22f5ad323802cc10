//! The subjects by which a check groups its findings.

use serde::{Deserialize, Serialize};

/// The subject of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Copy,
    /// This cluster's controller, coordinator, replicas and periodic check.
    Health,
    /// The free space of this cluster's brokers.
    Disks,
    /// Writes that the mirror forwards, and those that bypass it.
    Writes,
    Topics,
    Groups,
    Settings,
    Logins,
    Acls,
    Quotas,
    Transactions,
    /// The settings that are recommended for a standby.
    Standby,
    /// Lasting differences, which an operator should learn of once.
    Note,
}

impl Subject {
    /// Its heading in a list.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Subject::Copy => "Copy",
            Subject::Health => "Health",
            Subject::Disks => "Disks",
            Subject::Writes => "Writes",
            Subject::Topics => "Topics",
            Subject::Groups => "Groups",
            Subject::Settings => "Settings",
            Subject::Logins => "Logins",
            Subject::Acls => "ACLs",
            Subject::Quotas => "Quotas",
            Subject::Transactions => "Transactions",
            Subject::Standby => "Mirror",
            Subject::Note => "Note",
        }
    }
}
