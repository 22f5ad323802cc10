//! Counts the partitions that clients create and delete against their `controller_mutation_rate`
//! (KIP-599). The counts are soft state: a new controller starts without any.

use config::QuotaWindows;
use protocol::api::Request;
use raft::{MetadataImage, MetadataRecord, MutationAllowance, Quota, QuotaKey};

use super::decide::IncomingRequest;
use crate::limits::quota_usage::QuotaUsage;

/// What clients have used.
#[derive(Debug)]
pub(super) struct MutationQuotas(QuotaUsage);

impl MutationQuotas {
    pub(super) fn new(windows: QuotaWindows) -> MutationQuotas {
        // Topics come in bursts, so a new client may use all windows at once.
        MutationQuotas(QuotaUsage::new(QuotaWindows { single: windows.total, ..windows }))
    }

    /// What the request's client has left.
    pub(super) fn allowance(
        &self,
        image: &MetadataImage,
        incoming: &IncomingRequest,
    ) -> MutationAllowance {
        quota_of(image, incoming).map_or(MutationAllowance::UNLIMITED, |(quota, is_strict)| {
            MutationAllowance::new(
                self.0.balance(&incoming.owner(), quota),
                quota.value,
                is_strict,
            )
        })
    }

    /// Counts the records of a request, before they are applied to `image`.
    pub(super) fn spend(
        &self,
        image: &MetadataImage,
        incoming: &IncomingRequest,
        records: &[MetadataRecord],
    ) {
        let Some((quota, _)) = quota_of(image, incoming) else { return };
        let partitions = records.iter().map(|record| match record {
            MetadataRecord::Partition(_) => 1,
            MetadataRecord::RemoveTopic(removal) => {
                image.topics.by_id(removal.topic_id).map_or(0, |topic| topic.partition_count())
            }
            _ => 0,
        });
        self.0.spend(&incoming.owner(), quota, partitions.map(f64::from).sum());
    }
}

/// The request's quota, and whether its version has THROTTLING_QUOTA_EXCEEDED.
fn quota_of<'a>(
    image: &MetadataImage,
    incoming: &'a IncomingRequest,
) -> Option<(Quota<'a>, bool)> {
    let strict_from = match incoming.request() {
        Request::CreateTopics(request) if !request.validate_only => 6,
        Request::CreatePartitions(request) if !request.validate_only => 3,
        Request::DeleteTopics(_) => 5,
        _ => return None,
    };
    let envelope = incoming.envelope()?;
    let (_, user) = envelope.principal.as_ref()?.split_once(':')?;
    let quota =
        image.quotas.of_client(QuotaKey::ControllerMutationRate, user, &envelope.client_id)?;
    Some((quota, envelope.sent_version >= strict_from))
}
