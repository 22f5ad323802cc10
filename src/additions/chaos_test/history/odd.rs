//! The odd records of `bad-record`, and which of them the application may have failed at.

use std::time::Duration;

use super::event::InstanceChange;
use super::{History, Input};
use crate::ids::Number;

/// How many valid records follow each odd one. Few circuit breakers open at so few failures.
pub const ODD_FOLLOWERS: usize = 3;

/// How many odd records an application gets at once, unless it has shown that it is quick.
pub const STEP_RECORDS_MAX: u32 = 3;

#[derive(Debug)]
pub struct OddRecord {
    pub number: Number,
    pub field: String,
    /// Such as "negative".
    pub adjective: String,
}

impl History {
    pub(super) fn add_odd_record(&mut self, record: OddRecord) {
        if self.round.odd_records.is_empty() {
            // The next round ends the range.
            self.odd_ranges.push(record.number..Number::MAX);
        }
        self.round.odd_records.push(record);
    }

    /// Whether a record has followed an odd one in the same round.
    pub fn follows_odd_record(&self, number: Number) -> bool {
        self.odd_ranges.iter().any(|range| range.contains(&number))
    }

    /// The current round's records that are odd, cannot be read, or belong to a quirk.
    pub fn bad_records(&self) -> impl Iterator<Item = &Input> {
        let inputs = self.inputs.iter().enumerate().skip(self.round.first);
        let bad = inputs.filter(|(number, input)| {
            input.kind.is_odd() || input.kind.is_unreadable() || self.follows_quirk(*number)
        });
        bad.map(|(_, input)| input)
    }

    /// The odd records whose followers are unfinished. Usually there is only one, because the test
    /// waits for the followers before it goes on.
    pub fn suspects(&self) -> Vec<&OddRecord> {
        let records = self.round.odd_records.iter();
        records.filter(|odd| !self.has_finished_followers(odd.number)).collect()
    }

    /// When the test has restarted an application that had got past the round's odd records.
    pub fn restart_after_odd_records_ms(&self) -> Option<f64> {
        self.next_kill_ms(self.round.odd_records.last()?.number)
    }

    fn next_kill_ms(&self, record: Number) -> Option<f64> {
        let mut changes = self.changes_since(self.inputs[record].offered_ms);
        changes
            .find(|(.., change)| **change == InstanceChange::Killed)
            .map(|(time_ms, ..)| time_ms)
    }

    /// How long the application may show no progress. It may retry each odd record for a while,
    /// and store nothing before the end of its batch.
    pub fn stuck_timeout(&self) -> Duration {
        let suspects = u32::try_from(self.suspects().len()).unwrap_or(u32::MAX);
        self.plan.stuck_after.saturating_mul(suspects.clamp(1, STEP_RECORDS_MAX))
    }

    /// Whether one of the round's latest valid records has become a dead letter.
    pub fn rejects_valid_records(&self) -> bool {
        let records: Vec<_> =
            self.round_inputs().filter(|number| self.needs_results(*number)).collect();
        records.iter().rev().take(ODD_FOLLOWERS).any(|number| self.is_given_up(*number))
    }

    /// Looks at the valid records after an odd one, up to the next odd one, a kill, or the
    /// fault's end.
    fn has_finished_followers(&self, odd: Number) -> bool {
        let mut others = self.round.odd_records.iter().map(|other| other.number);
        let fault_end = self.round.fault_end.map_or(Number::MAX, |(_, first)| first);
        let end = others.find(|other| *other > odd).unwrap_or(fault_end);
        let killed_ms = self.next_kill_ms(odd).unwrap_or(f64::MAX);
        let follows =
            |number: &Number| *number < end && self.inputs[*number].offered_ms < killed_ms;
        let followers: Vec<_> = self.valid_from(odd).take_while(follows).collect();
        let is_finished =
            |number: &Number| self.is_passed(*number) && self.lacking_sink(*number).is_none();
        !followers.is_empty() && followers.iter().all(is_finished)
    }
}
