//! The reasons for which a failback or a restore is refused.

use mirror::codes;
use mirror::problem::List;
use mirror::problem::field::ProblemField;
use mirror::problem::sentences::{Show, Style};
use protocol::ids::TopicPartition;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{FailbackDetail, SENTENCES};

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
        /// The source may have groups that the login may not describe.
        GroupsHiddenAtSource = "groups-hidden-at-source",
        /// The source has listed these groups, but not reported their offsets.
        GroupsUnreadable { groups: Vec<String> } = "groups-unreadable",
        /// Groups have worked on both clusters. The fields say what each cluster's offsets cost.
        GroupsWorkedOnBoth { kafka: List<FailbackDetail>, standby: List<FailbackDetail> }
            = "groups-worked-on-both",
        /// Transactions at the source hold offsets of these groups, and have not ended in time.
        OffsetsPendingAtSource { groups: Vec<String> } = "offsets-pending-at-source",
        /// These groups have committed at the source since the run chose their offsets.
        GroupsCommittedAtSource { groups: Vec<String> } = "groups-committed-at-source",
        /// The failover has committed these, and their applications have gone on at the source.
        TransactionsRepeated { transactions: List<FailbackDetail> } = "transactions-repeated",
        /// The same, but an earlier run has begun to write them.
        TransactionsPartlyCopied { transactions: List<FailbackDetail> }
            = "transactions-partly-copied",
        /// The same, but some of their offsets are unknown, or some topics are not in the run.
        TransactionsNotWhole { transactions: List<FailbackDetail> } = "transactions-not-whole",
        /// The same, but the confirmed plan has not said what happens to them.
        TransactionsNotInPlan { transactions: List<FailbackDetail> } = "transactions-not-in-plan",
        /// These unselected topics may share a completed transaction with selected ones.
        TransactionsSplit { topics: Vec<String> } = "transactions-split",
        /// The group of a transaction that is left out has no offset at the source.
        NoOffsetToRepeatFrom { group: String, partition: TopicPartition }
            = "no-offset-to-repeat-from",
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
        /// Clients would notice differences in these subjects, and the operator has not chosen.
        ClustersDiffer { subjects: Vec<String> } = "clusters-differ",
        /// These subjects may differ, and the run cannot give the source the standby's state.
        DifferencesStay { subjects: Vec<String> } = "differences-stay",
        /// Restored records would be open to everybody.
        SourceChecksNoAcls = "source-checks-no-acls",
        /// The source's empty topic would delete restored records, because of this setting.
        TopicKeepsLess { topic: String, key: String, found: String, expected: String }
            = "topic-keeps-less",
        /// The source's empty topics have more partitions than their copies.
        ExtraPartitions { topics: Vec<String> } = "extra-partitions",
        /// A restore was requested for topics that have failed over.
        RestoreAfterFailover = "restore-after-failover",
        /// A forwarded commit that cannot end has records or offsets in these topics.
        CommitInFlight { topics: Vec<String> } = "commit-in-flight",
    }
}

/// What a failback must be allowed to do at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailbackPermission {
    CreateTopics,
    WriteTopics,
    AddPartitions,
    /// Needed to relax the settings of lost topics, and to take along the standby's.
    ChangeSettings,
    /// Needed to restore ACLs and quotas. It applies to the whole cluster.
    RestoreAccess,
    CommitOffsets,
    /// Needed to keep the offsets of a restored log that does not begin at 0.
    DeletePadding,
    /// Needed to delete the records that were deleted on the standby.
    DeleteRecords,
    /// Needed to keep offsets equal. It applies to the whole cluster.
    WriteFillers,
    /// Needed only if transactions hang. It applies to the whole cluster too.
    AbortTransactions,
}

impl ProblemField for FailbackPermission {
    fn to_json(&self) -> Value {
        json!(self)
    }

    fn from_json(json: &Value) -> Option<Self> {
        Self::deserialize(json).ok()
    }
}

impl Show for FailbackPermission {
    fn show(&self, _: Style) -> String {
        self.to_json().as_str().unwrap_or_default().to_owned()
    }
}
