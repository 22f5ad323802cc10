//! Ends the failbacks whose tool has died, so that they neither hold disk space nor block clients.
//! The leases are only in the leader's memory, and a new leader counts anew.

use std::collections::{BTreeMap, BTreeSet};

use mirror::staging::{SEAL_LEASE, STAGING_LEASE};
use protocol::api::Request;
use raft::{MetadataImage, MetadataRecord, MirrorName};
use tokio::time::Instant;

/// For each mirror with staging topics, the first check since a run last renewed them.
#[derive(Debug, Default)]
pub(super) struct StagingLeases(BTreeMap<MirrorName, Instant>);

impl StagingLeases {
    /// Any run renews the lease, because a new one makes its plan before it takes the topics over.
    pub(super) fn on_request(&mut self, request: &Request) {
        if let Request::StageMirrorTopics(request) = request {
            self.0.remove(request.mirror_name.as_str());
        }
    }

    /// The records that unseal or drop what has not been renewed in time.
    pub(super) fn expire(&mut self, image: &MetadataImage, now: Instant) -> Vec<MetadataRecord> {
        let members = image.topics.staging_topics().filter_map(|topic| topic.mirror.as_ref());
        let mirrors = BTreeSet::from_iter(members.map(|member| &member.mirror));
        self.0.retain(|mirror, _| mirrors.contains(mirror));
        let mut records = Vec::new();
        for mirror in mirrors {
            let silence = now - *self.0.entry(mirror.clone()).or_insert(now);
            if silence >= STAGING_LEASE {
                tracing::warn!(%mirror, "a failback was abandoned: dropping its staging topics");
                records.extend(image.releasing_records(mirror));
            } else if silence >= SEAL_LEASE {
                records.extend(image.unsealing_records(mirror));
            }
        }
        records
    }
}
