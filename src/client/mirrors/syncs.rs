//! The status of mirrors' periodic syncs. The mirror's coordinator runs the syncs and keeps the
//! last error only until the next success.

use std::collections::BTreeMap;

use protocol::messages::describe_mirror_details_response::MirrorSync;
use serde::Serialize;

/// The name of the sync of committed offsets.
pub const GROUP_OFFSETS: &str = "group offsets";

/// The syncs of each mirror.
pub type MirrorSyncs = BTreeMap<String, Vec<SyncRow>>;

/// One periodic sync of a mirror, such as that of topic settings.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SyncRow {
    pub name: String,
    /// When it last succeeded; -1 if it has not since the mirror's coordinator took over.
    pub last_success_ms: i64,
    /// Why the latest run failed; none if it succeeded.
    pub last_error: Option<String>,
    /// Failed runs so far.
    pub errors: i64,
}

impl From<MirrorSync> for SyncRow {
    fn from(sync: MirrorSync) -> SyncRow {
        SyncRow {
            name: sync.name,
            last_success_ms: sync.last_success_ms,
            last_error: sync.last_error,
            errors: sync.errors,
        }
    }
}
