//! Says where each API takes effect while a mirror forwards writes. Clients then take this cluster
//! for the source, so no request may succeed on a copy and leave the original as it was. An ACL
//! or a quota that was set by hand on both clusters does not count as a copy: it can be deleted
//! here, and the next sync then copies the source's.
//!
//! `port.rs`, the coordinators and the controller implement this table. Two tests hold them to it.
//! `tests/it/acls/standby.rs` sends every API, and watches what reaches the source.
//! `tests/sim/standby/forwarding/requests.rs` needs a case for each API that is forwarded or
//! refused, and compares both clusters.

use protocol::api::ApiKey;

/// The effect of a request on something that a forwarding mirror copies. Whatever the mirror
/// leaves out belongs to this cluster, and is changed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestEffect {
    /// The request changes the source, after this cluster has checked the caller's permissions.
    Forwarded,
    /// The request is refused. If the response has a place for a message, that points to the
    /// source.
    Refused,
    /// The request changes only this cluster, and no sync undoes that.
    Local,
    /// The request changes nothing.
    None,
    /// Clients cannot send it.
    BetweenNodes,
}

/// Classifies an API. The match has no wildcard, so that a new API cannot be forgotten.
#[expect(clippy::too_many_lines, reason = "one flat match over all APIs")]
pub const fn effect(key: ApiKey) -> RequestEffect {
    use ApiKey::*;
    match key {
        // Records and transactions.
        Produce | InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | TxnOffsetCommit
        | EndTxn => RequestEffect::Forwarded,
        // The positions of consumer groups.
        OffsetCommit | OffsetDelete | DeleteGroups => RequestEffect::Forwarded,
        // Topics. The last two create those that are missing.
        CreateTopics | CreatePartitions | DeleteRecords | Metadata | StreamsGroupHeartbeat => {
            RequestEffect::Forwarded
        }
        // One command must not destroy both copies, and only the source ends its transactions.
        DeleteTopics | WriteTxnMarkers => RequestEffect::Refused,
        // The next sync would undo these.
        AlterConfigs
        | IncrementalAlterConfigs
        | DeleteAcls
        | AlterClientQuotas
        | AlterShareGroupOffsets
        | DeleteShareGroupOffsets => RequestEffect::Refused,
        // A client must never pass on the permissions of the mirror's user.
        CreateAcls | AlterUserScramCredentials => RequestEffect::Local,
        // A group has its members on one cluster.
        JoinGroup
        | SyncGroup
        | Heartbeat
        | LeaveGroup
        | ConsumerGroupHeartbeat
        | ShareGroupHeartbeat => RequestEffect::Local,
        // Only the cluster that has delivered a record can take its acknowledgement.
        ShareFetch
        | ShareAcknowledge
        | InitializeShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState => RequestEffect::Local,
        // Each cluster has its own nodes and replicas.
        ElectLeaders
        | RepairPartition
        | AlterPartitionReassignments
        | AlterReplicaLogDirs
        | UnregisterBroker
        | AddRaftVoter
        | RemoveRaftVoter
        | UpdateFeatures => RequestEffect::Local,
        // Mirrors belong to their destination.
        CreateMirror | DeleteMirror | StartMirrorTopics | StopMirrorTopics | PauseMirrorTopics
        | ResumeMirrorTopics | CopyMirrorOffsets | StartMirroring | StopMirroring
        | LeaseMirrorDrain | AttachMirrorTopics | BindMirrorSource | FreezeMirrorTopics
        | UpdateBackfill | StageMirrorTopics | SwapMirrorTopics | MoveMirrorGroups => {
            RequestEffect::Local
        }
        // This broker always refuses these.
        CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken
        | StreamsGroupTopologyDescriptionUpdate => RequestEffect::None,
        // Queries and logins.
        ApiVersions
        | SaslHandshake
        | SaslAuthenticate
        | DescribeUserScramCredentials
        | DescribeDelegationToken
        | Fetch
        | ListOffsets
        | OffsetForLeaderEpoch
        | DescribeProducers
        | DescribeCluster
        | DescribeConfigs
        | DescribeLogDirs
        | DescribeQuorum
        | ListConfigResources
        | DescribeTopicPartitions
        | ListPartitionReassignments
        | DescribeAcls
        | DescribeClientQuotas
        | FindCoordinator
        | ConsumerGroupDescribe
        | ShareGroupDescribe
        | StreamsGroupDescribe
        | ListGroups
        | DescribeGroups
        | OffsetFetch
        | DescribeShareGroupOffsets
        | DescribeTransactions
        | ListTransactions
        | ReadShareGroupState
        | ReadShareGroupStateSummary
        | ListMirrors
        | DescribeMirrors
        | DescribeMirrorDetails
        | CheckMirror
        | CheckMirrorSource
        | CountStopRemovals
        | PreviewMirrorStart
        | PreviewMirrorStop
        | DescribeStagedTopics => RequestEffect::None,
        InspectStagingLogs
        | ScanMirrorLogs
        | DescribeBootstrapPort
        | FindTransaction
        | ResolveTransaction
        | CheckForwardedTransactions
        | LocateOffsets
        | PreviewTruncations
        | PollSourceSilence
        | RetryMirrorTopics
        | ApplyDrainLease
        | AwaitTopics
        | ReadMirrorStates
        | WriteMirrorStates
        | QuorumHello
        | JoinQuorum
        | FetchMetadata
        | RaftRpc
        | Forward
        | AlterPartition
        | BrokerRegistration
        | BrokerHeartbeat
        | AllocateProducerIds
        | FailOverMirror
        | RecordMirrorAcls
        | RecordMirrorEvents
        | RecordMirrorQuotas
        | RecordMirrorStatus
        | RecordMirrorStops
        | RecordSourceClusterId
        | Probe
        | OpenLink
        | BumpLeaderEpochs => RequestEffect::BetweenNodes,
    }
}
