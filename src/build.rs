//! Shrinks release binaries with linker flags. Not every system supports them, so each is tried
//! on an empty program first.

use std::process::{Command, Stdio};
use std::{env, fs};

/// Folds identical functions. LLD supports that, and GNU ld does not.
const FOLD_FLAG: &str = "-Wl,--icf=all";

/// Packs the relocations, which saves 2 MB. The program then needs glibc 2.36 to start.
const PACK_FLAG: &str = "-Wl,-z,pack-relative-relocs";

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    if !env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return;
    }
    if link_probe(FOLD_FLAG).is_some() {
        println!("cargo::rustc-link-arg-bins={FOLD_FLAG}");
    }
    if link_probe(PACK_FLAG).is_some_and(|program| succeeds(&mut Command::new(program))) {
        println!("cargo::rustc-link-arg-bins={PACK_FLAG}");
    }
}

/// Links an empty program with the flag and Cargo's linker settings, and returns its path.
fn link_probe(flag: &str) -> Option<String> {
    let directory = env::var("OUT_DIR").ok()?;
    let source = format!("{directory}/probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let mut compiler = Command::new(env::var_os("RUSTC")?);
    compiler
        .args([&source, "--out-dir", &directory, "--target", &env::var("TARGET").ok()?])
        .args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={flag}"));
    succeeds(&mut compiler).then(|| format!("{directory}/probe"))
}

fn succeeds(command: &mut Command) -> bool {
    command.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}
