//! Connects the target that `FUZZ_TARGET` names to libFuzzer, and writes its seeds to the
//! directory `FUZZ_CORPUS`.
#![no_main]

use std::sync::LazyLock;
use std::{env, fs};

use fuzz::{TARGETS, Target};

/// A batch may decompress to 256 MiB, in a buffer that grows by doubling. libFuzzer's own
/// `-malloc_limit_mb` works only with a sanitizer.
const HEAP_BYTES_MAX: u64 = 800 << 20;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});

fn write_seeds() {
    let Ok(corpus) = env::var("FUZZ_CORPUS") else { return };
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        fs::write(format!("{corpus}/seed-{number}"), seed).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    let heap = allocation_counter::measure(|| {
        (TARGET.run)(input.to_vec().into());
    });
    assert!(heap.bytes_max <= HEAP_BYTES_MAX, "{} bytes were in use", heap.bytes_max);
});
