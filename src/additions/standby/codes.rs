//! The codes of the standby's refusals, failures and notes. This file has those of a failback.
//! `codes/sentences.txt` has a sentence for each. Scripts decide by the codes and their fields, so
//! those never change after a release.

mod blocker;
mod notice;

use std::time::Duration;

use mirror::codes;
use mirror::problem::field::ProblemField;
use mirror::problem::sentences::SentenceTable;
use mirror::problem::{List, Problem};
use protocol::ids::TopicPartition;
use serde_json::Value;

pub use self::blocker::{Blocker, FailbackPermission};
pub use self::notice::StandbyNotice;

/// The sentences of these codes.
pub static SENTENCES: SentenceTable = SentenceTable::new(include_str!("codes/sentences.txt"));

codes! {
    /// Why a failback has failed. `error` is the number of the error code that a cluster returned.
    FailbackFailure {
        // The phases around the backfill.
        RequestFailed { error: Option<i16>, message: String } = "request-failed",
        StandbyCannotReachSource { servers: String } = "standby-cannot-reach-source",
        CannotPreviewStart { error: Option<i16>, message: String } = "cannot-preview-start",
        CannotMirror { topics: Vec<String> } = "cannot-mirror",
        CannotCreateTopics { error: Option<i16>, message: String } = "cannot-create-topics",
        NotResumed = "not-resumed",
        PortNotTurned = "port-not-turned",

        // Where a backfill has failed.
        BackfillFailed { cause: Box<FailbackFailure> } = "backfill-failed",
        FailedInTopic { topic: String, cause: Box<FailbackFailure> } = "failed-in-topic",
        FailedInPartition { topic: String, partition: i32, cause: Box<FailbackFailure> }
            = "failed-in-partition",
        FailedAtSource { cause: Box<FailbackFailure> } = "failed-at-source",

        // Any step of a backfill.
        MalformedBatch { message: String } = "malformed-batch",
        ExportFailed { message: String } = "export-failed",
        CountOutOfRange = "count-out-of-range",
        NoLeader { topic: String, partition: i32 } = "no-leader",
        BackfillRefused { blockers: Vec<Blocker> } = "backfill-refused",

        // Opening the topics.
        PatternSelectsNothing = "pattern-selects-nothing",
        TopicOutsideMirror { topic: String } = "topic-outside-mirror",
        NoStoppedTopics = "no-stopped-topics",
        PartitionNotStopped { topic: String, partition: i32, state: String }
            = "partition-not-stopped",
        CannotReachSource { error: Option<i16>, message: String } = "cannot-reach-source",
        SourceNotReady = "source-not-ready",
        OtherCluster { mirror: String, found: String, expected: String } = "other-cluster",
        CannotReadSettings { error: Option<i16>, message: String } = "cannot-read-settings",

        // Storing the checkpoints.
        MalformedCheckpoint { topic: String, partition: i32, message: String }
            = "malformed-checkpoint",
        UnknownPhase { topic: String, partition: i32 } = "unknown-phase",
        NoProducerIds = "no-producer-ids",
        TakeoverFailed = "takeover-failed",
        Fenced = "fenced",

        // Comparing the logs.
        NewHangingTransactions = "new-hanging-transactions",
        RecordsOutOfOrder = "records-out-of-order",
        SourceLostRecords = "source-lost-records",
        StandbyLostRecords = "standby-lost-records",
        ForeignWriter { records: u64 } = "foreign-writer",

        // Backfilling the records.
        CannotAddPartitions { error: Option<i16>, message: String } = "cannot-add-partitions",
        RecordTooOld { offset: i64 } = "record-too-old",
        RecordWithoutKey { offset: i64 } = "record-without-key",
        CannotWriteRecords { error: Option<i16>, message: String } = "cannot-write-records",
        CannotWriteFillers { error: Option<i16>, message: String } = "cannot-write-fillers",
        CannotDeletePadding { error: Option<i16>, message: String } = "cannot-delete-padding",
        PaddingWouldBeRead { groups: Vec<String> } = "padding-would-be-read",
        AcknowledgedBatchMissing = "acknowledged-batch-missing",

        // Draining, and moving the groups.
        StandbyNotDrained { activities: List<FailbackDetail> } = "standby-not-drained",
        PartitionAdded { topic: String, partition: i32 } = "partition-added",
        BackfilledRecordsMissing { offset: i64 } = "backfilled-records-missing",
        CannotMoveGroup { error: Option<i16>, message: String } = "cannot-move-group",
        ClientCameBack = "client-came-back",

        // Staging and swapping.
        StagingStalled { partitions: Vec<TopicPartition>, reason: Option<Box<Problem>> }
            = "staging-stalled",
        TooFewStagingReplicas { partitions: Vec<TopicPartition> } = "too-few-staging-replicas",
        StagingTransactionOpen { partition: TopicPartition, offset: i64 }
            = "staging-transaction-open",
        StagingNotReady { partitions: Vec<TopicPartition> } = "staging-not-ready",
        StagingDiffers { partitions: Vec<TopicPartition> } = "staging-differs",
        SwapFailed = "swap-failed",
        SwapUnconfirmed { message: String } = "swap-unconfirmed",
    }
}

codes! {
    /// Something that the operator should know about a backfill, although it does not end the run.
    FailbackNote {
        // Partitions.
        StrandedRecords { records: usize, partitions: Vec<TopicPartition> } = "stranded-records",
        OutcomeUnknown { records: usize, partitions: Vec<TopicPartition> } = "outcome-unknown",
        OffsetsShift { partitions: Vec<TopicPartition>, reason: FailbackDetail } = "offsets-shift",
        LogsPadded { offsets: i64, topics: Vec<String> } = "logs-padded",
        SourceRecordsStay { partitions: Vec<TopicPartition> } = "source-records-stay",
        SourceRecordsEnterState { partitions: Vec<TopicPartition> } = "source-records-enter-state",
        LostRecordsBackfilled { partitions: Vec<TopicPartition> } = "lost-records-backfilled",
        DeletedBeforeBackfill { partitions: Vec<TopicPartition> } = "deleted-before-backfill",
        CopiedRecordsLost { records: i64, partitions: Vec<TopicPartition> }
            = "copied-records-lost",
        RetriedRecordsLeftOut { records: i64, partitions: Vec<TopicPartition> }
            = "retried-records-left-out",
        RetriedRecordsCopied { records: i64, partitions: Vec<TopicPartition> }
            = "retried-records-copied",

        // Transactions.
        TransactionStillOpen { topic: String, partition: i32 } = "transaction-still-open",
        OpenTransactionsNotRestored { records: u64, partitions: Vec<TopicPartition> }
            = "open-transactions-not-restored",
        CannotFindHangingTransactions = "cannot-find-hanging-transactions",
        HangingTransactions { transactions: List<FailbackDetail> } = "hanging-transactions",
        HangingTransactionsAborted { transactions: List<FailbackDetail> }
            = "hanging-transactions-aborted",
        TransactionsCommittedOnlyOnStandby { transactions: List<FailbackDetail> }
            = "transactions-committed-only-on-standby",
        TransactionsCommittedOnlyAtSource { transactions: List<FailbackDetail> }
            = "transactions-committed-only-at-source",
        TransactionsLeftOut { transactions: List<FailbackDetail> } = "transactions-left-out",
        TransactionsLeftOutEarlier { transactions: List<FailbackDetail> }
            = "transactions-left-out-earlier",
        TransactionsDoubled { transactions: List<FailbackDetail> } = "transactions-doubled",

        // Topics.
        SourceSettingsApply { topics: Vec<String>, keys: List<String> } = "source-settings-apply",
        TimestampsReplaced { topics: Vec<String> } = "timestamps-replaced",
        SourceGetsPartitions { topics: Vec<String> } = "source-gets-partitions",
        SourceHasMorePartitions { topics: Vec<String> } = "source-has-more-partitions",
        UnmirroredTopicsStay { topics: Vec<String> } = "unmirrored-topics-stay",
        TombstonesNotKept { topics: Vec<String> } = "tombstones-not-kept",

        // Groups.
        GroupsMayRepeat { groups: Vec<String> } = "groups-may-repeat",
        GroupsRepeatRestored { partitions: Vec<TopicPartition> } = "groups-repeat-restored",
        GroupsReadExported { groups: Vec<String> } = "groups-read-exported",
        GroupsSkipExported { groups: Vec<String> } = "groups-skip-exported",
        GroupsRepeatStranded { groups: Vec<String> } = "groups-repeat-stranded",
        GroupsRepeatAroundRetries { groups: Vec<String> } = "groups-repeat-around-retries",
        GroupsBeyondEnd { groups: Vec<String> } = "groups-beyond-end",
        GroupsUnchecked { groups: Vec<String> } = "groups-unchecked",
        GroupsMovedToEnd { groups: Vec<String> } = "groups-moved-to-end",
        GroupsRestored { groups: Vec<String> } = "groups-restored",
        GroupsKeepSourceOffsets { groups: Vec<String> } = "groups-keep-source-offsets",
        GroupMissesRecords { group: String, records: i64, partitions: Vec<TopicPartition> }
            = "group-misses-records",
        GroupHeldBack { group: String, offsets: List<FailbackDetail> } = "group-held-back",
        GroupRewound { group: String, offsets: List<FailbackDetail> } = "group-rewound",
        GroupsNotMoved { reason: FailbackDetail } = "groups-not-moved",
    }
}

codes! {
    /// A part of a failure or a note.
    FailbackDetail {
        OffsetInPartition { topic: String, partition: i32, offset: i64 } = "offset-in-partition",
        TransactionInPartition { topic: String, partition: i32, producer: i64, offset: i64 }
            = "transaction-in-partition",
        RepeatedTransaction {
            producer: i64, groups: Vec<String>, records: usize, partitions: Vec<TopicPartition>
        } = "repeated-transaction",
        CostOfChoice { group: String, repeated: u64, skipped: u64 } = "cost-of-choice",

        // What a drain waits for, and the groups that cannot be moved.
        StandbyNotQuiet { milliseconds: Duration } = "standby-not-quiet",
        UnsettledPartitions { partitions: Vec<TopicPartition> } = "unsettled-partitions",
        ExcludedGroups { groups: Vec<String> } = "excluded-groups",
        UnsupportedGroups { groups: Vec<String> } = "unsupported-groups",
        GroupsActiveOnStandby { groups: Vec<String> } = "groups-active-on-standby",
        GroupsStayingAtSource { groups: Vec<String> } = "groups-staying-at-source",
        GroupsActiveAtSource { groups: Vec<String> } = "groups-active-at-source",

        // Why offsets shift.
        OffsetsOccupied = "offsets-occupied",
        FillersDenied = "fillers-denied",
        LargeGaps = "large-gaps",
        ShiftRequested = "shift-requested",
        CommittedOnlyOnStandby = "committed-only-on-standby",
    }
}

impl FailbackFailure {
    /// The innermost failure, without the wrappers that only say where it occurred.
    #[must_use]
    pub fn root_cause(&self) -> &FailbackFailure {
        self.cause().map_or(self, FailbackFailure::root_cause)
    }

    /// The fields of the root cause, plus the topic and the partition in which it occurred.
    #[must_use]
    pub fn root_fields(&self) -> Value {
        let own = self.to_json()["fields"].clone();
        let Some(cause) = self.cause() else { return own };
        let mut fields = cause.root_fields().as_object().cloned().unwrap_or_default();
        for key in ["topic", "partition"] {
            fields.extend(own.get(key).map(|value| (key.to_owned(), value.clone())));
        }
        fields.into()
    }

    fn cause(&self) -> Option<&FailbackFailure> {
        let (FailbackFailure::BackfillFailed { cause }
        | FailbackFailure::FailedInTopic { cause, .. }
        | FailbackFailure::FailedInPartition { cause, .. }
        | FailbackFailure::FailedAtSource { cause }) = self
        else {
            return None;
        };
        Some(cause)
    }
}

#[cfg(test)]
mod tests;
