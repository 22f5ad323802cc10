//! The records that `demo` and `chaos run --check` write and read back. A value follows from its
//! partition and its number, so a record found anywhere identifies the write that it came from.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use client::topic::{Isolation, PartitionReader, Topic};
use client::{Error, Result, error_code_name};
use protocol::batch::{BatchBuilder, RecordBatch};

/// The offset of a record, and its number in the order in which its producer sent it.
pub type WorkloadEntry = (i64, u64);

/// What the producer and the consumer of one partition observed.
#[derive(Debug, Default)]
pub struct WorkloadHistory {
    /// Records with lower numbers were sent. Without an acknowledgement, they may be in the log
    /// once or not at all.
    pub sent: u64,
    pub acknowledged: Vec<WorkloadEntry>,
    pub consumed: Vec<WorkloadEntry>,
    /// The longest time from the first attempt to write a batch to the next acknowledgement.
    pub longest_outage: Duration,
    /// Failed attempts to write, by error.
    pub write_errors: BTreeMap<String, u64>,
}

/// Writes numbered records to one partition with acks=all, and keeps their history.
pub struct WorkloadWriter {
    pub topic: Topic,
    pub partition: i32,
    /// Values are padded to this size.
    value_bytes: usize,
    pub history: WorkloadHistory,
}

/// Records that are ready to be sent, once or several times.
pub struct Batch {
    pub bytes: Bytes,
    numbers: Range<u64>,
}

impl WorkloadWriter {
    pub fn new(topic: &Topic, partition: i32, value_bytes: usize) -> WorkloadWriter {
        WorkloadWriter {
            topic: topic.clone(),
            partition,
            value_bytes,
            history: WorkloadHistory::default(),
        }
    }

    /// Adds the next `count` records to an empty batch.
    pub fn next_batch(&mut self, mut batch: BatchBuilder, count: u8) -> Batch {
        let now = tools::now();
        let numbers = self.history.sent..self.history.sent + u64::from(count);
        self.history.sent = numbers.end;
        for number in numbers.clone() {
            batch.append(now, None, Some(&value(self.partition, number, self.value_bytes)), &[]);
        }
        Batch { bytes: batch.build(), numbers }
    }

    /// Sends a batch once, and records the result.
    pub async fn send(&mut self, batch: &Batch) -> Result<()> {
        let write = self.topic.write(self.partition, batch.bytes.clone());
        let written = self.topic.unless_leader_moves(self.partition, write).await;
        let written = written.unwrap_or_else(|| Err(Error::Failed("the leader moved".to_owned())));
        match &written {
            Ok(offset) => self.history.acknowledged.extend((*offset..).zip(batch.numbers.clone())),
            Err(error) => {
                let name = error.code().map(error_code_name);
                let name = name.unwrap_or_else(|| "no response".to_owned());
                *self.history.write_errors.entry(name).or_default() += 1;
            }
        }
        written.map(|_offset| ())
    }
}

/// Reads a partition from its start to its end, and at least up to `end_min`.
pub async fn read_back(
    topic: &Topic,
    partition: i32,
    value_bytes: usize,
    end_min: i64,
) -> Result<Vec<WorkloadEntry>> {
    let end = topic.end(partition, Isolation::Uncommitted).await?.max(end_min);
    let range = topic.start(partition).await?..end;
    let mut reader = PartitionReader::new(topic, partition, range, Isolation::Uncommitted);
    let mut log = Vec::new();
    while let Some(batch) = reader.next().await? {
        log.extend(entries(partition, value_bytes, &batch));
    }
    Ok(log)
}

/// The records of a batch. One that is damaged or foreign yields a number that is never sent.
pub fn entries(partition: i32, value_bytes: usize, batch: &RecordBatch) -> Vec<WorkloadEntry> {
    decode_entries(partition, value_bytes, batch)
        .unwrap_or_else(|| vec![(batch.header.base_offset.0, u64::MAX)])
}

/// `None` if the batch is damaged, or has a record that the workload has not written.
fn decode_entries(
    partition: i32,
    value_bytes: usize,
    batch: &RecordBatch,
) -> Option<Vec<WorkloadEntry>> {
    batch.verify_crc().ok()?;
    let entries = batch.records().ok()?.map(|record| {
        let record = record.ok()?;
        let found = record.value.as_deref()?;
        let number = found.split(|byte| b"/ ".contains(byte)).nth(1)?;
        let number: u64 = std::str::from_utf8(number).ok()?.parse().ok()?;
        (found == value(partition, number, value_bytes)).then_some((record.offset.0, number))
    });
    entries.collect()
}

/// `partition/number`, padded to `bytes` with a space and incompressible bytes derived from both.
pub fn value(partition: i32, number: u64, bytes: usize) -> Vec<u8> {
    let mut value = format!("{partition}/{number} ").into_bytes();
    let length = bytes.max(value.len() - 1);
    let partition = u64::from(partition.unsigned_abs());
    let mut state = (partition << 48) ^ number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    while value.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        value.extend_from_slice(&state.to_be_bytes());
    }
    value.truncate(length);
    value
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn generated_values_are_unique() {
        let mut values = BTreeSet::new();
        for partition in 0..3 {
            for number in 0..1000 {
                let value = value(partition, number, 1024);
                assert_eq!(value.len(), 1024);
                assert!(values.insert(value), "partition {partition} record {number}");
            }
        }
    }

    #[test]
    fn only_the_exact_value_of_the_partition_yields_its_number() {
        let read = |value: &[u8], value_bytes| {
            let bytes = BatchBuilder::new().record(tools::now(), None, Some(value)).build();
            entries(2, value_bytes, &protocol::batch::split(bytes).next().unwrap().unwrap())
        };
        assert_eq!(read(b"2/7", 0), [(0, 7)]);
        assert_eq!(read(&value(2, 7, 64), 64), [(0, 7)]);
        assert_eq!(read(&value(1, 7, 64), 64), [(0, u64::MAX)]);
        assert_eq!(read(&value(2, 7, 63), 64), [(0, u64::MAX)]);
    }
}
