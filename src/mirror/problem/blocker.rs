//! The types of the fields of a [`Blocker`].

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::sentences::{Show, Style};
use super::{Blocker, Field, List};

/// What a failback must be allowed to do at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailbackPermission {
    CreateTopics,
    WriteTopics,
    AddPartitions,
    /// Needed to relax the settings of lost topics.
    ChangeSettings,
    /// Needed to restore ACLs and quotas. It applies to the whole cluster.
    RestoreAccess,
    CommitOffsets,
    /// Needed to keep the offsets of a restored log that does not begin at 0.
    DeletePadding,
    /// Needed to keep offsets equal. It applies to the whole cluster.
    WriteFillers,
    /// Needed only if transactions hang. It applies to the whole cluster too.
    AbortTransactions,
}

impl Blocker {
    /// Returns `None` if there are no such topics.
    #[must_use]
    pub fn uncopied_records(topics: &[String]) -> Option<Blocker> {
        (!topics.is_empty()).then(|| Blocker::UncopiedRecords { topics: topics.to_vec() })
    }
}

impl Field for FailbackPermission {
    fn to_json(&self) -> Value {
        json!(self)
    }

    fn from_json(json: &Value) -> Option<Self> {
        Self::deserialize(json).ok()
    }
}

impl Show for FailbackPermission {
    fn show(&self, _: Style) -> String {
        self.to_json().as_str().unwrap_or_default().to_owned()
    }
}

/// All names are kept, because remedies need them. Only the sentence abbreviates them.
impl<T: Field> Field for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }

    fn from_json(json: &Value) -> Option<Self> {
        json.as_array()?.iter().map(T::from_json).collect()
    }
}

impl<T: Show + Clone> Show for Vec<T> {
    fn show(&self, style: Style) -> String {
        List::abbreviated(self.iter().cloned()).show(style)
    }

    fn quantity(&self) -> usize {
        self.len()
    }
}
