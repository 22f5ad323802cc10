//! Chooses the error for a write to a mirror topic. Producers drop their records at
//! POLICY_VIOLATION, so wherever a failover may be under way they get an error that they retry.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TopicId, TopicIdPartition};
use raft::{MetadataImage, MirrorName, ResourceKind};

use crate::error::Error;
use crate::host::demotions::is_mirrored;
use crate::partition::mirror::MirrorInput;
use crate::request::context::RequestContext;

/// How much earlier another broker may have learned of a stop, and redirected the producer here.
const METADATA_LAG: Duration = Duration::from_millis(500);

/// The refused writes of one request.
#[derive(Default)]
pub(crate) struct EarlyWrites {
    /// Whether the source of each mirror has responded.
    sources: BTreeMap<MirrorName, bool>,
}

impl EarlyWrites {
    /// The error for a write that a partition has refused with `refusal` because it is read-only.
    pub(crate) async fn error(
        &mut self,
        context: &RequestContext,
        id: TopicIdPartition,
        producer_id: ProducerId,
        refusal: Error,
    ) -> Error {
        if let Some((code, why)) = self.retry(context, id).await {
            return Error::with_message(code, format!("{refusal} ({why}: try again)"));
        }
        if let Some(partition) = context.broker.partitions.get(&id) {
            partition.mirror(MirrorInput::WriteFailed(producer_id));
        }
        refusal
    }

    /// The code and the reason, if a producer should retry its write to this partition.
    pub(crate) async fn retry(
        &mut self,
        context: &RequestContext,
        id: TopicIdPartition,
    ) -> Option<(ErrorCode, &'static str)> {
        if let Some(retry) = retriable(context, id.topic_id) {
            return Some(retry);
        }
        if self.source_responds(context, id).await {
            // The stop may have begun meanwhile.
            retriable(context, id.topic_id)
        } else {
            Some((ErrorCode::NotEnoughReplicas, "its source does not respond"))
        }
    }

    async fn source_responds(&mut self, context: &RequestContext, id: TopicIdPartition) -> bool {
        let broker = &context.broker;
        let image = context.broker.host.image();
        let membership = image.topics.by_id(id.topic_id).and_then(|topic| topic.mirror.as_ref());
        let mirror = membership.and_then(|membership| broker.mirrors.get(&membership.mirror));
        let Some(mirror) = mirror.filter(|mirror| mirror.obstacle(id).is_none()) else {
            return false;
        };
        let name = &mirror.shared().name;
        if !self.sources.contains_key(name) {
            let responds = mirror.source_responds(&broker.host).await;
            self.sources.insert(name.clone(), responds);
            let port = config::bootstrap_port(image.configs.settings(ResourceKind::Mirror, name));
            if responds && port.is_some() {
                let is_stopping =
                    |image: &MetadataImage| is_mirrored(image, id.topic_id) != Some(true);
                broker.host.wait_for_image(METADATA_LAG, is_stopping).await;
            }
        }
        self.sources[name]
    }
}

/// The code and the reason, if the producer should retry for a reason that is known without
/// contacting the source.
fn retriable(context: &RequestContext, topic: TopicId) -> Option<(ErrorCode, &'static str)> {
    let host = &context.broker.host;
    if is_mirrored(&host.image(), topic) != Some(true) {
        return Some((ErrorCode::NotEnoughReplicas, "it is being stopped"));
    }
    if host.drains.is_draining(topic) {
        return Some((ErrorCode::NotEnoughReplicas, "it is being drained"));
    }
    let write = context.demoted_topic_request([topic])?;
    let code = context.broker.displaced_clients.retriable_code(write)?;
    Some((code, "its clients are moving to the source"))
}
