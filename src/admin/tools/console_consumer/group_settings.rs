//! Reads a group member's settings from client properties.

use std::time::Duration;

use anyhow::{Result, bail};
use client::member::assignor::Assignor;
use client::member::{GroupSettings, Protocol, classic};
use config::schema::split_list;

use crate::properties::Properties;

/// Takes the settings of the group `id` from `properties`.
pub fn take(id: String, properties: &mut Properties) -> Result<GroupSettings> {
    properties.refuse("group.instance.id", "this tool is not a static member")?;
    let protocols = [("classic", false), ("consumer", true)];
    let is_incremental = properties.take_choice("group.protocol", &protocols)?.unwrap_or(false);
    let protocol = if is_incremental {
        Protocol::Incremental(properties.take_text("group.remote.assignor"))
    } else {
        let session = properties.take_millis("session.timeout.ms")?;
        let heartbeat = properties.take_millis("heartbeat.interval.ms")?;
        Protocol::Classic(classic::ClassicSettings {
            session_timeout: session.unwrap_or(Duration::from_secs(45)),
            heartbeat_interval: heartbeat.unwrap_or(Duration::from_secs(1)),
            assignors: assignors(properties.take_text("partition.assignment.strategy"))?,
        })
    };
    let timeout = properties.take_millis("max.poll.interval.ms")?;
    let rebalance_timeout = timeout.unwrap_or(Duration::from_secs(300));
    Ok(GroupSettings { id, rebalance_timeout, protocol })
}

/// The listed assignors that this client implements.
fn assignors(strategy: Option<String>) -> Result<Vec<Assignor>> {
    let Some(strategy) = strategy else { return Ok(Assignor::ALL.to_vec()) };
    let assignors: Vec<Assignor> = split_list(&strategy)
        .iter()
        .filter_map(|class| Assignor::ALL.into_iter().find(|assignor| assignor.class() == *class))
        .collect();
    if assignors.is_empty() {
        let classes = Assignor::ALL.map(Assignor::class).join(" or ");
        bail!("partition.assignment.strategy={strategy} is not supported: use {classes}");
    }
    Ok(assignors)
}
