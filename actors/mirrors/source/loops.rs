//! Detects mirror loops: topics that the source copies from here, directly or through other
//! clusters. Lists the source's mirrors, then those of their sources, as far as they can be
//! reached without credentials. Changes nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use config::MirrorConfig;
use mirror::MirroringState;
use net::Client;
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::{DescribeMirrorDetailsResponse, ListMirrorsRequest, ListMirrorsResponse};
use raft::ExplicitSettings;
use tokio::time::Instant;

use crate::host::Host;
use crate::mirrors::source;

/// Time for the whole search, and for one request in it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of clusters to query: a chain is rarely longer than three.
const CLUSTERS_MAX: usize = 8;

/// A cluster on a topic's path, and the mirrors that lead from there to here.
struct Hop {
    client: Client,
    /// The steps that follow this cluster, the nearest first.
    after: Vec<String>,
    /// The topics that are copied from it.
    topics: BTreeSet<String>,
}

/// Of `topics`, those with which the mirror `mirror` would create a loop, each with its path.
pub async fn find(
    host: &Arc<Host>,
    mirror: &str,
    config: &MirrorConfig,
    topics: BTreeSet<String>,
) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let image = host.image();
    let Some(ours) = image.cluster.id() else { return found };
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let after = vec![format!("here (mirror {mirror})")];
    let client = source::client(host, config, mirror);
    let mut hops = VecDeque::from([Hop { client, after, topics }]);
    let mut known = BTreeSet::new();
    while let Some(Hop { client, after, topics }) = hops.pop_front() {
        if Instant::now() >= deadline {
            break;
        }
        let Some(active) = active_mirrors(&client, &topics).await else { continue };
        let cluster = cluster_name(&client).await;
        for (listed, copied) in active {
            let step = format!("cluster {cluster} (mirror {})", listed.mirror_name);
            let mut path = vec![step];
            path.extend(after.iter().cloned());
            if listed.source_cluster_id == ours {
                let path = format!("here -> {}", path.join(" -> "));
                found.extend(copied.into_iter().map(|topic| (topic, path.clone())));
            } else if known.len() < CLUSTERS_MAX
                && known.insert((listed.source_cluster_id.clone(), copied.clone()))
                && let Some(config) = plain_config(&listed.source_bootstrap)
            {
                let client = source::client(host, &config, mirror);
                hops.push_back(Hop { client, after: path, topics: copied });
            }
        }
    }
    found
}

/// Of `topics`, those that the cluster of `client` copies directly from here.
pub async fn mirrored_back(
    host: &Host,
    client: &Client,
    topics: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut active = active_mirrors(client, topics).await.unwrap_or_default();
    let image = host.image();
    active.retain(|(listed, _)| image.cluster.id() == Some(&listed.source_cluster_id));
    active.into_iter().flat_map(|(_, copied)| copied).collect()
}

/// The cluster's id, or a placeholder if it reports none.
async fn cluster_name(client: &Client) -> String {
    let view = client.refresh(CALL_TIMEOUT).await.unwrap_or_else(|_| client.view());
    view.cluster_id.unwrap_or_else(|| "without an id".to_owned())
}

fn plain_config(bootstrap: &str) -> Option<MirrorConfig> {
    let key = "bootstrap.servers".to_owned();
    MirrorConfig::from_settings(&ExplicitSettings::from([(key, bootstrap.to_owned())])).ok()
}

/// The cluster's mirrors that copy one of the topics; `None` if it has no mirrors or does not
/// respond.
async fn active_mirrors(
    client: &Client,
    topics: &BTreeSet<String>,
) -> Option<Vec<(ListedMirror, BTreeSet<String>)>> {
    let list = client.call_any(ListMirrorsRequest::default(), CALL_TIMEOUT).await.ok()?;
    let list = ListMirrorsResponse::try_from(list).ok()?;
    if list.mirrors.is_empty() {
        return None;
    }
    let described = client.describe_mirrors(Vec::new(), CALL_TIMEOUT).await.ok()?;
    let described = DescribeMirrorDetailsResponse::try_from(described).ok()?;
    let mut active = Vec::new();
    for listed in list.mirrors {
        let own =
            described.mirrors.iter().filter(|mirror| mirror.mirror_name == listed.mirror_name);
        let copied = own.flat_map(|mirror| &mirror.topics).filter(|topic| {
            let stopped = MirroringState::Stopped.name();
            topics.contains(&topic.topic_name)
                && topic.partitions.iter().any(|partition| partition.state != stopped)
        });
        let copied: BTreeSet<String> = copied.map(|topic| topic.topic_name.clone()).collect();
        if !copied.is_empty() {
            active.push((listed, copied));
        }
    }
    Some(active)
}
