//! The part of a group coordinator that only a standby needs: it forwards offsets to the source
//! that owns them, and holds requests back while a failback swaps logs. The rest of the
//! coordinator uses what is exported here.

mod forwarding;
mod metadata;
mod origins;
mod refusal;
mod seals;

pub use forwarding::RepairTimer;
pub(super) use forwarding::copies::{outdated_copies, remove_lost_offsets, removes_floor};
pub(super) use forwarding::{
    GroupsStandby, enqueue, on_append_ended, on_expiry_check, on_loaded, on_result, on_timer,
    queue_of, resume,
};
pub use metadata::StandbyMetadata;
pub(super) use origins::NewOffset;
pub use refusal::OffsetRefusal;
pub(super) use seals::names_sealed_topic;
