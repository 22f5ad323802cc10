//! Where appended batches come from.

/// The source of appended batches. Determines who assigns offsets and epochs, and which checks
/// apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A Produce request: offsets and epoch are assigned, sequences are checked, control batches
    /// are refused.
    Client,
    /// The partition's leader, on a follower: batches are kept unchanged.
    Replica,
    /// The source cluster's leader, on a mirror's leader: batches are kept unchanged.
    Mirror,
    /// A coordinator of this cluster (markers, records of internal topics): offsets and epoch are
    /// assigned, control batches are allowed, sequences are not checked.
    Coordinator,
}

impl Origin {
    /// Whether this node assigns the offsets and leader epoch.
    #[must_use]
    pub fn assigns_offsets(self) -> bool {
        match self {
            Origin::Client | Origin::Coordinator => true,
            Origin::Replica | Origin::Mirror => false,
        }
    }
}
