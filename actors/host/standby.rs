//! What the parts of a node share only for a standby.

pub(crate) mod forwarded_ids;
pub(crate) mod offset_owners;
