//! Holds mirrors after a rebuild of the quorum, until an operator resumes them or fails over. A
//! backup may predate a failover, so only an operator knows whether the source is still in use.
//!
//! The topics of a held mirror are paused. It also copies no new topics, ACLs or quotas, and its
//! bootstrap port sends no client to the source.

use super::stop::desired_record;
use crate::metadata::image::{MetadataImage, MirrorTopic};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorDesired, MirrorHold};

impl MetadataImage {
    /// Whether a mirror is held. A failover ends that by leaving no topic paused.
    pub fn is_mirror_held(&self, mirror: &str) -> bool {
        let mut members = self.mirror_topics(mirror).filter_map(|topic| topic.mirror.as_ref());
        self.mirrors.get(mirror).is_some_and(|image| image.has_hold)
            && members.any(|member| member.desired == MirrorDesired::Paused)
    }

    /// The records that hold all mirrors. They also withdraw any consent to discard local records:
    /// a broker may have new ones, from a failover after the backup.
    pub(crate) fn hold_mirrors(&self) -> Vec<MetadataRecord> {
        let pauses = self.topics.iter().filter_map(|topic| {
            let member = topic
                .mirror
                .as_ref()
                .filter(|membership| membership.desired != MirrorDesired::Stopped)?;
            let member = MirrorTopic { keeps_local_records: true, ..member.clone() };
            Some(desired_record(topic, &member, MirrorDesired::Paused))
        });
        let holds = self.mirror_names().map(|mirror| MirrorHold { mirror, is_held: true });
        pauses.chain(holds.map(MetadataRecord::MirrorHold)).collect()
    }

    /// Removes a hold that a failover has ended. Pausing topics would otherwise revive it.
    pub(crate) fn release_ended_hold(&self, mirror: &MirrorName) -> Option<MetadataRecord> {
        self.release_hold(mirror).filter(|_| !self.is_mirror_held(mirror))
    }

    /// The record that removes a mirror's hold, if it has one.
    pub(super) fn release_hold(&self, mirror: &MirrorName) -> Option<MetadataRecord> {
        if !self.mirrors.get(mirror)?.has_hold {
            return None;
        }
        Some(MetadataRecord::MirrorHold(MirrorHold { mirror: mirror.clone(), is_held: false }))
    }
}
