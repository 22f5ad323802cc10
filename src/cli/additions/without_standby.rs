//! Stands in for the crate of `heliograph standby`.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use embedded::additions::NotBuilt;

/// Not in this build: it needs the Cargo feature 'standby'.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    // Anything is accepted, so that no error about usage hides the one about the feature.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

impl Arguments {
    pub fn starts_brokers(&self) -> bool {
        false
    }
}

pub fn run(_: &Arguments, _silence_logs: fn()) -> Result<ExitCode> {
    Err(NotBuilt::new("this command", "standby").into())
}

pub fn hint(_subcommand: &str, _mistake: &str) -> Option<String> {
    None
}
