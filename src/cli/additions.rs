//! The commands that the program has only with their Cargo features. Without its feature, a
//! stand-in with the same names takes the place of a command's crate.
//!
//! The console and the schema registry belong to a cluster, and so are in `embedded::additions`.

#[cfg(not(feature = "chaos-test"))]
#[path = "additions/without_chaos_test.rs"]
pub mod chaos_test;
#[cfg(not(feature = "standby"))]
#[path = "additions/without_standby.rs"]
pub mod standby_cli;

#[cfg(feature = "chaos-test")]
pub use chaos_test;
#[cfg(feature = "standby")]
pub use standby_cli;
