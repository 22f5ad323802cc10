//! Shrinks release binaries by having the linker fold identical functions. LLD supports that and
//! GNU ld does not, so the linker is probed first.

use std::process::{Command, Stdio};
use std::{env, fs};

const FOLD_FLAG: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && linker_supports_folding() == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD_FLAG}");
    }
}

/// Tries the flag on an empty program, with Cargo's linker settings. `None` if that cannot be run.
fn linker_supports_folding() -> Option<bool> {
    let directory = env::var("OUT_DIR").ok()?;
    let probe = format!("{directory}/probe.rs");
    fs::write(&probe, "fn main() {}").ok()?;
    let status = Command::new(env::var_os("RUSTC")?)
        .args([&probe, "--out-dir", &directory, "--target", &env::var("TARGET").ok()?])
        .args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={FOLD_FLAG}"))
        .stderr(Stdio::null())
        .status();
    Some(status.ok()?.success())
}
