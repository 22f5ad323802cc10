//! The heliograph binary: hands its arguments to `cli` and returns the exit code. Decides nothing
//! else.
//!
//! Exit codes: 0 success; 1 failure, with the reason on standard error; 2 a difference found by
//! `kafka-mirrors --verify`, or a violation by `chaos run --check`; 130 after a second Ctrl-C.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::run(std::env::args_os().collect())
}
