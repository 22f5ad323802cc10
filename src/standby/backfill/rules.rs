//! The rules for the groups' offsets. No I/O.

pub(crate) mod choice;
pub(super) mod placement;
