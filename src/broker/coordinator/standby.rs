//! The calls that the coordinators make to the source of a standby that forwards writes. The rules
//! that lead to these calls are in `groups/standby/` and `transactions/standby/`.

pub mod forwarding_call;
pub mod offset_call;

use forwarding_call::{ForwardingCall, ForwardingResult};
use offset_call::{OffsetCall, OffsetResult};

/// A call that the actor carries out for a machine, mostly at a mirror's source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyCall {
    /// A step of a forwarded transaction.
    Transaction(ForwardingCall),
    /// A step for the offsets that the source owns.
    Offsets(OffsetCall),
}

/// The result of the [`StandbyCall`] with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    Transaction(ForwardingResult),
    Offsets(OffsetResult),
}
