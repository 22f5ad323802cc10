//! Tests of the staging logs of a standby's failback.

mod seeds;
mod takeovers;
