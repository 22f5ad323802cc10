//! The standby's part of a copy of offsets. `rounds.rs` holds offsets back until their records
//! have arrived, and `versions.rs` keeps a copy from overwriting a commit that was forwarded.
//! `rewinds.rs` has the exceptions to when a group may move back.

pub(super) mod rewinds;
pub(in crate::mirrors) mod round_state;
pub(super) mod rounds;
pub(super) mod versions;
