//! The table that gives each problem of a check its subject, its severity and its remedy.

use serde::{Deserialize, Serialize};

use super::remedy::Remedy;
use crate::problem::{Problem, Subject};
use crate::watermarks::awaits_only_transactions;

/// A copy that is further behind than this gets a warning.
const BEHIND_WARNING_SECONDS: i64 = 5;

/// A copy that is further behind than this is not ready. The sample alerts have the same limit.
pub(super) const BEHIND_MAX_SECONDS: i64 = 300;

/// How much a finding matters, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Applications would lose data, or not work on the destination.
    Blocker,
    /// A check could not run, so nobody knows whether there is a blocker.
    Unknown,
    /// A difference that may be intended.
    Warning,
    Ok,
}

impl Severity {
    /// Whether a mirror with such a finding cannot be READY.
    #[must_use]
    pub const fn prevents_ready(self) -> bool {
        matches!(self, Severity::Blocker | Severity::Unknown)
    }
}

/// A problem without a row blocks the copy, so that a forgotten row cannot make a mirror READY.
pub(super) fn rate(problem: &Problem) -> (Subject, Severity, Option<Remedy>) {
    row(problem).unwrap_or((Subject::Copy, Severity::Blocker, None))
}

/// Returns `None` for an unknown code, and for one that is only the cause of other problems.
#[expect(clippy::too_many_lines, reason = "a flat table")]
#[expect(clippy::wildcard_enum_match_arm, reason = "most problems are only the causes of others")]
pub(super) fn row(problem: &Problem) -> Option<(Subject, Severity, Option<Remedy>)> {
    use Problem as P;
    use Severity::{Blocker, Ok, Unknown, Warning};
    use Subject::{
        Acls, Copy, Disks, Groups, Health, Logins, Quotas, Settings, Standby, Topics,
        Transactions, Writes,
    };
    Some(match problem {
        P::CaughtUp | P::Lagging { seconds: ..=BEHIND_WARNING_SECONDS, .. } => (Copy, Ok, None),
        P::Lagging { seconds: ..=BEHIND_MAX_SECONDS, .. } => (Copy, Warning, None),
        P::Lagging { .. }
        | P::NoTopics
        | P::CatchingUp
        | P::SourceDown { .. }
        | P::SourceUnusable { .. }
        | P::PartitionsUnavailable { .. }
        | P::SourceSilent
        | P::PartitionsOffline
        | P::PartitionsBlocked { .. }
        | P::CopyLacksSpace
        | P::CopyDamaged { .. }
        | P::MayLackTombstones
        | P::KeyRepairFailed { .. }
        | P::KeyRepairNeedsUpgrade
        | P::KeysLostAtSource { .. }
        | P::FailoverInProgress
        | P::FailbackInProgress
        | P::AllStopped => (Copy, Blocker, None),
        P::PartitionsFailed => (Copy, Blocker, Some(Remedy::RecoverTopics)),
        P::ReadingDenied => (Copy, Blocker, Some(Remedy::AllowReadingAndRecover)),
        P::SourceLostTopics | P::SourceLostTail | P::TopicsRecreated | P::RestoreUnfinished => {
            (Copy, Blocker, Some(Remedy::RestoreTopics))
        }
        P::TopicsDeleted => (Copy, Warning, Some(Remedy::RestoreTopics)),
        P::TopicsPaused => (Copy, Blocker, Some(Remedy::ResumeTopics)),
        P::ExcludedTopicsPaused => (Copy, Blocker, Some(Remedy::StopTopics)),
        P::PartlyStopped => (Copy, Blocker, Some(Remedy::StartTopics)),
        P::StoppedTopicsWritten => (Copy, Blocker, Some(Remedy::FailBack)),
        P::TopicsAffected { .. } | P::SyncIncomplete { .. } => (Copy, Warning, None),
        P::SourceControllersSilent { .. } => (Copy, Warning, None),
        P::ComparisonFailed => (Copy, Unknown, None),
        P::CheckFailed { .. } => (Health, Unknown, None),
        P::ChecksWaived { .. } => (Subject::Note, Ok, None),
        P::NotCompared { subject, cause, .. } => (*subject, Unknown, missing_permission(cause)),

        P::QuorumLost { .. } => (Health, Blocker, None),
        P::NoController | P::NoMirrorCoordinator | P::TooFewReplicas | P::ComparisonStale => {
            (Health, Blocker, None)
        }
        P::UpgradeUnfinished => (Health, Warning, None),
        P::FullDisksBlockWrites { .. } => (Disks, Blocker, None),
        P::FullDisksReduceReplicas { .. } => (Disks, Warning, None),
        P::TombstonesKept { .. } => (Disks, Warning, None),
        P::OlderClientsRefused | P::MinIsrLower => (Subject::Note, Ok, None),
        P::RecommendedSettingsUnset => (Standby, Warning, None),

        P::WritesAllowed => (Writes, Ok, None),
        P::WritingDenied => (Writes, Blocker, Some(Remedy::AllowWriting)),
        // Not every application needs these three.
        P::CreatingDenied => (Writes, Warning, Some(Remedy::AllowCreating)),
        P::AddingPartitionsDenied => (Writes, Warning, Some(Remedy::AllowAddingPartitions)),
        P::DeletingRecordsDenied => (Writes, Warning, Some(Remedy::AllowDeletingRecords)),
        P::WritesFailing => (Writes, Warning, None),
        P::DirectWrites { .. } => (Writes, Warning, Some(Remedy::ExcludeRunningTopics)),
        P::DirectConsumers => (Groups, Warning, Some(Remedy::ExcludeGroups)),
        P::SourceTopicsInUse { .. } => (Copy, Warning, None),

        P::TopicsComplete => (Topics, Ok, None),
        P::TopicsDenied => (Topics, Blocker, Some(Remedy::AllowReading)),
        P::TopicNamesTaken => (Topics, Blocker, Some(Remedy::ExcludeTopics)),
        P::TopicsNotCopied | P::PartitionsMissing => (Topics, Blocker, None),
        P::TopicsHidden => (Topics, Unknown, None),
        P::TopicsLeftOut => (Topics, Warning, Some(Remedy::StartTopics)),
        P::PartialCopies | P::TopicsInNoMirror => (Topics, Warning, None),
        P::ImpossiblePatterns { .. } | P::ExclusionsUnmatched => (Topics, Warning, None),
        P::ExclusionsMatchOthers => (Topics, Warning, None),
        P::TopicNamesReserved => (Topics, Warning, Some(Remedy::ExcludeTopics)),

        P::GroupsComplete => (Groups, Ok, None),
        P::GroupsHidden => (Groups, Blocker, Some(Remedy::AllowAllGroups)),
        P::CommitsDenied { .. } => (Groups, Blocker, Some(Remedy::AllowCommitting)),
        P::CommitsConflict { .. } | P::CommitsStalled { .. } => (Groups, Blocker, None),
        P::GroupsClash { .. } => (Groups, Blocker, None),
        P::GroupsDenied => (Groups, Blocker, Some(Remedy::AllowGroups)),
        P::OffsetsOld { cause, .. } | P::OffsetsNeverCopied { cause }
            if awaits_only_transactions(cause) =>
        {
            (Groups, Warning, None)
        }
        P::OffsetSyncFailing | P::OffsetsNeverCopied { .. } => (Groups, Blocker, None),
        P::OffsetsOld { seconds: BEHIND_MAX_SECONDS.., .. } => (Groups, Blocker, None),
        P::OffsetsOld { .. } | P::GroupsLeftOut | P::ShareGroupsDiffer => (Groups, Warning, None),
        P::GroupPatternsUnmatched => (Groups, Warning, None),
        P::ShareGroupSettingsDenied => (Groups, Unknown, Some(Remedy::AllowGroupSettings)),

        P::SettingsEqual => (Settings, Ok, None),
        P::SettingsStricter => (Settings, Blocker, Some(Remedy::AlterTopics)),
        P::SettingsDiffer => (Settings, Warning, None),
        P::PolicyUnsettled { .. } => (Settings, Warning, None),
        P::SettingsNotCompared => (Settings, Unknown, None),

        P::UsersComplete => (Logins, Ok, None),
        P::UsersMissing => (Logins, Blocker, Some(Remedy::CreateUsers)),
        // Without a comparison, nobody knows whether applications could log in.
        P::NeverCompared | P::NoScramUsers | P::IamUnsupported { .. } => (Logins, Blocker, None),
        P::ProtocolNotOffered { .. } | P::MechanismNotOffered { .. } => (Logins, Blocker, None),
        P::CertificatesExpired | P::OpenListeners { .. } => (Logins, Blocker, None),
        P::CertificatesExpiring | P::SourceCertificatesExpiring => (Logins, Warning, None),
        P::CertificatesUnchecked { .. } => (Logins, Unknown, None),
        // No source can list these users, so this is a limit of the check, like passwords.
        P::UsersNotListable { .. } => (Subject::Note, Ok, None),

        P::AclsComplete | P::NoSourceAuthorizer => (Acls, Ok, None),
        P::RevocationsWaiting | P::DenialsNotApplied => (Acls, Blocker, None),
        P::AclsNeeded { locked: true } => (Acls, Blocker, None),
        P::AclsNeeded { locked: false } => (Acls, Warning, None),
        P::SourceAclsUnknown => (Acls, Unknown, None),
        P::AclsNotCopied { denied } => (Acls, Blocker, denied.then_some(Remedy::AllowCluster)),
        // The remedy copies all ACLs, which must not replace a narrower choice of the operator.
        P::AllowAclsMissing { filtered } => {
            (Acls, Blocker, (!filtered).then_some(Remedy::CopyAcls))
        }
        P::DenyAclsMissing { filtered } => {
            (Acls, Warning, (!filtered).then_some(Remedy::CopyAcls))
        }
        // A missing authorizer is a blocker if the destination has users; see `still_valid`.
        P::NoAuthorizer | P::TopicsWithoutAcls | P::AclsInvalid => (Acls, Warning, None),

        P::QuotasComplete => (Quotas, Ok, None),
        P::QuotasDiffer => (Quotas, Warning, Some(Remedy::CopyQuotas)),
        P::QuotasOverridden => (Quotas, Warning, None),

        P::TransactionalIdsComplete | P::TransactionsForwarded => (Transactions, Ok, None),
        P::TransactionCoordinatorsOffline { .. } => {
            (Transactions, Blocker, Some(Remedy::ElectCoordinators))
        }
        P::TransactionCoordinatorsBelowMinIsr { .. } => {
            (Transactions, Blocker, Some(Remedy::LowerCoordinatorMinIsr))
        }
        P::TransactionsDenied { .. } => {
            (Transactions, Warning, Some(Remedy::AllowForwardingTransactions))
        }
        P::TransactionalIdsNotCopied
        | P::TransactionVersionTooLow
        | P::TransactionProtocolTooOld => (Transactions, Warning, None),
        P::TransactionsUntested => (Transactions, Unknown, None),

        _ => return None,
    })
}

/// The remedy for a comparison that has failed for lack of a permission at the source.
fn missing_permission(cause: &Problem) -> Option<Remedy> {
    let remedies = [
        (Problem::ClusterDenied, Remedy::AllowCluster),
        (Problem::ClusterSettingsDenied, Remedy::AllowClusterSettings),
        (Problem::GroupsHidden, Remedy::AllowAllGroups),
        (Problem::TransactionsHidden, Remedy::AllowTransactions),
    ];
    remedies.into_iter().find_map(|(denial, remedy)| (denial == *cause).then_some(remedy))
}
