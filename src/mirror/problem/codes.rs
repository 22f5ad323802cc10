//! The code and the fields of every problem. `sentences.txt` has a sentence for each code.
//!
//! Codes and the names of fields are stored and sent, so they never change once they are released.
//! A field that is added later must be an `Option`; `released.txt` has a sample of each code.
//!
//! Fields are shown to everybody who may describe the mirror, except for those that
//! [`Problem::hide_names`] hides. So a field with the id of a group must be `group` or `groups`.

use protocol::error_code::ErrorCode;
use serde_json::Value;

use super::blocker::FailbackPermission;
use super::field::{Field, List, Place, UnknownCode, Visibility, codes, document};
use super::sentences::{Arguments, Clusters, Show, Style, escape, render};
use super::subject::Subject;

codes! {
    /// Something that a mirror reports: a fault, the reason for a state, or the result of a check.
    Problem {
        // The state of the copy.
        CaughtUp = "caught-up",
        Lagging { lag: i64, seconds: i64 } = "lagging",
        NoTopics = "no-topics",
        FailoverInProgress = "failover-in-progress",
        SourceDown { seconds: i64 } = "source-down",
        SourceUnusable { cause: Box<Problem> } = "source-unusable",
        SourceSilent = "source-silent",
        PartitionsFailed = "partitions-failed",
        /// `cause` is that of one topic. The others have causes with the same code.
        PartitionsBlocked { cause: Box<Problem> } = "partitions-blocked",
        ReadingDenied = "reading-denied",
        PartitionsOffline = "partitions-offline",
        CopyLacksSpace = "copy-lacks-space",
        TopicsPaused = "topics-paused",
        PartlyStopped = "partly-stopped",
        StoppedTopicsWritten = "stopped-topics-written",
        CatchingUp = "catching-up",
        AllStopped = "all-stopped",
        SourceInUse = "source-in-use",
        SourceTopicsInUse { topics: List<String> } = "source-topics-in-use",
        CopyInterrupted { cause: Box<Problem>, topics: List<String> } = "copy-interrupted",

        // Outages of the source.
        PartitionsUnavailable { count: usize, total: usize, seconds: i64, causes: List<Problem> }
            = "partitions-unavailable",
        SourceBrokersSilent = "source-brokers-silent",
        SourceLeadersMissing { brokers: Option<List<i32>> } = "source-leaders-missing",
        SourceLeadersSilent { brokers: Option<List<i32>> } = "source-leaders-silent",
        SourceUnverified = "source-unverified",
        SourceReplicasMissing { brokers: Option<List<i32>> } = "source-replicas-missing",
        SourceFailsWrites { code: ErrorCode } = "source-fails-writes",
        SourceControllersSilent { seconds: i64 } = "source-controllers-silent",

        // What the source has lost.
        SourceLostTopics = "source-lost-topics",
        SourceLostTail = "source-lost-tail",
        TopicsDeleted = "topics-deleted",
        TopicsRecreated = "topics-recreated",
        RestoreUnfinished = "restore-unfinished",
        RevocationsWaiting = "revocations-waiting",
        SyncSuspended = "sync-suspended",
        LossNotRuledOut = "loss-not-ruled-out",

        // The standby's brokers.
        /// `nodes` do not respond, and `needed` of them must return.
        QuorumLost { nodes: List<i32>, needed: usize } = "quorum-lost",
        NoController = "no-controller",
        NoMirrorCoordinator = "no-mirror-coordinator",
        TransactionCoordinatorsOffline { brokers: List<i32> } = "transaction-coordinators-offline",
        TransactionCoordinatorsBelowMinIsr { brokers: List<i32> }
            = "transaction-coordinators-below-min-isr",
        TooFewReplicas = "too-few-replicas",
        FullDisksBlockWrites { brokers: List<i32> } = "full-disks-block-writes",
        FullDisksReduceReplicas { brokers: List<i32> } = "full-disks-reduce-replicas",
        CertificatesExpired = "certificates-expired",
        CertificatesExpiring = "certificates-expiring",
        SourceCertificatesExpiring = "source-certificates-expiring",
        OlderClientsRefused = "older-clients-refused",
        MinIsrLower = "min-isr-lower",
        RecommendedSettingsUnset = "recommended-settings-unset",
        PortAffected { cause: Box<Problem> } = "port-affected",
        PortUnusable { broker: i32, cause: Box<Problem> } = "port-unusable",
        PortNotOpen = "port-not-open",
        PortBrokerSilent = "port-broker-silent",
        PortHeld = "port-held",
        PortProtocolDiffers { protocol: String } = "port-protocol-differs",

        // Checks that are incomplete.
        NeverCompared = "never-compared",
        ComparisonStale = "comparison-stale",
        ComparisonFailed = "comparison-failed",
        /// `again`: the findings of an earlier comparison are still shown.
        NotCompared { subject: Subject, again: bool, cause: Box<Problem> } = "not-compared",
        ComparisonBusy = "comparison-busy",
        ComparisonSkipped = "comparison-skipped",
        NotRunningOn { broker: i32 } = "not-running-on",
        MinIsrUnknown { cause: Box<Problem> } = "min-isr-unknown",
        MinIsrNotShown { topic: String } = "min-isr-not-shown",
        MinIsrTimedOut = "min-isr-timed-out",
        OffsetsTimedOut = "offsets-timed-out",
        CountLacksLeader = "count-lacks-leader",
        CountLeaderNotReady = "count-leader-not-ready",
        CountInterrupted = "count-interrupted",

        // Topics and their settings.
        TopicsComplete = "topics-complete",
        TopicsLeftOut = "topics-left-out",
        PartitionsMissing = "partitions-missing",
        TopicsDenied = "topics-denied",
        TopicNamesTaken = "topic-names-taken",
        TopicsNotCopied = "topics-not-copied",
        PartialCopies = "partial-copies",
        TopicsInNoMirror = "topics-in-no-mirror",
        NewTopics { topics: List<String> } = "new-topics",
        NewTopicsInOtherMirrors { topics: List<Item> } = "new-topics-in-other-mirrors",
        NewTopicNamesTaken { topics: List<String> } = "new-topic-names-taken",
        NewPartitions { topics: List<Item> } = "new-partitions",
        TopicsAffected { cause: Box<Problem> } = "topics-affected",
        MoreTopicProblems { count: usize } = "more-topic-problems",
        SurvivorLeads { partitions: List<Item> } = "survivor-leads",
        MayLackTombstones = "may-lack-tombstones",
        TombstonesExpiring = "tombstones-expiring",
        SettingsEqual = "settings-equal",
        SettingsStricter = "settings-stricter",
        SettingsDiffer = "settings-differ",
        SettingsNotCopied { settings: List<Item> } = "settings-not-copied",
        SettingsCopyFailed { cause: Box<Problem> } = "settings-copy-failed",
        SettingsDelayed { settings: List<Item> } = "settings-delayed",
        DelayedSettingsDropped { settings: List<Item> } = "delayed-settings-dropped",

        // Groups and their offsets.
        GroupsComplete = "groups-complete",
        GroupsLeftOut = "groups-left-out",
        GroupsDenied = "groups-denied",
        GroupsHidden = "groups-hidden",
        ShareGroupsDiffer = "share-groups-differ",
        ShareGroupSettingsDenied = "share-group-settings-denied",
        OffsetSyncFailing = "offset-sync-failing",
        OffsetsOld { seconds: i64, cause: Box<Problem> } = "offsets-old",
        OffsetsNeverCopied { cause: Box<Problem> } = "offsets-never-copied",
        OffsetsWait { topic: String, partition: i32, cause: Box<Problem> } = "offsets-wait",
        AwaitedUnlisted = "awaited-unlisted",
        AwaitedNotMirrored = "awaited-not-mirrored",
        AwaitedNameTaken = "awaited-name-taken",
        AwaitedNotMirroring = "awaited-not-mirroring",
        AwaitedEndUnknown = "awaited-end-unknown",
        AwaitedInTransaction = "awaited-in-transaction",
        AwaitedBehind = "awaited-behind",
        CommitsConflict { groups: List<String> } = "commits-conflict",
        CommitsDenied { groups: List<String> } = "commits-denied",
        CommitsStalled { groups: List<String> } = "commits-stalled",
        GroupsInUse { groups: List<String> } = "groups-in-use",
        GroupsAhead { groups: List<String> } = "groups-ahead",
        GroupsVanished { groups: List<String> } = "groups-vanished",
        GroupsAtLogStart { groups: List<String> } = "groups-at-log-start",
        GroupsBehindStart { groups: List<Item> } = "groups-behind-start",
        GroupsSkipped { groups: List<Item> } = "groups-skipped",
        PartitionsSkipped { partitions: List<Item> } = "partitions-skipped",
        OffsetsAwaitMirroring { partitions: List<Item> } = "offsets-await-mirroring",
        OffsetsAwaitMembers { groups: List<String> } = "offsets-await-members",
        OffsetCopyFailed { cause: Box<Problem> } = "offset-copy-failed",
        OffsetCopyLacksCoordinator = "offset-copy-lacks-coordinator",

        // Logins, ACLs and quotas.
        UsersComplete = "users-complete",
        UsersMissing = "users-missing",
        NoScramUsers = "no-scram-users",
        IamUnsupported { protocol: String } = "iam-unsupported",
        ProtocolNotOffered { protocol: String } = "protocol-not-offered",
        MechanismNotOffered { protocol: String, mechanism: String } = "mechanism-not-offered",
        UsersNotListable { mechanism: String } = "users-not-listable",
        AclsComplete = "acls-complete",
        NoSourceAuthorizer = "no-source-authorizer",
        /// `locked`: the destination has no ACL at all, and denies what no ACL allows.
        AclsNeeded { locked: bool } = "acls-needed",
        NoAuthorizer = "no-authorizer",
        /// `filtered`: the operator has already chosen which ACLs are copied.
        AllowAclsMissing { filtered: bool } = "allow-acls-missing",
        DenyAclsMissing { filtered: bool } = "deny-acls-missing",
        TopicsWithoutAcls = "topics-without-acls",
        AclsInvalid = "acls-invalid",
        /// `denied`: the mirror's user may not describe the source cluster.
        AclsNotCopied { denied: bool } = "acls-not-copied",
        DenialsOmitted { count: usize } = "denials-omitted",
        DenialsOnStoppedTopics { count: usize } = "denials-on-stopped-topics",
        InvalidAclsSkipped { count: usize } = "invalid-acls-skipped",
        DeletedAclsKept { count: usize } = "deleted-acls-kept",
        QuotasComplete = "quotas-complete",
        QuotasDiffer = "quotas-differ",
        QuotasOverridden = "quotas-overridden",

        // Forwarded writes and transactions.
        WritesAllowed = "writes-allowed",
        WritingDenied = "writing-denied",
        CreatingDenied = "creating-denied",
        AddingPartitionsDenied = "adding-partitions-denied",
        DeletingRecordsDenied = "deleting-records-denied",
        DirectWrites { records: i64, producers: List<Item> } = "direct-writes",
        DirectConsumers = "direct-consumers",
        WritesFailing = "writes-failing",
        WriteFailed { cause: Box<Problem> } = "write-failed",
        WritesRefused { cause: Box<Problem> } = "writes-refused",
        WriteLeaderUnknown = "write-leader-unknown",
        WriteLinkFailed { message: String } = "write-link-failed",
        WriteUnanswered = "write-unanswered",
        WriteWithoutOffset = "write-without-offset",
        WritesUnavailable { message: String } = "writes-unavailable",
        WritesUnanswered = "writes-unanswered",
        WriteOutOfSequence = "write-out-of-sequence",
        WriteNotCopiedBack = "write-not-copied-back",
        WriteNotFound = "write-not-found",
        EarlierWriteFailed = "earlier-write-failed",
        WriteWhileNotCopying { state: String, mirror: String } = "write-while-not-copying",
        WriteHeldTooLong = "write-held-too-long",
        WriteInterruptedByStop = "write-interrupted-by-stop",
        WritesNoLongerForwarded = "writes-no-longer-forwarded",
        TransactionalIdsComplete = "transactional-ids-complete",
        TransactionalIdsNotCopied = "transactional-ids-not-copied",
        TransactionsForwarded = "transactions-forwarded",
        TransactionVersionTooLow = "transaction-version-too-low",
        TransactionsDenied { probe: String } = "transactions-denied",
        TransactionsUntested = "transactions-untested",
        TransactionProtocolTooOld = "transaction-protocol-too-old",

        // Why automatic failover is not armed.
        RecentDirectWriters = "recent-direct-writers",
        MembersAtSource { groups: List<String> } = "members-at-source",
        MembersHidden = "members-hidden",
        MembersUnknown = "members-unknown",
        SourceFailing = "source-failing",
        SourceAlsoFailing { cause: Box<Problem> } = "source-also-failing",
        SourceFailingTooLong = "source-failing-too-long",
        SourceNotSeenWorking = "source-not-seen-working",
        EvidenceStale = "evidence-stale",
        WritersHiddenByLag { topics: List<String> } = "writers-hidden-by-lag",
        FragileTopicsIgnored { topics: List<String> } = "fragile-topics-ignored",
        WritersNotWatchedYet = "writers-not-watched-yet",
        FirstCopyIncomplete = "first-copy-incomplete",
        BrokerNotPolled { broker: i32 } = "broker-not-polled",
        PollsMissing = "polls-missing",
        FirstPollPending = "first-poll-pending",
        FailbackInProgress = "failback-in-progress",
        NothingCopied = "nothing-copied",
        SomeTopicsStopped = "some-topics-stopped",
        LeadersMissing = "leaders-missing",
        TransactionCoordinatorsMissing = "transaction-coordinators-missing",

        // The reasons of partitions.
        NoSourceBroker = "no-source-broker",
        SourceElecting = "source-electing",
        LeaderUnreachable { message: String } = "leader-unreachable",
        NotAuthorized { permission: String } = "not-authorized",
        NotAuthenticated { message: String } = "not-authenticated",
        TopicDeleted = "topic-deleted",
        TopicRecreated { id: String } = "topic-recreated",
        ClusterChanged { expected: String, found: String } = "cluster-changed",
        OldFormat = "old-format",
        GaveUp { attempts: i16, cause: Box<Problem> } = "gave-up",
        CopyOutdated = "copy-outdated",
        /// `minimum`: there may be more than `records`.
        Diverged { offset: i64, records: i64, minimum: bool } = "diverged",
        DivergedAgain = "diverged-again",
        /// `aborts`: the log has an open transaction.
        StartWouldRemoveRecords { removals: List<Item>, aborts: bool }
            = "start-would-remove-records",
        MirrorLoop { mirror: String } = "mirror-loop",
        NeverMirrored { records: i64 } = "never-mirrored",
        EpochTooHigh { epoch: i32, own: i32, step: i32, limit: i32 } = "epoch-too-high",
        Truncated { records: i64 } = "truncated",
        TruncatedBelowCompaction = "truncated-below-compaction",
        CopiedAgain = "copied-again",
        Gap { first: i64, last: i64 } = "gap",
        FollowersBehind = "followers-behind",
        AwaitingTransactionCoordinator { partition: i32 } = "awaiting-transaction-coordinator",
        FailedBeforeFailover { cause: Box<Problem> } = "failed-before-failover",
        StateUnreadable { code: ErrorCode } = "state-unreadable",
        DisksFull { brokers: List<i32> } = "disks-full",
        /// `rate` is in bytes per second.
        Throttled { broker: i32, rate: u64 } = "throttled",
        DelayedByQuota = "delayed-by-quota",
        BelowMinIsr { replicas: usize, required: usize } = "below-min-isr",

        // Remarks on the topics of a start or a stop.
        RequestRefused { error: String, code: i16, cause: Box<Problem> } = "request-refused",
        TruncationUnknown { cause: Box<Problem> } = "truncation-unknown",
        PartitionLeaderless { partition: i32 } = "partition-leaderless",
        LeaderChanged { partition: i32 } = "leader-changed",
        NodeSilent { node: i32 } = "node-silent",
        PartitionNotComparable { partition: i32, cause: Box<Problem> }
            = "partition-not-comparable",
        LogNotOpen = "log-not-open",
        StartPositionIgnored = "start-position-ignored",
        CompactedCopiedWhole = "compacted-copied-whole",
        OlderRecordsSkipped = "older-records-skipped",
        TieredSizeEstimated = "tiered-size-estimated",
        FormatNotChecked = "format-not-checked",
        SettingsInvalid { errors: List<String> } = "settings-invalid",
        SettingsWillDiffer { settings: List<Item> } = "settings-will-differ",
        SourceKeepsLess { settings: List<Item> } = "source-keeps-less",
        StopEndsBackfill = "stop-ends-backfill",

        // Errors of the periodic sync.
        SyncIncomplete { step: String, cause: Box<Problem> } = "sync-incomplete",
        SyncsIncomplete { steps: List<String>, cause: Box<Problem> } = "syncs-incomplete",
        SourceUnreachable = "source-unreachable",
        NetworkFailed { message: String } = "network-failed",
        NetworkTimedOut { message: String } = "network-timed-out",
        SourceTimedOut = "source-timed-out",
        MirrorsTimedOut = "mirrors-timed-out",
        GroupsTimedOut = "groups-timed-out",
        ClusterDenied = "cluster-denied",
        ClusterSettingsDenied = "cluster-settings-denied",
        GroupDenied { group: String } = "group-denied",
        GroupSettingsDenied { group: String } = "group-settings-denied",
        TransactionsHidden = "transactions-hidden",
        UsersNotListed { code: ErrorCode } = "users-not-listed",
        AclsNotListed { code: ErrorCode } = "acls-not-listed",
        QuotasNotListed { code: ErrorCode } = "quotas-not-listed",
        GroupsNotListedForSync { code: ErrorCode } = "groups-not-listed-for-sync",
        GroupsNotListedForCheck { code: ErrorCode } = "groups-not-listed-for-check",
        TransactionsNotListed { code: ErrorCode } = "transactions-not-listed",
        SourceCoordinatorsOffline = "source-coordinators-offline",
        SourceOffsetsIncomplete = "source-offsets-incomplete",
        ShareLogEndsMissing = "share-log-ends-missing",
        PermissionsNotReported = "permissions-not-reported",
        TopicSettingsRefused { topic: String, cause: Box<Problem> } = "topic-settings-refused",
        TopicSettingsMissing { topic: String } = "topic-settings-missing",
        TooManyAcls = "too-many-acls",
        TooManyQuotas = "too-many-quotas",
        TooManyOffsets { group: String } = "too-many-offsets",
        CommandRefused { message: String } = "command-refused",
        ItemRefused { item: String, message: String } = "item-refused",
        EpochsRefused { code: i16 } = "epochs-refused",
        PartitionRefused { partition: i32, code: ErrorCode } = "partition-refused",
        GroupRefused { group: String, code: ErrorCode } = "group-refused",
        ShareGroupsDisabled { group: String } = "share-groups-disabled",
        GroupIdTaken { group: String } = "group-id-taken",
        GroupSettingDiffers { group: String, difference: Box<Item> } = "group-setting-differs",
        NoLocalCoordinator { group: String } = "no-local-coordinator",
        LocalCoordinatorsOffline = "local-coordinators-offline",
        LocalGroupsNotListed { node: i32, code: ErrorCode } = "local-groups-not-listed",
        LocalOffsetsIncomplete = "local-offsets-incomplete",
        Restarting = "restarting",
        NotRunning = "not-running",
        NotCoordinator = "not-coordinator",
        OffsetCopyTimedOut = "offset-copy-timed-out",
        AclsNotEnforced = "acls-not-enforced",
        TopicAwaitsAcls { topic: String, cause: Box<Problem> } = "topic-awaits-acls",
        Several { problems: List<Problem> } = "several",
        Remarks { problems: List<Problem> } = "remarks",
        /// The error of a lower layer, such as a disk. It is only ever shown.
        Other { message: String } = "other",
    }
}

codes! {
    /// One of the things that a problem is about.
    Item {
        Topic { name: String } = "topic",
        Group { name: String } = "group",
        TransactionalId { name: String } = "transactional-id",
        Partition { topic: String, partition: i32 } = "partition",
        PartitionTail { partition: i32, offset: i64 } = "partition-tail",
        TopicInMirror { topic: String, mirror: String } = "topic-in-mirror",
        PartitionCount { topic: String, mirrored: i32, total: i32 } = "partition-count",
        FailingTopic { topic: String, cause: Box<Problem> } = "failing-topic",
        TopicSettings { topic: String, settings: List<Item> } = "topic-settings",
        GroupOfType { group: String, protocol: String } = "group-of-type",
        GroupBehind { group: String, records: i64 } = "group-behind",
        ExpiredStore { broker: i32, store: String } = "expired-store",
        ExpiringStore { broker: i32, store: String, days: i64 } = "expiring-store",
        ScramUser { name: String, mechanism: String } = "scram-user",
        Acl { principal: String, operation: String, resource: String, name: String } = "acl",
        Quota { key: String, entities: List<Item> } = "quota",
        QuotaEntity { kind: String, name: String } = "quota-entity",
        Producer { id: i64, records: i64, seconds: i64 } = "producer",
        ProducersWithoutId { records: i64, seconds: i64 } = "producers-without-id",
        SettingKey { key: String } = "setting-key",
        Setting { key: String, value: String } = "setting",
        /// `until` is a time in the format of RFC 3339.
        DelayedSetting { key: String, value: String, until: String } = "delayed-setting",
        /// `local` is the destination's value, and `original` the source's.
        DifferentSetting { key: String, local: String, original: String } = "different-setting",
        SuspendedRetention { key: String, local: String, original: String }
            = "suspended-retention",
        UnsupportedSetting { key: String, value: String } = "unsupported-setting",
        ForbiddenSetting { key: String, value: String } = "forbidden-setting",
        LocalRecords { count: i64, minimum: bool } = "local-records",
        DeletedRecords { count: i64, minimum: bool } = "deleted-records",
        RecopiedRecords { count: i64, minimum: bool } = "recopied-records",
    }
}

codes! {
    /// Why a failback does not go on until the operator has acted.
    Blocker {
        /// These names or patterns select no topic that could fail back.
        UnknownTopics { topics: Vec<String> } = "unknown-topics",
        /// All topics are left out or left behind.
        NoTopicSelected = "no-topic-selected",
        /// Only the mirror's settings are left to change, which needs a topic that is mirrored.
        NoRunningTopic = "no-running-topic",
        /// These topics are both selected by name and left behind.
        AlsoLeftBehind { topics: Vec<String> } = "also-left-behind",
        /// These topics are left behind, but have not failed over.
        RunningTopicsLeftBehind { topics: Vec<String> } = "running-topics-left-behind",
        /// These topics are selected, but the mirror excludes them.
        ExcludedTopics { topics: Vec<String> } = "excluded-topics",
        /// The last of the mirrored topics would fail back without these new ones.
        NewTopicsUnselected { topics: Vec<String> } = "new-topics-unselected",
        /// These new topics are selected without any topic that has failed over.
        OnlyNewTopics { topics: Vec<String> } = "only-new-topics",
        /// Forwarding of transactions would resume while these topics are still stopped.
        TransactionsNeedAllTopics { topics: Vec<String> } = "transactions-need-all-topics",
        /// The start of mirroring would include these topics, which stay on the standby.
        StayingTopicsWouldStart { topics: Vec<String> } = "staying-topics-would-start",
        /// These topics are no longer stopped, but have records that the source lacks.
        UncopiedRecords { topics: Vec<String> } = "uncopied-records",
        /// The source has other topics with the names of these lost ones, and they have records.
        TopicNamesTaken { topics: Vec<String> } = "topics-exist-at-source",
        /// The source refuses to create a new topic, with this message.
        TopicRejected { message: String } = "topic-rejected",
        /// Applications would resume without their writes to these topics, which are in no mirror.
        UnmirroredTopicsChanged { topics: Vec<String> } = "unmirrored-topics-changed",
        /// The same for topics of the mirror that are not selected.
        UnselectedTopicsChanged { topics: Vec<String> } = "unselected-topics-changed",
        /// A transaction has stayed open in this partition of the source.
        OpenTransaction { topic: String, partition: i32 } = "open-transaction",
        /// The operator's login at the source lacks a permission for these topics or groups.
        MissingPermission { permission: FailbackPermission, names: Vec<String> }
            = "missing-permission",
        /// The mirror's own login at the source may not read these new topics.
        MirrorCannotRead { topics: Vec<String> } = "mirror-cannot-read",
        /// Both clusters have registered schemas, so two schemas may have the same id.
        ConflictingSchemas = "conflicting-schemas",
        /// The source has lost records of a copy, and has newer ones in their place.
        LostRecordsOvertaken { topics: Vec<String> } = "lost-records-overtaken",
        /// The same in compacted topics.
        LostValuesOvertaken { topics: Vec<String> } = "lost-values-overtaken",
        /// A failover has committed transactions that an interrupted restore had left out as open.
        RestoreSkippedCommits { topics: Vec<String> } = "restore-skipped-commits",
        /// These groups still have members at the source, which would process records again.
        ConsumersAtSource { groups: Vec<String> } = "consumers-at-source",
        /// A broker of the standby has too little space for the staging logs. Sizes are in MB.
        StagingLacksSpace { broker: i32, needed: u64, missing: u64 } = "staging-lacks-space",
        /// The staging logs have reached the limit of this broker's disk.
        StagingDiskFull { broker: i32 } = "staging-disk-full",
        /// The source's compaction removes records of these topics that the standby keeps.
        SourceCompactsMore { topics: Vec<String> } = "source-compacts-more",
        /// The source has another cluster id, and the operator has not named it.
        NewCluster { found: String, expected: String } = "new-cluster",
        /// The operator has named another cluster id than the source has.
        ClusterIdDiffers { found: String, named: String } = "cluster-id-differs",
        /// The operator's client of the source has reached the standby.
        SourceIsStandby = "source-is-standby",
        /// The standby's brokers cannot use the source with the mirror's login and certificates.
        MirrorCannotConnect { servers: String, message: String } = "mirror-cannot-connect",
        /// The source has ACLs of its own, and the operator has not said whose count.
        AclsDiffer = "acls-differ",
        /// Restored records would be open to everybody.
        SourceChecksNoAcls = "source-checks-no-acls",
        /// The source's empty topic would delete restored records, because of this setting.
        TopicKeepsLess { topic: String, key: String, found: String, expected: String }
            = "topic-keeps-less",
        /// The source's empty topics have more partitions than their copies.
        ExtraPartitions { topics: Vec<String> } = "extra-partitions",
        /// A restore was requested for topics that have failed over.
        RestoreAfterFailover = "restore-after-failover",
    }
}
