//! The share sessions of this node, and what has become of the records that it delivered.

use std::time::Duration;

use super::families::{Definition, Families};
use super::groups::GROUP_ID_BYTES_MAX;
use crate::request::broker::Broker;

const DEADLINE: Duration = Duration::from_secs(1);

const SESSIONS: Definition = Definition {
    name: "heliograph_share_sessions",
    help: "Members of share groups that fetch from this node.",
    labels: &[],
};

const DELIVERIES: Definition = Definition {
    name: "heliograph_share_deliveries_total",
    help: "Deliveries of records to a share group, by how they ended.",
    labels: &["group", "topic", "partition", "outcome"],
};

pub async fn collect(broker: &Broker, families: &mut Families) {
    families.add(&SESSIONS, &[], broker.share_sessions.count() as f64);
    let image = broker.host.image();
    for (key, totals) in broker.share_sessions.partitions.totals(DEADLINE).await {
        let topic = image.topics.name_of(key.id().topic_id);
        let Some(topic) = topic.filter(|_| key.group.len() <= GROUP_ID_BYTES_MAX) else {
            continue;
        };
        for (outcome, count) in [
            ("accepted", totals.accepted),
            ("rejected", totals.rejected),
            ("released", totals.released),
            ("exhausted", totals.exhausted),
        ] {
            let labels = [&*key.group, topic.as_str(), &key.partition.to_string(), outcome];
            families.add(&DELIVERIES, &labels, count as f64);
        }
    }
}
