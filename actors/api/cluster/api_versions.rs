//! ApiVersions: the APIs this listener serves and the features of the cluster. Clients send it
//! first on every connection, so it depends on nothing but the image.

use std::sync::atomic::Ordering;

use protocol::api::{ApiKey, SOFTWARE_NAME};
use protocol::error_code::ErrorCode;
use protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use raft::MetadataImage;

use crate::host::kafka_release::KafkaRelease;
use crate::request::context::RequestContext;

/// First version with features whose minimum level is 0: older clients cannot parse them.
const ZERO_LEVELS_FROM: i16 = 4;

/// First version in which clients name the cluster and node they expect (KIP-1242).
const EXPECTED_NODE_FROM: i16 = 5;

/// Handles an ApiVersions request on a listener that serves `served`.
pub fn api_versions(
    context: &RequestContext,
    request: &ApiVersionsRequest,
    served: &[ApiKey],
) -> ApiVersionsResponse {
    if context.version >= 3
        && !(is_software_name(&request.client_software_name)
            && is_software_name(&request.client_software_version))
    {
        return refused(ErrorCode::InvalidRequest);
    }
    if context.version >= EXPECTED_NODE_FROM
        && request.cluster_id.is_some() != (request.node_id != -1)
    {
        return refused(ErrorCode::InvalidRequest);
    }
    let image = context.broker.host.image();
    if context.version >= EXPECTED_NODE_FROM
        && let Some(cluster) = &request.cluster_id
        && (image.cluster.id() != Some(cluster)
            || request.node_id != context.broker.host.node_id().0)
    {
        return refused(ErrorCode::RebootstrapRequired);
    }
    // Our followers and mirrors compare logs through the KIP's Fetch, over whichever listener.
    let is_heliograph = request.client_software_name == SOFTWARE_NAME;
    if let Some(noted) = &context.is_heliograph {
        noted.fetch_or(is_heliograph, Ordering::Relaxed);
    }
    // Kafka may yet define the KIP's versions differently, which would break its new clients.
    let offers_mirroring = is_heliograph || context.is_on_admin_listener();
    let listed = served.iter().copied().filter(|key| is_heliograph || !key.is_private());
    let offered = if offers_mirroring { supported_versions } else { versions_without_mirroring };
    let epoch = context.broker.host.image_version();
    let response = ApiVersionsResponse {
        api_keys: listed.map(offered).collect(),
        supported_features: supported_features(context.version),
        finalized_features_epoch: i64::try_from(epoch).unwrap_or(i64::MAX),
        finalized_features: finalized_features(&image),
        ..ApiVersionsResponse::default()
    };
    limited(response, context.kafka_release_for(is_heliograph))
}

fn refused(code: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: code.code(), ..ApiVersionsResponse::default() }
}

/// Removes from a response what the release, if any, does not have.
fn limited(
    mut response: ApiVersionsResponse,
    release: Option<KafkaRelease>,
) -> ApiVersionsResponse {
    let Some(release) = release else { return response };
    response.api_keys.retain_mut(|api| {
        let limit = ApiKey::from_i16(api.api_key).and_then(|key| release.max_version(key));
        lower_to(&mut api.max_version, limit)
    });
    let supported = &mut response.supported_features;
    supported.retain_mut(|feature| {
        lower_to(&mut feature.max_version, release.supported_level(&feature.name))
    });
    response.finalized_features.retain_mut(|feature| {
        let limit = release.supported_level(&feature.name);
        lower_to(&mut feature.min_version_level, limit)
            && lower_to(&mut feature.max_version_level, limit)
    });
    response
}

/// Lowers a version to a release's limit. Returns false if the release lacks the API or feature.
fn lower_to(version: &mut i16, limit: Option<i16>) -> bool {
    *version = limit.unwrap_or(*version).min(*version);
    limit.is_some()
}

/// The response to an unknown ApiVersions version, always encoded as version 0: the error, and the
/// supported versions (KIP-511).
pub fn unsupported_version(release: Option<KafkaRelease>) -> ApiVersionsResponse {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![supported_versions(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    };
    limited(response, release)
}

fn supported_versions(key: ApiKey) -> ApiVersion {
    let versions = key.advertised_versions();
    ApiVersion {
        api_key: key.as_i16(),
        min_version: *versions.start(),
        max_version: *versions.end(),
    }
}

/// The supported versions of an API, without those that KIP-1279 adds.
fn versions_without_mirroring(key: ApiKey) -> ApiVersion {
    match net::last_version_without_mirroring(key) {
        Some(max_version) => ApiVersion { max_version, ..supported_versions(key) },
        None => supported_versions(key),
    }
}

fn supported_features(version: i16) -> Vec<SupportedFeatureKey> {
    raft::supported_features()
        .iter()
        .filter(|(_, lowest, _)| version >= ZERO_LEVELS_FROM || *lowest > 0)
        .map(|(name, lowest, highest)| SupportedFeatureKey {
            name: (*name).to_owned(),
            min_version: *lowest,
            max_version: *highest,
        })
        .collect()
}

fn finalized_features(image: &MetadataImage) -> Vec<FinalizedFeatureKey> {
    image
        .features
        .iter()
        .map(|(name, level)| FinalizedFeatureKey {
            name: name.to_string(),
            max_version_level: *level,
            min_version_level: *level,
        })
        .collect()
}

/// Letters and digits; dots and dashes are allowed except at the ends.
fn is_software_name(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '-')
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.ends_with(|c: char| c.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_software_name_is_validated_as_in_kafka() {
        for good in ["apache-kafka-java", "4.4.0", "a", "librdkafka", "2.16.0-rc1"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "naïve", "."] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }

    #[test]
    fn old_clients_do_not_see_level_zero() {
        let names = |version| {
            let features = supported_features(version).into_iter();
            features.map(|feature| feature.name).collect::<Vec<_>>()
        };
        assert_eq!(names(3), ["heliograph.version", "metadata.version"]);
        assert_eq!(
            names(4),
            [
                "eligible.leader.replicas.version",
                "group.version",
                "heliograph.version",
                "kraft.version",
                "metadata.version",
                "mirror.version",
                "share.version",
                "streams.version",
                "transaction.version"
            ]
        );
    }

    #[test]
    fn unsupported_version_gets_the_supported_versions() {
        let response = unsupported_version(None);
        assert_eq!(response.error_code, 35);
        let range = ApiKey::ApiVersions.versions();
        assert_eq!(response.api_keys[0].max_version, *range.end());
        assert_eq!(response.api_keys.len(), 1);
    }
}
