//! `dev --mirror-from --schema-registry`: copies the topic of the source's schema registry too.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use config::StartPosition;
use embedded::additions::registry::TOPIC;
use embedded::cluster::Cluster;
use mirror::MirroringState;
use operations::admin::{MirrorAdmin, NOT_COMPARABLE_NOW};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::{PartitionRow, Retries};
use operations::start::{self, StartVerdict};
use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::{MIRROR, RETRY_PAUSE, pause_before_retry, started_and_absent, wait_for_topics};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Mirrors all of the topic, whatever `--from` says, and waits for the copy. Returns the sentence
/// that announces the result.
///
/// # Errors
/// The source has the topic, but it cannot be mirrored.
pub async fn copy(cluster: &Cluster, admin: &MirrorAdmin, source: &str) -> Result<&'static str> {
    let earlier = describe(admin).await?;
    if earlier.as_ref().is_some_and(|row| !row.is_running()) {
        return Ok("The schema registry no longer follows the source's schemas.");
    }
    if earlier.is_none() && !Box::pin(start(admin, source)).await? {
        tracing::warn!("--mirror-from {source} has no topic {TOPIC}, so no schemas are copied");
        return Ok("The schema registry has no schemas from the source.");
    }
    wait_for_topics(cluster, &[TOPIC.to_owned()]).await;
    let began = Instant::now();
    let mut is_reported = false;
    loop {
        let row = describe(admin).await?;
        if row.as_ref().is_some_and(is_caught_up) {
            return Ok("The schema registry has the source's schemas, and is read-only.");
        }
        let reason = row.as_ref().and_then(|row| row.reason.as_ref());
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let is_late = began.elapsed() > RETRY_PAUSE;
        // An earlier copy must be usable without its source.
        if is_late && earlier.is_some() {
            tracing::warn!("--mirror-from {source}: {TOPIC} has not caught up{reason}");
            return Ok("The schema registry is read-only, and may lack the newest schemas.");
        }
        if earlier.is_none() && row.as_ref().is_some_and(has_failed_permanently) {
            bail!("--mirror-from {source}: cannot copy {TOPIC}{reason}");
        }
        if is_late && !is_reported {
            is_reported = true;
            eprintln!("heliograph dev: --mirror-from {source}: still copying {TOPIC}{reason}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn has_failed_permanently(row: &PartitionRow) -> bool {
    row.is(MirroringState::Failed) && row.retries == Retries::Never
}

/// Returns false if the source does not have the topic.
async fn start(admin: &MirrorAdmin, source: &str) -> Result<bool> {
    let topics = TopicSelector::names(vec![TOPIC.to_owned()]);
    let from = Some(StartPosition::Earliest);
    let request = TopicRequest { from, ..TopicRequest::new(MIRROR, &topics) };
    let advice = "cannot copy the schemas (omit --schema-registry to mirror without them)";
    let mut last_problem = String::new();
    loop {
        let problem = match start::if_allowed(admin, &request, LocalRecordsPolicy::Keep).await {
            Ok(StartVerdict::Allowed(outcomes))
                if outcomes
                    .iter()
                    .all(|outcome| outcome.code != ErrorCode::InconsistentTopicId.code()) =>
            {
                let (_started, absent) = started_and_absent(source, outcomes).context(advice)?;
                return Ok(absent.is_empty());
            }
            Ok(StartVerdict::Blocked(previews))
                if previews
                    .iter()
                    .any(|preview| preview.outcome.code == NOT_COMPARABLE_NOW.code()) =>
            {
                format!("{TOPIC} cannot be compared with the source's yet")
            }
            Ok(StartVerdict::Allowed(_) | StartVerdict::Blocked(_)) => bail!(
                "--mirror-from {source}: this directory has its own topic {TOPIC}, whose ids \
                 could conflict with the source's: choose another --dir"
            ),
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                "the source does not answer, so no schemas are copied yet".to_owned()
            }
            Err(error) => return Err(error).context(format!("--mirror-from {source}: {advice}")),
        };
        pause_before_retry(source, problem, &mut last_problem).await;
    }
}

async fn describe(admin: &MirrorAdmin) -> Result<Option<PartitionRow>> {
    let rows = admin.describe(Some(MIRROR)).await.context("cannot describe the mirror")?;
    Ok(rows.into_iter().find(|row| row.topic == TOPIC))
}

fn is_caught_up(row: &PartitionRow) -> bool {
    row.is(MirroringState::Mirroring)
        && row.lag == Some(0)
        && row.source.end_offset.is_some()
        && row.destination.high_watermark >= row.source.end_offset
}
