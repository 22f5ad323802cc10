//! Finds out what the source has lost, and has the controller record it. [`mirror::loss`] has the
//! rules, and `guard.rs` keeps the sync from copying such a disaster.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::SourceError;
use mirror::loss::{Presence, TopicCheck, TopicLoss};
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use mirror::watermarks::Watermark;
use protocol::ids::{TopicId, TopicIdPartition, TopicName};
use protocol::messages::RecordMirrorStatusRequest;
use protocol::messages::record_mirror_status_request::LossChange;
use raft::{MetadataImage, TopicImage};

use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::history;
use crate::mirrors::locate::ends::query_ends;
use crate::mirrors::locate::{self, Located};
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::source::{self, SOURCE_TIMEOUT, check_cluster};

/// A topic must be gone in two scans this far apart, because a broker's metadata may be outdated.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);

/// A check is repeated if a restore, a stop or another broker has overtaken it.
const ATTEMPTS_MAX: usize = 3;

/// How long this broker's image may take to show a recorded loss.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Both clusters' facts about the topics that are not stopped, and whose loss may change.
#[derive(Default)]
pub(super) struct LossCheck {
    scan: MetadataScan,
    logs: Located,
    topics: BTreeMap<TopicId, TopicCheck>,
}

/// A scan of all topics that the caller has just made.
#[derive(Clone, Copy)]
pub(in crate::mirrors) struct TopicScan<'a> {
    pub(in crate::mirrors) image_before: &'a MetadataImage,
    pub(in crate::mirrors) scan: &'a MetadataScan,
}

impl TopicScan<'_> {
    /// Whether it says as much as a new scan of these topics would. It does not distinguish
    /// missing topics from forbidden ones, and a later image may have a newer loss or restore.
    fn suffices(self, image: &MetadataImage, names: &[TopicName]) -> bool {
        std::ptr::eq(self.image_before, image)
            && names.iter().all(|name| self.scan.has_found(name))
    }
}

/// Brings the recorded losses up to date. Sends no request if a `listing` shows that no topic has
/// gone.
///
/// # Errors
/// The source does not respond, or a loss could not be decided or recorded.
pub(in crate::mirrors) async fn update(
    context: &MirrorContext,
    listing: Option<TopicScan<'_>>,
) -> Result<(), Error> {
    Box::pin(check_and_record(context, listing)).await.map(drop)
}

/// Like [`update`], but returns what it has found.
pub(super) async fn check_and_record(
    context: &MirrorContext,
    mut listing: Option<TopicScan<'_>>,
) -> Result<LossCheck, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let image = context.host.image();
        let mirror = context.mirror();
        let mut check = LossCheck::default();
        if !image.is_mirror_running(mirror) {
            return Ok(check);
        }

        if image.tracks_losses(mirror) {
            check = LossCheck::read(context, &image, listing.take()).await?;
        }
        if check.topics.values().any(TopicCheck::has_just_gone) {
            tokio::time::sleep(CONFIRMATION_PAUSE).await;
            check = LossCheck::read(context, &image, None).await?;
        }

        if check.is_undecided() {
            break;
        }
        if record(context, check.changes(&image, mirror)?).await {
            return Ok(check);
        }
    }

    Err(Problem::LossNotRuledOut.into())
}

/// Returns whether this broker's image has the changes.
async fn record(context: &MirrorContext, losses: Vec<LossChange>) -> bool {
    if losses.is_empty() {
        return true;
    }
    let mirror = context.mirror().to_owned();
    tracing::info!(mirror, topics = losses.len(), "what the source has lost has changed");
    let status = RecordMirrorStatusRequest { mirror, losses, ..Default::default() };
    history::record_status(&context.host, status.clone()).await;
    let is_recorded_or_outdated = |image: &MetadataImage| {
        image
            .decide_record_mirror_status(&status)
            .is_ok_and(|decision| decision.records.is_empty())
    };
    context.host.wait_for_image(IMAGE_TIMEOUT, is_recorded_or_outdated).await;
    let image = context.host.image();
    let mut changes = status.losses.iter();
    changes.all(|change| {
        image.mirrors.loss(TopicId(change.topic_id)) == TopicLoss::decode(change.loss)
    })
}

impl LossCheck {
    async fn read(
        context: &MirrorContext,
        image: &MetadataImage,
        listing: Option<TopicScan<'_>>,
    ) -> Result<LossCheck, Error> {
        let topics = image.mirror_topics(context.mirror());
        let topics: Vec<_> =
            topics.filter(|topic| topic.is_running() && !topic.policy.is_loss_settled).collect();
        if topics.is_empty() {
            return Ok(LossCheck::default());
        }

        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        let scan = if let Some(listing) = listing.filter(|listing| listing.suffices(image, &names))
        {
            listing.scan.clone()
        } else {
            source::scan(&context.client, Some(&names), SOURCE_TIMEOUT).await?
        };
        let cluster = check_cluster(&context.host, context.mirror(), scan.cluster_id.as_deref());
        let is_other_cluster = matches!(cluster, Err(SourceError::ClusterChanged { .. }));
        let scan = scan.with_local_ids(image);

        let logs = locate::ends::log_bounds(context).await;
        // A restore that has begun since `image` has kept its topics out of `logs`.
        let latest = context.host.image();
        let is_frozen = |id: TopicId| {
            let mut versions = [image, &*latest].into_iter().filter_map(|at| at.topics.by_id(id));
            versions.any(|topic| !topic.policy.may_follow_source)
        };

        let brokers = context.client.view().brokers.len();
        let checks = topics.into_iter().map(|topic| {
            let recorded = image.mirrors.loss(topic.id);
            let has_source_id = !image.mirrors.source_topic_id(topic.id).is_zero();
            let presence = match scan.presence(&topic.name, topic.id, brokers) {
                _ if is_other_cluster => Presence::Missing,
                Presence::Listed if logs.with_lost_records.contains(&topic.id) => {
                    Presence::Diverged
                }
                // A restore has found the loss first, and a frozen log is no longer compared.
                Presence::Listed if is_frozen(topic.id) => Presence::Diverged,
                Presence::Listed if logs.is_mirroring(topic) => Presence::Mirroring,
                // Without ids, only a comparison of the logs shows that it is the same topic.
                Presence::Listed if !has_source_id && image.is_gone_at_source(topic.id) => {
                    Presence::Replaced
                }
                presence => presence,
            };
            (topic.id, TopicCheck { recorded, presence })
        });
        let topics = checks.collect();
        Ok(LossCheck { scan, logs, topics })
    }

    fn changes(&self, image: &MetadataImage, mirror: &str) -> Result<Vec<LossChange>, Error> {
        let any_exists = self.topics.values().any(TopicCheck::exists);
        let excluded = PatternSet::new(&image.mirror_config(mirror)?.topics_exclude)?;

        let topics = image.mirror_topics(mirror).filter(|topic| !topic.policy.is_loss_settled);
        let changes = topics.filter_map(|topic| {
            let previous = image.mirrors.loss(topic.id);
            let loss = match self.topics.get(&topic.id) {
                Some(check) => check.loss(any_exists),
                // A stopped topic that is excluded will never be returned to the source.
                None => previous
                    .filter(|_| image.tracks_losses(mirror) && !excluded.matches(&topic.name)),
            };
            (loss != previous).then(|| LossChange {
                topic_id: topic.id.0,
                log_incarnation: topic.log_incarnation.0,
                previous: TopicLoss::encode(previous),
                loss: TopicLoss::encode(loss),
            })
        });
        Ok(changes.collect())
    }

    /// An emptied source may hide its topics, because it has lost the mirror's permissions too.
    fn may_be_empty(&self) -> bool {
        !self.topics.values().any(TopicCheck::exists)
            && self.topics.values().any(|check| check.presence == Presence::Unknown)
    }

    /// Whether a topic has gone while the others have temporary errors. Only those can show if it
    /// was deleted, or lost with everything else.
    fn is_undecided(&self) -> bool {
        self.topics.values().any(TopicCheck::has_just_gone)
            && self.may_be_empty()
            && self.scan.check_complete(|_| true).is_err()
    }

    /// Whether the source may have lost data, although no loss is recorded yet.
    pub(super) async fn leaves_doubt(&self, context: &MirrorContext) -> bool {
        self.may_be_empty()
            || self.logs.may_have_lost_records
            || !self.logs.errors.is_empty()
            || Box::pin(self.finds_shorter_log(context)).await
    }

    /// Whether a log of the source ends below its copy. The sync can reach a source that has just
    /// returned before the fetchers do.
    async fn finds_shorter_log(&self, context: &MirrorContext) -> bool {
        let image = context.host.image();
        let topics = self.topics.keys().filter_map(|id| image.topics.by_id(*id));
        let topics: Vec<&TopicImage> = topics.map(AsRef::as_ref).collect();
        let ends = query_ends(context, &self.scan, &topics).await;
        ends.0.into_iter().any(|((name, partition), end)| {
            let Some(topic_id) = image.topics.id_of(&name) else {
                return false;
            };
            let Watermark::At(end) = end else {
                return false;
            };
            self.logs.end(TopicIdPartition { topic_id, partition }) > Some(end)
        })
    }
}
