//! The importance of each kind of notice that the commands themselves report.

use operations::notice::Notice;

use super::Importance;
use super::problems::{of_all, of_problem};

/// The match has no wildcard, so that a new kind of notice cannot be forgotten.
#[expect(clippy::too_many_lines, reason = "a flat table")]
pub fn of_notice(notice: &Notice) -> Importance {
    match notice {
        // These only pass on a problem.
        Notice::TopicRemarks { remarks, .. } => of_all(remarks),
        Notice::MirrorProblem { cause }
        | Notice::TopicProblem { cause, .. }
        | Notice::StoppedTopicProblem { cause, .. }
        | Notice::PartitionState { cause, .. } => of_problem(cause),
        Notice::PartitionProblem { cause, .. } | Notice::SourcePartitionProblem { cause, .. } => {
            of_notice(cause)
        }
        Notice::CheckBlocker { finding } | Notice::CheckWarning { finding } => {
            of_problem(&finding.problem)
        }

        // What the command has done, besides its result.
        Notice::DiscoveryDeferred
        | Notice::PatternsRemoved { .. }
        | Notice::AllPatternsRemoved { .. }
        | Notice::PatternsMaybeRemoved { .. }
        | Notice::PatternsKept { .. }
        | Notice::PatternsUnknown
        | Notice::AlreadyStopped { .. }
        | Notice::DrainWaited { .. }
        | Notice::ForwardedWritesHeld
        | Notice::PortLeadsToDestination { .. }
        | Notice::PortLeadsToSource { .. } => Importance::Detail,

        // Times, background and advice. If the source is alive or silent, a warning says so.
        Notice::SizesUnknown
        | Notice::SourceAlive { .. }
        | Notice::SourceNotChecked { .. }
        | Notice::SourceTooSlow
        | Notice::ForwardedWritesKept
        | Notice::TruncatedEarlier { .. }
        | Notice::OffsetsCopied { .. }
        | Notice::NoOffsetsToCopy { .. }
        | Notice::OffsetCopyTimeUnknown { .. }
        | Notice::LastCompared { .. } => Importance::Detail,

        // The figures of a stop, which its first lines sum up.
        Notice::SourceLastHeard { .. }
        | Notice::TransactionsAborted { .. }
        | Notice::GroupResumes { .. }
        | Notice::GroupPosition { .. }
        | Notice::CommitStored { .. }
        | Notice::CommitTimeUnknown
        | Notice::MoreGroups { .. }
        | Notice::GroupsUnread
        | Notice::RecordsLost { .. } => Importance::Detail,

        // Something is wrong, or data can be lost or exposed.
        Notice::TopicRefused { .. }
        | Notice::SelectionEmpty { .. }
        | Notice::NotInMirror { .. }
        | Notice::UnmatchedPattern { .. }
        | Notice::OnlyStoppedTopics { .. }
        | Notice::OnlyExcludedTopics { .. }
        | Notice::UnmatchedAtSource { .. }
        | Notice::TopicLosesRecords { .. }
        | Notice::RecordsDiscarded { .. }
        | Notice::HasLocalRecords { .. }
        | Notice::HasDeletedRecords { .. }
        | Notice::HasOutdatedRecords { .. }
        | Notice::HasGroupProgress { .. }
        | Notice::StartRefused { .. }
        | Notice::StartNeedsConsent
        | Notice::TopicExists { .. }
        | Notice::StartLacksPreview
        | Notice::GroupsRewound { .. }
        | Notice::GroupRewind { .. }
        | Notice::HiddenGroupsRewind { .. }
        | Notice::RewindsUnknown { .. }
        | Notice::ReadOnlyAgain { .. }
        | Notice::RunningTopicsExcluded { .. }
        | Notice::WouldNotChange { .. }
        | Notice::WouldSavePatterns { .. }
        | Notice::WouldFollowDeletions
        | Notice::TopicsOnlyAtDestination { .. }
        | Notice::SourceAhead { .. }
        | Notice::SourceUnavailable
        | Notice::StopPending { .. }
        | Notice::WaitInterrupted
        | Notice::ProgressUnreadable { .. }
        | Notice::ClusterSilent
        | Notice::PartitionsNotStopped { .. }
        | Notice::DrainRefused
        | Notice::DrainInterrupted { .. }
        | Notice::DrainTimedOut { .. }
        | Notice::SourceBelowMinIsr { .. }
        | Notice::SourceMinIsrDenied { .. }
        | Notice::RareWrites { .. }
        | Notice::WrittenAfterDrain
        | Notice::DeletionsWait { .. }
        | Notice::DrainWouldAsk { .. }
        | Notice::DeletionsApplied { .. }
        | Notice::DelayedRecordsDeleted { .. }
        | Notice::DeletedTopics { .. }
        | Notice::DeletedGroups { .. }
        | Notice::WaitingSettings { .. }
        | Notice::DeletedRecordsRemain { .. }
        | Notice::DeletedTopicsLeftOut { .. }
        | Notice::DifferencesRemain { .. }
        | Notice::TopicsRemain { .. }
        | Notice::AclsNotBroughtBack { .. }
        | Notice::AclsRemain { .. }
        | Notice::QuotasRemain { .. }
        | Notice::LikenessUnknown { .. }
        | Notice::AwaitsFirstResponse
        | Notice::AwaitsSource { .. }
        | Notice::AwaitsRetry { .. }
        | Notice::AwaitsMirroring { .. }
        | Notice::AwaitsKeyRepair { .. }
        | Notice::AwaitsWrites { .. }
        | Notice::AwaitsDirectWrites { .. }
        | Notice::AwaitsCopy { .. }
        | Notice::AwaitsForwarding { .. }
        | Notice::AwaitsNewPartitions { .. }
        | Notice::AwaitsSourceEnds { .. }
        | Notice::AwaitsSourceFollowers { .. }
        | Notice::AwaitsNewLeaders { .. }
        | Notice::AwaitsTransactions { .. }
        | Notice::AwaitsProducers { .. }
        | Notice::DirectProducer { .. }
        | Notice::AwaitsMembers { .. }
        | Notice::AwaitsRecentGroups { .. }
        | Notice::AwaitsPendingOffsets { .. }
        | Notice::AwaitsConnectWorkers { .. }
        | Notice::AwaitsMembersWithoutOffsets { .. }
        | Notice::AwaitsNewTopics { .. }
        | Notice::AwaitsOffsetCopy
        | Notice::AwaitsForwardedWrites
        | Notice::QuietPeriod { .. }
        | Notice::SourceLeftRunning
        | Notice::SourceStillWritten { .. }
        | Notice::HeardAt { .. }
        | Notice::HeardBetween { .. }
        | Notice::StoppedBeforeComparison { .. }
        | Notice::TransactionTorn { .. }
        | Notice::RemovalsUnknown { .. }
        | Notice::OffsetsReused { .. }
        | Notice::PartitionRewind { .. }
        | Notice::KnownLoss { .. }
        | Notice::RecordsExpire { .. }
        | Notice::RecordsWouldExpire { .. }
        | Notice::DeletedRecordsKept { .. }
        | Notice::SourceLogStart { .. }
        | Notice::StoppedEarly { .. }
        | Notice::StoppedEmpty { .. }
        | Notice::MatchingTopicsUnmirrored { .. }
        | Notice::PartitionsOnlyAtSource { .. }
        | Notice::SourceHasOlderRecords { .. }
        | Notice::PartitionHasGaps { .. }
        | Notice::GapAt { .. }
        | Notice::GapRange { .. }
        | Notice::GapsBetween { .. }
        | Notice::GapReadersUnknown
        | Notice::GapPassed
        | Notice::GapNotPassed { .. }
        | Notice::MoreGaps { .. }
        | Notice::PartitionFailed { .. }
        | Notice::ForwardingProblem { .. }
        | Notice::SourceReplicasUnknown
        | Notice::SourceReplicasUnchecked
        | Notice::SourceLacksReplicas
        | Notice::FetchUnanswered { .. }
        | Notice::CheckFailed { .. }
        | Notice::PortStillLeadsToSource { .. }
        | Notice::PortStillLeadsToDestination { .. }
        | Notice::SourceKeepsClients
        | Notice::ClientsNeedRestart
        | Notice::PortUnchecked
        | Notice::PortProblem { .. }
        | Notice::RedirectedToReadOnly { .. }
        | Notice::WritableInBothClusters { .. }
        | Notice::PartitionNotVerified { .. }
        | Notice::CopyStartsLater { .. }
        | Notice::Unknown(_) => Importance::Warning,
    }
}
