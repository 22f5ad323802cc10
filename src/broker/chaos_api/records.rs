//! The records that a test writes and reads without a Kafka client of its own.

use std::fmt;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A record to write. Its key, value and header values are text, or base64 if the command says so.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecord {
    pub key: Option<String>,
    /// Absent for a tombstone.
    pub value: Option<String>,
    #[serde(default)]
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub headers: IndexMap<String, String>,
    /// By default the partition that Kafka's Java client chooses for the key, or 0 without a key.
    pub partition: Option<i32>,
}

/// A record that was read. Its key, value and header values are text, or base64 if the command
/// says so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredRecord {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    pub key: Option<String>,
    pub value: Option<String>,
    /// In their order. A key can occur more than once.
    pub headers: Vec<Header>,
}

/// A header of a [`StoredRecord`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Header {
    pub key: String,
    pub value: Option<String>,
}

/// A record with only a value.
impl From<&str> for NewRecord {
    fn from(value: &str) -> NewRecord {
        NewRecord { value: Some(value.to_owned()), ..NewRecord::default() }
    }
}

/// Leaves out the content, because commands are logged.
impl fmt::Debug for NewRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewRecord").field("partition", &self.partition).finish_non_exhaustive()
    }
}
