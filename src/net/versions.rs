//! The API versions that a peer supports, from its ApiVersions response, and which one to use.
//!
//! Chooses the version of a request. It never contacts the peer.

use std::collections::BTreeMap;

use protocol::api::ApiKey;
use protocol::messages::ApiVersionsResponse;

/// The versions that a peer supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerVersions {
    served: BTreeMap<i16, (i16, i16)>,
}

impl PeerVersions {
    /// From the peer's response.
    pub fn from_response(response: &ApiVersionsResponse) -> PeerVersions {
        let served = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        PeerVersions { served }
    }

    /// The highest version that both sides support. Mirroring keys for clients are only used with
    /// a peer that lists 98 and 99, because Kafka uses key 94 for something else. This does not
    /// apply to those between the nodes of a cluster.
    pub fn pick(&self, key: ApiKey) -> Option<i16> {
        let between_nodes = matches!(
            key,
            ApiKey::ReadMirrorStates | ApiKey::WriteMirrorStates | ApiKey::BumpLeaderEpochs
        );
        if key.is_mirroring() && !between_nodes && !self.serves_mirroring() {
            return None;
        }
        let (low, high) = *self.served.get(&key.as_i16())?;
        let ours = key.versions();
        let version = high.min(*ours.end());
        (version >= low.max(*ours.start())).then_some(version)
    }

    /// True if the peer has the mirroring APIs.
    pub fn serves_mirroring(&self) -> bool {
        self.served.contains_key(&ApiKey::ListMirrors.as_i16())
            && self.served.contains_key(&ApiKey::DescribeMirrors.as_i16())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(served: &[(i16, i16, i16)]) -> PeerVersions {
        PeerVersions {
            served: served.iter().map(|(key, low, high)| (*key, (*low, *high))).collect(),
        }
    }

    #[test]
    fn the_highest_common_version_is_picked() {
        let top = *ApiKey::Fetch.versions().end();
        assert_eq!(peer(&[(1, 4, 12)]).pick(ApiKey::Fetch), Some(12));
        assert_eq!(peer(&[(1, 4, top + 9)]).pick(ApiKey::Fetch), Some(top));
        assert_eq!(peer(&[(1, top + 1, top + 9)]).pick(ApiKey::Fetch), None);
        assert_eq!(peer(&[]).pick(ApiKey::Fetch), None);
    }

    #[test]
    fn kafkas_own_key_94_is_never_called_create_mirror() {
        assert_eq!(peer(&[(94, 0, 0)]).pick(ApiKey::CreateMirror), None);
        let mirrors = peer(&[(94, 0, 0), (98, 0, 0), (99, 0, 0)]);
        assert_eq!(mirrors.pick(ApiKey::CreateMirror), Some(0));
    }

    #[test]
    fn versions_of_private_keys_are_negotiated() {
        let top = *ApiKey::RaftRpc.versions().end();
        assert_eq!(peer(&[(1000, 0, top + 1)]).pick(ApiKey::RaftRpc), Some(top));
        assert_eq!(peer(&[(1000, top + 1, top + 1)]).pick(ApiKey::RaftRpc), None);
        assert_eq!(peer(&[]).pick(ApiKey::RaftRpc), None);
    }
}
