//! The numbers under which records, and the enums in them, are stored. A number is never changed
//! or reused.

use super::{Listing, MetadataRecord, MirrorDesired, ReplicaFault, ResourceKind};
use crate::metadata::numbered::numbered;

numbered!(MetadataRecord {
    0 => ClusterCreated(record),
    1 => FeatureLevel(record),
    2 => RegisterBroker(record),
    3 => BrokerChanged(record),
    4 => UnregisterBroker(record),
    5 => Topic(record),
    6 => RemoveTopic(record),
    7 => Partition(record),
    8 => PartitionChange(record),
    9 => Config(record),
    10 => ProducerIds(record),
    11 => MirrorSourceClusterId(record),
    12 => MirrorTopicState(record),
    13 => MirrorTopicRemoved(record),
    14 => MirrorPartitionStopped(record),
    15 => MirrorPartitionStarted(record),
    16 => MirrorTopicListing(record),
    17 => RequestCompleted(record),
    18 => DeletedMirrorTopics(record),
    19 => MirrorPartitionHistory(record),
    20 => Scram(record),
    21 => ClearElr,
    22 => MirrorSourceTopicId(record),
    24 => ClientQuota(record),
    30 => Acl(record),
    31 => RemoveAcl(record),
    32 => MirrorAcl(record),
    33 => TopicAwaitsAcls(record),
    34 => MirrorClientsRedirected(record),
    35 => MirrorStatus(record),
    36 => MirrorQuota(record),
    37 => MirrorHold(record),
    38 => MirrorStoppedPatterns(record),
    39 => Staging(record),
    40 => Swap(record),
    41 => MirrorPartitionRestore(record),
    47 => MirrorKeyRepair(record),
    60 => MirrorTopicLoss(record),
    80 => MirrorSourceEnd(record),
    81 => MirrorOffsetsCopied(record),
    85 => MirrorGroupMove(record),
    86 => MirrorLeftBehind(record),
    87 => MirrorRefusedMember(record),
    82 => MirrorDenial(record),
    83 => KeptDenials(record),
    88 => MirrorPolicyChange(record),
    89 => MirrorTopicReturned(record),
});

numbered!(ResourceKind {
    2 => Topic,
    4 => Broker,
    16 => ClientMetrics,
    32 => Group,
    64 => Mirror,
});

numbered!(MirrorDesired {
    0 => Active,
    1 => Paused,
    2 => Stopped,
});

numbered!(ReplicaFault {
    1 => Offline,
    2 => Incomplete,
    3 => Damaged,
    4 => DiskFull,
});

numbered!(Listing {
    0 => Explicit,
    1 => Excluded,
});
