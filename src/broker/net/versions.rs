//! The API versions that a peer supports, from its ApiVersions response, and which one to use.
//!
//! Chooses the version of a request. It never contacts the peer.

use std::collections::BTreeMap;

use protocol::api::{ApiKey, Response};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

/// The feature that only Heliograph lists.
const OWN_FEATURE: &str = "heliograph.version";

/// The versions that KIP-1279 adds to existing APIs. Kafka may define them differently.
const MIRRORING_VERSIONS: [(ApiKey, i16); 3] =
    [(ApiKey::Fetch, 19), (ApiKey::CreateTopics, 8), (ApiKey::FindCoordinator, 7)];

/// The last versions that identify topics by name, of the APIs that a mirror sends.
const LAST_VERSIONS_WITH_NAMES: [(ApiKey, i16); 3] =
    [(ApiKey::Fetch, 12), (ApiKey::Produce, 12), (ApiKey::OffsetFetch, 9)];

/// Keys that KIP-1279 leaves unused, within its range and right after it. Kafka numbers its APIs
/// without gaps, so a peer that lists one of these means something else by the keys around it.
const UNUSED_KEYS: [i16; 2] = [97, 106];

/// The version of Metadata in Kafka 2.4.
const RELIABLE_EPOCHS_FROM: i16 = 9;

/// Removes the leader epochs from the Metadata of Kafka 2.1 to 2.3, as Java's client does. They
/// stay outdated during a reassignment, so a leader would refuse every request that names them.
pub(crate) fn drop_unreliable_epochs(response: &mut Response, version: i16) {
    if let Response::Metadata(metadata) = response
        && version < RELIABLE_EPOCHS_FROM
    {
        for partition in metadata.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.leader_epoch = -1;
        }
    }
}

/// How much of cluster mirroring a peer understands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// KIP-1279 and our own operations on mirrors.
    Heliograph,
    /// Revision 205 of KIP-1279.
    Kip1279,
    /// None of it, whatever keys it lists.
    #[default]
    Kafka,
}

/// The versions that a peer supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerVersions {
    served: BTreeMap<i16, (i16, i16)>,
    dialect: Dialect,
}

/// The request to which a peer responds with its versions.
pub fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: protocol::api::SOFTWARE_NAME.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    }
}

/// For an API of Kafka's that KIP-1279 extends, the version before that.
pub fn last_version_without_mirroring(key: ApiKey) -> Option<i16> {
    MIRRORING_VERSIONS.iter().find(|(api, _)| *api == key).map(|(_, added)| added - 1)
}

impl PeerVersions {
    /// From the peer's response.
    pub fn from_response(response: &ApiVersionsResponse) -> PeerVersions {
        let served: BTreeMap<i16, (i16, i16)> = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        let lists = |key: i16| served.contains_key(&key);
        let dialect =
            if response.supported_features.iter().any(|feature| feature.name == OWN_FEATURE) {
                Dialect::Heliograph
            } else if lists(ApiKey::ListMirrors.as_i16())
                && lists(ApiKey::DescribeMirrors.as_i16())
                && !UNUSED_KEYS.into_iter().any(lists)
            {
                Dialect::Kip1279
            } else {
                Dialect::Kafka
            };
        PeerVersions { served, dialect }
    }

    /// The highest version that both sides support and mean the same by.
    pub fn pick(&self, key: ApiKey) -> Option<i16> {
        let (low, mut high) = *self.served.get(&key.as_i16())?;
        if key.is_mirror_extension() && self.dialect != Dialect::Heliograph {
            return None;
        }
        if self.dialect == Dialect::Kafka {
            if key.is_mirroring() {
                return None;
            }
            if let Some(last) = last_version_without_mirroring(key) {
                high = high.min(last);
            }
        }
        let ours = key.versions();
        let version = high.min(*ours.end());
        (version >= low.max(*ours.start())).then_some(version)
    }

    /// Whether the peer supports this version.
    pub(crate) fn supports(&self, key: ApiKey, version: i16) -> bool {
        self.served.get(&key.as_i16()).is_some_and(|(low, high)| (*low..=*high).contains(&version))
    }

    /// Leaves out the versions that identify topics by id.
    pub(crate) fn require_topic_names(&mut self) {
        for (key, last) in LAST_VERSIONS_WITH_NAMES {
            if let Some((_, high)) = self.served.get_mut(&key.as_i16()) {
                *high = last.min(*high);
            }
        }
    }

    /// Whether the peer still serves the versions that Kafka 4.0 has removed (KIP-896). Fetch
    /// stands for all APIs, because Produce is advertised from version 0 in every release.
    pub fn accepts_older_clients(&self) -> bool {
        let oldest = *ApiKey::Fetch.advertised_versions().start();
        self.served.get(&ApiKey::Fetch.as_i16()).is_some_and(|(low, _)| *low < oldest)
    }

    /// How much of cluster mirroring the peer understands.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::api_versions_response::ApiVersion;

    use super::*;

    fn peer(served: &[(i16, i16, i16)]) -> PeerVersions {
        let api = |&(api_key, min_version, max_version): &(i16, i16, i16)| ApiVersion {
            api_key,
            min_version,
            max_version,
        };
        let api_keys = served.iter().map(api).collect();
        PeerVersions::from_response(&ApiVersionsResponse { api_keys, ..Default::default() })
    }

    #[test]
    fn newer_kafka_is_sent_no_mirroring_api_or_version() {
        let served = [(1, 4, 19), (19, 2, 8), (10, 0, 7), (98, 0, 0), (99, 0, 0)];
        let keys =
            [ApiKey::Fetch, ApiKey::CreateTopics, ApiKey::FindCoordinator, ApiKey::ListMirrors];
        assert_eq!(keys.map(|key| peer(&served).pick(key)), [19, 8, 7, 0].map(Some));
        for unused in [97, 106] {
            let kafka = peer(&[&served[..], &[(unused, 0, 0)]].concat());
            assert_eq!(keys.map(|key| kafka.pick(key)), [Some(18), Some(7), Some(6), None]);
        }
    }

    #[test]
    fn the_highest_common_version_is_picked() {
        let top = *ApiKey::Fetch.versions().end();
        assert_eq!(peer(&[(1, 4, 12)]).pick(ApiKey::Fetch), Some(12));
        assert_eq!(
            peer(&[(1, 4, top + 9), (98, 0, 0), (99, 0, 0)]).pick(ApiKey::Fetch),
            Some(top)
        );
        assert_eq!(peer(&[(1, top + 1, top + 9)]).pick(ApiKey::Fetch), None);
        assert_eq!(peer(&[]).pick(ApiKey::Fetch), None);
    }

    #[test]
    fn kafkas_api_key_94_is_not_mistaken_for_create_mirror() {
        assert_eq!(peer(&[(94, 0, 0)]).pick(ApiKey::CreateMirror), None);
        let mirrors = peer(&[(94, 0, 0), (98, 0, 0), (99, 0, 0)]);
        assert_eq!(mirrors.pick(ApiKey::CreateMirror), Some(0));
    }

    #[test]
    fn another_implementation_that_lists_one_of_our_keys_is_not_sent_that_request() {
        let key = ApiKey::PreviewMirrorStop;
        assert_eq!(peer(&[(98, 0, 0), (99, 0, 0), (key.as_i16(), 0, 0)]).pick(key), None);
    }

    #[test]
    fn versions_of_private_keys_are_negotiated() {
        let top = *ApiKey::RaftRpc.versions().end();
        assert_eq!(peer(&[(1000, 0, top + 1)]).pick(ApiKey::RaftRpc), Some(top));
        assert_eq!(peer(&[(1000, top + 1, top + 1)]).pick(ApiKey::RaftRpc), None);
        assert_eq!(peer(&[]).pick(ApiKey::RaftRpc), None);
    }
}
