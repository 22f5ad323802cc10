//! AlterClientQuotas: which entities, keys and values are valid.

use std::collections::BTreeSet;

use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_response as response,
};

use super::{
    CLIENT_ID, ClientQuota, EntityName, IP, QuotaEntity, QuotaKey, QuotaValue, USER, address_name,
};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, Owned};
use crate::metadata::records::MetadataRecord;

const ADDRESS_KEYS: &[QuotaKey] = &[QuotaKey::ConnectionCreationRate];
const CLIENT_KEYS: &[QuotaKey] = &[
    QuotaKey::ProducerByteRate,
    QuotaKey::ConsumerByteRate,
    QuotaKey::RequestPercentage,
    QuotaKey::ControllerMutationRate,
];

impl MetadataImage {
    /// Sets and removes quotas, with one result per entry. An entry applies as a whole or not at
    /// all, and values that are already in force get no record. A request that names a mirror only
    /// hands quotas over to it.
    pub fn decide_alter_quotas(
        &self,
        request: &AlterClientQuotasRequest,
    ) -> Decision<AlterClientQuotasResponse> {
        let mut records = Vec::new();
        let mut seen = BTreeSet::new();
        let mut response = AlterClientQuotasResponse::default();
        for entry in &request.entries {
            let outcome = entity(&entry.entity).and_then(|entity| {
                if !seen.insert(entity.clone()) {
                    return Err(invalid("The entity appears more than once in the request."));
                }
                match &request.copied_by_mirror {
                    Some(mirror) => self.hand_over_quotas(mirror, &entity, &entry.ops),
                    None => self.quota_changes(&entity, &entry.ops),
                }
            });
            response.entries.push(result(entry, outcome.as_ref().err()));
            records.extend(outcome.unwrap_or_default());
        }
        if request.validate_only {
            records.clear();
        }
        Decision::new(records, response)
    }

    fn quota_changes(
        &self,
        entity: &QuotaEntity,
        operations: &[OpData],
    ) -> Result<Vec<MetadataRecord>, Error> {
        let mut records = Vec::new();
        let mut seen = BTreeSet::new();
        for operation in operations {
            let key = match key(entity, &operation.key) {
                // An unknown key is not set, which is what the client wants.
                Err(_) if operation.remove => continue,
                key => key?,
            };
            if !seen.insert(key) {
                return Err(invalid(format!("{} is changed more than once.", key.name())));
            }

            let value = (!operation.remove).then(|| value(key, operation.value)).transpose()?;
            let copier = self.quotas.copiers.get(&(entity.clone(), key));

            // A value that is set here stays, but the next sync would undo a removal.
            if operation.remove
                && let Some(mirror) = copier
            {
                self.check_owned_here(Owned::Quota(mirror))?;
            }

            if value != self.quotas.get(entity, key) || copier.is_some() {
                let entity = entity.clone();
                records.push(MetadataRecord::ClientQuota(ClientQuota { entity, key, value }));
            }
        }
        Ok(records)
    }
}

pub(super) fn entity(parts: &[EntityData]) -> Result<QuotaEntity, Error> {
    if parts.is_empty() {
        return Err(invalid("The entity must have a user, a client-id or an ip."));
    }
    let mut entity = QuotaEntity::default();
    for EntityData { entity_type, entity_name } in parts {
        let part = match entity_type.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP if parts.len() == 1 => &mut entity.ip,
            IP => return Err(invalid("Invalid quota entity combination: an ip stands alone.")),
            _ => return Err(invalid("The entity type must be user, client-id or ip.")),
        };
        if *part != EntityName::Absent {
            return Err(invalid(format!("The entity has more than one {entity_type}.")));
        }
        *part = match entity_name.as_deref() {
            None => EntityName::Default,
            Some("") => return Err(invalid(format!("The {entity_type} must not be empty."))),
            Some(name) if entity_type == IP => name.parse().map(address_name).map_err(|_| {
                invalid(format!(
                    "'{name:.100}' is not a valid IP address; names are not resolved."
                ))
            })?,
            Some(name) => EntityName::Exact(name.into()),
        };
    }
    Ok(entity)
}

pub(super) fn key(entity: &QuotaEntity, name: &str) -> Result<QuotaKey, Error> {
    let keys = if entity.ip == EntityName::Absent { CLIENT_KEYS } else { ADDRESS_KEYS };
    keys.iter().copied().find(|key| key.name() == name).ok_or_else(|| {
        let names = keys.iter().map(|key| key.name()).collect::<Vec<_>>().join(", ");
        invalid(format!("'{name:.100}' is not among the quotas of this entity: {names}."))
    })
}

pub(super) fn value(key: QuotaKey, value: f64) -> Result<QuotaValue, Error> {
    let name = key.name();
    if !value.is_finite() || value <= 0.0 {
        return Err(invalid(format!("{name} must be a finite number above 0, not {value}.")));
    }
    let max = match key {
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => {
            return Ok(QuotaValue(value));
        }
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => i64::MAX,
        QuotaKey::ConnectionCreationRate => i64::from(i32::MAX),
    };
    if value.fract() > 0.0 || value > max as f64 {
        return Err(invalid(format!("{name} must be a whole number up to {max}, not {value}.")));
    }
    Ok(QuotaValue(value))
}

fn invalid(reason: impl Into<String>) -> Error {
    Error::InvalidRequest { reason: reason.into() }
}

fn result(entry: &EntryData, error: Option<&Error>) -> response::EntryData {
    let entity = entry.entity.iter().map(|part| response::EntityData {
        entity_type: part.entity_type.clone(),
        entity_name: part.entity_name.clone(),
    });
    response::EntryData {
        error_code: error.map_or(0, Error::code),
        error_message: error.map(Error::to_string),
        entity: entity.collect(),
    }
}
