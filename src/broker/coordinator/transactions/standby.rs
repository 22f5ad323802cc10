//! The part of a transaction coordinator that only a standby needs: it shares the transactions of
//! some ids with the coordinator of the mirror's source. The rest of the coordinator uses what is
//! exported here.

mod calls;
mod forwarding;
mod messages;
mod metadata;
mod state;

pub(super) use calls::{
    Calls, call_for, cancel_call, decide_later, handle, on_result, on_timer, proceed,
    release_identities,
};
pub(super) use forwarding::{decide, is_involved};
pub use messages::{DecisionTimer, TransactionStandbyCommand, TransactionStandbyResponse};
pub use metadata::StandbyMetadata;
pub(super) use state::{Issuer, SourceStep, TransactionStandby};
