//! The rules for the groups' offsets, in the order in which a run applies them. No I/O. Each has a
//! script with examples in `src/additions/standby/testscripts`.
//!
//! - `lowering`: before the copy, moves offsets that follow lost records to the source's end.
//! - `choice`: decides whether the source's offset counts, or the standby's.
//! - `placement`: decides which offset is committed at the source.
//! - `resumption`: decides which offset the group has on the standby after the swap.

pub(super) mod choice;
pub(super) mod lowering;
pub(super) mod placement;
pub(super) mod resumption;

#[cfg(test)]
mod tests;
