//! The forwarding state of a transactional id, and how its record stores that state.

use std::collections::BTreeSet;

use protocol::ids::{Offset, TopicPartition};
use protocol::messages::TransactionLogValue;

use super::messages::TransactionStandbyResponse;
use super::metadata::StandbyMetadata;
use crate::internal_topics::CONSUMER_OFFSETS;
use crate::standby::forwarding_call::{FirstOffsets, ForwardingStep};
use crate::transactions::command::TransactionProtocol;

/// The part that a mirror's source has in a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionStandby {
    pub issuer: Issuer,
    pub(super) forwarding: Option<TransactionForwarding>,
}

/// Where a producer's id and epoch come from, with the number that is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Issuer {
    /// This cluster.
    Local = 0,
    /// A mirror's source. Only such a producer may begin a forwarded transaction.
    Source = 1,
    /// The id is a source's, but epochs are counted here now. It is replaced at the next
    /// opportunity: after a failback the source continues with its own, lower epochs, which our
    /// markers in `__consumer_offsets` would fence.
    FormerSource = 2,
    /// The source has refused the producer, which has to initialize again.
    Revoked = 3,
}

impl Issuer {
    const ALL: [Issuer; 4] =
        [Issuer::Local, Issuer::Source, Issuer::FormerSource, Issuer::Revoked];
}

/// The state of a forwarded transaction, kept until only the markers of its groups are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TransactionForwarding {
    pub mirror: String,
    /// The partitions that are awaited: in AwaitingSource for their state, and then for our
    /// COMMIT.
    pub first_offsets: FirstOffsets,
}

/// A step to carry out for a mirror.
#[derive(Debug)]
pub struct SourceStep {
    pub(super) mirror: String,
    pub(super) step: ForwardingStep,
}

impl TransactionStandby {
    /// The state of an id that has nothing to do with a source.
    pub const LOCAL: TransactionStandby =
        TransactionStandby { issuer: Issuer::Local, forwarding: None };

    /// Whether the source takes part in the current transaction.
    pub fn involves_source(&self) -> bool {
        self.forwarding.is_some()
    }

    /// Whether the mirror has stopped forwarding a transaction with these partitions; `None` if it
    /// is a local transaction.
    pub fn has_lost_its_mirror(
        &self,
        metadata: &dyn StandbyMetadata,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Option<bool> {
        Some(!self.forwarding.as_ref()?.covers(metadata, partitions))
    }

    /// The response to a request that has added partitions, if the transaction is forwarded.
    pub fn response(&self) -> Option<TransactionStandbyResponse> {
        Some(TransactionStandbyResponse::Forwarded {
            mirror: self.forwarding.as_ref()?.mirror.clone(),
        })
    }

    /// Asserts that an open transaction with this protocol may have this state.
    pub fn check_open(&self, protocol: TransactionProtocol) {
        if self.involves_source() {
            assert_eq!(
                (self.issuer, protocol),
                (Issuer::Source, TransactionProtocol::EpochPerTransaction),
                "a forwarded transaction has an epoch of its own, which the source has issued"
            );
        }
    }

    /// The state once the transaction is complete.
    pub fn completed(&self) -> TransactionStandby {
        TransactionStandby { issuer: self.issuer, forwarding: None }
    }

    /// Sets its fields in the record of a transaction with these partitions.
    pub fn write(&self, partitions: &BTreeSet<TopicPartition>, value: &mut TransactionLogValue) {
        value.issuer = self.issuer as i8;
        let Some(TransactionForwarding { mirror, first_offsets }) = &self.forwarding else {
            return;
        };
        value.forwarding_mirror.clone_from(mirror);
        if !first_offsets.is_empty() {
            value.first_offsets = partitions
                .iter()
                .map(|partition| first_offsets.get(partition).map_or(-1, |offset| offset.0))
                .collect();
        }
    }

    /// Reads the state from a record with these partitions; `None` if the issuer is unknown.
    pub fn read(
        value: &TransactionLogValue,
        partitions: &[TopicPartition],
    ) -> Option<TransactionStandby> {
        let issuer = Issuer::ALL.into_iter().find(|issuer| *issuer as i8 == value.issuer)?;
        let offsets = value.first_offsets.iter().copied().map(Offset);
        let offsets = partitions.iter().cloned().zip(offsets);
        let first_offsets = offsets.filter(|(_, offset)| *offset != Offset::NONE).collect();
        let mirror = value.forwarding_mirror.clone();
        let forwarding =
            (!mirror.is_empty()).then_some(TransactionForwarding { mirror, first_offsets });
        Some(TransactionStandby { issuer, forwarding })
    }
}

/// Whether a partition of a transaction holds offsets, rather than the producer's own records.
pub(super) fn is_group_partition(partition: &TopicPartition) -> bool {
    partition.topic == CONSUMER_OFFSETS
}

impl TransactionForwarding {
    pub(super) fn by(mirror: String) -> TransactionForwarding {
        TransactionForwarding { mirror, first_offsets: FirstOffsets::new() }
    }

    /// Whether the mirror still forwards a transaction with these partitions.
    pub fn covers(
        &self,
        metadata: &dyn StandbyMetadata,
        partitions: &BTreeSet<TopicPartition>,
    ) -> bool {
        let is_covered = |partition| {
            is_group_partition(partition) || metadata.is_forwarded(&self.mirror, partition)
        };
        metadata.is_mirror_running(&self.mirror) && partitions.iter().all(is_covered)
    }
}
