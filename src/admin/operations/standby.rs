//! What the operations on mirrors must know about a mirror that serves as a standby.

pub mod check;
