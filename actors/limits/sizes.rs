//! The sizes of a node's budgets. Where accounts share a budget, its size is what one account can
//! get if it is alone.

use storage::OpenFiles;

const MIB: usize = 1024 * 1024;

// Memory for clients and other nodes.

/// Requests of clients that are in progress, unless `queued.max.request.bytes` is set.
pub(super) const CLIENT_REQUEST_BYTES_MAX: usize = 256 * MIB;

/// Requests of other brokers and the controller that are in progress.
pub(super) const NODE_REQUEST_BYTES_MAX: usize = 64 * MIB;

/// Large requests of the clients of one listener that have not logged in.
pub(crate) const LISTENER_LOGIN_BYTES_MAX: usize = 8 * MIB;

/// Produced records between their admission and their response.
pub(super) const APPEND_BYTES_MAX: usize = 256 * MIB;

/// Records and other large responses that clients have yet to read.
pub(super) const RESPONSE_BYTES_MAX: usize = 256 * MIB;

/// With less room for responses, a fetch that has some records stops waiting for more.
pub(crate) const WAITING_FETCH_ROOM_MIN: usize = RESPONSE_BYTES_MAX / 2;

/// With less room for responses, a client that has stopped reading is disconnected.
pub(crate) const STALLED_READER_ROOM_MIN: usize = RESPONSE_BYTES_MAX / 4;

/// Requests at one coordinator shard, including those that wait for their turn or for a rebalance.
pub(crate) const SHARD_REQUESTS_MAX: usize = 16_384;

/// The settings in one response. A client that needs more describes fewer resources at a time.
pub(crate) const DESCRIBED_BYTES_MAX: usize = 64 * MIB;

/// The partitions in the fetch sessions of clients, which take some 100 MB. Followers need no
/// limit, because they only request partitions that they hold.
pub(super) const FETCH_SESSION_PARTITIONS_MAX: usize = 500_000;

/// Share sessions and their partitions.
pub(super) const SHARE_SESSION_BYTES_MAX: usize = 256 * MIB;

// Memory for mirrors.

/// The records that all mirrors of a node have fetched but not appended yet.
pub(crate) const ALL_MIRRORS_BYTES_MAX: usize = 256 * MIB;

/// The part of [`ALL_MIRRORS_BYTES_MAX`] that one mirror can get.
pub(crate) const MIRROR_BYTES_MAX: usize = 128 * MIB;

/// The responses of a mirror's source while they arrive and are decoded.
pub(super) const SOURCE_RESPONSE_BYTES_MAX: usize = 256 * MIB;

/// The lists and names in one response of a source: enough for the metadata of some 500,000
/// partitions.
pub(crate) const SOURCE_PARTS_BYTES_MAX: usize = 64 * MIB;

/// Samples of source logs that a node holds at a time. Each has at least one batch.
pub(super) const SOURCE_SAMPLES_MAX: usize = 128;

// Threads.

/// Threads that work on large requests at a time. An account gets at most one.
pub(super) const LARGE_REQUEST_THREADS_MAX: usize = 2;

/// Long-running jobs of one kind that a node runs at a time.
pub(super) const LONG_WORK_MAX: usize = 4;

/// Logs whose records a node counts at a time. More would take the threads that serve fetches.
pub(super) const RECORD_COUNTS_MAX: usize = 2;

// Connections.

/// Requests in progress on one connection.
pub(crate) const CONNECTION_REQUESTS_MAX: usize = 16;

/// Share sessions of one connection. Kafka's clients open one.
pub(crate) const CONNECTION_SHARE_SESSIONS_MAX: usize = 16;

/// Caps [`pending_logins_max`], because each connection also holds buffers.
const PENDING_LOGINS_MAX: usize = 4_096;

/// Connections of clients: 55 % of the files that the process may open. All accounts together then
/// leave a sixth to the logs and to other nodes.
pub(super) fn client_connections_max() -> usize {
    let half = half_of_open_files();
    half + half / 10
}

/// Further connections for nodes, on a listener that they share with clients.
pub(super) fn node_connections_max() -> usize {
    client_connections_max() / 16
}

/// Connections of one listener that have not authenticated yet.
pub(super) fn pending_logins_max() -> usize {
    (half_of_open_files() / 8).clamp(1, PENDING_LOGINS_MAX)
}

/// The logs may use half of the files that the process may open.
fn half_of_open_files() -> usize {
    OpenFiles::of_process().limit()
}
