//! Has the linker fold identical functions in a release binary, if it can: LLD can, GNU ld cannot.

use std::process::{Command, Stdio};
use std::{env, fs};

const FOLD: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    if env::var("PROFILE").is_ok_and(|it| it == "release") && linker_folds() == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}

/// Links an empty program the way Cargo will link ours.
fn linker_folds() -> Option<bool> {
    let directory = env::var("OUT_DIR").ok()?;
    let probe = format!("{directory}/probe.rs");
    fs::write(&probe, "fn main() {}").ok()?;
    let status = Command::new(env::var_os("RUSTC")?)
        .args([&probe, "--out-dir", &directory, "--target", &env::var("TARGET").ok()?])
        .args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={FOLD}"))
        .stderr(Stdio::null())
        .status();
    Some(status.ok()?.success())
}
