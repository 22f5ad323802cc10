//! Finalized features and the first records of a cluster. Never upgrades a level by itself.
//!
//! Only features that affect Heliograph's behaviour can be updated. Clients also check
//! `metadata.version` and `kraft.version`, whose levels are fixed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use protocol::ids::NodeId;
use protocol::messages::broker_registration_request::Feature;
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::{
    BrokerRegistrationRequest, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{ELR_VERSION, MIN_ISR, MetadataImage, default_min_isr_record};
use crate::metadata::records::{
    ClusterCreated, ConfigRecord, FeatureLevel, MetadataRecord, ResourceKind,
};

/// The feature that gates cluster mirroring.
pub const MIRROR_VERSION: &str = "mirror.version";

/// The feature that gates the consumer groups of KIP-848.
const GROUP_VERSION: &str = "group.version";

/// The feature that gates the share groups of KIP-932.
const SHARE_VERSION: &str = "share.version";

/// The feature that gates the streams groups of KIP-1071.
const STREAMS_VERSION: &str = "streams.version";

/// The feature that selects the transaction protocol; see [`MetadataImage::transaction_version`].
const TRANSACTION_VERSION: &str = "transaction.version";

/// The feature that says which formats a cluster may write: metadata records, Raft calls, files
/// and the records of internal topics. A release that adds a format adds a level, and writes the
/// format only once that level is finalized. The level never falls.
pub const HELIOGRAPH_VERSION: &str = "heliograph.version";

/// The level of [`HELIOGRAPH_VERSION`] that adds what the protections of mirrors store.
pub(crate) const MIRROR_PROTECTION_FORMATS: i16 = 2;

/// The level of [`HELIOGRAPH_VERSION`] that records what belongs to a mirror's destination, and
/// what its source has asked for.
pub(crate) const MIRROR_OWNERSHIP_FORMATS: i16 = 3;

/// The highest level of [`HELIOGRAPH_VERSION`] that this release reads. It reads all lower ones.
const FORMATS_MAX: i16 = MIRROR_OWNERSHIP_FORMATS;

/// See [`act_as_next_release`].
static IS_NEXT_RELEASE: AtomicBool = AtomicBool::new(false);

/// Makes this process support one more level of [`HELIOGRAPH_VERSION`], to test upgrades. Only a
/// build with fail points calls it, before any node starts.
pub fn act_as_next_release() {
    IS_NEXT_RELEASE.store(true, Ordering::Relaxed);
}

fn formats_max() -> i16 {
    FORMATS_MAX + i16::from(IS_NEXT_RELEASE.load(Ordering::Relaxed))
}

/// Supported features as name, lowest and highest level. The metadata and quorum levels are Kafka
/// 4.4's.
pub fn supported_features() -> [(&'static str, i16, i16); 9] {
    [
        (ELR_VERSION, 0, 1),
        (GROUP_VERSION, 0, 1),
        (HELIOGRAPH_VERSION, 1, formats_max()),
        ("kraft.version", 0, 1),
        ("metadata.version", 7, 33),
        (MIRROR_VERSION, 0, 1),
        (SHARE_VERSION, 0, 1),
        (STREAMS_VERSION, 0, 1),
        (TRANSACTION_VERSION, 0, 2),
    ]
}

/// Feature levels of a new cluster.
const FIRST_LEVELS: [(&str, i16); 9] = [
    (ELR_VERSION, 1),
    (GROUP_VERSION, 1),
    (HELIOGRAPH_VERSION, FORMATS_MAX),
    ("kraft.version", 1),
    ("metadata.version", 33),
    (MIRROR_VERSION, 1),
    (SHARE_VERSION, 1),
    (STREAMS_VERSION, 1),
    (TRANSACTION_VERSION, 2),
];

/// Mirrors named in a refusal; the rest are counted.
const NAMED_MAX: usize = 5;

/// The upgrade types on the wire.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The records a new cluster begins with.
pub fn bootstrap_records(cluster_id: &str, instance_id: uuid::Uuid) -> Vec<MetadataRecord> {
    let created = ClusterCreated { cluster_id: cluster_id.to_owned(), instance_id };
    let levels = FIRST_LEVELS.iter().map(|(name, level)| {
        MetadataRecord::FeatureLevel(FeatureLevel { name: (*name).to_owned(), level: *level })
    });
    std::iter::once(MetadataRecord::ClusterCreated(created)).chain(levels).collect()
}

/// The cluster is at a level of [`HELIOGRAPH_VERSION`] that this release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster writes the formats of {HELIOGRAPH_VERSION} {level}, but this release reads only \
     up to {highest}: run a newer release of Heliograph on this node"
)]
pub struct UnreadableFormats {
    level: i16,
    highest: i16,
}

/// Checks that this release reads the formats of a finalized level of [`HELIOGRAPH_VERSION`].
///
/// # Errors
/// The level is too high: the node must not take part in the cluster.
pub fn check_formats(level: i16) -> Result<(), UnreadableFormats> {
    let highest = formats_max();
    if level > highest { Err(UnreadableFormats { level, highest }) } else { Ok(()) }
}

/// The supported features, as a broker lists them in its registration.
pub fn registration_features() -> Vec<Feature> {
    let features = supported_features().into_iter().map(|(name, lowest, highest)| Feature {
        name: name.to_owned(),
        min_supported_version: lowest,
        max_supported_version: highest,
    });
    features.collect()
}

impl MetadataImage {
    /// Checks that a registering broker supports every finalized level. As in Kafka, it supports
    /// only level 0 of a feature that it does not list.
    pub(crate) fn check_broker_features(
        &self,
        request: &BrokerRegistrationRequest,
    ) -> Result<(), Error> {
        for (name, &level) in &self.features {
            let listed = request.features.iter().find(|feature| *feature.name == **name);
            let (lowest, highest) = listed.map_or((0, 0), |feature| {
                (feature.min_supported_version, feature.max_supported_version)
            });
            if !(lowest..=highest).contains(&level) {
                let broker = NodeId(request.broker_id);
                let feature = name.to_string();
                return Err(Error::UnsupportedFeature { broker, feature, level, lowest, highest });
            }
        }
        Ok(())
    }

    /// A feature's finalized level; 0 if it is not finalized.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether the cluster may write the formats of level 2 of [`HELIOGRAPH_VERSION`]. Until then,
    /// any node may still run the first release, or be rolled back to it.
    pub fn has_mirror_protection_formats(&self) -> bool {
        self.feature_level(HELIOGRAPH_VERSION) >= MIRROR_PROTECTION_FORMATS
    }

    /// Whether the cluster may write the formats of level 3 of [`HELIOGRAPH_VERSION`].
    pub fn has_mirror_ownership_formats(&self) -> bool {
        self.feature_level(HELIOGRAPH_VERSION) >= MIRROR_OWNERSHIP_FORMATS
    }

    /// Whether a broker that is in service runs a release without this `heliograph.version`.
    pub(crate) fn has_broker_below(&self, level: i16) -> bool {
        self.feature_level(HELIOGRAPH_VERSION) < level
            && self.cluster.unfenced().any(|broker| {
                let formats =
                    broker.features.iter().find(|listed| listed.name == HELIOGRAPH_VERSION);
                formats.is_none_or(|formats| formats.max_level < level)
            })
    }

    /// Whether replicas that leave an ISR below its minimum stay eligible (KIP-966). That minimum
    /// then comes from the metadata alone. Without the feature, only the last member of an ISR
    /// stays eligible.
    pub fn has_elr(&self) -> bool {
        self.feature_level(ELR_VERSION) > 0
    }

    /// The level of `group.version`: from 1, groups may use the protocol of KIP-848.
    pub fn group_version(&self) -> i16 {
        self.feature_level(GROUP_VERSION)
    }

    /// The level of `share.version`: from 1, there are share groups.
    pub fn share_version(&self) -> i16 {
        self.feature_level(SHARE_VERSION)
    }

    /// The level of `streams.version`: from 1, there are streams groups.
    pub fn streams_version(&self) -> i16 {
        self.feature_level(STREAMS_VERSION)
    }

    /// The level of `transaction.version`: from 1, the transaction log has flexible records; from
    /// 2, each transaction has its own producer epoch (KIP-890).
    pub fn transaction_version(&self) -> i16 {
        self.feature_level(TRANSACTION_VERSION)
    }

    /// Checks that the commands of cluster mirroring are available.
    ///
    /// # Errors
    /// The feature is disabled (35).
    pub fn check_mirroring_enabled(&self) -> Result<(), Error> {
        let level = self.feature_level(MIRROR_VERSION);
        if level < 1 {
            return Err(Error::FeatureLevel { feature: MIRROR_VERSION, needed: 1, level });
        }
        Ok(())
    }

    /// Changes the finalized levels of features: of all in the request, or of none. `min_isr`
    /// is the controller's `min.insync.replicas`.
    ///
    /// # Errors
    /// A level is not possible, or not now (95); a feature is named twice (42).
    pub fn decide_update_features(
        &self,
        request: &UpdateFeaturesRequest,
        min_isr: usize,
    ) -> Result<Decision<UpdateFeaturesResponse>, Error> {
        let mut names = BTreeSet::new();
        let mut records = Vec::new();
        for update in &request.feature_updates {
            let FeatureUpdateKey { feature, max_version_level: level, .. } = update;
            if !names.insert(feature) {
                let reason = format!("Feature {feature} is named twice.");
                return Err(Error::InvalidRequest { reason });
            }
            let is_change = self.changes_feature(update).map_err(|reason| {
                Error::FeatureUpdate { feature: feature.clone(), level: *level, reason }
            })?;
            if is_change {
                records.push(MetadataRecord::FeatureLevel(FeatureLevel {
                    name: feature.clone(),
                    level: *level,
                }));
                if feature == ELR_VERSION && *level != 0 {
                    records.extend(self.on_enabling_elr(min_isr));
                }
            }
        }
        if request.validate_only {
            records.clear();
        }
        let response = UpdateFeaturesResponse { error_message: None, ..Default::default() };
        Ok(Decision::new(records, response))
    }

    /// The records that go with enabling `eligible.leader.replicas.version`: from then on, the
    /// whole cluster has one default minimum ISR.
    fn on_enabling_elr(&self, min_isr: usize) -> Vec<MetadataRecord> {
        let of_brokers = self.configs.iter().filter(|(resource, settings)| {
            resource.kind == ResourceKind::Broker
                && !resource.name.is_empty()
                && settings.contains_key(MIN_ISR)
        });
        let removals = of_brokers.map(|(resource, _)| {
            let name = resource.name.to_string();
            let key = MIN_ISR.to_owned();
            MetadataRecord::Config(ConfigRecord {
                resource: resource.kind,
                name,
                key,
                value: None,
            })
        });
        let default = self.default_min_isr().is_none().then(|| default_min_isr_record(min_isr));
        removals.chain(default).collect()
    }

    /// Whether an update changes the feature's level. The error says why it cannot.
    fn changes_feature(&self, update: &FeatureUpdateKey) -> Result<bool, String> {
        let name = update.feature.as_str();
        let level = update.max_version_level;
        let current = self.feature_level(name);
        check_supported(name, level)?;
        match update.upgrade_type {
            UPGRADE if level < current => {
                return Err(format!("It is at level {current}: use downgrade to lower it."));
            }
            SAFE_DOWNGRADE | UNSAFE_DOWNGRADE if level > current => {
                return Err(format!("It is at level {current}: use upgrade to raise it."));
            }
            UPGRADE | SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => {}
            other => return Err(format!("The upgrade type {other} is unknown.")),
        }
        if level == current {
            return Ok(false);
        }
        match name {
            ELR_VERSION | GROUP_VERSION | HELIOGRAPH_VERSION | MIRROR_VERSION | SHARE_VERSION
            | STREAMS_VERSION | TRANSACTION_VERSION
                if level > current =>
            {
                self.check_brokers_support(name, level)?
            }
            HELIOGRAPH_VERSION => {
                return Err(format!("Data in the formats of level {current} may exist."));
            }
            MIRROR_VERSION => self.check_unused()?,
            ELR_VERSION | GROUP_VERSION | SHARE_VERSION | STREAMS_VERSION
            | TRANSACTION_VERSION => {}
            _ => return Err(format!("Heliograph works at level {current} only.")),
        }
        Ok(true)
    }

    /// Checks that no broker runs an older software than a new level needs.
    fn check_brokers_support(&self, name: &str, level: i16) -> Result<(), String> {
        let lacking = self.cluster.brokers.values().find(|broker| {
            let mut features = broker.features.iter();
            !features.any(|known| known.name == name && known.max_level >= level)
        });
        let Some(broker) = lacking else { return Ok(()) };
        Err(format!("Broker {} does not support it: update that broker first.", broker.id))
    }

    /// Checks that there are no mirrors, whose commands would no longer be served.
    fn check_unused(&self) -> Result<(), String> {
        let names: Vec<String> = self.mirror_names().map(|name| name.to_string()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let mut listed = names[..names.len().min(NAMED_MAX)].join(", ");
        if names.len() > NAMED_MAX {
            listed.push_str(&format!(" and {} more", names.len() - NAMED_MAX));
        }
        Err(format!("Delete the mirrors first: {listed}."))
    }
}

fn check_supported(name: &str, level: i16) -> Result<(), String> {
    let supported = supported_features().into_iter().find(|(known, _, _)| *known == name);
    match supported {
        Some((_, lowest, highest)) if (lowest..=highest).contains(&level) => Ok(()),
        Some((_, lowest, highest)) => {
            Err(format!("Heliograph supports levels {lowest} to {highest}."))
        }
        None => Err("There is no such feature.".to_owned()),
    }
}
