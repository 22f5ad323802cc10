//! What the simulations are made of: the cluster, its clients, the faults, and the final check.

pub mod check;
pub mod clients;
pub mod distant_link;
pub mod faults;
pub mod mirroring;
pub mod network;
pub mod panics;
pub mod seeds;
pub mod simulation;
pub mod trace;
