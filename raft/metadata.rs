//! The cluster's replicated metadata, as pure code: the `records` of the controller log, the
//! `image` that replay builds from them, and one module for each area with the decisions that
//! create them.

pub mod acl;
pub mod generation;
pub mod standby;

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod decision;
pub(crate) mod delta;
pub(crate) mod error;
pub(crate) mod features;
pub(crate) mod image;
pub(crate) mod internal_topics;
pub(crate) mod mirror_name;
pub(crate) mod mirrors;
pub(crate) mod numbered;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod quotas;
pub(crate) mod rebuild;
pub(crate) mod records;
pub(crate) mod scram;
pub(crate) mod topics;
pub(crate) mod working_image;

#[cfg(test)]
mod testscript;
