//! The calls on a topic that only the standby's failback makes.

mod pipeline;

pub use self::pipeline::Pipeline;
