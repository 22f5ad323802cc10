//! What the simulations are made of: the cluster, its clients, the faults, and the final check.

pub mod check;
pub mod client;
pub mod holds;
pub mod kill_plan;
pub mod mover;
pub mod nemesis;
pub mod network;
pub mod proxy;
pub mod reader;
pub mod seeds;
pub mod simulation;
pub mod trace;
pub mod writer;
