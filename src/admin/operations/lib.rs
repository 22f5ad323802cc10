//! The operations on mirrors (KIP-1279). [`admin`] sends single requests; the other modules
//! combine them into operations, whose result is a [`TopicsOutcome`].

pub mod admin;
pub mod bootstrap;
pub mod catch_up;
pub mod check;
pub mod export;
pub mod groups;
pub mod start;
pub mod stop;
pub mod verify;
pub mod wait;

pub mod count;
pub mod description;
pub mod dialect;
pub mod gaps;
pub mod note;
pub mod notice;
pub mod outcome;
pub mod partition_summary;
pub mod partitions;
pub mod request;
pub mod rewinds;
pub mod rows;
pub mod selection;
pub mod source;
mod source_status;
pub mod syncs;
pub mod unmatched;
pub mod unstarted;

use client::Result;

use self::admin::MirrorAdmin;
use self::outcome::{RecordedChange, TopicsOutcome};
use self::request::TopicSelector;
use self::selection::{PatternScope, TopicSelection};

/// Pauses the selected topics that are not stopped.
pub async fn pause(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &TopicSelector,
) -> Result<TopicsOutcome> {
    let TopicSelection { names, failures } = select_active(admin, mirror, topics).await?;
    let mut outcome = TopicsOutcome::default();
    if !names.is_empty() {
        outcome = TopicsOutcome::of(RecordedChange::Paused, &admin.pause(mirror, &names).await?);
    }
    outcome.failures.splice(..0, failures);
    Ok(outcome)
}

/// Resumes the selected topics that are not stopped.
pub async fn resume(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &TopicSelector,
) -> Result<TopicsOutcome> {
    let TopicSelection { names, failures } = select_active(admin, mirror, topics).await?;
    let mut outcome = TopicsOutcome::default();
    if !names.is_empty() {
        outcome = TopicsOutcome::of(RecordedChange::Resumed, &admin.resume(mirror, &names).await?);
    }
    outcome.failures.splice(..0, failures);
    Ok(outcome)
}

/// Resolves patterns here, because these requests carry names only.
async fn select_active(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &TopicSelector,
) -> Result<TopicSelection> {
    let rows =
        if topics.patterns.is_empty() { Vec::new() } else { admin.describe(Some(mirror)).await? };
    selection::select(topics, PatternScope::NotStopped, &rows)
}
