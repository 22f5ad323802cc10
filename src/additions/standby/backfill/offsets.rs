//! The offsets of the two clusters, as types that cannot be mixed by accident. No I/O.
//!
//! The same number can name different records on the two clusters. It names the same record below
//! the offset at which the logs diverge, and above it for as long as fillers keep the offsets
//! equal. Code that relies on this calls `same_at_source` or `same_on_standby`. Any other position
//! has to be translated, which `groups/translate.rs` does.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Add, AddAssign, Range, Sub};

use protocol::ids::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};

/// An offset in a log of the standby.
pub type StandbyOffset = LogOffset<true>;
/// An offset in a log of the source, or in a staging log, which is a copy of the source's.
pub type SourceOffset = LogOffset<false>;

pub type StandbyOffsets = BTreeMap<TopicPartition, StandbyOffset>;
pub type SourceOffsets = BTreeMap<TopicPartition, SourceOffset>;

/// An offset on one of the two clusters. It is stored and shown as a plain number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LogOffset<const ON_STANDBY: bool>(i64);

impl StandbyOffset {
    /// The source's offset with the same number.
    pub fn same_at_source(self) -> SourceOffset {
        LogOffset(self.0)
    }
}

impl SourceOffset {
    /// The standby's offset with the same number.
    pub fn same_on_standby(self) -> StandbyOffset {
        LogOffset(self.0)
    }
}

impl<const ON_STANDBY: bool> LogOffset<ON_STANDBY> {
    pub const ZERO: Self = Self(0);
    pub const MAX: Self = Self(i64::MAX);

    /// Wraps a plain number. The caller must know which cluster it comes from.
    pub const fn new(offset: i64) -> Self {
        Self(offset)
    }

    /// The plain number, for a request or a message.
    pub const fn get(self) -> i64 {
        self.0
    }
}

/// A range as plain numbers, for the Kafka client.
pub fn untyped<const ON_STANDBY: bool>(offsets: Range<LogOffset<ON_STANDBY>>) -> Range<i64> {
    offsets.start.0..offsets.end.0
}

impl<const ON_STANDBY: bool> From<Offset> for LogOffset<ON_STANDBY> {
    fn from(offset: Offset) -> Self {
        Self(offset.0)
    }
}

impl<const ON_STANDBY: bool> From<LogOffset<ON_STANDBY>> for Offset {
    fn from(offset: LogOffset<ON_STANDBY>) -> Offset {
        Offset(offset.0)
    }
}

impl<const ON_STANDBY: bool> Add<i64> for LogOffset<ON_STANDBY> {
    type Output = Self;

    fn add(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

impl<const ON_STANDBY: bool> AddAssign<i64> for LogOffset<ON_STANDBY> {
    fn add_assign(&mut self, count: i64) {
        self.0 += count;
    }
}

impl<const ON_STANDBY: bool> Sub<i64> for LogOffset<ON_STANDBY> {
    type Output = Self;

    fn sub(self, count: i64) -> Self {
        Self(self.0 - count)
    }
}

/// The difference of two offsets in the same log is a count.
impl<const ON_STANDBY: bool> Sub for LogOffset<ON_STANDBY> {
    type Output = i64;

    fn sub(self, other: Self) -> i64 {
        self.0 - other.0
    }
}

impl<const ON_STANDBY: bool> fmt::Display for LogOffset<ON_STANDBY> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<const ON_STANDBY: bool> fmt::Debug for LogOffset<ON_STANDBY> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
pub const fn standby(offset: i64) -> StandbyOffset {
    LogOffset(offset)
}

#[cfg(test)]
pub const fn source(offset: i64) -> SourceOffset {
    LogOffset(offset)
}
