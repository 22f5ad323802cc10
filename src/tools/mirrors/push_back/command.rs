//! The command line of `--push-back`.

use std::path::PathBuf;
use std::time::Duration;

use client::mirrors::push_back::{Cluster, Options};

/// How long `--drain` must see no new record, unless `--quiet-period` is given.
pub const QUIET_PERIOD: Duration = Duration::from_secs(5);

/// The validated arguments.
#[derive(Debug, PartialEq)]
pub struct Command {
    pub options: Options,
    /// The properties file for connecting to the source.
    pub config: PathBuf,
    pub export: Option<PathBuf>,
    pub is_dry_run: bool,
    /// This cluster's connection arguments, repeated in the commands that the report suggests.
    pub connection: String,
}

/// A value of `--prefer-offsets`.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub enum ClusterName {
    Standby,
    Source,
}

impl From<ClusterName> for Cluster {
    fn from(name: ClusterName) -> Cluster {
        match name {
            ClusterName::Standby => Cluster::Standby,
            ClusterName::Source => Cluster::Source,
        }
    }
}
