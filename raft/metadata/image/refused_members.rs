//! The consumers that a mirror has refused or removed. One of them may be a forgotten trial, which
//! no later coordinator must let in after a failover.

use imbl::{OrdMap, Vector};

use crate::metadata::records::{MetadataRecord, MirrorRefusedMember};

/// Clients invent their member ids, so only this many of the latest are kept.
const MEMBERS_MAX: usize = 8_192;

/// An entry outlasts a stop, and the deletion of its mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedMembers {
    /// By group and member id.
    by_group: OrdMap<String, OrdMap<String, MirrorRefusedMember>>,
    /// Those keys, oldest first.
    order: Vector<(String, String)>,
}

impl RefusedMembers {
    pub fn get(&self, group: &str, member_id: &str) -> Option<&MirrorRefusedMember> {
        self.by_group.get(group)?.get(member_id)
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.by_group.contains_key(group)
    }

    /// A group's entries whose member id begins with `prefix`.
    pub fn with_prefix(&self, group: &str, prefix: &str) -> Vec<MirrorRefusedMember> {
        let Some(members) = self.by_group.get(group) else { return Vec::new() };
        let matching =
            members.range(prefix.to_owned()..).take_while(|(id, _)| id.starts_with(prefix));
        matching.map(|(_, member)| member.clone()).collect()
    }

    pub(super) fn replay(&mut self, record: &MirrorRefusedMember) {
        let key = (record.group.clone(), record.member_id.clone());
        if let Some(index) = self.get(&key.0, &key.1).and_then(|_| self.order.index_of(&key)) {
            self.remove(index);
        }
        if record.is_lifted {
            return;
        }

        let members = self.by_group.entry(record.group.clone()).or_default();
        members.insert(record.member_id.clone(), record.clone());
        self.order.push_back(key);
        if self.order.len() > MEMBERS_MAX {
            self.remove(0);
        }
    }

    fn remove(&mut self, index: usize) {
        let (group, member_id) = self.order.remove(index);
        let Some(members) = self.by_group.get_mut(&group) else { return };
        members.remove(&member_id);
        if members.is_empty() {
            self.by_group.remove(&group);
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let members = self.order.iter().filter_map(|(group, id)| self.get(group, id));
        members.cloned().map(MetadataRecord::MirrorRefusedMember)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicId;

    use super::*;

    fn refusal(group: &str, member_id: &str) -> MirrorRefusedMember {
        MirrorRefusedMember {
            mirror: "m".into(),
            group: group.to_owned(),
            member_id: member_id.to_owned(),
            move_number: 0,
            topic_id: TopicId::ZERO,
            is_lifted: false,
        }
    }

    #[test]
    fn oldest_refusal_makes_room_and_a_lifted_one_leaves_no_trace() {
        let mut members = RefusedMembers::default();
        members.replay(&refusal("renewed", "a"));
        members.replay(&refusal("oldest", "a"));
        members.replay(&refusal("renewed", "a"));
        for number in 1..MEMBERS_MAX {
            members.replay(&refusal("many", &number.to_string()));
        }
        assert!(members.has_group("renewed") && !members.has_group("oldest"));
        assert_eq!(members.with_prefix("many", "800").len(), 11);

        members.replay(&MirrorRefusedMember { is_lifted: true, ..refusal("renewed", "a") });
        assert!(!members.has_group("renewed"));
        assert_eq!(members.records().count(), MEMBERS_MAX - 1);
    }
}
