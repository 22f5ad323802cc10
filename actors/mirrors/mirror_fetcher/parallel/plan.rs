//! Splits a fetch into parts of about equal size, one for each connection. This file does no I/O.
//!
//! Partitions with a small backlog share a part. A partition with a large backlog gets its own
//! part, or several with consecutive ranges of offsets. Sizes are estimates from the batches that
//! were last fetched.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::batch;
use protocol::ids::TopicIdPartition;

/// A smaller part is not worth a request.
const PART_BYTES_MIN: usize = 64 << 10;

/// The part of a split fetch that one connection carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPart {
    pub partitions: Vec<TopicIdPartition>,
    /// The number of offsets that earlier parts of the same partition cover.
    pub skipped: i64,
    /// The number of offsets up to the partition's next part, if it has one.
    pub length: Option<i64>,
    /// The size limit of the request.
    pub bytes: usize,
}

/// The parts of one fetch.
#[derive(Debug, Default)]
pub struct FetchPlan {
    pub parts: Vec<FetchPart>,
    /// The size of a full part, which also limits the session's own response.
    pub share_bytes: usize,
}

/// The limits of a plan.
#[derive(Debug, Clone, Copy)]
pub struct PlanLimits {
    pub connections: usize,
    /// For all parts and the session's own response together.
    pub total_bytes: usize,
    pub part_bytes: usize,
    /// A backlog up to this size is left to the session.
    pub unsplit_bytes: usize,
}

/// The size of some consecutive batches. No count is zero.
#[derive(Debug, Clone, Copy)]
struct Extent {
    bytes: usize,
    offsets: usize,
    batches: usize,
}

impl Extent {
    fn of(records: &Bytes) -> Option<Extent> {
        let mut headers = batch::whole_headers(records);
        let first = headers.next()?;
        let (batches, end) = headers.fold((1, first.next_offset()), |(count, _), header| {
            (count + 1, header.next_offset())
        });
        let offsets = usize::try_from(end.since(first.base_offset)).ok()?.max(1);
        Some(Extent { bytes: records.len(), offsets, batches })
    }

    fn batch_bytes(self) -> usize {
        self.bytes.div_ceil(self.batches)
    }

    /// The offsets and the size limit for as many such batches as fit into `bytes`. Kafka fills a
    /// response with the beginning of the next batch, which would be transferred in vain.
    fn whole_batches(self, bytes: usize) -> (i64, usize) {
        // The limit has a margin, because falling short of the next part costs a round trip.
        let batch_bytes = self.batch_bytes() + self.batch_bytes() / 32;
        let batches = (bytes / batch_bytes).max(1);
        let offsets = (self.offsets.saturating_mul(batches) / self.batches).max(1);
        (i64::try_from(offsets).unwrap_or(i64::MAX), batches * batch_bytes)
    }
}

/// How far a partition is behind the source's log.
#[derive(Debug, Clone, Copy, Default)]
struct Backlog {
    offsets: i64,
    /// The last records that were fetched, and the number of their request.
    last_records: Option<Extent>,
    served_in: u64,
    /// Whether it has had all records since it was last served.
    was_current: bool,
}

/// The backlogs of a fetcher's partitions.
#[derive(Debug, Default)]
pub struct Backlogs {
    partitions: BTreeMap<TopicIdPartition, Backlog>,
    /// The last records of any partition: the estimate for those that have not had a turn.
    last_records: Option<Extent>,
}

impl Backlogs {
    /// Records that a partition lacks `offsets` after the whole batches of the request `number`.
    pub fn record(&mut self, id: TopicIdPartition, batches: &Bytes, offsets: i64, number: u64) {
        let backlog = self.partitions.entry(id).or_default();
        if let last_records @ Some(_) = Extent::of(batches) {
            *backlog = Backlog { last_records, served_in: number, ..Backlog::default() };
            self.last_records = last_records;
        }
        backlog.offsets = offsets;
        backlog.was_current |= offsets <= 0;
    }

    pub fn remove(&mut self, id: TopicIdPartition) {
        self.partitions.remove(&id);
    }

    /// Plans the fetch after the request `number`. Partitions that keep up come first, so that a
    /// long copy does not delay them. The others take turns.
    pub fn plan(
        &self,
        limits: PlanLimits,
        number: u64,
        may_split: impl Fn(TopicIdPartition) -> bool,
    ) -> FetchPlan {
        let mut queue = Vec::new();
        let mut backlog_bytes = 0;
        let mut smallest_part = PART_BYTES_MIN;
        for (id, backlog) in &self.partitions {
            let Some(extent) = backlog.last_records.or(self.last_records) else { continue };
            let bytes = match usize::try_from(backlog.offsets) {
                Ok(offsets @ 1..) => offsets.saturating_mul(extent.bytes) / extent.offsets,
                // Its producers have probably written as much again.
                _ if backlog.served_in == number => extent.bytes,
                _ => continue,
            };
            if may_split(*id) {
                queue.push((*id, bytes, (!backlog.was_current, backlog.served_in)));
                backlog_bytes = bytes.saturating_add(backlog_bytes);
                // Every response has at least one batch, whatever its limit is.
                smallest_part = smallest_part.max(extent.batch_bytes());
            }
        }
        let count = (limits.total_bytes / smallest_part).saturating_sub(1).min(limits.connections);
        if count == 0 || backlog_bytes <= limits.unsplit_bytes {
            return FetchPlan::default();
        }
        let share_bytes = (limits.total_bytes / (count + 1)).min(limits.part_bytes);
        let even_bytes = (backlog_bytes / count).max(PART_BYTES_MIN).min(share_bytes);
        queue.sort_by_key(|(_, _, priority)| *priority);
        let mut plan = FetchPlan { parts: Vec::new(), share_bytes };
        plan.pack(queue.into_iter().map(|(id, bytes, _)| (id, bytes)), count, even_bytes);
        self.add_ranges(&mut plan, count, even_bytes);
        plan
    }

    /// Gives the remaining connections to the partitions that fill a part, in turn.
    fn add_ranges(&self, plan: &mut FetchPlan, count: usize, even_bytes: usize) {
        for index in 0..count {
            let has_room = plan.parts.len() < count;
            let Some(part) = plan.parts.get_mut(index) else { return };
            let [id] = part.partitions[..] else { continue };
            let Some(backlog) = self.partitions.get(&id) else { continue };
            let Some(extent) = backlog.last_records else { continue };
            let (length, bytes) = extent.whole_batches(even_bytes);
            let skipped = part.skipped.saturating_add(length);
            if has_room && skipped < backlog.offsets {
                let next = FetchPart { skipped, ..part.clone() };
                part.length = Some(length);
                part.bytes = bytes.min(part.bytes);
                plan.parts.push(next);
            } else {
                part.bytes = extent.whole_batches(part.bytes).1.min(part.bytes);
            }
        }
    }
}

impl FetchPlan {
    /// Puts partitions with these sizes into at most `count` parts of about `even_bytes`.
    fn pack(
        &mut self,
        queue: impl Iterator<Item = (TopicIdPartition, usize)>,
        count: usize,
        even_bytes: usize,
    ) {
        let mut loads: Vec<usize> = Vec::new();
        for (id, bytes) in queue {
            let fits =
                |load: &usize| bytes.max(*load) < even_bytes && load + bytes <= self.share_bytes;
            if let Some(index) = loads.iter().position(fits) {
                loads[index] += bytes;
                self.parts[index].partitions.push(id);
            } else if loads.len() < count {
                loads.push(bytes);
                let bytes = self.share_bytes;
                self.parts.push(FetchPart {
                    partitions: vec![id],
                    skipped: 0,
                    length: None,
                    bytes,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{PartitionIndex, TimestampMs, TopicId};

    use super::*;

    const LIMITS: PlanLimits = PlanLimits {
        connections: 4,
        total_bytes: 5_000_000,
        part_bytes: usize::MAX,
        unsplit_bytes: 160_000,
    };

    fn id(index: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(index) }
    }

    fn one_record() -> Bytes {
        BatchBuilder::new().record(TimestampMs(1), None, Some(&vec![0; 100_000])).build()
    }

    /// Partitions that lack these numbers of records of 100 kB.
    fn lacking(records: &[i64]) -> Backlogs {
        let mut backlogs = Backlogs::default();
        for (index, offsets) in (0..).zip(records) {
            backlogs.record(id(index), &one_record(), *offsets, 1);
        }
        backlogs
    }

    /// The partitions of each part, and the offsets that it skips.
    fn parts(backlogs: &Backlogs, limits: PlanLimits) -> Vec<String> {
        let FetchPlan { parts, share_bytes } = backlogs.plan(limits, 2, |_| true);
        let bytes: usize = parts.iter().map(|part| part.bytes).sum();
        assert!(bytes + share_bytes <= limits.total_bytes);
        let describe = |part: &FetchPart| {
            let indexes: Vec<_> = part.partitions.iter().map(|id| id.partition.0).collect();
            format!("{indexes:?}+{}", part.skipped)
        };
        parts.iter().map(describe).collect()
    }

    #[test]
    fn small_backlogs_share_a_part_and_a_large_one_gets_the_other_connections() {
        let backlogs = lacking(&[2, i64::MAX, 0, 3]);
        assert_eq!(parts(&backlogs, LIMITS), ["[0, 3]+0", "[1]+0", "[1]+9", "[1]+18"]);
        assert!(parts(&lacking(&[1, 0]), LIMITS).is_empty());
    }

    #[test]
    fn current_partition_comes_first_and_the_others_take_turns() {
        let mut backlogs = lacking(&[99, 99, 99, 99, 99, 0]);
        backlogs.record(id(0), &one_record(), 98, 2);
        backlogs.record(id(5), &Bytes::new(), 1, 2);
        assert_eq!(parts(&backlogs, LIMITS), ["[5]+0", "[1]+0", "[2]+0", "[3]+0"]);
    }

    #[test]
    fn plan_has_no_more_parts_than_batches_fit_into_its_memory() {
        let count =
            |total_bytes| parts(&lacking(&[99]), PlanLimits { total_bytes, ..LIMITS }).len();
        assert_eq!([1, 150_000, 350_000].map(count), [0, 0, 2]);
    }
}
