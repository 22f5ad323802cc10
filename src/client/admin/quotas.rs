//! Lists a cluster's quotas.

use std::collections::BTreeMap;

use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use super::Admin;
use crate::{Result, check_code};

/// Whom quotas apply to: a name for each type, such as `user`. `None` stands for the default.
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
        let request = DescribeClientQuotasRequest { strict: !components.is_empty(), components };
        let response: DescribeClientQuotasResponse = self.send(request).await?;
        check_code(response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.into_iter().flatten().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let quotas = entry.values.into_iter().map(|quota| (quota.key, quota.value));
            (entity.collect(), quotas.collect())
        });
        Ok(entries.collect())
    }
}
