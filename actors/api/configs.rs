//! The APIs that describe and change settings.

pub(crate) mod alter_configs;
mod checks;
pub(crate) mod describe_configs;
pub(crate) mod described_memory;
pub(crate) mod list_config_resources;
pub(crate) mod loggers;
pub(crate) mod refusals;

/// `ConfigOperation`: set.
const SET: i8 = 0;
/// `ConfigOperation`: delete.
pub(crate) const DELETE: i8 = 1;
