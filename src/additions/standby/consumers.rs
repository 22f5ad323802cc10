//! Finds the groups that commit through the standby. If a command ended the forwarding of their
//! topics, they would keep working, and nobody would notice that Kafka's offsets grow old.

use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::group::GroupClient;
use client::{Error, Result};
use futures_util::{StreamExt, stream};
use mirror::patterns::TopicPatterns;
use operations::admin::MirrorAdmin;
use tokio::time::{Instant, timeout_at};

use super::settings::StoredSettings;

/// The maximum number of groups whose offsets are requested concurrently.
const GROUPS_IN_FLIGHT: usize = 32;

/// Time limit for reading the offsets of all groups.
const TIMEOUT: Duration = Duration::from_secs(10);

const INCLUDE: &str = "mirror.groups.include";
const EXCLUDE: &str = "mirror.groups.exclude";

/// The mirror's groups that have members on the standby, and offsets in one of these topics.
pub(super) async fn committing_groups(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &BTreeSet<String>,
) -> Result<Vec<String>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let included = included_groups(&StoredSettings::of(admin, mirror).await?)?;
    let groups = admin.admin.groups().await?;
    let deadline = Instant::now() + TIMEOUT;
    let mut lookups = Vec::new();
    for group in groups {
        let commits = group.has_offsets() && !group.is_share_group();
        if commits && group.has_members() && included.matches(&group.id) {
            lookups.push(id_if_reading(admin.admin.group(&group.id), topics, deadline));
        }
    }
    let found: Vec<_> = stream::iter(lookups).buffered(GROUPS_IN_FLIGHT).collect().await;
    Ok(found.into_iter().flatten().collect())
}

fn included_groups(settings: &StoredSettings) -> Result<TopicPatterns> {
    let is_set = settings.readable().contains_key(INCLUDE);
    let include = if is_set { settings.list(INCLUDE) } else { vec![".*".to_owned()] };
    TopicPatterns::new(&include, &settings.list(EXCLUDE))
        .map_err(|error| Error::Failed(error.to_string()))
}

/// A group whose offsets cannot be read may read any topic.
async fn id_if_reading(
    group: GroupClient,
    topics: &BTreeSet<String>,
    deadline: Instant,
) -> Option<String> {
    let may_read = match timeout_at(deadline, Box::pin(group.stored_offsets())).await {
        Ok(Ok(offsets)) => {
            offsets.keys().any(|partition| topics.contains(partition.topic.as_str()))
        }
        Ok(Err(_)) | Err(_) => true,
    };
    may_read.then(|| group.id().to_owned())
}
