//! The ways in which Kafka surprises an application, by name. `scenarios` causes them.

use std::fmt;

use clap::ValueEnum;

/// One kind of fault. They run in this order, in which those with lasting effects come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// It is killed just as a commit is stored
    KillAtCommit,
    /// It is killed while its output is held back
    KillBeforeOutput,
    /// It is killed after its output and before its commit
    KillBeforeCommit,
    /// It is asked to stop in the middle of its work
    Stop,
    /// Its partitions are taken away in the middle of a batch
    Rebalance,
    /// An instance freezes, is replaced, and wakes up
    Freeze,
    /// A commit fails, because the consumer is no longer in its group
    CommitFails,
    /// A write fails for good
    WriteFails,
    /// A write or a commit is stored, but its acknowledgement is lost
    LostAck,
    /// A leader dies before its followers have a write
    LeaderCrash,
    /// The group's coordinator crashes
    CoordinatorCrash,
    /// A transaction's coordinator crashes
    TransactionCrash,
    /// The whole cluster is away for five seconds
    Outage,
    /// The input has an aborted transaction
    AbortedInput,
    /// The input has a record without a value
    Tombstone,
    /// The input has a record that cannot be parsed
    BadRecord,
    /// The input gets a new partition
    NewPartition,
    /// The cluster is lost, a standby that lags takes over, and later hands back
    #[value(skip)]
    Failover,
}

impl Scenario {
    pub fn is_kill(self) -> bool {
        matches!(self, Self::KillAtCommit | Self::KillBeforeOutput | Self::KillBeforeCommit)
    }

    pub fn crashes_brokers(self) -> bool {
        matches!(
            self,
            Self::LeaderCrash | Self::CoordinatorCrash | Self::TransactionCrash | Self::Outage
        )
    }

    /// Whether it writes its own input, instead of hitting a steady stream.
    pub fn is_about_input(self) -> bool {
        matches!(self, Self::AbortedInput | Self::Tombstone | Self::BadRecord | Self::NewPartition)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("failover", |value| value.get_name()))
    }
}
