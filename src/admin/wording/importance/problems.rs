//! The importance of each kind of problem that brokers report.

use mirror::problem::{List, Problem};

use super::Importance;

/// The match has no wildcard, so that a new kind of problem cannot be forgotten.
#[expect(clippy::too_many_lines, reason = "a flat table")]
pub fn of_problem(problem: &Problem) -> Importance {
    match problem {
        // These only say where other problems have occurred.
        Problem::TopicsAffected { cause }
        | Problem::SyncIncomplete { cause, .. }
        | Problem::SyncsIncomplete { cause, .. } => of_problem(cause),
        Problem::Several { problems } | Problem::Remarks { problems } => of_all(problems),

        // Good news.
        Problem::CaughtUp
        | Problem::TopicsComplete
        | Problem::SettingsEqual
        | Problem::GroupsComplete
        | Problem::UsersComplete
        | Problem::AclsComplete
        | Problem::NoSourceAuthorizer
        | Problem::QuotasComplete
        | Problem::WritesAllowed
        | Problem::TransactionalIdsComplete
        | Problem::TransactionsForwarded => Importance::Detail,

        // Progress, and what passes by itself.
        Problem::Lagging { .. }
        | Problem::FailoverInProgress
        | Problem::CatchingUp
        | Problem::LossNotRuledOut
        | Problem::PortNotOpen
        | Problem::NewTopics { .. }
        | Problem::NewPartitions { .. }
        | Problem::PartitionsSkipped { .. }
        | Problem::OffsetsAwaitMirroring { .. }
        | Problem::FailbackInProgress
        | Problem::Restarting
        | Problem::NotRunning
        | Problem::NotCoordinator => Importance::Detail,

        // What the operator has chosen, or what follows from that.
        Problem::NoTopics
        | Problem::TopicsPaused
        | Problem::ExcludedTopicsPaused
        | Problem::PartlyStopped
        | Problem::StoppedTopicsWritten
        | Problem::AllStopped
        | Problem::TopicsLeftOut
        | Problem::ExclusionsUnmatched
        | Problem::ExclusionsMatchOthers
        | Problem::TopicNamesReserved
        | Problem::GroupPatternsUnmatched
        | Problem::PartialCopies
        | Problem::SettingsNotCopied { .. }
        | Problem::SettingsDelayed { .. }
        | Problem::DelayedSettingsDropped { .. }
        | Problem::TombstonesKept { .. }
        | Problem::GroupsLeftOut
        | Problem::GroupsSkipped { .. }
        | Problem::DenialsOnStoppedTopics { .. }
        | Problem::DeletedAclsKept { .. }
        | Problem::Truncated { .. }
        | Problem::Throttled { .. }
        | Problem::DelayedByQuota
        | Problem::TieredSizeEstimated
        | Problem::FormatNotChecked
        | Problem::SettingsWillDiffer { .. } => Importance::Detail,

        // Summaries of what partitions, topics and syncs report more precisely.
        Problem::SourceSilent
        | Problem::PartitionsFailed
        | Problem::PartitionsBlocked { .. }
        | Problem::ReadingDenied
        | Problem::CopyLacksSpace
        | Problem::SourceInUse
        | Problem::CopyInterrupted { .. }
        | Problem::TopicsDeleted
        | Problem::TopicsRecreated
        | Problem::PartitionsMissing
        | Problem::TopicNamesTaken
        | Problem::TopicsNotCopied
        | Problem::MoreTopicProblems { .. }
        | Problem::OffsetSyncFailing
        | Problem::OffsetsOld { .. }
        | Problem::OffsetsNeverCopied { .. }
        | Problem::WritesFailing => Importance::Detail,

        // Whether applications could move to the destination. The copy itself is sound.
        Problem::CertificatesExpiring
        | Problem::CertificatesUnchecked { .. }
        | Problem::SourceCertificatesExpiring
        | Problem::OlderClientsRefused
        | Problem::MinIsrLower
        | Problem::RecommendedSettingsUnset
        | Problem::NeverCompared
        | Problem::ComparisonStale
        | Problem::ComparisonFailed
        | Problem::CheckFailed { .. }
        | Problem::ChecksWaived { .. }
        | Problem::TopicsHidden
        | Problem::NotCompared { .. }
        | Problem::ComparisonBusy
        | Problem::ComparisonSkipped
        | Problem::TopicsInNoMirror
        | Problem::SettingsStricter
        | Problem::SettingsDiffer
        | Problem::ShareGroupsDiffer
        | Problem::ShareGroupSettingsDenied
        | Problem::UsersMissing
        | Problem::NoScramUsers
        | Problem::IamUnsupported { .. }
        | Problem::ProtocolNotOffered { .. }
        | Problem::MechanismNotOffered { .. }
        | Problem::UsersNotListable { .. }
        | Problem::AclsNeeded { .. }
        | Problem::NoAuthorizer
        | Problem::UpgradeUnfinished
        | Problem::AllowAclsMissing { .. }
        | Problem::DenyAclsMissing { .. }
        | Problem::TopicsWithoutAcls
        | Problem::AclsInvalid
        | Problem::QuotasDiffer
        | Problem::QuotasOverridden
        | Problem::CreatingDenied
        | Problem::AddingPartitionsDenied
        | Problem::DeletingRecordsDenied
        | Problem::DirectConsumers
        | Problem::TransactionalIdsNotCopied
        | Problem::TransactionVersionTooLow
        | Problem::TransactionsDenied { .. }
        | Problem::TransactionsUntested => Importance::Detail,

        // Why automatic failover is not armed.
        Problem::RecentDirectWriters
        | Problem::MembersAtSource { .. }
        | Problem::MembersHidden
        | Problem::MembersUnknown
        | Problem::SourceFailing
        | Problem::SourceAlsoFailing { .. }
        | Problem::SourceFailingTooLong
        | Problem::SourceNotSeenWorking
        | Problem::EvidenceStale
        | Problem::WritersHiddenByLag { .. }
        | Problem::FragileTopicsIgnored { .. }
        | Problem::WritersNotWatchedYet
        | Problem::FirstCopyIncomplete
        | Problem::BrokerNotPolled { .. }
        | Problem::PollsMissing
        | Problem::FirstPollPending
        | Problem::NothingCopied
        | Problem::SomeTopicsStopped
        | Problem::LeadersMissing
        | Problem::TransactionCoordinatorsMissing => Importance::Detail,

        // Something is wrong, or data can be lost or exposed.
        Problem::SourceDown { .. }
        | Problem::SourceUnusable { .. }
        | Problem::PartitionsOffline
        | Problem::SourceTopicsInUse { .. }
        | Problem::PartitionsUnavailable { .. }
        | Problem::SourceBrokersSilent
        | Problem::SourceLeadersMissing { .. }
        | Problem::SourceLeadersSilent { .. }
        | Problem::SourceUnverified
        | Problem::SourceReplicasMissing { .. }
        | Problem::SourceFailsWrites { .. }
        | Problem::SourceControllersSilent { .. }
        | Problem::SourceLostTopics
        | Problem::SourceLostTail
        | Problem::RestoreUnfinished
        | Problem::RevocationsWaiting
        | Problem::SyncSuspended
        | Problem::QuorumLost { .. }
        | Problem::NoController
        | Problem::NoMirrorCoordinator
        | Problem::TransactionCoordinatorsOffline { .. }
        | Problem::TransactionCoordinatorsBelowMinIsr { .. }
        | Problem::TooFewReplicas
        | Problem::FullDisksBlockWrites { .. }
        | Problem::FullDisksReduceReplicas { .. }
        | Problem::OpenListeners { .. }
        | Problem::CertificatesExpired
        | Problem::PortAffected { .. }
        | Problem::PortUnusable { .. }
        | Problem::PortBrokerSilent
        | Problem::PortHeld
        | Problem::PortProtocolDiffers { .. }
        | Problem::NotRunningOn { .. }
        | Problem::MinIsrUnknown { .. }
        | Problem::MinIsrNotShown { .. }
        | Problem::MinIsrTimedOut
        | Problem::OffsetsTimedOut
        | Problem::CountLacksLeader
        | Problem::CountLeaderNotReady
        | Problem::CountInterrupted
        | Problem::TopicsDenied
        | Problem::NewTopicsInOtherMirrors { .. }
        | Problem::NewTopicNamesTaken { .. }
        | Problem::DeletedCopiesLeftOut { .. }
        | Problem::TopicsNotStarted { .. }
        | Problem::SurvivorLeads { .. }
        | Problem::CopyDamaged { .. }
        | Problem::OlderRecordsKept
        | Problem::MayLackTombstones
        | Problem::TombstonesExpiring
        | Problem::KeyRepairFailed { .. }
        | Problem::KeyRepairNeedsUpgrade
        | Problem::KeysLostAtSource { .. }
        | Problem::KeysRemoved { .. }
        | Problem::PolicyUnsettled { .. }
        | Problem::SettingsCopyFailed { .. }
        | Problem::GroupsDenied
        | Problem::GroupsHidden
        | Problem::SourceCoordinatorsHidden
        | Problem::SourceMirrorsHidden
        | Problem::LoopsUnchecked { .. }
        | Problem::OffsetsWait { .. }
        | Problem::AwaitedUnlisted
        | Problem::AwaitedNotMirrored
        | Problem::AwaitedNameTaken
        | Problem::AwaitedNotMirroring
        | Problem::AwaitedEndUnknown
        | Problem::AwaitedInTransaction
        | Problem::AwaitedInRunningTransaction
        | Problem::AwaitedBehind
        | Problem::ImpossiblePatterns { .. }
        | Problem::CommitsConflict { .. }
        | Problem::CommitsDenied { .. }
        | Problem::CommitsStalled { .. }
        | Problem::GroupsInUse { .. }
        | Problem::CommitsRefused { .. }
        | Problem::ConsumersStayRefused { .. }
        | Problem::GroupsMoved { .. }
        | Problem::GroupsClash { .. }
        | Problem::GroupsAhead { .. }
        | Problem::GroupsVanished { .. }
        | Problem::GroupsAtLogStart { .. }
        | Problem::GroupsBehindStart { .. }
        | Problem::OffsetsAwaitMembers { .. }
        | Problem::OffsetCopyFailed { .. }
        | Problem::OffsetCopyLacksCoordinator
        | Problem::AclsNotCopied { .. }
        | Problem::SourceAclsUnknown
        | Problem::SettingsNotCompared
        | Problem::DenialsOmitted { .. }
        | Problem::DenialsNotApplied
        | Problem::DenialsKept
        | Problem::StartNeedsAuthorizer
        | Problem::StartNeedsDenials { .. }
        | Problem::InvalidAclsSkipped { .. }
        | Problem::WritingDenied
        | Problem::DirectWrites { .. }
        | Problem::WriteFailed { .. }
        | Problem::WritesRefused { .. }
        | Problem::WriteLeaderUnknown
        | Problem::WriteLinkFailed { .. }
        | Problem::WriteUnanswered
        | Problem::WriteWithoutOffset
        | Problem::WritesUnavailable { .. }
        | Problem::WritesUnanswered
        | Problem::WriteOutOfSequence
        | Problem::WriteNotCopiedBack
        | Problem::WriteNotFound
        | Problem::EarlierWriteFailed
        | Problem::WriteWhileNotCopying { .. }
        | Problem::WriteHeldTooLong
        | Problem::WriteInterruptedByStop
        | Problem::WritesNoLongerForwarded
        | Problem::TransactionProtocolTooOld
        | Problem::NoSourceBroker
        | Problem::SourceElecting
        | Problem::LeaderUnreachable { .. }
        | Problem::FetchRefused { .. }
        | Problem::BatchExceedsMemory { .. }
        | Problem::BatchTooLarge { .. }
        | Problem::NotAuthorized { .. }
        | Problem::NotAuthenticated { .. }
        | Problem::TopicDeleted
        | Problem::TopicRecreated { .. }
        | Problem::ClusterChanged { .. }
        | Problem::OldFormat
        | Problem::GaveUp { .. }
        | Problem::CopyOutdated
        | Problem::Diverged { .. }
        | Problem::DivergedAgain
        | Problem::StartWouldRemoveRecords { .. }
        | Problem::MirrorLoop { .. }
        | Problem::NeverMirrored { .. }
        | Problem::EpochTooHigh { .. }
        | Problem::TruncatedBelowCompaction
        | Problem::CopiedAgain
        | Problem::Gap { .. }
        | Problem::FollowersBehind
        | Problem::AwaitingTransactionCoordinator { .. }
        | Problem::FailedBeforeFailover { .. }
        | Problem::StateUnreadable { .. }
        | Problem::DisksFull { .. }
        | Problem::BelowMinIsr { .. }
        | Problem::RequestRefused { .. }
        | Problem::TruncationUnknown { .. }
        | Problem::PartitionLeaderless { .. }
        | Problem::LeaderChanged { .. }
        | Problem::NodeSilent { .. }
        | Problem::PartitionNotComparable { .. }
        | Problem::LogNotOpen
        | Problem::StartPositionIgnored
        | Problem::CompactedCopiedWhole
        | Problem::OlderRecordsSkipped
        | Problem::SettingsInvalid { .. }
        | Problem::SourceKeepsLess { .. }
        | Problem::SourceSettingsUnknown
        | Problem::StopEndsBackfill
        | Problem::SourceUnreachable
        | Problem::NetworkFailed { .. }
        | Problem::NetworkTimedOut { .. }
        | Problem::SourceTimedOut
        | Problem::MirrorsTimedOut
        | Problem::GroupsTimedOut
        | Problem::ClusterDenied
        | Problem::ClusterSettingsDenied
        | Problem::GroupDenied { .. }
        | Problem::GroupSettingsDenied { .. }
        | Problem::TransactionsHidden
        | Problem::UsersNotListed { .. }
        | Problem::AclsNotListed { .. }
        | Problem::QuotasNotListed { .. }
        | Problem::GroupsNotListedForSync { .. }
        | Problem::GroupsNotListedForCheck { .. }
        | Problem::TransactionsNotListed { .. }
        | Problem::SourceCoordinatorsOffline
        | Problem::SourceOffsetsIncomplete
        | Problem::ShareLogEndsMissing
        | Problem::PermissionsNotReported
        | Problem::TopicSettingsRefused { .. }
        | Problem::TopicSettingsMissing { .. }
        | Problem::SettingsNotDescribed
        | Problem::TooManyAcls
        | Problem::TooManyQuotas
        | Problem::TooManyOffsets { .. }
        | Problem::CommandRefused { .. }
        | Problem::ItemRefused { .. }
        | Problem::EpochsRefused { .. }
        | Problem::PartitionRefused { .. }
        | Problem::GroupRefused { .. }
        | Problem::ShareGroupsDisabled { .. }
        | Problem::GroupIdTaken { .. }
        | Problem::CommitMetadataTooLarge { .. }
        | Problem::GroupSettingDiffers { .. }
        | Problem::NoLocalCoordinator { .. }
        | Problem::LocalCoordinatorsOffline
        | Problem::LocalGroupsNotListed { .. }
        | Problem::LocalOffsetsIncomplete
        | Problem::OffsetCopyTimedOut
        | Problem::AclsNotEnforced
        | Problem::TopicAwaitsAcls { .. }
        | Problem::Other { .. }
        | Problem::Unknown(_) => Importance::Warning,
    }
}

/// The importance of the most important one. Those that the list only counts could be warnings.
pub(super) fn of_all(problems: &List<Problem>) -> Importance {
    if problems.count > problems.items.len() {
        return Importance::Warning;
    }
    problems.items.iter().map(of_problem).max().unwrap_or(Importance::Detail)
}
