//! Executes the Admin operations of KIP-1279 for the test libraries of all languages, with the
//! client of `kafka-mirrors`.

pub mod command;
pub(crate) mod route;

use std::time::{Duration, Instant};

use actors::process::dev::DevCluster;
use client::settings::ClientSettings;
use mirror::MirroringState;
use operations::admin::{MirrorAdmin, TopicOutcome};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::{ListRow, PartitionRow, PartitionState};
use operations::start::{self, Verdict};

use self::command::{AdminCommand, AdminReport, MirrorListing, MirrorPartition};
use crate::error::{Error, Result};
use crate::security::Security;

const CLIENT_ID: &str = "heliograph-library";
const AWAIT_TIMEOUT: Duration = Duration::from_secs(60);
const AWAIT_POLL: Duration = Duration::from_millis(20);

/// An ordinary client of a development cluster, to which faults and ACLs apply.
#[derive(Debug, Clone)]
pub(crate) struct AdminClient {
    bootstrap: String,
    settings: ClientSettings,
}

impl AdminClient {
    /// It logs in as the first user, on the admin ports if the nodes have any.
    pub fn new(nodes: &DevCluster, security: &Security) -> AdminClient {
        let ports = nodes.brokers().values().filter_map(|broker| broker.host.admin_address());
        let ports = Vec::from_iter(ports.map(|address| address.to_string()));
        let bootstrap = if ports.is_empty() { nodes.bootstrap() } else { ports.join(",") };
        let settings =
            ClientSettings { client_id: CLIENT_ID.to_owned(), security: security.of_own_client() };
        AdminClient { bootstrap, settings }
    }

    /// Each operation opens new connections, so that none fails on a connection that chaos has
    /// broken earlier.
    pub fn connect(&self) -> MirrorAdmin {
        MirrorAdmin::new(self.settings.client(&self.bootstrap))
    }

    pub async fn execute(&self, command: AdminCommand) -> Result<AdminReport> {
        let (admin, mut report) = (self.connect(), AdminReport::default());
        match command {
            AdminCommand::CreateMirror { mirror, configs } => {
                report.warnings.extend(admin.create(&mirror, &configs).await?);
                report.hit.push(mirror);
            }
            AdminCommand::StartMirrorTopics { mirror, topics, exclude, discard_local_records } => {
                let topics = TopicSelector::parse(&topics.join(","));
                let request =
                    TopicRequest { exclude: &exclude, ..TopicRequest::new(&mirror, &topics) };
                report.hit =
                    Box::pin(start_topics(&admin, &request, discard_local_records)).await?;
            }
            AdminCommand::StopMirrorTopics { mirror, topics } => {
                let topics = TopicSelector::parse(&topics.join(","));
                report.hit = names(admin.stop(&TopicRequest::new(&mirror, &topics)).await?)?;
            }
            AdminCommand::PauseMirrorTopics { mirror, topics } => {
                report.hit = names(admin.pause(&mirror, &topics).await?)?;
            }
            AdminCommand::ResumeMirrorTopics { mirror, topics } => {
                report.hit = names(admin.resume(&mirror, &topics).await?)?;
            }
            AdminCommand::DeleteMirror { mirror } => {
                admin.delete(&mirror).await?;
                report.hit.push(mirror);
            }
            AdminCommand::ListMirrors {} => {
                report.mirrors.extend(admin.list().await?.into_iter().map(listing));
            }
            AdminCommand::DescribeMirrors { mirrors } => {
                report.partitions = Box::pin(describe(&admin, mirrors)).await?;
            }
            AdminCommand::AwaitMirror { mirror, state } => {
                let has_state = |partition: &MirrorPartition| partition.state == state;
                report.partitions = self.await_mirror(&mirror, &has_state).await?;
            }
        }
        Ok(report)
    }

    /// Waits until a mirror has partitions and all of them meet `condition`, and returns them.
    pub async fn await_mirror(
        &self,
        mirror: &str,
        condition: &(dyn Fn(&MirrorPartition) -> bool + Sync),
    ) -> Result<Vec<MirrorPartition>> {
        let until = Instant::now() + AWAIT_TIMEOUT;
        loop {
            let partitions = Box::pin(describe(&self.connect(), vec![mirror.to_owned()])).await?;
            let obstacle = match partitions.iter().find(|partition| !condition(partition)) {
                Some(partition) => format!("{partition:?}"),
                None if partitions.is_empty() => "no partitions".to_owned(),
                None => return Ok(partitions),
            };
            if Instant::now() >= until {
                let why = format!("after {AWAIT_TIMEOUT:?}, mirror '{mirror}' has {obstacle}");
                return Err(Error::TimedOut(why));
            }
            tokio::time::sleep(AWAIT_POLL).await;
        }
    }
}

async fn start_topics(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    may_discard: bool,
) -> Result<Vec<String>> {
    let policy = if may_discard { LocalRecordsPolicy::Discard } else { LocalRecordsPolicy::Keep };
    match start::if_allowed(admin, request, policy).await? {
        Verdict::Allowed(outcomes) => names(outcomes),
        Verdict::Blocked(previews) => {
            let losing = previews.iter().filter(|preview| start::needs_consent(preview));
            let losing = Vec::from_iter(losing.map(|preview| preview.outcome.topic.clone()));
            if !may_discard && !losing.is_empty() {
                return Err(Error::LocalRecords(losing));
            }
            // A log cannot be compared, so its preview has failed.
            names(previews.into_iter().map(|preview| preview.outcome).collect())
        }
    }
}

/// The partitions of the named mirrors, or of all if none is named.
async fn describe(admin: &MirrorAdmin, mut mirrors: Vec<String>) -> Result<Vec<MirrorPartition>> {
    let mut rows = if mirrors.is_empty() { admin.describe(None).await? } else { Vec::new() };
    mirrors.sort();
    mirrors.dedup();
    for mirror in &mirrors {
        rows.extend(admin.describe(Some(mirror)).await?);
    }
    rows.sort_by_cached_key(|row| (row.mirror.clone(), row.topic.clone(), row.partition));
    Ok(rows.into_iter().map(partition).collect())
}

/// The sorted names of the topics, unless any was refused.
fn names(mut outcomes: Vec<TopicOutcome>) -> Result<Vec<String>> {
    outcomes.sort_by(|a, b| a.topic.cmp(&b.topic));
    if let Some(first) = outcomes.iter().find(|outcome| outcome.failure.is_some()) {
        let lines: Vec<String> = outcomes.iter().filter_map(TopicOutcome::failure_line).collect();
        return Err(Error::Refused { code: first.code, message: lines.join("\n") });
    }
    Ok(outcomes.into_iter().map(|outcome| outcome.topic).collect())
}

fn partition(row: PartitionRow) -> MirrorPartition {
    MirrorPartition {
        state: match row.state {
            PartitionState::Known(state) => state,
            PartitionState::Other(_) => MirroringState::Unknown,
        },
        mirror: row.mirror,
        topic: row.topic,
        partition: row.partition,
        source_offset: row.source.end_offset,
        destination_offset: row.destination.end_offset,
        lag: row.lag,
        last_mirror_epoch: row.stop.last_mirror_epoch,
        reason: row.reason.as_ref().map(ToString::to_string),
    }
}

fn listing(row: ListRow) -> MirrorListing {
    MirrorListing {
        name: row.mirror,
        topic_count: row.topics,
        source_cluster_id: Some(row.source_cluster_id).filter(|id| !id.is_empty()),
        source_bootstrap: row.source_bootstrap,
    }
}
