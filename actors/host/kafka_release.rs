//! The API versions and features of Kafka's releases, for `dev --kafka-version`. A long test
//! compares the table with real brokers.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::LazyLock;

use protocol::api::ApiKey;
use raft::{FeatureLevel, MetadataRecord};

/// The rows of `kafka_releases.txt` by their kind and name. Each has one cell for each release.
type Table = BTreeMap<(&'static str, &'static str), Vec<&'static str>>;

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let lines = include_str!("kafka_releases.txt").lines().filter(|line| !line.starts_with('#'));
    let mut table = Table::new();
    for line in lines {
        let mut cells = line.split_whitespace();
        if let Some(kind) = cells.next()
            && let Some(name) = cells.next()
        {
            table.insert((kind, name), cells.collect());
        }
    }
    table
});

/// The features of Kafka whose level changes what the cluster does. Others are only reported.
const EFFECTIVE_FEATURES: [&str; 5] = [
    "eligible.leader.replicas.version",
    "group.version",
    "share.version",
    "streams.version",
    "transaction.version",
];

/// A release of Apache Kafka, such as 3.9.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KafkaRelease {
    /// The index of this release's cell in each row of the table.
    column: usize,
}

/// The requested release is not in the table.
#[derive(Debug, thiserror::Error)]
#[error("the Kafka version must be one of {}", names().join(", "))]
pub struct UnknownRelease;

/// The names of the releases, from the table's header row.
fn names() -> &'static [&'static str] {
    &TABLE[&("kind", "name")]
}

impl FromStr for KafkaRelease {
    type Err = UnknownRelease;

    /// A patch number, as in 3.9.1, is ignored.
    fn from_str(text: &str) -> Result<KafkaRelease, UnknownRelease> {
        let without_patch = text
            .rsplit_once('.')
            .filter(|(_, patch)| patch.parse::<u8>().is_ok())
            .map(|(release, _)| release);
        let column = names()
            .iter()
            .position(|name| *name == text || Some(*name) == without_patch)
            .ok_or(UnknownRelease)?;
        Ok(KafkaRelease { column })
    }
}

impl KafkaRelease {
    /// The highest version of an API; `None` if the release lacks it.
    pub(crate) fn max_version(self, key: ApiKey) -> Option<i16> {
        self.cell("api", key.name())
    }

    /// The highest level of a feature; `None` if the release lacks it.
    pub(crate) fn supported_level(self, feature: &str) -> Option<i16> {
        self.cell("supported", feature)
    }

    /// The records that lower the levels of a new cluster to this release's defaults.
    pub(crate) fn feature_records(self) -> [MetadataRecord; 5] {
        EFFECTIVE_FEATURES.map(|name| {
            let level = self.cell("default", name).unwrap_or(0);
            MetadataRecord::FeatureLevel(FeatureLevel { name: name.to_owned(), level })
        })
    }

    fn cell(self, kind: &str, name: &str) -> Option<i16> {
        TABLE.get(&(kind, name))?.get(self.column)?.parse().ok()
    }
}
