//! Cluster metadata: the records of the controller log, the decisions that create them, and the
//! image that replay builds.

pub mod acl;
pub mod consensus;
pub mod envelope;

mod cluster;
mod configs;
mod decision;
mod delta;
mod error;
mod features;
mod image;
mod mirror_name;
mod mirrors;
mod numbered;
mod partitions;
mod placement;
mod producer_ids;
mod quotas;
mod records;
mod scram;
mod topics;
mod working_image;

pub use cluster::RegistrationArgs;
pub use decision::Decision;
pub use delta::MetadataDelta;
pub use error::{Error, ReplayError};
pub use features::{
    HELIOGRAPH_VERSION, MIRROR_VERSION, SUPPORTED_FEATURES, UnreadableFormats, bootstrap_records,
    check_formats, registration_features,
};
pub use image::{
    AnswersImage, ClusterImage, ConfigResource, ConfigsImage, ExplicitSettings, MetadataImage,
    MirrorImage, MirrorRole, MirrorTopic, MirrorsImage, PartitionImage, ProducerIdCursor,
    StopState, TopicImage, TopicsImage, default_min_isr_record,
};
pub use mirror_name::MirrorName;
pub use mirrors::{MirrorEventKind, StartArgs};
pub use partitions::ELECTIONS_MAX;
pub use producer_ids::PRODUCER_IDS_BLOCK;
pub use quotas::{
    ClientQuota, EntityName, MutationAllowance, Quota, QuotaEntity, QuotaGroup, QuotaKey,
    QuotaValue, QuotasImage,
};
pub use records::*;
pub use scram::ScramImage;
pub use topics::{
    Authority, CONSUMER_OFFSETS, CreationArgs, InternalTopic, MIRROR_STATE, NEW_PARTITIONS_MAX,
    TRANSACTION_STATE, TopicDefaults, is_internal,
};
pub use working_image::WorkingImage;

#[cfg(test)]
const GOLDEN: golden::Golden = golden::Golden::of(env!("CARGO_MANIFEST_DIR"));
#[cfg(test)]
mod testscript;
