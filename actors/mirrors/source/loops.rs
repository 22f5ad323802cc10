//! Detects mirror loops: topics that the source copies from here, directly or through other
//! clusters. Lists the source's mirrors, then those of their sources, as far as they can be
//! reached without credentials, and says for which topics that was not far enough.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use config::MirrorConfig;
use mirror::MirroringState;
use mirror::problem::Problem;
use net::Client;
use protocol::error_code::MirrorErrorCode;
use protocol::messages::describe_mirror_details_response::{
    DescribedMirror, DescribedMirrorTopic,
};
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::{DescribeMirrorDetailsResponse, ListMirrorsRequest};
use raft::ExplicitSettings;
use tokio::time::Instant;

use crate::host::Host;
use crate::mirrors::error::{Error, expect, refusal};
use crate::mirrors::source;

/// Time for the whole search, and for one request in it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of clusters to query: a chain is rarely longer than three.
const CLUSTERS_MAX: usize = 8;

/// A mirror that does not exist, but whose description is refused to a user who may not see all.
const PROBE: &str = "heliograph-probe";

/// The result of a search.
#[derive(Default)]
pub struct Loops {
    /// The topics that would be in a loop, each with its path.
    pub paths: BTreeMap<String, String>,
    /// The topics for which the search could not be finished, each with the reason.
    pub unchecked: BTreeMap<String, Problem>,
    /// The topics whose loop the source itself may hide from the mirror's user.
    pub hidden_by_source: BTreeSet<String>,
}

impl Loops {
    fn give_up(&mut self, topics: BTreeSet<String>, cause: &Problem) {
        self.unchecked.extend(topics.into_iter().map(|topic| (topic, cause.clone())));
    }
}

/// What a cluster shows of its mirrors.
#[derive(Default)]
struct ShownMirrors {
    /// The mirrors that copy some of the topics, each with those topics.
    active: Vec<(ListedMirror, BTreeSet<String>)>,
    /// Whether ACLs may hide a mirror that copies from here.
    may_be_hidden: bool,
}

/// A cluster on a topic's path, and the mirrors that lead from there to here.
struct Hop {
    client: Client,
    /// The steps that follow this cluster, the nearest first.
    after: Vec<String>,
    /// The topics that are copied from it.
    topics: BTreeSet<String>,
}

/// Of `topics`, those with which the mirror `mirror` would create a loop, or might.
pub async fn find(
    host: &Arc<Host>,
    mirror: &str,
    config: &MirrorConfig,
    topics: BTreeSet<String>,
) -> Loops {
    let mut found = Loops::default();
    let image = host.image();
    let Some(ours) = image.cluster.id() else { return found };
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let after = vec![format!("here (mirror {mirror})")];
    let client = source::client(host, config, mirror);
    let mut hops = VecDeque::from([Hop { client, after, topics }]);
    let mut known = BTreeSet::new();
    while let Some(Hop { client, after, topics }) = hops.pop_front() {
        if Instant::now() >= deadline {
            found.give_up(topics, &Problem::MirrorsTimedOut);
            continue;
        }
        let shown = match shown_mirrors(&client, &topics, ours).await {
            Ok(shown) => shown,
            Err(error) => {
                found.give_up(topics, &error.problem());
                continue;
            }
        };
        // Only the source is asked as the mirror's user, so a grant helps only there.
        let is_source = after.len() == 1;
        if shown.may_be_hidden && is_source {
            found.hidden_by_source.extend(topics);
        } else if shown.may_be_hidden {
            found.give_up(topics, &Problem::SourceMirrorsHidden);
        }
        if shown.active.is_empty() {
            continue;
        }

        let cluster = cluster_name(&client).await;
        for (listed, copied) in shown.active {
            let step = format!("cluster {cluster} (mirror {})", listed.mirror_name);
            let mut path = vec![step];
            path.extend(after.iter().cloned());
            if listed.source_cluster_id == ours {
                let path = format!("here -> {}", path.join(" -> "));
                found.paths.extend(copied.into_iter().map(|topic| (topic, path.clone())));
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
    // A topic that is not known to be mirrored back is reported as written to, which is safe.
    let copies = copies_from_here(host, client).await.unwrap_or_default();
    let active = copies.into_iter().filter(is_active).map(|topic| topic.topic_name);
    active.filter(|name| topics.contains(name)).collect()
}

/// The topics in those mirrors of the cluster of `client` whose source is this cluster.
///
/// # Errors
/// That cluster does not respond, or refuses to describe its mirrors.
pub async fn copies_from_here(
    host: &Host,
    client: &Client,
) -> Result<Vec<DescribedMirrorTopic>, Error> {
    let mut listed = list_mirrors(client).await?.unwrap_or_default();
    let image = host.image();
    listed.retain(|listed| image.cluster.id() == Some(&listed.source_cluster_id));
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    let mut mirrors = describe_all(client).await?.mirrors;
    mirrors.retain(|mirror| listed.iter().any(|listed| listed.mirror_name == mirror.mirror_name));
    Ok(mirrors.into_iter().flat_map(|mirror| mirror.topics).collect())
}

/// The mirrors of another cluster.
#[derive(Default)]
pub struct SourceMirrors {
    /// Those whose source is this cluster.
    pub from_here: Vec<DescribedMirror>,
    pub others: Vec<DescribedMirror>,
    /// Whether ACLs may hide a mirror that copies from here.
    pub may_be_hidden: bool,
}

/// Describes the mirrors of the cluster of `client`. One that knows no mirroring has none.
///
/// # Errors
/// That cluster does not respond, or refuses to describe its mirrors.
pub async fn source_mirrors(host: &Host, client: &Client) -> Result<SourceMirrors, Error> {
    let Some(mut listed) = list_mirrors(client).await? else {
        return Ok(SourceMirrors::default());
    };
    let all = if listed.is_empty() { Vec::new() } else { describe_all(client).await?.mirrors };
    let image = host.image();
    listed.retain(|listed| image.cluster.id() == Some(&listed.source_cluster_id));
    let may_be_hidden = listed.is_empty() && are_mirrors_hidden(client).await?;
    let (from_here, others) = all
        .into_iter()
        .partition(|mirror| listed.iter().any(|listed| listed.mirror_name == mirror.mirror_name));
    Ok(SourceMirrors { from_here, others, may_be_hidden })
}

/// Whether a topic has a partition that is not STOPPED.
pub fn is_active(topic: &DescribedMirrorTopic) -> bool {
    topic.partitions.iter().any(|partition| partition.state != MirroringState::Stopped.name())
}

/// Describes all mirrors of the other cluster.
async fn describe_all(client: &Client) -> Result<DescribeMirrorDetailsResponse, Error> {
    let described = client.describe_mirrors(Vec::new(), CALL_TIMEOUT).await;
    let described: DescribeMirrorDetailsResponse = expect(described)?;
    refusal("DescribeMirrors", described.error_code, None).map_or(Ok(described), Err)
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

async fn shown_mirrors(
    client: &Client,
    topics: &BTreeSet<String>,
    our_cluster_id: &str,
) -> Result<ShownMirrors, Error> {
    let Some(listed) = list_mirrors(client).await? else { return Ok(ShownMirrors::default()) };
    // A user who sees a mirror from here has been given that permission for this very purpose.
    let sees_ours = listed.iter().any(|mirror| mirror.source_cluster_id == our_cluster_id);
    let may_be_hidden = !sees_ours && are_mirrors_hidden(client).await?;
    Ok(ShownMirrors { active: active_among(client, listed, topics).await?, may_be_hidden })
}

/// The mirrors that the user may describe; `None` if the cluster cannot have any.
async fn list_mirrors(client: &Client) -> Result<Option<Vec<ListedMirror>>, Error> {
    let list = match client.ask_any(ListMirrorsRequest::default(), CALL_TIMEOUT).await {
        Err(net::Error::Unsupported { .. }) => return Ok(None),
        response => response?,
    };
    if let Some(error) = refusal("ListMirrors", list.error_code, list.error_message.as_ref()) {
        return Err(error);
    }
    Ok(Some(list.mirrors))
}

/// A list silently leaves out the mirrors that the user may not describe.
async fn are_mirrors_hidden(client: &Client) -> Result<bool, Error> {
    let response = client.describe_mirrors(vec![PROBE.to_owned()], CALL_TIMEOUT).await;
    let response: DescribeMirrorDetailsResponse = expect(response)?;
    let denied = MirrorErrorCode::MirrorAuthorizationFailed.code();
    let is_denied = response.mirrors.iter().any(|mirror| mirror.error_code == denied);
    Ok(is_denied || response.error_code == denied)
}

/// Those of the `mirrors` that copy one of the topics.
async fn active_among(
    client: &Client,
    mirrors: Vec<ListedMirror>,
    topics: &BTreeSet<String>,
) -> Result<Vec<(ListedMirror, BTreeSet<String>)>, Error> {
    if mirrors.is_empty() {
        return Ok(Vec::new());
    }
    let described = describe_all(client).await?;

    let mut active = Vec::new();
    for listed in mirrors {
        let own =
            described.mirrors.iter().filter(|mirror| mirror.mirror_name == listed.mirror_name);
        let copied = own
            .flat_map(|mirror| &mirror.topics)
            .filter(|topic| topics.contains(&topic.topic_name) && is_active(topic));
        let copied: BTreeSet<String> = copied.map(|topic| topic.topic_name.clone()).collect();
        if !copied.is_empty() {
            active.push((listed, copied));
        }
    }
    Ok(active)
}
