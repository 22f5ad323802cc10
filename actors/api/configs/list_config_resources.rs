//! ListConfigResources: lists the names of all configurable resources. DescribeConfigs shows their
//! settings.

use protocol::error_code::ErrorCode;
use protocol::messages::list_config_resources_response::ConfigResource;
use protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use raft::{MetadataImage, ResourceKind};

use super::loggers::BROKER_LOGGER;
use crate::request::context::RequestContext;

/// First version that lists more than client metrics.
const ALL_TYPES_FROM: i16 = 1;

/// Handles a ListConfigResources request.
pub fn list_config_resources(
    context: &RequestContext,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if context.version < ALL_TYPES_FROM {
        return listed(&context.broker.host.image(), &[ResourceKind::ClientMetrics.code()]);
    }
    listed(&context.broker.host.image(), &request.resource_types)
}

/// The resources of these types, or of all if the list is empty.
fn listed(image: &MetadataImage, types: &[i8]) -> ListConfigResourcesResponse {
    let is_known = |code: &i8| ResourceKind::from_code(*code).is_some() || *code == BROKER_LOGGER;
    if !types.iter().all(is_known) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..ListConfigResourcesResponse::default()
        };
    }
    let mut config_resources = Vec::new();
    for kind in [
        ResourceKind::Group,
        ResourceKind::ClientMetrics,
        ResourceKind::Broker,
        ResourceKind::Topic,
        ResourceKind::Mirror,
    ] {
        if !types.is_empty() && !types.contains(&kind.code()) {
            continue;
        }
        let names: Vec<String> = match kind {
            ResourceKind::Broker => {
                image.cluster.unfenced().map(|broker| broker.id.to_string()).collect()
            }
            ResourceKind::Topic => {
                image.topics.iter_by_name().map(|topic| topic.name.to_string()).collect()
            }
            // As in Kafka, those with settings, whether or not they have members.
            ResourceKind::Group | ResourceKind::ClientMetrics => {
                let found = image.configs.iter().filter(|(resource, _)| resource.kind == kind);
                found.map(|(resource, _)| resource.name.to_string()).collect()
            }
            ResourceKind::Mirror => image.mirror_names().map(|name| name.to_string()).collect(),
        };
        config_resources.extend(
            names
                .into_iter()
                .map(|resource_name| ConfigResource { resource_name, resource_type: kind.code() }),
        );
    }
    if types.is_empty() || types.contains(&BROKER_LOGGER) {
        config_resources.extend(image.cluster.unfenced().map(|broker| ConfigResource {
            resource_name: broker.id.to_string(),
            resource_type: BROKER_LOGGER,
        }));
    }
    ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
}

#[cfg(test)]
mod tests {
    use raft::{ConfigRecord, MetadataRecord};

    use super::*;

    #[test]
    fn resources_are_filtered_by_type_and_unknown_types_are_refused() {
        let mut image = MetadataImage::default();
        let record = ConfigRecord {
            resource: ResourceKind::Mirror,
            name: "dr".to_owned(),
            key: "bootstrap.servers".to_owned(),
            value: Some("source:9092".to_owned()),
        };
        image.replay(&MetadataRecord::Config(record)).unwrap();
        let mirror = ConfigResource { resource_name: "dr".to_owned(), resource_type: 64 };
        for types in [&[64][..], &[]] {
            assert_eq!(listed(&image, types).config_resources, std::slice::from_ref(&mirror));
        }
        assert_eq!(listed(&image, &[2, 4, 8, 16, 32]), ListConfigResourcesResponse::default());
        assert_eq!(listed(&image, &[64, 7]).error_code, ErrorCode::UnsupportedVersion.code());
    }
}
