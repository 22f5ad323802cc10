//! The remedies for the findings of a check. `wording` turns them into commands.

use serde::{Deserialize, Serialize};

/// An action that resolves a finding. It applies to the finding's items, and carries none of its
/// own, so that a command cannot reveal a name that is hidden from the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    ResumeTopics,
    RecoverTopics,
    StartTopics,
    StopTopics,
    /// Puts back on the source what it has lost of the topics.
    RestoreTopics,
    FailBack,
    /// Adds the topics to `mirror.topics.exclude`.
    ExcludeTopics,
    /// Excludes the topics and stops copying them.
    ExcludeRunningTopics,
    /// Adds the groups to `mirror.groups.exclude`.
    ExcludeGroups,
    /// Gives the topics the source's values of the settings that differ.
    AlterTopics,
    CreateUsers,
    CopyAcls,
    CopyQuotas,
    /// Elects leaders for `__transaction_state` uncleanly, and lets one replica be enough.
    ElectCoordinators,
    /// Lets one replica of `__transaction_state` be enough.
    LowerCoordinatorMinIsr,
    /// This remedy and all that follow grant the mirror's user a permission at the source.
    AllowReading,
    /// Allows reading, and retries the partitions that have failed for lack of that permission.
    AllowReadingAndRecover,
    AllowWriting,
    AllowGroups,
    AllowAllGroups,
    AllowCommitting,
    AllowGroupSettings,
    AllowCluster,
    AllowClusterSettings,
    AllowTransactions,
    AllowCreating,
    AllowAddingPartitions,
    AllowDeletingRecords,
    AllowForwardingTransactions,
}

/// An argument that a remedy's commands need apart from the finding's items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Argument {
    /// The mirror's user at the source, such as `User:mirror`.
    Principal,
    /// The current value of `mirror.topics.exclude`.
    ExcludedTopics,
    /// The current value of `mirror.groups.exclude`.
    ExcludedGroups,
}

impl Remedy {
    #[must_use]
    pub const fn argument(self) -> Option<Argument> {
        match self {
            Remedy::ResumeTopics
            | Remedy::RecoverTopics
            | Remedy::StopTopics
            | Remedy::RestoreTopics
            | Remedy::AlterTopics
            | Remedy::CreateUsers
            | Remedy::CopyAcls
            | Remedy::CopyQuotas
            | Remedy::ElectCoordinators
            | Remedy::LowerCoordinatorMinIsr => None,
            // Instead of a start or a failback, the operator may exclude the topics.
            Remedy::StartTopics
            | Remedy::FailBack
            | Remedy::ExcludeTopics
            | Remedy::ExcludeRunningTopics => Some(Argument::ExcludedTopics),
            Remedy::ExcludeGroups => Some(Argument::ExcludedGroups),
            Remedy::AllowReading
            | Remedy::AllowReadingAndRecover
            | Remedy::AllowWriting
            | Remedy::AllowGroups
            | Remedy::AllowAllGroups
            | Remedy::AllowCommitting
            | Remedy::AllowGroupSettings
            | Remedy::AllowCluster
            | Remedy::AllowClusterSettings
            | Remedy::AllowTransactions
            | Remedy::AllowCreating
            | Remedy::AllowAddingPartitions
            | Remedy::AllowDeletingRecords
            | Remedy::AllowForwardingTransactions => Some(Argument::Principal),
        }
    }
}
