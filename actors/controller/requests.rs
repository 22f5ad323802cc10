//! The requests that the controller decides on. A handler can pass on only those that are listed
//! here, and `actors/controller/decide.rs` must match them all, so neither can be forgotten.
//! `actors/controller/standby/decide.rs` lists and matches those that only a standby sends.

use protocol::api::{Request, RequestBody};
use protocol::messages;

/// A request that the quorum leader serves.
#[diagnostic::on_unimplemented(note = "list it in actors/controller/requests.rs")]
pub trait ForController: RequestBody {}

// The envelope of one of the others.
impl ForController for messages::ForwardRequest {}

macro_rules! decidable {
    ($($api:ident($message:ident),)*) => {
        /// A request that the controller decides on.
        pub(super) enum Decidable<'a> {
            $($api(&'a protocol::messages::$message),)*
        }

        impl<'a> Decidable<'a> {
            pub(super) fn of(request: &'a Request) -> Option<Self> {
                match request {
                    $(Request::$api(request) => Some(Self::$api(request)),)*
                    _ => None,
                }
            }
        }

        $(impl $crate::controller::requests::ForController for protocol::messages::$message {})*
    };
}

pub(super) use decidable;

decidable! {
    AllocateProducerIds(AllocateProducerIdsRequest),
    AlterClientQuotas(AlterClientQuotasRequest),
    AlterConfigs(AlterConfigsRequest),
    AlterPartition(AlterPartitionRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
    BrokerHeartbeat(BrokerHeartbeatRequest),
    BrokerRegistration(BrokerRegistrationRequest),
    BumpLeaderEpochs(BumpLeaderEpochsRequest),
    CreateAcls(CreateAclsRequest),
    CreateMirror(CreateMirrorRequest),
    CreatePartitions(CreatePartitionsRequest),
    CreateTopics(CreateTopicsRequest),
    DeleteAcls(DeleteAclsRequest),
    DeleteMirror(DeleteMirrorRequest),
    DeleteTopics(DeleteTopicsRequest),
    ElectLeaders(ElectLeadersRequest),
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    MoveMirrorGroups(MoveMirrorGroupsRequest),
    PauseMirrorTopics(PauseMirrorTopicsRequest),
    PreviewMirrorStart(PreviewMirrorStartRequest),
    PreviewMirrorStop(PreviewMirrorStopRequest),
    RecordMirrorAcls(RecordMirrorAclsRequest),
    RecordMirrorEvents(RecordMirrorEventsRequest),
    RecordMirrorQuotas(RecordMirrorQuotasRequest),
    RecordMirrorStatus(RecordMirrorStatusRequest),
    RecordMirrorStops(RecordMirrorStopsRequest),
    RecordSourceClusterId(RecordSourceClusterIdRequest),
    ResumeMirrorTopics(ResumeMirrorTopicsRequest),
    StartMirroring(StartMirroringRequest),
    StopMirroring(StopMirroringRequest),
    UnregisterBroker(UnregisterBrokerRequest),
    UpdateFeatures(UpdateFeaturesRequest),
}
