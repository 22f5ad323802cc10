//! Writes records with a quirk.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use client::admin::configs::Setting;
use protocol::ids::{TimestampMs, TopicPartition};
use protocol::record::RecordHeader;

use super::{Draft, InputWriter, Order};
use crate::history::event::InputKind;
use crate::inputs::samples::InputSample;
use crate::quirks::{Change, QUIRK_RECORDS};

/// How many usual records follow them in their batch.
const FOLLOWERS: usize = 3;

/// Room in a batch for all that is not inserted.
const BATCH_RESERVE_BYTES: usize = 100_000;

/// Room for the time that a write takes.
const CLOCK_RESERVE: Duration = Duration::from_secs(30);

impl InputWriter<'_> {
    /// Whether a topic with these settings, its sample and the options allow a change.
    pub fn can_write(
        &self,
        change: Change,
        topic: &str,
        settings: &BTreeMap<String, Setting>,
    ) -> bool {
        let (sample, _) = self.usual_record(topic);
        let plan = self.stage.plan;
        // Such a record could break an invariant, or leave a join waiting for its other side.
        if !needs_results(change, sample) && (plan.verify.is_some() || plan.has_same_ids) {
            return false;
        }

        let setting = |name: &str| settings.get(name).and_then(|found| found.value.as_deref());
        let limit = |name: &str| {
            setting(name).and_then(|value| value.parse::<u128>().ok()).unwrap_or(u128::MAX)
        };
        match change {
            Change::Key(None) => {
                setting("cleanup.policy").is_none_or(|policy| !policy.contains("compact"))
            }
            Change::Key(Some(_)) => !sample.has_key_schema(),
            Change::MovedKey => !sample.has_own_keys() && sample.partitions > 1,
            Change::Insertion(text, times) => {
                let bytes = QUIRK_RECORDS * text.len() * times + BATCH_RESERVE_BYTES;
                sample.is_json_object(&self.stage.subject.ids.of(0))
                    && bytes as u128 <= limit("max.message.bytes")
            }
            Change::Behind(age) => {
                (age + CLOCK_RESERVE).as_millis() <= limit("message.timestamp.before.max.ms")
            }
            Change::Ahead(lead) => lead.as_millis() <= limit("message.timestamp.after.max.ms"),
            Change::Transactional
            | Change::Headers(_)
            | Change::Repetition
            | Change::Compression(_) => true,
        }
    }

    /// Writes changed records to a topic that [allows](InputWriter::can_write) that, and usual
    /// ones behind them.
    pub async fn write_changed(&mut self, change: Change, topic: &str) -> Result<()> {
        let (sample, follower) = self.usual_record(topic);
        let mut changed = follower.clone();
        if let Some(index) = follower.kind.sample().filter(|_| !needs_results(change, sample)) {
            changed.kind = InputKind::Odd(index);
        }

        let mut moved_key = None;
        if let Some(home) =
            follower.topic_partition.as_ref().filter(|_| change == Change::MovedKey)
        {
            let other = (home.partition.0 + 1) % sample.partitions;
            changed.topic_partition = Some(TopicPartition::new(topic, other));
            moved_key = self.stage.history(|history| {
                let last = history
                    .inputs
                    .iter()
                    .rfind(|input| input.kind == follower.kind && input.topic_partition == *home);
                last.map(|input| input.key.clone())
            });
        }

        // Records without a key have no order, so the history must not see them share one.
        let (mut parts, mut records) =
            self.offer_with_keys(&vec![changed; QUIRK_RECORDS], |number, key| {
                if matches!(change, Change::Key(_)) {
                    format!("none-{number}")
                } else {
                    moved_key.clone().unwrap_or(key)
                }
            })?;
        let now = tools::now();
        for draft in &mut records {
            draft.apply(change, now);
            if let Some(key) = &moved_key {
                draft.key = Some(sample.encode_key(key)?);
            }
        }
        if change == Change::Repetition {
            parts.extend(records.iter().map(|draft| Draft { is_part: true, ..draft.clone() }));
        }

        let (further_parts, followers) = self.offer(&vec![follower; FOLLOWERS])?;
        parts.extend(further_parts);
        records.extend(followers);
        self.send_all(parts, records).await
    }

    /// An order for a valid record of a topic, with its sample.
    fn usual_record(&self, topic: &str) -> (&InputSample, Order) {
        let order = self.valid_in_topic(topic);
        let index = order.kind.sample().expect("the order is for a valid record");
        (&self.stage.subject.samples[index], order)
    }
}

/// An application may reject a record that differs from what the user's sample says.
fn needs_results(change: Change, sample: &InputSample) -> bool {
    match change {
        Change::Key(_) => !sample.has_own_keys(),
        Change::Insertion(..) | Change::Repetition => false,
        Change::Transactional
        | Change::MovedKey
        | Change::Headers(_)
        | Change::Compression(_)
        | Change::Behind(_)
        | Change::Ahead(_) => true,
    }
}

impl Draft {
    /// Makes the changes that concern a single record.
    fn apply(&mut self, change: Change, now: TimestampMs) {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(0);
        match change {
            Change::Key(key) => self.key = key.map(<[u8]>::to_vec),
            Change::Headers(headers) => {
                let headers = headers.iter().map(|&(name, value)| RecordHeader {
                    key: Bytes::from_static(name.as_bytes()),
                    value: value.map(Bytes::from_static),
                });
                self.envelope.headers = headers.collect();
            }
            Change::Insertion(text, times) => {
                if let Some(value) = &mut self.value {
                    *value = [&value[..1], text.repeat(times).as_bytes(), &value[1..]].concat();
                }
            }
            Change::Compression(compression) => self.envelope.compression = compression,
            Change::Behind(age) => {
                self.envelope.timestamp = Some(TimestampMs(now.0 - millis(age)));
            }
            Change::Ahead(lead) => {
                self.envelope.timestamp = Some(TimestampMs(now.0 + millis(lead)));
            }
            Change::Transactional | Change::MovedKey | Change::Repetition => {}
        }
    }
}
