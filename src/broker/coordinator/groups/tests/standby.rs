//! Tests of what a group coordinator does for a standby.

mod copied_offsets;
mod forwarded_offsets;
mod swapped_offsets;
