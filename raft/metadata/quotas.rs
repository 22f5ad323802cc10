//! Client quotas (KIP-546): their record, which one applies to a client, and the rules for
//! changing them. Nothing here measures what a client uses.

mod alter;
mod copies;
mod describe;
mod mutations;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub use mutations::{MutationAllowance, QuotaEnforcement};

use crate::metadata::mirror_name::MirrorName;
use crate::metadata::numbered::numbered;
use crate::metadata::records::MetadataRecord;

/// The entity types as they are named on the wire.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The quantity that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKey {
    /// Bytes per second that a broker accepts in Produce requests.
    ProducerByteRate,
    /// Bytes of records per second that a broker returns to Fetch requests.
    ConsumerByteRate,
    /// Percent of one thread's time that a node spends on requests (KIP-124).
    RequestPercentage,
    /// Partitions created or deleted per second, in the whole cluster (KIP-599).
    ControllerMutationRate,
    /// Connections per second that a broker accepts from an address (KIP-612).
    ConnectionCreationRate,
}

numbered!(QuotaKey {
    0 => ProducerByteRate,
    1 => ConsumerByteRate,
    2 => RequestPercentage,
    3 => ControllerMutationRate,
    4 => ConnectionCreationRate,
});

impl QuotaKey {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducerByteRate => "producer_byte_rate",
            QuotaKey::ConsumerByteRate => "consumer_byte_rate",
            QuotaKey::RequestPercentage => "request_percentage",
            QuotaKey::ControllerMutationRate => "controller_mutation_rate",
            QuotaKey::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

/// One component of a quota entity: its user, client id or address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityName {
    /// Nothing: all names share the quota.
    #[default]
    Absent,
    /// Each name without a quota of its own gets this one for itself.
    Default,
    /// Only this name.
    Exact(Arc<str>),
}

numbered!(EntityName {
    0 => Absent,
    1 => Default,
    2 => Exact(name),
});

/// The entity that a quota applies to: a user, a client id, both, or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// A principal's name, without `User:`.
    pub user: EntityName,
    /// The client id in a request's header.
    pub client_id: EntityName,
    /// An IP address in its shortest form.
    pub ip: EntityName,
}

/// The value of a quota, in the unit of its key: finite and above zero.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaValue(pub f64);

// It is never NaN.
impl Eq for QuotaValue {}

/// One quota of one entity was set or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientQuota {
    /// The entity that it applies to.
    pub entity: QuotaEntity,
    /// The quantity that the quota limits.
    pub key: QuotaKey,
    /// `None` removes it.
    pub value: Option<QuotaValue>,
}

/// A mirror has set a quota, and may change or remove it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorQuota {
    pub mirror: MirrorName,
    pub quota: ClientQuota,
}

/// The quota that applies to a caller.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quota<'a> {
    /// The quantity that the quota limits.
    pub key: QuotaKey,
    /// The limit, in the unit of the key.
    pub value: f64,
    /// Callers with equal groups share it.
    pub group: QuotaGroup<'a>,
}

/// The callers that share one quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QuotaGroup<'a> {
    /// The callers with this user and client id; `None` stands for any.
    Clients { user: Option<&'a str>, client_id: Option<&'a str> },
    /// The callers at this address.
    Address(IpAddr),
}

/// All quotas of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotasImage {
    by_entity: OrdMap<QuotaEntity, BTreeMap<QuotaKey, QuotaValue>>,
    /// For each copied quota, the mirror that copied it.
    copiers: OrdMap<(QuotaEntity, QuotaKey), MirrorName>,
}

impl QuotasImage {
    /// Whether no quota is set.
    pub fn is_empty(&self) -> bool {
        self.by_entity.is_empty()
    }

    /// The most specific quota for a client. As in Kafka, the user takes precedence over the
    /// client id, and a name over the default.
    pub fn of_client<'a>(
        &self,
        key: QuotaKey,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<Quota<'a>> {
        if self.is_empty() {
            return None;
        }
        let candidates = |name: &'a str| {
            let exact = EntityName::Exact(Arc::from(name));
            [(exact, Some(name)), (EntityName::Default, Some(name)), (EntityName::Absent, None)]
        };
        let mut entity = QuotaEntity::default();
        let client_ids = candidates(client_id);
        for (name, user) in candidates(user) {
            entity.user = name;
            for (name, client_id) in client_ids.clone() {
                entity.client_id = name;
                if let Some(QuotaValue(value)) = self.get(&entity, key) {
                    let group = QuotaGroup::Clients { user, client_id };
                    return Some(Quota { key, value, group });
                }
            }
        }
        None
    }

    /// The rate at which an address may connect.
    pub fn of_address(&self, address: IpAddr) -> Option<Quota<'static>> {
        let key = QuotaKey::ConnectionCreationRate;
        let QuotaValue(value) = [address_name(address), EntityName::Default]
            .into_iter()
            .find_map(|ip| self.get(&QuotaEntity { ip, ..QuotaEntity::default() }, key))?;
        Some(Quota { key, value, group: QuotaGroup::Address(address) })
    }

    fn get(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<QuotaValue> {
        self.by_entity.get(entity)?.get(&key).copied()
    }

    pub(crate) fn replay(&mut self, record: &ClientQuota) {
        self.copiers.remove(&(record.entity.clone(), record.key));
        let mut values = self.by_entity.remove(&record.entity).unwrap_or_default();
        values.remove(&record.key);
        values.extend(record.value.map(|value| (record.key, value)));
        if !values.is_empty() {
            self.by_entity.insert(record.entity.clone(), values);
        }
    }

    /// The records whose replay gives these quotas.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.by_entity.iter().flat_map(move |(entity, values)| {
            values.iter().map(move |(&key, &value)| {
                let quota = ClientQuota { entity: entity.clone(), key, value: Some(value) };
                quota.into_record(self.copiers.get(&(entity.clone(), key)))
            })
        })
    }
}

/// One name for all spellings of an address.
fn address_name(address: IpAddr) -> EntityName {
    EntityName::Exact(Arc::from(address.to_canonical().to_string()))
}

#[cfg(test)]
mod tests;
