//! The state that the parts of a node share only for a standby.

pub(crate) mod forwarded_ids;
pub(crate) mod offset_owners;

use self::forwarded_ids::ForwardedIds;
use self::offset_owners::OffsetOwners;
use crate::limits::admission::LongWork;
use crate::limits::log_limit::OncePerCause;
use crate::limits::memory::NodeMemory;
use crate::limits::sizes;

/// A node's shared state for forwarded writes, offsets and transactions.
#[derive(Debug)]
pub(crate) struct HostStandby {
    /// Which transactional ids are forwarded.
    pub(crate) forwarded_ids: ForwardedIds,
    /// Which offsets of groups are forwarded.
    pub(crate) offset_owners: OffsetOwners,
    /// Compares forwarded batches with copies that the source has rewritten.
    pub(crate) comparisons: LongWork,
    /// Limits the log lines about transactions and offsets that could not be forwarded.
    pub(crate) log_limit: OncePerCause,
}

impl HostStandby {
    /// The versions of forwarded offsets begin at a number derived from `random`.
    pub(super) fn new(random: u64, memory: NodeMemory) -> HostStandby {
        HostStandby {
            forwarded_ids: ForwardedIds::default(),
            offset_owners: OffsetOwners::new(random),
            comparisons: LongWork::new(memory.size(sizes::LONG_WORK)),
            log_limit: OncePerCause::default(),
        }
    }
}
