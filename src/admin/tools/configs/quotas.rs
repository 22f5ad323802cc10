//! The quotas of users, clients and addresses in the configs tool: requests and output.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, bail};
use client::admin::Admin;
use client::admin::quotas::{Entity, Quotas};
use client::check_code;
use protocol::messages::AlterClientQuotasRequest;
use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::describe_client_quotas_request::ComponentData;
use wording::text::printable;

use crate::cluster::{call, wait_for};
use crate::java_double;

/// `MatchType`: the given name, the default, or any name.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// A type of entity that has quotas.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct QuotaType {
    /// Its name in `--entity-type`.
    pub plural: &'static str,
    on_wire: &'static str,
    in_output: &'static str,
}

pub const USERS: QuotaType =
    QuotaType { plural: "users", on_wire: "user", in_output: "user-principal" };
pub const CLIENTS: QuotaType =
    QuotaType { plural: "clients", on_wire: "client-id", in_output: "client-id" };
pub const IPS: QuotaType = QuotaType { plural: "ips", on_wire: "ip", in_output: "ip" };
pub const QUOTA_TYPES: [QuotaType; 3] = [USERS, CLIENTS, IPS];

/// One part of an entity. The name is empty for the default, and `None` for all.
pub type EntityPart = (QuotaType, Option<String>);

/// A line for each entity that matches and has quotas. Without `parts`, all match.
pub async fn describe(admin: &Admin, parts: &[EntityPart]) -> Result<String> {
    let entries = entries(admin, parts).await?;
    let mut lines: Vec<_> =
        entries.iter().map(|(entity, quotas)| line(entity, quotas) + "\n").collect();
    lines.sort();
    Ok(printable(&lines.concat()).into_owned())
}

/// Sets and removes quotas of one entity: all of them, or none if one is refused.
pub async fn alter(
    admin: &Admin,
    parts: &[EntityPart],
    add: BTreeMap<String, String>,
    delete: Vec<String>,
) -> Result<()> {
    let mut ops = Vec::new();
    for (key, text) in add {
        // The text is not shown: under a misspelt key, it may be a password.
        let value = text
            .parse()
            .map_err(|_| anyhow!("the value of {} is not a number", config::shown_name(&key)))?;
        ops.push(OpData { key, value, remove: false });
    }
    let current = if delete.is_empty() { BTreeMap::new() } else { entries(admin, parts).await? };
    for key in delete {
        if !current.values().any(|quotas| quotas.contains_key(&key)) {
            bail!("{} is not set for this entity", config::shown_name(&key));
        }
        ops.push(OpData { key, value: 0.0, remove: true });
    }
    let entity = parts.iter().map(|(kind, name)| EntityData {
        entity_type: kind.on_wire.to_owned(),
        entity_name: name.clone().filter(|name| !name.is_empty()),
    });
    let entries = vec![EntryData { entity: entity.collect(), ops }];
    let response = call(
        admin,
        AlterClientQuotasRequest { entries, validate_only: false, copied_by_mirror: None },
    )
    .await?;
    for result in &response.entries {
        check_code(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

async fn entries(admin: &Admin, parts: &[EntityPart]) -> Result<BTreeMap<Entity, Quotas>> {
    let components = parts.iter().map(|(kind, name)| {
        let (match_type, r#match) = match name.as_deref() {
            None => (ANY, None),
            Some("") => (DEFAULT, None),
            Some(_) => (EXACT, name.clone()),
        };
        ComponentData { entity_type: kind.on_wire.to_owned(), match_type, r#match }
    });
    wait_for(admin.quotas(components.collect())).await
}

/// The quotas of one entity, in the words of Kafka's tool.
pub fn line(entity: &Entity, quotas: &Quotas) -> String {
    let parts = QUOTA_TYPES.iter().filter_map(|kind| {
        Some(match entity.get(kind.on_wire)? {
            Some(name) => format!("{} '{name}'", kind.in_output),
            None => format!("the default {}", kind.in_output),
        })
    });
    let values = quotas.iter().map(|(key, value)| format!("{key}={}", java_double(*value)));
    let values = values.collect::<Vec<_>>().join(", ");
    format!("Quota configs for {} are {values}", parts.collect::<Vec<_>>().join(", "))
}
