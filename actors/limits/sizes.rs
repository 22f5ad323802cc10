//! The sizes of a node's budgets. Where accounts share a budget, its size is what one account can
//! get if it is alone.
//!
//! Under a memory limit, the budgets that a heavy load fills take about a third of the node's
//! memory. The rest is for overdrafts, the state of partitions and groups, the kernel's socket
//! buffers, and what the allocator retains.

use config::BrokerConfig;
use protocol::compression::DECOMPRESSED_BYTES_MAX;

use super::descriptors::NodeDescriptors;
use super::memory::{NodeMemory, Share};

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;

/// A node with this much memory leaves its sockets to the kernel, and its indexes to the settings.
const AMPLE_MEMORY_MIB: usize = 4 * 1024;

// Memory for clients and other nodes.

/// Requests of clients that are in progress.
pub(super) fn client_request_bytes(config: &BrokerConfig) -> Share {
    Share { divisor: 16, max: config.network.queued_max_request_bytes.unwrap_or(256 * MIB) }
}

/// One request of a client. It may overdraw its budget, but the leader of a partition holds a copy
/// of its batch for each follower.
pub(crate) fn request_frame_bytes(config: &BrokerConfig) -> Share {
    Share { divisor: 4, max: config.network.request_max_bytes }
}

/// The decoded lists and names of one request: up to some 400,000 groups, topics or partitions.
pub(crate) const REQUEST_PARTS_BYTES: Share = Share { divisor: 32, max: 32 * MIB };

/// The entries in all lists of a client's request.
pub(crate) const REQUEST_ENTRIES: Share = Share { divisor: 2 * KIB, max: 1_000_000 };

/// The decompressed records of a produced batch, which may be a single one. Compaction holds one
/// record in memory at a time.
pub(crate) const DECOMPRESSED_BYTES: Share = Share { divisor: 4, max: DECOMPRESSED_BYTES_MAX };

/// The memory of a decoder that may run beside others, which is at least the window of zstd's
/// level 19. Larger ones take turns, and get [`DECOMPRESSED_BYTES`].
pub(crate) fn ordinary_decoder_bytes(memory: NodeMemory) -> usize {
    memory.size(Share { divisor: 64, max: usize::MAX }).max(8 * MIB)
}

/// The work on compressed batches that one request may do without leaving its thread, in
/// decompressed bytes: about a millisecond.
pub(crate) const QUICK_EFFORT_MAX: usize = 1 << 20;

/// Requests of other brokers and the controller that are in progress.
pub(super) const NODE_REQUEST_BYTES: Share = Share { divisor: 32, max: 64 * MIB };

/// Large requests of the clients of one listener that have not logged in.
pub(crate) const LISTENER_LOGIN_BYTES: Share = Share { divisor: 128, max: 8 * MIB };

/// Produced records between their admission and their response.
pub(super) const APPEND_BYTES: Share = Share { divisor: 16, max: 256 * MIB };

/// Held writes keep their requests and their append permits. They leave half of both budgets to
/// other requests, such as those of consumers and of a failover.
pub(super) fn held_write_bytes(config: &BrokerConfig, memory: NodeMemory) -> usize {
    memory.size(client_request_bytes(config)).min(memory.size(APPEND_BYTES)) / 2
}

/// Requests that a chaos rule holds, and those that wait behind them.
pub(super) const CHAOS_HOLD_BYTES: Share = Share { divisor: 16, max: 256 * MIB };

/// Records and other large responses that clients have yet to read.
pub(super) const RESPONSE_BYTES: Share = Share { divisor: 16, max: 256 * MIB };

/// One response between a leader and a follower, in a cluster of this many brokers. The follower
/// has this many fetchers for each leader. A node sends one response to each fetcher of the other
/// brokers and receives one for each of its own, and never waits for clients to do so.
pub(crate) fn replica_response_bytes(brokers: usize, fetchers: u8) -> Share {
    let responses = brokers.saturating_sub(1).max(1) * usize::from(fetchers);
    Share { divisor: 32 * responses, max: usize::MAX }
}

/// The uncommitted batches that leaders keep for their replication streams.
pub(super) const LOG_TAIL_BYTES: Share = Share { divisor: 64, max: 64 * MIB };

/// Requests at one coordinator shard, including those that wait for their turn or for a rebalance.
pub(crate) const SHARD_REQUESTS_MAX: usize = 16_384;

/// The settings in one response while it is built and encoded, which may overdraw the budget for
/// requests. A client that needs more describes fewer resources at a time.
pub(crate) const DESCRIBED_BYTES: Share = Share { divisor: 5, max: 384 * MIB };

/// The partitions in the fetch sessions of clients, which take some 200 bytes each. Followers need
/// no limit, because they only request partitions that they hold.
pub(super) const FETCH_SESSION_PARTITIONS: Share = Share { divisor: 8 * KIB, max: 500_000 };

/// Share sessions and their partitions.
pub(super) const SHARE_SESSION_BYTES: Share = Share { divisor: 32, max: 256 * MIB };

// Memory for logs.

/// The keys of the logs that are being compacted.
pub(crate) fn cleaner_key_bytes(config: &BrokerConfig) -> Share {
    Share { divisor: 16, max: config.cleaner.dedupe_buffer_size }
}

/// The buffers with which compaction reads and writes.
pub(crate) fn cleaner_io_bytes(config: &BrokerConfig) -> Share {
    Share { divisor: 64, max: config.cleaner.io_buffer_size }
}

/// The minimum of `index.interval.bytes`. The indexes of active segments are in memory, and take
/// up to 6 MiB for each GiB of records at the default of 4 KiB. They shrink with the memory.
pub(crate) fn index_interval_bytes_min(memory: NodeMemory) -> u32 {
    let Some(bytes) = scarce_bytes(memory) else { return 0 };
    u32::try_from(4 * KIB * AMPLE_MEMORY_MIB / (bytes / MIB).max(1)).unwrap_or(u32::MAX)
}

fn scarce_bytes(memory: NodeMemory) -> Option<usize> {
    memory.bytes().filter(|bytes| bytes / MIB < AMPLE_MEMORY_MIB)
}

// Memory for mirrors.

/// The records that all mirrors of a node have fetched but not appended yet.
pub(crate) const ALL_MIRRORS_BYTES: Share = Share { divisor: 12, max: 256 * MIB };

/// The part of [`ALL_MIRRORS_BYTES`] that one mirror can get.
pub(crate) const MIRROR_BYTES: Share = Share { divisor: 16, max: 128 * MIB };

/// The responses of a mirror's source while they arrive and are decoded.
pub(super) const SOURCE_RESPONSE_BYTES: Share = Share { divisor: 16, max: 256 * MIB };

/// One response of a source, which may overdraw that budget.
pub(crate) const SOURCE_FRAME_BYTES: Share = Share { divisor: 3, max: 256 * MIB };

/// The lists and names in one response of a source: enough for the metadata of up to 500,000
/// partitions.
pub(crate) const SOURCE_PARTS_BYTES: Share = Share { divisor: 16, max: 64 * MIB };

/// The offsets that all mirrors of a node copy, including what their coordinators keep: two thirds
/// of the memory, which under a limit of 256 MiB is enough for 300,000 offsets.
pub(super) fn copied_offsets_bytes(memory: NodeMemory) -> usize {
    2 * memory.size(COPIED_OFFSETS_THIRD)
}

/// One of those thirds.
pub(crate) const COPIED_OFFSETS_THIRD: Share = Share { divisor: 3, max: 1_024 * MIB };

/// Samples of source logs that a node holds at a time. Each has at least one batch.
pub(super) const SOURCE_SAMPLES: Share = Share { divisor: 16 * MIB, max: 128 };

/// Further samples of at most [`net::PEEK_BYTES`].
pub(super) const SOURCE_PEEKS: Share = Share { divisor: 512 * KIB, max: net::IN_FLIGHT_MAX };

// Threads.

/// Async threads for data. The allocator retains memory for each, and a small container may see
/// all processors of a large machine.
pub(crate) fn data_threads(processors: usize) -> Share {
    Share { divisor: 64 * MIB, max: processors }
}

/// The fetchers that a node runs for each leader: `num.replica.fetchers`, or else one for every
/// four async threads. Each further one makes the requests smaller and more frequent.
pub(crate) fn replica_fetchers(configured: Option<u8>, data_threads: usize) -> u8 {
    configured.unwrap_or(u8::try_from(data_threads.div_ceil(4)).unwrap_or(u8::MAX).clamp(1, 8))
}

/// The blocking threads beside the async ones, which mostly read what is not in the page cache.
pub(crate) fn blocking_threads(memory: NodeMemory) -> usize {
    // With fewer, long-running jobs could leave none to the disk.
    memory.size(Share { divisor: 32 * MIB, max: 32 }).max(12)
}

/// Threads that write logs, on a node with this many async threads. The async threads need the
/// other half of the processors.
pub(crate) fn log_writers(config: &BrokerConfig, data_threads: usize) -> usize {
    config.network.io_threads.map_or((data_threads / 2).clamp(1, 8), |threads| threads.min(64))
}

/// Threads that work on large requests at a time. An account gets at most one.
pub(super) const LARGE_REQUEST_THREADS_MAX: usize = 2;

/// Long-running jobs of one kind that a node runs at a time.
pub(crate) const LONG_WORK: Share = Share { divisor: 128 * MIB, max: 4 };

/// Logs whose records a node counts at a time. More would take the threads that serve fetches.
pub(super) const RECORD_COUNTS_MAX: usize = 2;

// Connections.

/// Requests in progress on one connection.
pub(crate) const CONNECTION_REQUESTS_MAX: usize = 16;

/// Share sessions of one connection. Kafka's clients open one.
pub(crate) const CONNECTION_SHARE_SESSIONS_MAX: usize = 16;

/// The size of an accepted connection's socket buffer in each direction; `None` lets the kernel
/// choose, which takes several MiB for a slow reader. A cgroup of version 2 counts those buffers.
pub(crate) fn socket_buffer_bytes(memory: NodeMemory) -> Option<usize> {
    scarce_bytes(memory).map(|bytes| (bytes / 2048).max(64 * KIB))
}

/// Caps [`pending_logins_max`], because each connection also holds buffers.
const PENDING_LOGINS_MAX: usize = 4_096;

/// The connections of one client account.
pub(super) fn client_connections_max(memory: NodeMemory) -> usize {
    memory.size(Share { divisor: 64 * KIB, max: NodeDescriptors::of(memory).client_connections() })
}

/// The limit that an operator must raise to admit more connections of clients.
pub(crate) fn client_connections_limit(memory: NodeMemory) -> &'static str {
    if client_connections_max(memory) < NodeDescriptors::of(memory).client_connections() {
        "the memory limit"
    } else {
        "the limit on open files"
    }
}

/// Further connections for nodes, on a listener that they share with clients.
pub(super) fn node_connections_max(memory: NodeMemory) -> usize {
    client_connections_max(memory) / 16
}

/// Connections of one listener that have not authenticated yet.
pub(super) fn pending_logins_max(memory: NodeMemory) -> usize {
    let max = NodeDescriptors::of(memory).pending_logins().min(PENDING_LOGINS_MAX);
    memory.size(Share { divisor: 512 * KIB, max })
}

#[cfg(test)]
mod tests {
    use config::{Profile, Properties};

    use super::*;

    fn config(profile: Profile, more: &[(&str, &str)]) -> BrokerConfig {
        let required = [
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@127.0.0.1:9093"),
            ("log.dirs", "/data"),
        ];
        let all = required.iter().chain(more);
        let settings: Properties =
            all.map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        BrokerConfig::from_settings(settings, profile).unwrap()
    }

    #[test]
    fn log_writers_follow_the_processors_of_a_server_unless_they_are_set() {
        let writers = |config: BrokerConfig| {
            [1, 2, 8, 96].map(|processors| log_writers(&config, processors))
        };
        assert_eq!(writers(config(Profile::Server, &[])), [1, 1, 4, 8]);
        assert_eq!(writers(config(Profile::Dev, &[])), [1; 4]);
        assert_eq!(writers(config(Profile::Dev, &[("num.io.threads", "3")])), [3; 4]);
        assert_eq!(writers(config(Profile::Server, &[("num.io.threads", "500")])), [64; 4]);
    }

    #[test]
    fn replica_fetchers_grow_with_the_threads_unless_they_are_set() {
        let counts = [1, 4, 5, 16, 32, 4_096].map(|threads| replica_fetchers(None, threads));
        assert_eq!(counts, [1, 1, 2, 4, 8, 8]);
        assert_eq!([replica_fetchers(Some(1), 64), replica_fetchers(Some(12), 1)], [1, 12]);
    }

    #[test]
    fn advice_for_more_connections_names_the_limit_that_applies() {
        let mut memory = NodeMemory::default();
        assert_eq!(client_connections_limit(memory), "the limit on open files");

        memory.process_bytes = Some(64 * KIB * client_connections_max(memory));
        assert_eq!(client_connections_limit(memory), "the limit on open files");

        memory.process_bytes = memory.process_bytes.map(|bytes| bytes / 2);
        assert_eq!(client_connections_limit(memory), "the memory limit");
    }

    #[test]
    fn responses_of_all_replica_fetchers_share_one_budget() {
        let mut memory = NodeMemory::default();
        memory.process_bytes = Some(1_024 * MIB);
        let sizes = [1, 2, 8].map(|fetchers| memory.size(replica_response_bytes(3, fetchers)));
        assert_eq!(sizes, [16 * MIB, 8 * MIB, 2 * MIB]);
    }
}
