//! DescribeClientQuotas: which entities a filter matches.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use super::{CLIENT_ID, EntityName, IP, QuotaEntity, QuotasImage, USER, address_name};

/// `MatchType`: the entity of the given name.
const EXACT: i8 = 0;
/// `MatchType`: the default entity.
const DEFAULT: i8 = 1;
/// `MatchType`: entities of any name.
const ANY: i8 = 2;

impl QuotasImage {
    /// The quotas of the entities that match the request's filter.
    pub fn describe(&self, request: &DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
        let (code, message, entries) = match check_filter(&request.components) {
            Ok(()) => (ErrorCode::None, "", Some(self.entries(request))),
            Err((code, why)) => (code, why, None),
        };
        DescribeClientQuotasResponse {
            error_code: code.code(),
            error_message: Some(message.to_owned()),
            entries,
            ..DescribeClientQuotasResponse::default()
        }
    }

    fn entries(&self, request: &DescribeClientQuotasRequest) -> Vec<EntryData> {
        let matching = self.by_entity.iter().filter(|(entity, _)| {
            parts(entity)
                .into_iter()
                .all(|(entity_type, name)| matches(request, entity_type, name))
        });
        let is_requested = |entity: &QuotaEntity, key| {
            request.copied_by_mirror.as_deref().is_none_or(|mirror| {
                self.copiers.get(&(entity.clone(), key)).is_some_and(|copier| **copier == *mirror)
            })
        };
        let entries = matching.map(|(entity, values)| EntryData {
            entity: parts(entity).into_iter().filter_map(entity_data).collect(),
            values: values
                .iter()
                .filter(|(key, _)| is_requested(entity, **key))
                .map(|(key, value)| ValueData { key: key.name().to_owned(), value: value.0 })
                .collect(),
        });
        entries.filter(|entry| !entry.values.is_empty()).collect()
    }
}

fn parts(entity: &QuotaEntity) -> [(&'static str, &EntityName); 3] {
    [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &entity.ip)]
}

fn entity_data((entity_type, name): (&str, &EntityName)) -> Option<EntityData> {
    let entity_name = match name {
        EntityName::Absent => return None,
        EntityName::Default => None,
        EntityName::Exact(name) => Some(name.to_string()),
    };
    Some(EntityData { entity_type: entity_type.to_owned(), entity_name })
}

/// Whether a valid filter accepts this part of an entity.
fn matches(request: &DescribeClientQuotasRequest, entity_type: &str, name: &EntityName) -> bool {
    let Some(filter) = request.components.iter().find(|filter| filter.entity_type == entity_type)
    else {
        return !request.strict || *name == EntityName::Absent;
    };
    match (name, &filter.r#match) {
        (EntityName::Absent, _) | (EntityName::Default, Some(_)) => false,
        (EntityName::Default, None) => true,
        (EntityName::Exact(_), None) => filter.match_type == ANY,
        (EntityName::Exact(_), Some(wanted)) if entity_type == IP => {
            wanted.parse().is_ok_and(|address| address_name(address) == *name)
        }
        (EntityName::Exact(name), Some(wanted)) => **name == **wanted,
    }
}

fn check_filter(components: &[ComponentData]) -> Result<(), (ErrorCode, &'static str)> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, why));
    let mut types = BTreeSet::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() || !types.insert(entity_type) {
            return invalid("Each part of the filter needs an entity type of its own.");
        }
        if !matches!(entity_type, USER | CLIENT_ID | IP) {
            let why = "The entity type must be user, client-id or ip.";
            return Err((ErrorCode::UnsupportedVersion, why));
        }
        match (component.match_type, &component.r#match) {
            (EXACT, Some(_)) | (DEFAULT | ANY, None) => {}
            _ => return invalid("The match type must be 0 with a name, or 1 or 2 without one."),
        }
    }
    if types.contains(IP) && types.len() > 1 {
        return invalid("Invalid entity filter component combination: an ip stands alone.");
    }
    Ok(())
}
