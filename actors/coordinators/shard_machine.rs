//! The interface between a shard and each kind of state machine: how to start it from the node's
//! settings, how large a command is, how its calls are carried out, and which command removes its
//! stale data.

use std::sync::Arc;

use coordinator::groups::{Assignor, ConsumerLimits, ShareCommand};
use coordinator::shares::{ShareMachine, ShareResult, ShareStateCommand};
use coordinator::transactions::{TransactionCall, TransactionCallResult, TransactionLimits};
use coordinator::{
    GroupCommand, GroupLimits, GroupMachine, GroupResponse, Machine, MirrorStateCommand,
    MirrorStateMachine, MirrorStateResponse, TransactionCommand, TransactionMachine,
    TransactionResponse,
};
use futures_util::future::BoxFuture;
use protocol::error_code::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::inspect::{Inspect, Value};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ractor::Message;

use super::ShardKind;
use super::current_image::CurrentImage;
use super::load_source::LoadSource;
use super::markers::MarkerSender;
use super::sender::Effort;
use super::stale::{self, Stale};
use super::standby::forwarding::{Forwarder, SourceCoordinators};
use super::standby::hanging_offsets;
use crate::host::Host;
use crate::runtime::clock::{millis, wire_millis};

/// The ways in which a node's shards reach beyond their own partitions.
#[derive(Debug, Clone)]
pub struct Callees {
    markers: MarkerSender,
    forwarder: Forwarder,
}

impl Callees {
    pub(crate) fn new(host: &Arc<Host>, sources: Arc<dyn SourceCoordinators>) -> Callees {
        Callees {
            markers: MarkerSender::new(Arc::clone(host)),
            forwarder: Forwarder { host: Arc::clone(host), sources },
        }
    }
}

/// A state machine that a shard can run.
pub trait ShardMachine:
    Machine<
        Command: Message,
        Response: Message,
        Timer: Message,
        Call: Message,
        CallResult: Message,
    > + Send
    + 'static
{
    /// Which kind of shard runs it.
    const KIND: ShardKind;

    /// Whether it loads records above a high watermark that cannot advance.
    const LOADS_UNDER_MIN_ISR: bool = true;

    /// An empty state machine with this node's settings.
    fn start(host: &Arc<Host>) -> Self;

    /// Estimates the work for a client's command.
    fn effort(_command: &Self::Command) -> Effort {
        Effort::Unknown
    }

    /// A command of the shard's own that has to be handled before this one.
    fn prerequisite(_source: &LoadSource, _command: &Self::Command) -> Option<Self::Command> {
        None
    }

    /// Carries out a call that the machine has made while its node led in `epoch`.
    fn call(
        callees: Callees,
        epoch: LeaderEpoch,
        call: Self::Call,
    ) -> impl Future<Output = Self::CallResult> + Send;

    /// Work that begins when the log is loaded, and ends with the machine at the latest.
    fn background(_source: &LoadSource, _callees: &Callees) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// The command that removes stale data, if this machine may have any.
    fn remove_stale(&self, host: &Host, stale: &Stale) -> Option<Self::Command>;

    /// Whether this is the response to such a command, and stale data is left.
    fn is_stale_left(response: &Self::Response) -> bool;
}

/// The entries of all lists in a message, at any depth.
fn entries_in(message: &dyn Inspect) -> usize {
    match message.inspect() {
        Value::List(length, entry) => (0..length).map(|index| 1 + entries_in(entry(index))).sum(),
        Value::Struct(fields) => fields.iter().map(|(_, field)| entries_in(*field)).sum(),
        _ => 0,
    }
}

fn entries_in_fetch(group: &OffsetFetchRequestGroup) -> usize {
    group.topics.iter().flatten().map(|topic| 1 + topic.partition_indexes.len()).sum()
}

impl ShardMachine for GroupMachine {
    const KIND: ShardKind = ShardKind::Group;

    fn start(host: &Arc<Host>) -> GroupMachine {
        let groups = &host.config.groups;
        let consumer = ConsumerLimits {
            group_size_max: groups.consumer.max_size,
            assignors: groups
                .consumer
                .assignors
                .iter()
                .filter_map(|name| Assignor::named(name))
                .collect(),
            allows_upgrade: groups.consumer.migration_policy.allows_upgrade(),
            allows_downgrade: groups.consumer.migration_policy.allows_downgrade(),
            regex_refresh_interval_ms: wire_millis(groups.consumer.regex_refresh_interval),
        };
        let limits = GroupLimits {
            session_timeout_min_ms: wire_millis(groups.min_session_timeout),
            session_timeout_max_ms: wire_millis(groups.max_session_timeout),
            initial_rebalance_delay_ms: wire_millis(groups.initial_rebalance_delay),
            group_size_max: groups.max_size,
            offset_metadata_bytes_max: groups.offset_metadata_max_bytes,
            offsets_retention_ms: millis(groups.offsets_retention),
            offsets_retention_check_interval_ms: wire_millis(
                groups.offsets_retention_check_interval,
            ),
            consumer,
            share_group_size_max: groups.share.max_size,
            streams_group_size_max: groups.streams.max_size,
            ..GroupLimits::default()
        };
        let image = || Box::new(CurrentImage(Arc::clone(host)));
        GroupMachine::new(limits, image(), image())
    }

    fn effort(command: &GroupCommand) -> Effort {
        let entries = match command {
            GroupCommand::JoinGroup { request, .. } => request.protocols.len(),
            GroupCommand::SyncGroup(request) => request.assignments.len(),
            GroupCommand::LeaveGroup { request, .. } => request.members.len(),
            GroupCommand::ConsumerHeartbeat(heartbeat) => entries_in(&heartbeat.request),
            GroupCommand::StreamsHeartbeat(heartbeat) => entries_in(&heartbeat.request),
            GroupCommand::Share(_, ShareCommand::Heartbeat(request, _)) => entries_in(request),
            GroupCommand::DeleteOffsets(request) => entries_in(request),
            GroupCommand::CommitOffsets { request, .. }
            | GroupCommand::CommitInTransaction { request, .. } => {
                request.topics.iter().map(|topic| topic.partitions.len()).sum()
            }
            GroupCommand::FetchMany { groups, .. } => groups.iter().map(entries_in_fetch).sum(),
            // One request sends many of the next kinds at once. Their work follows from the
            // offsets that they return or delete.
            GroupCommand::FetchOffsets(group) | GroupCommand::FetchStableOffsets(group) => {
                return Effort::Small.unless_large(entries_in_fetch(group));
            }
            GroupCommand::DeleteGroup { .. } => return Effort::Small,
            _ => 0,
        };
        Effort::Unknown.unless_large(entries)
    }

    fn prerequisite(source: &LoadSource, command: &GroupCommand) -> Option<GroupCommand> {
        hanging_offsets::abort_before(source, command)
    }

    async fn call(callees: Callees, _epoch: LeaderEpoch, call: Self::Call) -> Self::CallResult {
        callees.forwarder.run_for_group(call).await
    }

    fn background(source: &LoadSource, callees: &Callees) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(hanging_offsets::abort_all(source.clone(), callees.markers.clone())))
    }

    fn remove_stale(&self, host: &Host, stale: &Stale) -> Option<GroupCommand> {
        stale::remove_offsets(self, &host.image(), host.clock.wall_time(), stale)
    }

    fn is_stale_left(response: &GroupResponse) -> bool {
        matches!(response, GroupResponse::TopicsDeleted(code) if *code != ErrorCode::None)
    }
}

impl ShardMachine for MirrorStateMachine {
    const KIND: ShardKind = ShardKind::MirrorState;

    fn start(_host: &Arc<Host>) -> MirrorStateMachine {
        MirrorStateMachine::default()
    }

    async fn call(_callees: Callees, _epoch: LeaderEpoch, call: !) -> ! {
        call
    }

    fn remove_stale(&self, host: &Host, stale: &Stale) -> Option<MirrorStateCommand> {
        stale::remove_rows(self, &host.image(), stale)
    }

    fn is_stale_left(response: &MirrorStateResponse) -> bool {
        matches!(response, MirrorStateResponse::Forgotten(code) if *code != ErrorCode::None)
    }
}

impl ShardMachine for TransactionMachine {
    const KIND: ShardKind = ShardKind::Transaction;
    const LOADS_UNDER_MIN_ISR: bool = false;

    fn start(host: &Arc<Host>) -> TransactionMachine {
        let config = &host.config.transactions;
        let limits = TransactionLimits {
            timeout_max_ms: wire_millis(config.max_timeout),
            id_expiration_ms: wire_millis(config.id_expiration),
            expiry_check_interval_ms: wire_millis(config.expiry_check_interval),
        };
        TransactionMachine::new(limits, Box::new(CurrentImage(Arc::clone(host))))
    }

    async fn call(
        callees: Callees,
        epoch: LeaderEpoch,
        call: TransactionCall,
    ) -> TransactionCallResult {
        match call {
            TransactionCall::WriteMarkers(markers) => {
                callees.markers.write(markers, epoch).await;
                TransactionCallResult::MarkersWritten
            }
            TransactionCall::Standby(call) => {
                let result = Box::pin(callees.forwarder.run_for_transaction(call)).await;
                TransactionCallResult::Standby(result)
            }
        }
    }

    fn remove_stale(&self, _host: &Host, _stale: &Stale) -> Option<TransactionCommand> {
        Some(TransactionCommand::AbortMirrored)
    }

    fn is_stale_left(_response: &TransactionResponse) -> bool {
        false
    }
}

impl ShardMachine for ShareMachine {
    const KIND: ShardKind = ShardKind::Share;

    fn start(host: &Arc<Host>) -> ShareMachine {
        ShareMachine::new(host.config.groups.share.updates_per_snapshot)
            .with_mirrors(Box::new(CurrentImage(Arc::clone(host))))
    }

    async fn call(_callees: Callees, _epoch: LeaderEpoch, call: !) -> ! {
        call
    }

    fn remove_stale(&self, host: &Host, stale: &Stale) -> Option<ShareStateCommand> {
        Some(stale::remove_shares(self, &host.image(), stale))
    }

    fn is_stale_left(response: &ShareResult) -> bool {
        response.is_err()
    }
}
