//! What disturbs a run: crashes and reassignments by the seed, and a proxy that loses or holds
//! requests.

pub mod bad_link;
pub mod errors;
pub mod firewall;
pub mod holds;
pub mod kill_plan;
pub mod mover;
pub mod nemesis;
pub mod proxy;
pub mod task_panics;
