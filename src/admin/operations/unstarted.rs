//! Finds the topics that a start passes over because only the destination has them. In a failback,
//! those were created too late for the mirror, and their records are in no preview and no export.

use client::Result;
use client::admin::configs::{MIRROR, SettingsResource};
use config::schema::split_list;
use mirror::patterns::PatternSet;

use crate::admin::MirrorAdmin;
use crate::notice::Notice;
use crate::request::TopicRequest;

const EXCLUDE: &str = "mirror.topics.exclude";

/// Names the writable topics that match the patterns of a start, and are not among the topics of
/// its response. Best effort.
pub async fn notice(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    in_response: &[&str],
) -> Option<Notice> {
    let topics = find(admin, request, in_response).await.ok()?;
    (!topics.is_empty()).then_some(Notice::TopicsOnlyAtDestination { topics })
}

async fn find(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    in_response: &[&str],
) -> Result<Vec<String>> {
    let patterns = PatternSet::new(&request.topics.patterns)?;
    if patterns.is_empty() {
        return Ok(Vec::new());
    }
    let topics = admin.admin.all_topics().await?.into_iter();
    let mut names: Vec<_> =
        topics.filter(|topic| !topic.is_internal).map(|topic| topic.name).collect();
    names.retain(|name| patterns.matches(name) && !in_response.contains(&name.as_str()));
    if names.is_empty() {
        return Ok(names);
    }

    let resource = SettingsResource { kind: MIRROR, name: request.mirror.to_owned() };
    let stored = admin.admin.settings(&resource, &[EXCLUDE]).await?.remove(EXCLUDE);
    let mut excluded = split_list(&stored.unwrap_or_default());
    excluded.extend_from_slice(request.exclude);
    let excluded = PatternSet::new(&excluded)?;
    let rows = admin.describe(None).await?;
    let is_copy = |name: &str| rows.iter().any(|row| row.topic == name && !row.has_left_source());
    names.retain(|name| !excluded.matches(name) && !is_copy(name));
    names.sort_unstable();
    Ok(names)
}
