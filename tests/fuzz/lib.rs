//! The targets of `scripts/fuzz.sh`. Each may refuse its input, but must not panic, overflow, hang
//! or allocate without bound.

mod request;
mod source;
mod vectors;

// These modules are included by path, because their crates would take many minutes to build with
// instrumentation.
#[path = "../../actors/mirrors/batches.rs"]
mod batches;
#[path = "../../src/broker/net/sasl/scram.rs"]
#[expect(clippy::disallowed_methods, reason = "the fuzzer notices every panic")]
mod scram;

use bytes::Bytes;
// Stands in for `net::task`, which `scram` imports from its crate.
use tokio::task;

/// One entry point for the fuzzer.
pub struct Target {
    pub name: &'static str,
    /// Returns `None` if the input was refused.
    pub run: fn(Bytes) -> Option<()>,
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub static TARGETS: [Target; 2] = [
    Target { name: "request", run: request::run, seeds: request::seeds },
    Target { name: "source", run: source::run, seeds: source::seeds },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_accepted() {
        for Target { name, run, seeds } in &TARGETS {
            for seed in seeds() {
                assert!(run(seed.clone().into()).is_some(), "{name} refuses {seed:02x?}");
            }
        }
    }
}
