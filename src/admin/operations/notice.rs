//! The codes of the messages that commands produce themselves. Like those of a [`Problem`], they
//! never change once they are released. Brokers neither send nor store notices.
//!
//! Some fields mean the same everywhere. `preview` marks what has not happened yet, `minimum` says
//! that there may be more than `records`, and times are in the format of RFC 3339.

use mirror::codes;
use mirror::problem::sentences::SentenceTable;
use mirror::problem::{List, Problem};
use mirror::verdict::finding::Finding;

use crate::partitions::PartitionsByTopic;

/// The sentences of these codes.
pub static SENTENCES: SentenceTable = SentenceTable::new(include_str!("sentences.txt"));

codes! {
    /// One of the `notes` or `errors` of a command, or a part of one.
    Notice {
        // The selection of topics.
        TopicRefused { topic: String, cause: Box<Problem> } = "topic-refused",
        TopicRemarks { topics: Vec<String>, remarks: List<Problem> } = "topic-remarks",
        SelectionEmpty { mirror: String } = "selection-empty",
        NotInMirror { topic: String, mirror: String } = "not-in-mirror",
        UnmatchedPattern { pattern: String, mirror: String } = "unmatched-pattern",
        OnlyStoppedTopics { pattern: String, mirror: String } = "only-stopped-topics",
        OnlyExcludedTopics { pattern: String } = "only-excluded-topics",
        /// `topics` have similar names, and `regex` is the pattern read as a shell glob.
        UnmatchedAtSource { pattern: String, topics: Option<Vec<String>>, regex: Option<String> }
            = "unmatched-at-source",

        // Starts and their previews.
        TopicLosesRecords { topic: String, removals: List<Notice> } = "topic-loses-records",
        RecordsDiscarded { cause: Box<Notice> } = "records-discarded",
        /// `first` and `last` are the records' times. `onwards`: the last time is not known.
        HasLocalRecords {
            topic: String,
            records: i64,
            minimum: bool,
            first: Option<String>,
            last: Option<String>,
            onwards: bool
        } = "has-local-records",
        HasDeletedRecords { topic: String, records: i64, minimum: bool } = "has-deleted-records",
        HasOutdatedRecords { topic: String, records: i64, minimum: bool } = "has-outdated-records",
        HasGroupProgress { topic: String, groups: List<String> } = "has-group-progress",
        StartRefused { preview: bool } = "start-refused",
        StartNeedsConsent = "start-needs-consent",
        TopicExists { topic: String } = "topic-exists",
        StartLacksPreview = "start-lacks-preview",
        GroupsRewound { groups: List<Notice>, preview: bool } = "groups-rewound",
        GroupRewind { group: String, offsets: i64 } = "group-rewind",
        HiddenGroupsRewind { offsets: i64 } = "hidden-groups-rewind",
        RewindsUnknown { causes: List<Problem>, preview: bool } = "rewinds-unknown",
        ReadOnlyAgain { topic: String } = "read-only-again",
        DiscoveryDeferred = "discovery-deferred",
        RunningTopicsExcluded { topics: List<String>, preview: bool } = "running-topics-excluded",
        WouldNotChange { mirror: String } = "would-not-change",
        WouldSavePatterns { mirror: String } = "would-save-patterns",
        WouldFollowDeletions = "would-follow-deletions",
        SizesUnknown = "sizes-unknown",
        TopicsOnlyAtDestination { topics: Vec<String> } = "topics-only-at-destination",

        // Stops and drains.
        PatternsRemoved { patterns: List<String>, preview: bool } = "patterns-removed",
        AllPatternsRemoved { preview: bool } = "all-patterns-removed",
        PatternsMaybeRemoved { patterns: List<String>, preview: bool } = "patterns-maybe-removed",
        PatternsKept { patterns: List<String> } = "patterns-kept",
        PatternsUnknown = "patterns-unknown",
        AlreadyStopped { topics: Vec<String> } = "already-stopped",
        SourceAhead { topics: Vec<String> } = "source-ahead",
        SourceUnavailable = "source-unavailable",
        StopPending { cause: Box<Notice> } = "stop-pending",
        WaitInterrupted = "wait-interrupted",
        ProgressUnreadable { message: String } = "progress-unreadable",
        ClusterSilent = "cluster-silent",
        PartitionsNotStopped { count: usize } = "partitions-not-stopped",
        DrainRefused = "drain-refused",
        DrainInterrupted { activities: List<Notice> } = "drain-interrupted",
        DrainTimedOut { activities: List<Notice> } = "drain-timed-out",
        SourceBelowMinIsr { partitions: PartitionsByTopic, cause: Box<Notice> }
            = "source-below-min-isr",
        SourceMinIsrDenied { partitions: PartitionsByTopic } = "source-min-isr-denied",
        DrainWaited { period: Box<Notice> } = "drain-waited",
        ForwardedWritesHeld = "forwarded-writes-held",
        RareWrites { partitions: PartitionsByTopic } = "rare-writes",
        WrittenAfterDrain = "written-after-drain",
        DeletionsWait { deletions: List<Notice> } = "deletions-wait",
        DrainWouldAsk { deletions: List<Notice> } = "drain-would-ask",
        DeletionsApplied { deletions: List<Notice> } = "deletions-applied",
        DelayedRecordsDeleted { partitions: PartitionsByTopic, records: i64 }
            = "delayed-records-deleted",
        DeletedTopics { topics: List<String> } = "deleted-topics",
        DeletedGroups { groups: List<String> } = "deleted-groups",
        WaitingSettings { topics: List<String>, settings: Vec<String> } = "waiting-settings",
        DeletedRecordsRemain { partitions: PartitionsByTopic } = "deleted-records-remain",
        DeletedTopicsLeftOut { topics: Vec<String> } = "deleted-topics-left-out",
        DifferencesRemain { deletions: List<Notice> } = "differences-remain",
        TopicsRemain { topics: List<String> } = "topics-remain",
        AclsNotBroughtBack { acls: List<String> } = "acls-not-brought-back",
        AclsRemain { acls: List<String> } = "acls-remain",
        QuotasRemain { quotas: List<String> } = "quotas-remain",
        LikenessUnknown { causes: List<Problem> } = "likeness-unknown",

        // What a drain waits for.
        AwaitsFirstResponse = "awaits-first-response",
        AwaitsSource { cause: Box<Problem> } = "awaits-source",
        AwaitsRetry { cause: Box<Problem> } = "awaits-retry",
        AwaitsMirroring {
            partitions: PartitionsByTopic,
            state: String,
            cause: Option<Box<Problem>>
        } = "awaits-mirroring",
        AwaitsKeyRepair { partitions: PartitionsByTopic, cause: Option<Box<Problem>> }
            = "awaits-key-repair",
        AwaitsWrites { partitions: PartitionsByTopic } = "awaits-writes",
        AwaitsDirectWrites { partitions: PartitionsByTopic } = "awaits-direct-writes",
        AwaitsCopy { partitions: PartitionsByTopic } = "awaits-copy",
        AwaitsForwarding { partitions: PartitionsByTopic } = "awaits-forwarding",
        AwaitsNewPartitions { partitions: PartitionsByTopic } = "awaits-new-partitions",
        AwaitsSourceEnds { partitions: PartitionsByTopic } = "awaits-source-ends",
        AwaitsSourceFollowers { partitions: PartitionsByTopic } = "awaits-source-followers",
        AwaitsNewLeaders { partitions: PartitionsByTopic } = "awaits-new-leaders",
        AwaitsTransactions { partitions: PartitionsByTopic } = "awaits-transactions",
        AwaitsProducers { producers: List<Notice> } = "awaits-producers",
        DirectProducer { id: Option<i64> } = "direct-producer",
        AwaitsMembers { groups: Vec<String> } = "awaits-members",
        AwaitsRecentGroups { groups: Vec<String> } = "awaits-recent-groups",
        AwaitsPendingOffsets { groups: Vec<String> } = "awaits-pending-offsets",
        AwaitsConnectWorkers { groups: Vec<String> } = "awaits-connect-workers",
        AwaitsMembersWithoutOffsets { groups: Vec<String> } = "awaits-members-without-offsets",
        AwaitsNewTopics { topics: Vec<String> } = "awaits-new-topics",
        AwaitsOffsetCopy = "awaits-offset-copy",
        AwaitsForwardedWrites = "awaits-forwarded-writes",
        /// `length` is written as for `--quiet-period`.
        QuietPeriod { length: String, slowest: Option<PartitionsByTopic> } = "quiet-period",

        // The report of a stop.
        SourceAlive { time: String } = "source-alive",
        SourceLeftRunning = "source-left-running",
        SourceNotChecked { cause: Box<Problem> } = "source-not-checked",
        SourceTooSlow = "source-too-slow",
        SourceStillWritten { topics: Vec<String> } = "source-still-written",
        SourceLastHeard { partitions: PartitionsByTopic, when: Box<Notice> } = "source-last-heard",
        /// `partial`: the time of some partitions is not known.
        HeardAt { time: Option<String>, partial: bool } = "heard-at",
        HeardBetween { first: String, last: String } = "heard-between",
        StoppedBeforeComparison { partitions: PartitionsByTopic, offsets: i64 }
            = "stopped-before-comparison",
        ForwardedWritesKept = "forwarded-writes-kept",
        TruncatedEarlier { topic: String, records: i64 } = "truncated-earlier",
        TransactionsAborted {
            topic: String,
            producers: List<i64>,
            records: i64,
            minimum: bool,
            preview: bool
        } = "transactions-aborted",
        TransactionTorn {
            producer: i64,
            certain: bool,
            committed: Vec<String>,
            aborted: Vec<String>
        } = "transaction-torn",
        RemovalsUnknown { cause: Box<Problem> } = "removals-unknown",
        OffsetsReused { rewinds: List<Notice> } = "offsets-reused",
        PartitionRewind { topic: String, partition: i32, offset: i64 } = "partition-rewind",
        /// `when`: when the source last reported the ends that `records` is counted to.
        KnownLoss { partitions: PartitionsByTopic, records: i64, when: Box<Notice> }
            = "known-loss",
        /// `behind` counts the copied offsets that the group has yet to read.
        GroupResumes { group: String, positions: List<Notice>, behind: i64, commit: Box<Notice> }
            = "group-resumes",
        GroupPosition { topic: String, partition: i32, offset: i64 } = "group-position",
        CommitStored { age: String, time: String, copied: bool } = "commit-stored",
        CommitTimeUnknown = "commit-time-unknown",
        MoreGroups { count: usize } = "more-groups",
        GroupsUnread = "groups-unread",
        OffsetsCopied { topics: Vec<String>, time: String } = "offsets-copied",
        NoOffsetsToCopy { topics: Vec<String> } = "no-offsets-to-copy",
        OffsetCopyTimeUnknown { topics: Vec<String> } = "offset-copy-time-unknown",
        RecordsExpire { topic: String, records: i64, minimum: bool } = "records-expire",
        RecordsWouldExpire { topic: String, records: i64, minimum: bool } = "records-would-expire",
        DeletedRecordsKept { starts: List<Notice> } = "deleted-records-kept",
        SourceLogStart { topic: String, partition: i32, offset: i64 } = "source-log-start",
        /// `early`: the topic's first copy was not complete.
        RecordsLost { topic: String, records: i64, minimum: bool, early: bool } = "records-lost",
        StoppedEarly { topic: String } = "stopped-early",
        StoppedEmpty { topic: String } = "stopped-empty",
        MatchingTopicsUnmirrored { topics: List<String> } = "matching-topics-unmirrored",
        PartitionsOnlyAtSource { partitions: PartitionsByTopic } = "partitions-only-at-source",
        SourceHasOlderRecords { partitions: PartitionsByTopic } = "source-has-older-records",
        PartitionHasGaps {
            topic: String,
            partition: i32,
            extent: Box<Notice>,
            readers: Box<Notice>
        } = "partition-has-gaps",
        GapAt { offset: i64 } = "gap-at",
        GapRange { first: i64, last: i64 } = "gap-range",
        GapsBetween { offsets: i64, first: i64, last: i64 } = "gaps-between",
        GapReadersUnknown = "gap-readers-unknown",
        GapPassed = "gap-passed",
        GapNotPassed { groups: Vec<String> } = "gap-not-passed",
        MoreGaps { partitions: PartitionsByTopic } = "more-gaps",
        MirrorProblem { cause: Box<Problem> } = "mirror-problem",
        TopicProblem { topics: Vec<String>, cause: Box<Problem> } = "topic-problem",
        StoppedTopicProblem { topics: List<String>, cause: Box<Problem> }
            = "stopped-topic-problem",
        SourcePartitionProblem { partitions: PartitionsByTopic, cause: Box<Notice> }
            = "source-partition-problem",
        PartitionProblem { mirror: String, partitions: PartitionsByTopic, cause: Box<Notice> }
            = "partition-problem",
        PartitionFailed { cause: Box<Problem>, retried: bool } = "partition-failed",
        PartitionState { state: String, cause: Box<Problem> } = "partition-state",
        ForwardingProblem { cause: Box<Problem> } = "forwarding-problem",
        SourceReplicasUnknown = "source-replicas-unknown",
        SourceReplicasUnchecked = "source-replicas-unchecked",
        SourceLacksReplicas = "source-lacks-replicas",
        FetchUnanswered { seconds: i64 } = "fetch-unanswered",
        LastCompared { age: String, time: String } = "last-compared",
        CheckBlocker { finding: Box<Finding> } = "check-blocker",
        CheckWarning { finding: Box<Finding> } = "check-warning",
        CheckFailed { message: String } = "check-failed",

        // Where the bootstrap port leads.
        PortLeadsToDestination { preview: bool } = "port-leads-to-destination",
        PortLeadsToSource { preview: bool } = "port-leads-to-source",
        /// `requested`: the command was to redirect the clients.
        PortStillLeadsToSource { requested: bool } = "port-still-leads-to-source",
        PortStillLeadsToDestination { requested: bool } = "port-still-leads-to-destination",
        SourceKeepsClients = "source-keeps-clients",
        ClientsNeedRestart = "clients-need-restart",
        PortUnchecked = "port-unchecked",
        PortProblem { cause: Box<Problem> } = "port-problem",
        RedirectedToReadOnly { topics: Vec<String> } = "redirected-to-read-only",
        WritableInBothClusters { topics: Vec<String> } = "writable-in-both-clusters",

        // Comparisons.
        PartitionNotVerified { topic: String, partition: i32, message: String }
            = "partition-not-verified",
        CopyStartsLater { topic: String, partition: i32, first: i64, last: Option<i64> }
            = "copy-starts-later",
    }
}

impl Notice {
    /// Whether it is shown as a warning when it is among a command's notes.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        matches!(
            self,
            Notice::GroupsRewound { .. }
                | Notice::RewindsUnknown { .. }
                | Notice::RareWrites { .. }
                | Notice::RunningTopicsExcluded { .. }
                | Notice::SourceLeftRunning
                | Notice::SourceStillWritten { .. }
                | Notice::TransactionTorn { .. }
                | Notice::RemovalsUnknown { .. }
                | Notice::RecordsExpire { .. }
                | Notice::RecordsWouldExpire { .. }
                | Notice::DeletedRecordsKept { .. }
                | Notice::RecordsLost { .. }
                | Notice::StoppedEarly { .. }
                | Notice::StoppedEmpty { .. }
                | Notice::MatchingTopicsUnmirrored { .. }
                | Notice::PartitionsOnlyAtSource { .. }
                | Notice::SourceHasOlderRecords { .. }
                | Notice::PartitionHasGaps { .. }
                | Notice::MoreGaps { .. }
                | Notice::MirrorProblem { .. }
                | Notice::TopicProblem { .. }
                | Notice::StoppedTopicProblem { .. }
                | Notice::SourcePartitionProblem { .. }
                | Notice::PartitionProblem { .. }
                | Notice::CheckWarning { .. }
                | Notice::CheckFailed { .. }
                | Notice::SourceKeepsClients
                | Notice::PortUnchecked
                | Notice::PortProblem { .. }
                | Notice::RedirectedToReadOnly { .. }
                | Notice::WritableInBothClusters { .. }
        )
    }
}
