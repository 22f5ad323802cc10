//! Connects the tool itself to a mirror's source, with the settings in `--mirror-config`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::rows::PartitionRow;
use client::mirrors::source::OtherCluster;
use client::settings::ClientSettings;
use client::topic::Topic;
use config::MirrorConfig;
use net::Client;

use crate::properties::read_properties;

/// Deadline for the source's first response.
const SOURCE_DEADLINE: Duration = Duration::from_secs(30);

/// Refuses another cluster than the mirror's source.
pub(super) async fn check_source(
    admin: &MirrorAdmin,
    mirror: &str,
    source: &Client,
    config: &Path,
) -> Result<()> {
    // If the source does not respond, that is reported for each topic.
    let Ok(view) = source.refresh(SOURCE_DEADLINE).await else { return Ok(()) };
    let found = view.cluster_id.unwrap_or_default();
    let mirrors = admin.list().await?;
    let known = mirrors.iter().find(|row| row.mirror == mirror);
    let expected = known.map_or("", |row| &row.source_cluster_id);
    if !expected.is_empty() && expected != found {
        bail!(
            "{} leads to cluster {found}, but the source of mirror {mirror} is {expected}",
            config.display()
        );
    }
    Ok(())
}

/// The client for the source, as the mirror itself would connect to it.
pub(super) fn source_client(config: &Path, action: &str) -> Result<Client> {
    let context = || config.display().to_string();
    let settings = MirrorConfig::from_settings(&read_properties(config)?).with_context(context)?;
    let servers = Vec::from_iter(settings.bootstrap_servers.iter().map(ToString::to_string));
    let client_id = format!("kafka-mirrors-{action}");
    Ok(ClientSettings { client_id, security: settings.security }.client(&servers.join(",")))
}

/// Refuses a topic that the source has deleted and created again.
pub(super) fn check_same_topic(source: &Topic, here: &Topic, row: &PartitionRow) -> Result<()> {
    let (theirs, ours) = (source.id(), here.id());
    // Sources before Kafka 2.8 have no topic ids, and get them in an upgrade.
    let known = row.source_topic_id.unwrap_or(ours);
    if !theirs.is_zero() && !known.is_zero() && theirs != known && theirs != ours {
        bail!("the source has another topic of this name (id {theirs}, here {ours})");
    }
    Ok(())
}

/// Says that the properties in `config` lead to the wrong cluster.
pub(super) fn other_cluster_text(other: &OtherCluster, config: &Path) -> String {
    let OtherCluster { mirror, found, expected } = other;
    let config = config.display();
    format!("{config} leads to cluster {found}, but the source of mirror {mirror} is {expected}")
}
