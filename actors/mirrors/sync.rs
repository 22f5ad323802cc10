//! The periodic sync of a mirror: new topics and partitions, ACLs, topic settings, committed
//! offsets and leader epochs. It runs only on the broker that coordinates the mirror, so that the
//! source is queried once and not by every broker.
//!
//! The steps run one after another, and a failed step does not keep the others from running. Only
//! topics that are active take part: paused ones stay as they are, and stopped ones belong to this
//! cluster. What else a step must leave alone is for `guard.rs` to say.

pub(super) mod acls;
pub(crate) mod denials;
mod epochs;
pub(super) mod failures;
pub(super) mod on_demand;
mod partitions;
pub(super) mod quotas;
mod topic_ids;
mod topics;

use config::MirrorConfig;
use mirror::SourceError;
use mirror::sync_step::SyncStep;

use super::context::MirrorContext;
use super::error::Error;
use super::offsets::copy::copy_offsets;
use super::offsets::expiry;
use super::offsets::group_settings::{self, ErrorReporting};
use super::source::scan::MetadataScan;
use super::sync_status::{OffsetSyncReason, StepResult, UncopiedOffsets};
use super::{guard, locate, round_trip, settings};

/// Runs all steps once.
pub async fn run(context: MirrorContext) {
    if !guard::may_sync(&context) {
        return;
    }

    let record = |step, result: StepResult| {
        let now = context.host.clock.wall_time();
        context.shared.syncs.record(context.mirror(), step, now, result);
    };
    let (config, scan) = match scan_source(&context).await {
        Ok(found) => found,
        // The scan that finds the leaders has logged why.
        Err(error) => {
            context.shared.syncs.expiry.lock().record_unreachable();
            settings::record_read_failure(&context, &error);
            Box::pin(acls::sync(&context, Err(&error))).await;
            Box::pin(quotas::sync(&context, Err(&error))).await;
            return context.shared.syncs.fail_all(&error);
        }
    };

    record(SyncStep::Topics, topics::sync(&context, &config, &scan).await.map(|()| None));
    Box::pin(acls::sync(&context, Ok(()))).await;
    Box::pin(quotas::sync(&context, Ok(()))).await;

    let copied = locate::copied_topics(&context).await;
    let scan = scan.with_local_ids(&context.host.image());
    Box::pin(topic_ids::record_first(&context, &scan, &copied.mirroring)).await;
    record(
        SyncStep::Partitions,
        partitions::sync(&context, &scan, &copied.all).await.map(|()| None),
    );

    let result =
        settings::sync(&context, &config, &copied, &OffsetSyncReason::Periodic).await.result;
    let result = Box::pin(group_settings::sync(&context, result, ErrorReporting::Failures)).await;
    // A drain's last sync reports more than this one, and the stop's summary has yet to show that.
    if !(context.is_draining() && context.shared.syncs.is_failing(SyncStep::Settings)) {
        record(SyncStep::Settings, result);
    }

    drop(copy_offsets(&context, &OffsetSyncReason::Periodic).await);
    record(SyncStep::Epochs, epochs::sync(&context, &scan).await.map(|()| None));
    Box::pin(expiry::sync(&context, &config, &scan)).await;
    Box::pin(round_trip::sync(&context)).await;
}

/// The last sync of a drain: copies everything that would stay outdated after the stop. Returns
/// the result for the offsets, with any other failure that the stop must wait for.
///
/// # Errors
/// The source does not respond, or as [`copy_offsets`].
pub async fn before_stop(
    context: &MirrorContext,
    purpose: &OffsetSyncReason,
) -> Result<UncopiedOffsets, Error> {
    let permit = context.shared.offset_copies.acquire().await;
    let (config, scan) = scan_source(context).await?;
    Box::pin(acls::sync(context, Ok(()))).await;
    Box::pin(quotas::sync(context, Ok(()))).await;
    let copied = locate::copied_topics(context).await;
    let synced = settings::sync(context, &config, &copied, purpose).await;
    let result = synced.result.clone();
    let holdup = Box::pin(failures::holdup(context, purpose, synced)).await;
    Box::pin(expiry::remove_deleted(context, &config, scan, purpose)).await?;
    drop(permit);
    // This also finds the share groups that are new.
    let uncopied = copy_offsets(context, purpose).await;
    let _permit = context.shared.offset_copies.acquire().await;
    let result =
        Box::pin(group_settings::sync(context, result, ErrorReporting::Differences)).await;
    let now = context.host.clock.wall_time();
    context.shared.syncs.record(context.mirror(), SyncStep::Settings, now, result);
    uncopied.map(|uncopied| UncopiedOffsets { holdup: holdup.or(uncopied.holdup), ..uncopied })
}

/// Lists everything that the source has, and remembers its topics.
async fn scan_source(context: &MirrorContext) -> Result<(MirrorConfig, MetadataScan), Error> {
    let (config, scan) = guard::list_source(context).await?;

    let mut listing = scan.listing();
    // A topic with a temporary error keeps its earlier entry.
    if let Some(earlier) = context.shared.inventory.load_full() {
        for (name, error) in &listing.refused {
            if matches!(error, SourceError::Temporary { .. })
                && let Some(listed) = earlier.topics.get(name)
            {
                listing.topics.insert(name.clone(), listed.clone());
            }
        }
    }

    context.shared.set_inventory(Some(listing));
    Ok((config, scan))
}
