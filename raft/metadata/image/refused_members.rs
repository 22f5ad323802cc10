//! The consumers that a mirror has kept out of their groups. One of them may be a forgotten trial,
//! which no later coordinator must let in after a failover.

use imbl::Vector;

use crate::metadata::records::{MetadataRecord, MirrorRefusedMember};

/// Clients invent their member ids, so only this many of the latest are kept.
const MEMBERS_MAX: usize = 1_024;

/// An entry outlasts a stop, and the deletion of its mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedMembers(Vector<MirrorRefusedMember>);

impl RefusedMembers {
    pub fn get(&self, group: &str, member_id: &str) -> Option<&MirrorRefusedMember> {
        self.0.iter().find(|member| member.member_id == member_id && member.group == group)
    }

    pub(super) fn replay(&mut self, record: &MirrorRefusedMember) {
        self.0.retain(|other| other.member_id != record.member_id || other.group != record.group);
        if !record.is_lifted {
            self.0.push_back(record.clone());
        }
        if self.0.len() > MEMBERS_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0.iter().cloned().map(MetadataRecord::MirrorRefusedMember)
    }
}
