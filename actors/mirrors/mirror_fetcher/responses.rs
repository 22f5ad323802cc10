//! Reads a source's Fetch response: what it says about the broker and the session, and what of
//! each partition's records may be appended.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use mirror::fetching::{Append, Delivery, Event, Outcome, Receipt};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::fetch_response::PartitionData;

use super::lost_request::LostRequest;
use super::{MirrorFetcherState, SourceResponse, gap, offset_topics};
use crate::mirrors::batches::{self, Inspection};
use crate::partition::same_epochs;

impl MirrorFetcherState {
    /// Notes that the broker works, whatever becomes of its response.
    pub(super) fn on_broker_responded(&mut self, response: &SourceResponse) {
        // A throttled client gets an empty response (KIP-219), which confirms nothing.
        let is_empty = response.body.responses.is_empty();
        let is_served = response.body.throttle_time_ms <= 0 || !is_empty;
        let is_usable = response.body.error_code == 0 && response.discard.is_none();
        if is_served && is_usable {
            self.link.last_response.set(self.host.clock.now());
        }

        if std::mem::take(&mut self.link.failing) {
            self.report_responded();
        }
    }

    /// Advances the fetch session. After an interruption, the logs are compared again.
    pub(super) fn continue_session(&mut self, response: &SourceResponse) {
        self.session.on_response(response.body.session_id);
        self.link.has_responded = true;

        if std::mem::take(&mut self.link.was_interrupted) {
            self.contacts.check_soon();
            let lost = self.link.lost_request.filter(|_| response.has_session_survived);
            let proven_before = lost.map(LostRequest::proven_before);
            let failed_at = self.link.failed_at;
            for id in self.partitions.keys().copied().collect::<Vec<_>>() {
                self.step(id, Event::Interrupted { failed_at, proven_before });
            }
        }
    }

    /// Takes the data of all partitions out of a response, with their ids here.
    pub(super) fn take_partitions(
        &self,
        response: &mut SourceResponse,
    ) -> Vec<(TopicIdPartition, PartitionData)> {
        let ids: BTreeMap<String, TopicId> = if response.by_id {
            BTreeMap::new()
        } else {
            let named = self.partitions.values().map(|assigned| &assigned.partition);
            named.map(|partition| (partition.topic.to_string(), partition.source_id)).collect()
        };

        let mut partitions = Vec::new();
        for topic in std::mem::take(&mut response.body.responses) {
            let topic_id = if response.by_id {
                TopicId(topic.topic_id)
            } else if let Some(id) = ids.get(&topic.topic) {
                *id
            } else {
                continue;
            };
            let present_ids = response.topic_ids.as_ref();
            let is_replaced =
                present_ids.is_some_and(|present| present.get(&topic.topic) != Some(&topic_id));

            let topic_id = self.local_ids.get(&topic_id).copied().unwrap_or(topic_id);
            for mut data in topic.partitions {
                if is_replaced {
                    data.error_code = ErrorCode::InconsistentTopicId.code();
                }
                let partition = PartitionIndex(data.partition_index);
                partitions.push((TopicIdPartition { topic_id, partition }, data));
            }
        }
        partitions
    }

    /// Tells a partition if its source is a copy that began later than the original.
    pub(super) fn note_copy_start(&self, id: TopicIdPartition, data: &PartitionData) {
        if (data.copy_start > 0 || data.is_copy_start)
            && let Some(partition) = self.running.get(&id)
        {
            partition.shared().older_records.observe(&self.host, id, data);
        }
    }

    /// Trims a partition's records to the batches that may be appended. Returns `None` if it is
    /// not being fetched.
    pub(super) fn accept_records(
        &mut self,
        id: TopicIdPartition,
        data: PartitionData,
    ) -> Option<Outcome> {
        let fetched = self.engine.partition(id)?;
        let leader_epoch = fetched.leader_epoch();
        let position = fetched.position()?;
        let high_watermark = Offset(data.high_watermark);

        let (_, mut records) =
            same_epochs::split_at(&data.records.unwrap_or_default(), position.offset);
        let exceeded_limit = offset_topics::apply_copy_limit(self, id, &mut records);
        let gap_start = gap::cross(self, id, &mut records, high_watermark);
        let fetched_from = gap_start.unwrap_or(position.offset);
        let Inspection { append: batches, next, epoch, has_holes, halt } =
            batches::inspect(&records, fetched_from, leader_epoch);

        if next.is_some() {
            self.session.mark_served(id);
        }

        let reached = next.map_or(fetched_from, |(offset, _)| offset);
        self.sizing.set_behind(id, reached < high_watermark && exceeded_limit.is_none());
        if self.sizing.distant_round_trip().is_some() {
            self.backlogs.record(id, &batches, high_watermark.since(reached), self.requests);
        }

        let mut log_start = Offset::ZERO;
        let mut has_start_moved = false;
        if let Some(partition) = self.running.get(&id) {
            let shared = partition.shared();
            shared.holes.on_source_end(high_watermark);
            log_start = shared.start_to_follow(&self.host, Offset(data.log_start_offset));
            has_start_moved = shared.delays_deletion.load(Ordering::Relaxed)
                || shared.view().is_some_and(|view| log_start > view.log_start());
        }

        let changes_log = has_start_moved || !batches.is_empty();
        let append = Append {
            fetched_from,
            batches,
            log_start,
            high_watermark,
            holes_end: has_holes.then_some(reached),
            is_source_suspected: data.may_keep_deleted_keys,
        };
        let receipt = Receipt { fetched_from, high_watermark, epoch, halt };
        let append = changes_log.then_some(append);
        Some(Outcome::Fetched(Delivery { append, next, exceeded_limit, receipt }))
    }

    /// Records how far a partition lags. `log_end` is the result of its append, if it had one.
    pub(super) fn record_lag(
        &self,
        id: TopicIdPartition,
        high_watermark: Offset,
        epoch: LeaderEpoch,
        log_end: Option<Offset>,
    ) {
        if let Some(log_end) = log_end {
            offset_topics::on_appended(self, id, log_end, epoch);
        }

        if let Some(log_end) = log_end.or_else(|| Some(self.view(id)?.log_end())) {
            let now = self.host.clock.now();
            let last_response = &self.link.last_response;
            self.shared.offsets.observe(id, high_watermark, log_end, now, last_response);
        }
    }
}
