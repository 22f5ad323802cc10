//! Copies the offsets of the source's groups. `copy.rs` runs one copy: `groups.rs` reads the
//! source, and `commit.rs` commits what the sync's guard permits. `stored.rs` calls this cluster's
//! coordinators. `rounds.rs` holds offsets back until their records have arrived, and `waits.rs`
//! reports that. `owners.rs` leaves out the groups that belong to this cluster.
//!
//! The periodic sync is only one of the callers, and nothing here depends on it.

pub(crate) mod behind_start;
pub(super) mod changes;
mod commit;
pub(super) mod copy;
pub(super) mod coverage;
pub(super) mod expiry;
pub(super) mod expiry_state;
pub(super) mod group_parts;
pub(super) mod group_settings;
pub(super) mod groups;
pub(crate) mod left_behind;
mod metadata;
mod moved_shares;
pub(super) mod origins;
pub(super) mod own_groups;
pub(super) mod owners;
mod paused;
pub(crate) mod rewinds;
pub(super) mod round_state;
mod rounds;
pub(super) mod share_groups;
pub(super) mod stored;
mod waits;
