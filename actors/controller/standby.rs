//! What the active controller does only for a standby.

pub(crate) mod staging_leases;
