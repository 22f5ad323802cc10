//! Stands in for the crate of `heliograph chaos test`.

use std::ffi::OsString;
use std::process::ExitCode;

use embedded::additions::NotBuilt;

#[derive(clap::Args, Debug)]
#[command(disable_help_flag = true)]
pub struct Options {
    // Anything is accepted, so that no error about usage hides the one about the feature.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

pub fn run(_: &Options, _json: bool) -> ExitCode {
    eprintln!("heliograph chaos test: {}", NotBuilt::new("this command", "chaos-test"));
    ExitCode::FAILURE
}
