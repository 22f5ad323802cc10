//! The status of mirrors' periodic syncs. The mirror's coordinator runs the syncs and keeps the
//! last error only until the next success.

use mirror::problem::Problem;
use protocol::messages::describe_mirror_details_response::MirrorSync;
use serde::Serialize;

use super::rows::known;

/// One periodic sync of a mirror, such as that of topic settings.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SyncRow {
    /// The name of a [`mirror::sync_step::SyncStep`], perhaps of a newer version.
    pub name: String,
    /// When it last succeeded; `None` if it has not since the mirror's coordinator took over.
    pub last_success_ms: Option<i64>,
    /// Why the latest run failed; none if it succeeded.
    pub last_error: Option<Problem>,
    /// Failed runs so far.
    pub errors: i64,
}

impl From<MirrorSync> for SyncRow {
    fn from(sync: MirrorSync) -> SyncRow {
        SyncRow {
            name: sync.name,
            last_success_ms: known(sync.last_success_ms),
            last_error: sync.last_error.map(Problem::decode),
            errors: sync.errors,
        }
    }
}
