//! What a partition does only for a standby: it forwards writes and transactions to the mirror's
//! source, and takes part in a failback.

pub(crate) mod forwarding;
pub(crate) mod lost_tail;
pub(crate) mod staging;
pub(crate) mod transactions;
