//! Kills a client at chosen requests. The steps of a command are not listed anywhere: they are the
//! requests that it sends, apart from those that are known only to read.

use protocol::api::ApiKey;

/// Whether the client dies before its request reaches the broker, or after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Before,
    After,
}

/// A point in one run of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KillPoint {
    pub moment: Moment,
    pub api: ApiKey,
    /// Which of the run's requests of that API is meant, from 1 up.
    pub occurrence: usize,
}

/// The points at which a command is killed, each only once in all its runs.
#[derive(Clone, Copy, Debug, Default)]
pub enum Kills {
    #[default]
    Never,
    At(KillPoint),
    /// Once, when a run has survived this many points.
    AfterPoints(usize),
    /// Before and after the first request of each API, so that the runs get further and further.
    AtEachApi,
}

/// The kills of one command, and how far it has come.
#[derive(Debug, Default)]
pub struct KillPlan {
    kills: Kills,
    /// The points at which a run was killed.
    pub used: Vec<KillPoint>,
    /// The points that the current run has survived.
    pub passed: Vec<KillPoint>,
}

impl KillPlan {
    pub fn new(kills: Kills) -> KillPlan {
        KillPlan { kills, ..KillPlan::default() }
    }

    /// Notes a request, and returns whether the client dies at it.
    pub fn on_request(&mut self, api: ApiKey) -> Option<Moment> {
        if only_reads(api) {
            return None;
        }
        let previous = self.passed.iter().rfind(|point| point.api == api);
        let occurrence = previous.map_or(1, |point| point.occurrence + 1);
        for moment in [Moment::Before, Moment::After] {
            let point = KillPoint { moment, api, occurrence };
            let is_chosen = match self.kills {
                Kills::Never => false,
                Kills::At(chosen) => point == chosen,
                Kills::AfterPoints(count) => self.used.is_empty() && self.passed.len() == count,
                Kills::AtEachApi => occurrence == 1,
            };
            if is_chosen && !self.used.contains(&point) {
                self.used.push(point);
                return Some(moment);
            }
            self.passed.push(point);
        }
        None
    }
}

/// CheckMirror is not among these, because the controller remembers its result.
fn only_reads(api: ApiKey) -> bool {
    let name = format!("{api:?}");
    ["Describe", "List", "Fetch", "Find", "Preview", "Count"]
        .iter()
        .any(|verb| name.contains(verb))
        || matches!(
            api,
            ApiKey::ApiVersions
                | ApiKey::Metadata
                | ApiKey::OffsetForLeaderEpoch
                | ApiKey::CheckMirrorSource
        )
}
