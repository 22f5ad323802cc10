//! The metadata quorum and its brokers: elections, changes of voters, and nodes out of reach.

mod first_metadata;
mod formats;
mod heartbeats;
mod new_controller;
mod panics;
mod rebuild;
mod silent_broker;
mod unreachable;
mod voter_changes;
