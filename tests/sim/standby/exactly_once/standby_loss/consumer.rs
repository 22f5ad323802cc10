//! One process of a group. It reads the input, and commits its position after each poll. In a
//! transactional group it also copies the input, in the same transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::time::{Instant, sleep, timeout};

use super::group::Ledger;
use crate::harness::clients::transactional_producer::{Member, Output};
use crate::harness::mirroring::connection::{Connection, Producer, is_retriable};
use crate::harness::mirroring::group_requests::is_loss_of_membership;
use crate::harness::mirroring::site::TOPIC;
use crate::standby::exactly_once::clusters::STATUS;
use crate::standby::exactly_once::instance::{HEARTBEAT_INTERVAL, is_fencing};

const POLL_RECORDS_MAX: usize = 4;

pub struct Consumer {
    pub connection: Connection,
    pub random: Entropy,
    pub ledger: Arc<Mutex<Ledger>>,
    /// `None` if its partitions are fixed.
    pub member: Option<Member>,
    pub assigned: BTreeSet<TopicPartition>,
    pub positions: BTreeMap<TopicPartition, i64>,
}

impl Consumer {
    pub async fn run(mut self, is_transactional: bool) {
        let mut producer = None;
        let mut heartbeat_at = Instant::now();
        loop {
            if is_transactional && producer.is_none() {
                producer = Some(Producer::start(self.connection.clone()).await);
            }
            if let Some(member) = self.member.as_mut().filter(|_| Instant::now() >= heartbeat_at) {
                self.connection.send_heartbeat(member, &[TOPIC], &mut self.assigned).await;
                self.positions.retain(|input, _| self.assigned.contains(input));
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
            for input in self.assigned.clone() {
                // A wait for stable offsets must not cost the membership.
                _ = timeout(HEARTBEAT_INTERVAL, Box::pin(self.resume(&input))).await;
                if let Err(code) = Box::pin(self.process(&input, producer.as_mut())).await {
                    assert!(is_fencing(code), "{code:?} is fatal to {}", self.connection.name);
                    self.positions.clear();
                    producer = None;
                    break;
                }
            }
            sleep(Duration::from_millis(self.random.next_u64() % 120)).await;
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    async fn resume(&mut self, input: &TopicPartition) {
        if self.positions.contains_key(input) {
            return;
        }
        let acknowledged = self.ledger().of(input).acknowledged;
        let position = self.connection.stable_offset(&self.connection.group, input).await;
        self.connection.note(&format!("resumes {input} at {position}"));
        let progress = self.ledger().of(input).clone();
        progress.check_resumption(&self.connection.name, position, acknowledged);
        self.ledger().of(input).reached = position.max(progress.reached);
        self.positions.insert(input.clone(), position);
    }

    /// Polls one partition, and commits. After an error, the producer is unusable.
    async fn process(
        &mut self,
        input: &TopicPartition,
        producer: Option<&mut Producer>,
    ) -> Result<(), ErrorCode> {
        let end = self.ledger().input_end;
        let Some(&position) = self.positions.get(input).filter(|at| **at < end) else {
            return Ok(());
        };
        let (records, _) = self.connection.fetch(input, position).await;
        let offsets = records.into_keys().filter(|offset| *offset < end).take(POLL_RECORDS_MAX);
        let offsets: Vec<_> = offsets.collect();
        let Some(next) = offsets.last().map(|last| last + 1) else { return Ok(()) };
        self.ledger().of(input).note_read(next);
        self.connection.note(&format!("commits {next} in {input}"));
        let is_committed = match producer {
            Some(producer) => self.copy(producer, input, &offsets, next).await?,
            None => self.commit(input, next).await,
        };
        if is_committed {
            self.ledger().of(input).note_acknowledged(next);
            self.positions.insert(input.clone(), next);
        } else {
            self.positions.clear();
        }
        Ok(())
    }

    /// Returns false if this consumer has lost the partition.
    async fn commit(&self, input: &TopicPartition, offset: i64) -> bool {
        let began = Instant::now();
        loop {
            let is_first_doubt = self.ledger().of(input).in_doubt.insert(offset);
            match self.connection.try_commit(self.member.as_ref(), input, offset).await {
                ErrorCode::None => {
                    if is_first_doubt {
                        self.ledger().of(input).in_doubt.remove(&offset);
                    }
                    return true;
                }
                code if self.member.is_some() && is_loss_of_membership(code) => return false,
                code => assert!(is_retriable(code), "a commit got {code:?}"),
            }
            self.connection.back_off(began, "a commit").await;
        }
    }

    /// Runs one transaction, and returns whether it is committed.
    async fn copy(
        &self,
        producer: &mut Producer,
        input: &TopicPartition,
        offsets: &[i64],
        next: i64,
    ) -> Result<bool, ErrorCode> {
        // Each output has a key of its own, so compaction removes none, not even a duplicate.
        let outputs = offsets.iter().map(|offset| Output {
            key: Some(self.random.next_u64()),
            ..Output::new(STATUS, input.partition.0, self.ledger().output_for(*offset))
        });
        let outputs: Vec<_> = outputs.collect();
        producer.send(&outputs).await?;
        let sent = producer.send_offsets(self.member.as_ref(), &[(input.clone(), next)]).await;
        let commits = match sent {
            Ok(()) => !self.random.next_u64().is_multiple_of(8),
            Err(code) if is_loss_of_membership(code) => false,
            Err(code) => return Err(code),
        };
        producer.end(if commits { Commit } else { Abort }).await?;
        Ok(commits)
    }
}
