//! Divides the file descriptors of the process, so that no use can take those of another.
//!
//! The logs get a fifth, and the nodes get equal parts of the rest. Each use on a node has a
//! minimum, and a share of what the minimums leave. What no listener may accept remains for the
//! connections that the node opens, its metadata store, and files that are open only for a moment.

use storage::OpenFiles;

use super::memory::NodeMemory;

/// The sum of a node's minimums, with 32 for its runtimes, stores, listeners and links.
const NODE_MIN: usize = 96;

/// The denominator of the shares.
const SHARES: usize = 64;

/// The file descriptors of one node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeDescriptors {
    /// What the node has beyond [`NODE_MIN`].
    spare: usize,
}

impl NodeDescriptors {
    /// The part of a node that shares its process with as many others as it shares its memory.
    pub(crate) fn of(memory: NodeMemory) -> NodeDescriptors {
        NodeDescriptors::divide(OpenFiles::left_by_logs(), memory.nodes())
    }

    fn divide(descriptors: usize, nodes: usize) -> NodeDescriptors {
        NodeDescriptors { spare: (descriptors / nodes).saturating_sub(NODE_MIN) }
    }

    /// The sockets that the listeners for clients and the bootstrap ports accept together.
    pub(crate) fn client_sockets(self) -> usize {
        self.part(16, 40)
    }

    /// The sockets that the controller's listeners accept. A listener that is only for brokers
    /// gets as many.
    pub(crate) fn node_sockets(self) -> usize {
        self.part(15, 3)
    }

    /// The sockets that an HTTP port accepts. A schema registry is a node's second port.
    pub(crate) fn http_sockets(self) -> usize {
        self.part(8, 2)
    }

    /// The connections for forwarded offsets, which the node opens itself.
    pub(crate) fn offset_lanes(self) -> usize {
        self.part(8, 4)
    }

    /// The connections of one account, as a part of [`Self::client_sockets`]. All accounts
    /// together then leave a quarter to logins and to other nodes.
    pub(super) fn client_connections(self) -> usize {
        self.client_sockets() / 2
    }

    /// The connections of one listener that wait for their login, as a part of
    /// [`Self::client_sockets`]. Bootstrap ports relay as many, each with a second socket.
    pub(super) fn pending_logins(self) -> usize {
        self.client_sockets() / 8
    }

    fn part(self, min: usize, shares: usize) -> usize {
        min + self.spare * shares / SHARES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_of_all_listeners_leave_each_node_descriptors_of_its_own() {
        for nodes in [1, 2, 3, 7] {
            for part in [NODE_MIN, 100, 410, 3_277, 838_861] {
                let node = NodeDescriptors::divide(part * nodes, nodes);
                let accepted =
                    node.client_sockets() + 2 * node.node_sockets() + 2 * node.http_sockets();
                let relayed = node.pending_logins();

                let left = part - accepted - relayed;
                assert!(left >= 32.max(part / 8), "{left} of {part} are left");
            }
        }
    }
}
