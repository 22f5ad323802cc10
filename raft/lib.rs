//! The controller's log: [`consensus`] replicates it, and `metadata` defines its records, the
//! decisions that create them and the image that replay builds. [`envelope`] frames stored data.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test awaits its own tasks"))]

pub mod consensus;
pub mod envelope;

mod metadata;

pub use metadata::acl;
pub use metadata::cluster::RegistrationArgs;
pub use metadata::decision::Decision;
pub use metadata::delta::MetadataDelta;
pub use metadata::error::{Error, ReplayError};
pub use metadata::features::{
    HELIOGRAPH_VERSION, MIRROR_VERSION, UnreadableFormats, act_as_next_release, bootstrap_records,
    check_formats, registration_features, supported_features,
};
pub use metadata::generation;
pub use metadata::image::{
    ClusterImage, ConfigResource, ConfigsImage, ExplicitSettings, LastKnownImage, Logs,
    MetadataImage, MirrorImage, MirrorPolicy, MirrorRole, MirrorTopic, MirrorsImage,
    PartitionImage, ProducerIdCursor, RefusedMembers, Replaced, ResponsesImage, Site, StopState,
    TopicImage, TopicPolicy, TopicsImage, default_min_isr_record,
};
pub use metadata::internal_topics::{
    CONSUMER_OFFSETS, MIRROR_STATE, SHARE_GROUP_STATE, TRANSACTION_STATE, is_internal,
};
pub use metadata::mirror_name::MirrorName;
pub use metadata::mirrors::{MirrorEventKind, StartArgs};
pub use metadata::partitions::{ELECTIONS_MAX, SurvivorProposal};
pub use metadata::producer_ids::PRODUCER_IDS_BLOCK;
pub use metadata::quotas::{
    ClientQuota, EntityName, MutationAllowance, Quota, QuotaEnforcement, QuotaEntity, QuotaGroup,
    QuotaKey, QuotaValue, QuotasImage,
};
pub use metadata::rebuild::{RebuildArgs, Recovery};
pub use metadata::records::*;
pub use metadata::scram::ScramImage;
pub use metadata::standby;
pub use metadata::topics::{
    Authority, CreationArgs, InternalTopic, NEW_PARTITIONS_MAX, TopicDefaults,
};
pub use metadata::working_image::WorkingImage;

#[cfg(test)]
const GOLDEN: golden::Golden = golden::Golden::of(env!("CARGO_MANIFEST_DIR"));
