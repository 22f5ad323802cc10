//! The state that the periodic sync keeps for a standby.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::problem::Problem;
use parking_lot::Mutex;

use super::check::settings_cache::SettingsCache;
use super::delayed_settings::DelayedSettings;
use crate::mirrors::offsets::standby::round_state::OffsetRound;

/// The standby's part of the results for one topic.
#[derive(Debug, Clone, Default)]
pub struct StandbyTopicStatus {
    /// The groups that are at the log start here, because their offsets wait for records.
    pub groups_at_log_start: BTreeSet<String>,
    /// The source's settings that wait for the mirror's deletion delay.
    pub delayed_settings: DelayedSettings,
    /// Whether the source would refuse forwarded writes.
    pub is_write_denied: bool,
}

/// The standby's part of the results of all steps.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct StandbySyncStatus {
    /// The offsets that wait for their records.
    pub pending_round: Mutex<Option<OffsetRound>>,
    /// The latest round, if its records had all been copied.
    pub released_round: Mutex<Option<OffsetRound>>,
    pub settings_cache: Mutex<SettingsCache>,
    /// Why the source has refused forwarded commits, as of the last copy of offsets.
    pub refused_commits: Mutex<Vec<Problem>>,
}

impl StandbySyncStatus {
    pub fn clear(&self) {
        self.refused_commits.lock().clear();
        self.forget_rounds();
        self.settings_cache.lock().clear();
    }

    pub fn forget_rounds(&self) {
        *self.pending_round.lock() = None;
        *self.released_round.lock() = None;
    }

    /// How long a copy of offsets that `took` this long would have taken with a new round.
    pub fn full_copy_duration(&self, took: Duration) -> Duration {
        self.released_round.lock().as_ref().map_or(took, |round| round.full_duration(took))
    }
}
