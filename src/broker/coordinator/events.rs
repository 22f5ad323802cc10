//! The events that a machine reports for the journal of a test cluster. Events change nothing, and
//! a machine builds them only after [`Events::enable`].

use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;

/// Something that explains what clients have seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorEvent {
    /// A group has to rebalance, or has one more reason to.
    RebalanceCause {
        group_id: String,
        /// Such as "billing-1 joined".
        cause: String,
    },
    /// A group is stable or empty again.
    RebalanceResult {
        group_id: String,
        /// The generation of a classic group, or else the group epoch.
        generation: i32,
        /// All its members.
        members: Vec<MemberAssignment>,
    },
    /// The outcome of a transaction is durable.
    TransactionOutcome {
        /// Its producer's id.
        transactional_id: String,
        /// Whether it is committed or aborted.
        end: TransactionEnd,
        /// False if the coordinator has ended it, for example after a timeout.
        is_requested: bool,
        /// The partitions that it has written to.
        partitions: Vec<TopicPartition>,
    },
}

/// A member's assignment after a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAssignment {
    /// Its `client.id`.
    pub client_id: String,
    /// Sorted. Each is a topic and a partition, or in a streams group a subtopology and a task.
    pub items: Vec<(String, i32)>,
}

/// The events that the actor has not taken yet.
#[derive(Debug, Default)]
pub struct Events(Option<Vec<CoordinatorEvent>>);

impl Events {
    /// Collects events from now on.
    pub fn enable(&mut self) {
        self.0.get_or_insert_default();
    }

    /// Removes and returns the events, oldest first.
    pub fn take(&mut self) -> Vec<CoordinatorEvent> {
        self.0.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn add(&mut self, event: impl FnOnce() -> CoordinatorEvent) {
        if let Some(events) = &mut self.0 {
            events.push(event());
        }
    }
}

/// Such as "billing-1 left (the consumer is being closed)". Clients give reasons since KIP-800.
pub(crate) fn with_reason(client_id: &str, action: &str, reason: Option<&str>) -> String {
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{client_id} {action} ({reason})"),
        None => format!("{client_id} {action}"),
    }
}
