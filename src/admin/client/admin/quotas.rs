//! Lists and sets a cluster's quotas.

use std::collections::BTreeMap;

use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::{Admin, ChangeMode};
use crate::{Result, check_code};

/// Well below the number of entities that Kafka changes in one request.
const ENTITIES_MAX: usize = 1_000;

/// A quota entity: a name for each type, such as `user`. `None` stands for the default.
pub type Entity = BTreeMap<String, Option<String>>;

/// The quotas of one entity, by keys such as `producer_byte_rate`.
pub type Quotas = BTreeMap<String, f64>;

impl Admin {
    /// The quotas of the entities with exactly these components. Without components, all match.
    ///
    /// # Errors
    /// The request fails or is denied.
    pub async fn quotas(
        &self,
        components: Vec<ComponentData>,
    ) -> Result<BTreeMap<Entity, Quotas>> {
        let strict = !components.is_empty();
        let request = DescribeClientQuotasRequest { components, strict, copied_by_mirror: None };
        self.describe_quotas(request).await
    }

    /// The quotas that a mirror of this Heliograph cluster has copied from its source.
    pub async fn copied_quotas(&self, mirror: &str) -> Result<BTreeMap<Entity, Quotas>> {
        let copied_by_mirror = Some(mirror.to_owned());
        let request = DescribeClientQuotasRequest { copied_by_mirror, ..Default::default() };
        self.describe_quotas(request).await
    }

    /// Sets these quotas, and leaves all others alone.
    pub async fn set_quotas(&self, quotas: &BTreeMap<Entity, Quotas>) -> Result<()> {
        self.alter_quotas(quotas, ChangeMode::Apply, None).await
    }

    /// Lets a mirror of this Heliograph cluster treat existing quotas as copies from its source.
    pub async fn hand_over_quotas(
        &self,
        mirror: &str,
        quotas: &BTreeMap<Entity, Quotas>,
    ) -> Result<()> {
        self.alter_quotas(quotas, ChangeMode::Apply, Some(mirror)).await
    }

    /// Fails if [`Admin::set_quotas`] would, and changes nothing.
    pub async fn validate_quotas(&self, quotas: &BTreeMap<Entity, Quotas>) -> Result<()> {
        self.alter_quotas(quotas, ChangeMode::ValidateOnly, None).await
    }

    async fn alter_quotas(
        &self,
        quotas: &BTreeMap<Entity, Quotas>,
        mode: ChangeMode,
        mirror: Option<&str>,
    ) -> Result<()> {
        let validate_only = mode == ChangeMode::ValidateOnly;
        let entries = quotas.clone().into_iter().map(|(entity, quotas)| EntryData {
            entity: entity
                .into_iter()
                .map(|(entity_type, entity_name)| EntityData { entity_type, entity_name })
                .collect(),
            ops: quotas
                .into_iter()
                .map(|(key, value)| OpData { key, value, remove: false })
                .collect(),
        });
        for entries in entries.collect::<Vec<_>>().chunks(ENTITIES_MAX) {
            let request = AlterClientQuotasRequest {
                entries: entries.to_vec(),
                validate_only,
                copied_by_mirror: mirror.map(str::to_owned),
            };
            let response = self.send(request).await?;
            for result in response.entries {
                check_code(result.error_code, result.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    async fn describe_quotas(
        &self,
        request: DescribeClientQuotasRequest,
    ) -> Result<BTreeMap<Entity, Quotas>> {
        let response = self.send(request).await?;
        check_code(response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.into_iter().flatten().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let quotas = entry.values.into_iter().map(|quota| (quota.key, quota.value));
            (entity.collect(), quotas.collect())
        });
        Ok(entries.collect())
    }
}
