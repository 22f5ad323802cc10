//! Brings a topic of an earlier run in line with its declaration, as far as that deletes nothing.

use actors::process::chaos::test_client::{Deadline, TestClient, not_yet};
use anyhow::{Context, Result};
use client::admin::configs::SettingsResource;
use client::admin::fetch::Isolation;
use client::admin::offsets::OffsetSpec;
use client::text::plural;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use raft::TopicImage;

use crate::file::{DeclaredTopic, may_delete_records};

/// Adds partitions and changes settings. Returns a sentence for each difference that remains.
pub async fn apply(
    client: &TestClient,
    declared: &DeclaredTopic,
    existing: &TopicImage,
) -> Result<Vec<String>> {
    let topic = &declared.topic;
    let name = &declared.topic.name;
    if existing.is_read_only() {
        let effect = "so its declared partitions, settings and records do not apply";
        return Ok(vec![format!("topic {name} is mirrored, {effect}")]);
    }
    let failed = || format!("cannot change topic '{name}'");
    let mut kept = Box::pin(apply_settings(client, declared)).await.with_context(failed)?;
    let partitions = existing.partition_count().unsigned_abs();
    match topic.partitions {
        Some(wanted) if wanted < partitions => {
            kept.push(format!("{} instead of {wanted}", plural(partitions, "partition")));
        }
        Some(wanted) if wanted > partitions => {
            Box::pin(grow(client, name, wanted.try_into()?)).await.with_context(failed)?;
        }
        Some(_) | None => {}
    }
    let replicas = existing.partitions.values().next().map_or(0, |first| first.replicas.len());
    if let Some(wanted) = topic.replicas.filter(|wanted| *wanted != replicas) {
        kept.push(format!("{} instead of {wanted}", plural(replicas, "replica")));
    }
    Ok(kept
        .into_iter()
        .map(|what| format!("topic {name} already exists, and keeps {what}"))
        .collect())
}

async fn grow(client: &TestClient, name: &str, count: i32) -> Result<()> {
    let topic = CreatePartitionsTopic { name: name.to_owned(), count, assignments: None };
    for outcome in client.admin.grow_topics(vec![topic]).await? {
        outcome?;
    }
    let has_grown = || async {
        let found = client.image()?.topics.by_name(name).map(|topic| topic.partition_count());
        found.filter(|found| *found >= count).ok_or_else(|| not_yet("partitions are missing"))
    };
    Deadline::after(None).wait(has_grown).await?;
    Ok(())
}

/// Returns the settings that the topic keeps against its declaration.
async fn apply_settings(client: &TestClient, declared: &DeclaredTopic) -> Result<Vec<String>> {
    let name = &declared.topic.name;
    let wanted = &declared.topic.settings;
    let mut current = client.admin.topic_settings(std::slice::from_ref(name)).await?;
    let current = current.remove(name).unwrap_or_default();
    let mut changes = Vec::new();
    let mut kept = Vec::new();
    for (key, new) in wanted {
        let setting = current.get(key);
        let old = setting.and_then(|setting| setting.value.as_deref()).unwrap_or_default();
        if may_delete_records(key, old, new) && has_records(client, name).await? {
            kept.push(format!("{key}={old}, because {new} could delete records"));
        } else if old != new || setting.is_none_or(|setting| !setting.is_explicit) {
            changes.push((key.clone(), Some(new.clone())));
        }
    }
    // Unlike an option, a file describes the whole topic.
    if declared.place.is_some() {
        let own = current.iter().filter(|(_, setting)| setting.is_explicit);
        for (key, _) in own.filter(|(key, _)| !wanted.contains_key(*key)) {
            kept.push(format!("its setting {key}, which the file does not have"));
        }
    }
    if !changes.is_empty() {
        client.admin.ensure_configs(&[(SettingsResource::topic(name), changes)]).await?;
    }
    Ok(kept)
}

async fn has_records(client: &TestClient, topic: &str) -> Result<bool> {
    let partitions = client.partitions_of(topic)?;
    let starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
    Ok(starts != client.offsets(&partitions, OffsetSpec::Latest(Isolation::Uncommitted)).await?)
}
