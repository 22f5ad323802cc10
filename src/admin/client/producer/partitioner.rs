//! Chooses a record's partition as Kafka's Java producer does: by the hash of its key, or else the
//! same partition until a batch's worth has gone there (KIP-794).

use super::record::ProducerRecord;
use crate::admin::topics::PartitionDescription;

/// The space that a small record takes in a batch besides its payload.
const TYPICAL_OVERHEAD_BYTES: usize = 8;

/// Remembers where records without a key currently go.
#[derive(Debug)]
pub struct Partitioner {
    ignore_keys: bool,
    sticky_bytes_max: usize,
    sticky_bytes: usize,
    sticky_index: usize,
}

impl Partitioner {
    /// `seed` decides which partition comes first.
    pub fn new(ignore_keys: bool, sticky_bytes_max: usize, seed: usize) -> Partitioner {
        Partitioner { ignore_keys, sticky_bytes_max, sticky_bytes: 0, sticky_index: seed }
    }

    /// The position of a record's partition in `partitions`, which must not be empty.
    pub fn choose(
        &mut self,
        record: &ProducerRecord,
        partitions: &[PartitionDescription],
    ) -> usize {
        let count = partitions.len();
        if let Some(key) = record.key.as_ref().filter(|_| !self.ignore_keys) {
            return partition_of_key(key, count);
        }
        if self.sticky_bytes >= self.sticky_bytes_max {
            self.sticky_bytes = 0;
            self.sticky_index += 1;
        }
        self.sticky_bytes += record.payload_bytes() + TYPICAL_OVERHEAD_BYTES;
        let first = self.sticky_index % count;
        let mut candidates = (first..count).chain(0..first);
        self.sticky_index =
            candidates.find(|index| partitions[*index].leader.is_some()).unwrap_or(first);
        self.sticky_index
    }
}

/// The partition of a key among `count` partitions, which must be at least one.
pub fn partition_of_key(key: &[u8], count: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % count
}

/// MurmurHash2 with Kafka's seed.
pub fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = SEED ^ u32::try_from(data.len()).unwrap_or(u32::MAX);
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use protocol::ids::TimestampMs;

    use super::*;

    #[test]
    fn hash_matches_the_java_client() {
        let hashes = [("21", -973_932_308), ("foobar", -790_332_482), ("abc", 479_470_107)];
        for (key, hash) in hashes {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }

    #[test]
    fn records_without_a_key_stick_to_a_partition_and_avoid_offline_ones() {
        let partition =
            |leader| PartitionDescription { index: 0, leader, replicas: vec![], isr: vec![] };
        let partitions = [Some(1), None, Some(1)].map(partition);
        let record =
            ProducerRecord { timestamp: TimestampMs(0), headers: vec![], key: None, value: None };
        let mut partitioner = Partitioner::new(false, 2 * TYPICAL_OVERHEAD_BYTES, 3);
        let chosen = [(); 5].map(|()| partitioner.choose(&record, &partitions));
        assert_eq!(chosen, [0, 0, 2, 2, 0]);
    }
}
