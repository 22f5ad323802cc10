//! Everything that the callers of one node have to share.

use std::sync::Arc;

use config::BrokerConfig;
use net::{Budget, FairSemaphore};
use storage::TailBudget;

use super::admission::LongWork;
use super::audit_log::FailureLimit;
use super::memory::NodeMemory;
use super::pending_logins::PendingLogins;
use super::quota_usage::QuotaUsage;
use super::sizes;
use super::slow_accounts::SlowAccounts;

/// The budgets of a node. `actors/limits/README.md` says what happens when each is used up.
#[derive(Debug)]
pub(crate) struct Budgets {
    /// Connections that have yet to authenticate.
    pub pending_logins: PendingLogins,
    /// Connections of clients that have logged in, or need no login.
    pub client_connections: Budget,
    /// Further connections for nodes, on a listener that they share with clients.
    pub node_connections: Budget,

    /// Memory for the requests of clients.
    pub client_request_bytes: Budget,
    /// Memory for the requests of other nodes, which clients must not delay.
    pub node_request_bytes: Budget,
    /// Produced records between their admission and their response.
    pub append_bytes: Budget,
    /// The Produce requests that may be held until a mirror's source returns or fails over.
    pub held_write_bytes: Budget,
    /// Requests that a chaos rule holds, and those that wait behind them.
    pub chaos_hold_bytes: Budget,
    /// Responses that clients have not read yet.
    pub response_bytes: Budget,
    /// Uncommitted batches that are kept for replication streams.
    pub log_tail_bytes: Arc<TailBudget>,
    /// The partitions in the fetch sessions of clients.
    pub fetch_session_partitions: Budget,
    /// The number of share sessions.
    pub share_sessions: Budget,
    /// Memory for share sessions and their partitions.
    pub share_session_bytes: Budget,

    /// Connections queue here for their next time slice on an async thread.
    pub time_slices: FairSemaphore,
    /// Has a permit for each thread that works on a large request.
    pub large_requests: FairSemaphore,
    /// The accounts whose commands take turns at the coordinators.
    pub slow_accounts: Arc<SlowAccounts>,
    /// Decompresses and compresses large batches of producers.
    pub long_validations: LongWork,
    /// Searches logs that are not cached or have to be decompressed, and measures log directories.
    pub long_lookups: LongWork,
    /// Replaces those two for a batch whose decoder takes much of the node's memory.
    pub large_decoders: LongWork,

    /// The clients' quota usage on this node.
    pub quota_usage: QuotaUsage,
    /// The part of `quota_usage` that came from the first write of each connection.
    pub first_writes: QuotaUsage,
    /// Lines of the audit log for requests that have failed.
    pub audit_failures: FailureLimit,
}

impl Budgets {
    /// The budgets of a node that serves its connections on `async_threads` threads.
    pub(crate) fn new(config: &BrokerConfig, memory: NodeMemory, async_threads: usize) -> Budgets {
        let network = &config.network;
        let budget = |share| Budget::new(memory.size(share));
        Budgets {
            pending_logins: PendingLogins::new(sizes::pending_logins_max(memory)),
            client_connections: Budget::new(sizes::client_connections_max(memory)),
            node_connections: Budget::new(sizes::node_connections_max(memory)),
            client_request_bytes: budget(sizes::client_request_bytes(config)),
            node_request_bytes: budget(sizes::NODE_REQUEST_BYTES),
            append_bytes: budget(sizes::APPEND_BYTES),
            held_write_bytes: Budget::new(sizes::held_write_bytes(config, memory)),
            chaos_hold_bytes: budget(sizes::CHAOS_HOLD_BYTES),
            response_bytes: budget(sizes::RESPONSE_BYTES),
            log_tail_bytes: TailBudget::new(memory.size(sizes::LOG_TAIL_BYTES)),
            fetch_session_partitions: budget(sizes::FETCH_SESSION_PARTITIONS),
            share_sessions: Budget::new(config.groups.share.max_sessions),
            share_session_bytes: budget(sizes::SHARE_SESSION_BYTES),
            time_slices: FairSemaphore::new(async_threads),
            large_requests: FairSemaphore::new(sizes::LARGE_REQUEST_THREADS_MAX),
            slow_accounts: Arc::default(),
            long_validations: LongWork::new(memory.size(sizes::LONG_WORK)),
            long_lookups: LongWork::new(memory.size(sizes::LONG_WORK)),
            large_decoders: LongWork::new(1),
            quota_usage: QuotaUsage::new(network.quota_windows),
            first_writes: QuotaUsage::new(network.quota_windows),
            audit_failures: FailureLimit::default(),
        }
    }
}
