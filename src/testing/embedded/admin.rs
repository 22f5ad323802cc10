//! Executes the Admin operations of KIP-1279 for the test libraries of all languages, with the
//! client of `kafka-mirrors`.

pub mod command;
pub(crate) mod route;

use actors::process::chaos::test_client::{Deadline, not_yet};
use actors::process::dev::DevCluster;
use client::settings::ClientSettings;
use client::text::plural;
use operations::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use operations::outcome::{OperationError, RecordedChange, TopicsOutcome};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::selection::{self, PatternScope};
use operations::start::{self, StartVerdict};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::messages::list_mirrors_response::ListedMirror;

use self::command::{AdminCommand, AdminReport, MirrorListing, MirrorPartition};
use crate::error::{Error, Result};
use crate::security::Security;

const CLIENT_ID: &str = "heliograph-library";
const AWAIT_TIMEOUT_MS: u32 = 60_000;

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
        let ports: Vec<_> = ports.map(|address| address.to_string()).collect();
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
        let admin = self.connect();
        let mut report = AdminReport::default();
        match command {
            AdminCommand::CreateMirror { mirror, configs } => {
                report.warnings.extend(admin.create(&mirror, &configs).await?);
                report.hit.push(mirror);
            }
            AdminCommand::StartMirrorTopics { mirror, topics, exclude, discard_local_records } => {
                let topics = selector(&topics);
                let request =
                    TopicRequest { exclude: &exclude, ..TopicRequest::new(&mirror, &topics) };
                report.hit =
                    Box::pin(start_topics(&admin, &request, discard_local_records)).await?;
            }
            AdminCommand::StopMirrorTopics { mirror, topics } => {
                let topics = selector(&topics);
                report.hit = names(admin.stop(&TopicRequest::new(&mirror, &topics)).await?)?;
            }
            AdminCommand::PauseMirrorTopics { mirror, topics } => {
                report.hit =
                    changed(operations::pause(&admin, &mirror, &selector(&topics)).await?)?;
            }
            AdminCommand::ResumeMirrorTopics { mirror, topics } => {
                report.hit =
                    changed(operations::resume(&admin, &mirror, &selector(&topics)).await?)?;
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
            AdminCommand::AwaitMirror { mirror, state, topics, timeout_ms } => {
                let has_state = |partition: &MirrorPartition| partition.state == state;
                report.partitions =
                    self.await_mirror(&mirror, &topics, timeout_ms, &has_state).await?;
            }
        }
        Ok(report)
    }

    /// Waits until a mirror has `topics`, or any topic if none is given, and all their partitions
    /// meet `condition`. Returns those partitions.
    pub async fn await_mirror(
        &self,
        mirror: &str,
        topics: &[String],
        timeout_ms: Option<u32>,
        condition: &(dyn Fn(&MirrorPartition) -> bool + Sync),
    ) -> Result<Vec<MirrorPartition>> {
        let check = || async {
            let (partitions, missing) = match Box::pin(self.describe_topics(mirror, topics)).await
            {
                Ok(found) => found,
                Err(error) => return Ok(Err(error)),
            };
            if let Some(topic) = missing.first() {
                return Err(not_yet(format!("mirror '{mirror}' has no topic '{topic}'")));
            }
            match partitions.iter().find(|partition| !condition(partition)) {
                Some(partition) => Err(not_yet(status(partition))),
                None if partitions.is_empty() => {
                    Err(not_yet(format!("mirror '{mirror}' has no topics")))
                }
                None => Ok(Ok(partitions)),
            }
        };
        let deadline = Deadline::after(timeout_ms.or(Some(AWAIT_TIMEOUT_MS)));
        deadline.wait(check).await.map_err(|error| Error::TimedOut(error.message))?
    }

    /// The partitions of `topics`, or all, and the names and patterns that match none.
    async fn describe_topics(
        &self,
        mirror: &str,
        topics: &[String],
    ) -> Result<(Vec<MirrorPartition>, Vec<String>)> {
        let mut rows = self.connect().describe(Some(mirror)).await?;
        let wanted = selector(topics);
        let selected = selection::select(&wanted, PatternScope::All, &rows)?.names;
        let missing = selection::unmatched(&wanted, &rows)?;
        rows.retain(|row| topics.is_empty() || selected.contains(&row.topic));
        Ok((sorted(rows), missing))
    }
}

fn selector(topics: &[String]) -> TopicSelector {
    TopicSelector::parse(&topics.join(","))
}

fn status(described: &MirrorPartition) -> String {
    let MirrorPartition { mirror, topic, partition, state, lag, reason, .. } = described;
    let lag = lag.map(|lag| format!(" with a lag of {lag}")).unwrap_or_default();
    let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("{topic}-{partition} of mirror '{mirror}' is {state}{lag}{reason}")
}

async fn start_topics(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    may_discard: bool,
) -> Result<Vec<String>> {
    let policy = if may_discard { LocalRecordsPolicy::Discard } else { LocalRecordsPolicy::Keep };
    match start::if_allowed(admin, request, policy).await? {
        StartVerdict::Allowed(outcomes) => names(outcomes),
        StartVerdict::Blocked(previews) => {
            let losses: String = previews.iter().flat_map(losses).collect();
            if !may_discard && !losses.is_empty() {
                let message = format!(
                    "{losses}Nothing was started. To allow this, set discard_local_records."
                );
                return Err(Error::Refused { code: ErrorCode::PolicyViolation.code(), message });
            }
            // A log cannot be compared, so its preview has failed.
            names(previews.into_iter().map(|preview| preview.outcome).collect())
        }
    }
}

/// A line for each kind of record that a start would remove from a topic, and one for its offsets.
fn losses(preview: &TopicPreview) -> impl Iterator<Item = String> {
    let kinds = [
        (preview.records_to_truncate, "that only this cluster has"),
        (preview.deleted_at_source, "that the source has deleted or never had"),
        (preview.copied_again, "that must be copied again"),
    ];
    let topic = &preview.outcome.topic;
    let records =
        kinds.into_iter().filter(|(count, _)| count.minimum() > 0).map(move |(count, kind)| {
            let records = plural(count, "record");
            format!("Topic '{topic}' would lose {records} {kind}.\n")
        });
    let offsets = start::may_lose_progress(preview).then(|| {
        format!("Groups could lose the offsets that they have committed in '{topic}'.\n")
    });
    records.chain(offsets)
}

/// The partitions of the named mirrors, or of all if none is named.
async fn describe(admin: &MirrorAdmin, mut mirrors: Vec<String>) -> Result<Vec<MirrorPartition>> {
    let mut rows = if mirrors.is_empty() { admin.describe(None).await? } else { Vec::new() };
    mirrors.sort();
    mirrors.dedup();
    for mirror in &mirrors {
        rows.extend(admin.describe(Some(mirror)).await?);
    }
    Ok(sorted(rows))
}

fn sorted(mut rows: Vec<PartitionRow>) -> Vec<MirrorPartition> {
    rows.sort_by_cached_key(|row| (row.mirror.clone(), row.topic.clone(), row.partition));
    rows.into_iter().map(MirrorPartition::from).collect()
}

/// The topics that were paused or resumed, unless any was refused or a pattern selects none.
fn changed(outcome: TopicsOutcome) -> Result<Vec<String>> {
    let mut code = None;
    let mut lines = Vec::new();
    for failure in outcome.failures {
        if let OperationError::Topic(topic) = failure {
            code.get_or_insert(topic.code);
            lines.extend(topic.failure_line());
        } else if let OperationError::UnmatchedPattern(pattern)
        | OperationError::OnlyStoppedTopics(pattern) = failure
        {
            code.get_or_insert(MirrorErrorCode::TopicNotInMirror.code());
            lines.push(format!("No running or paused topic of the mirror matches '{pattern}'."));
        }
    }
    if let Some(code) = code {
        return Err(Error::Refused { code, message: lines.join("\n") });
    }
    let Some(RecordedChange::Paused(names) | RecordedChange::Resumed(names)) = outcome.change
    else {
        return Ok(Vec::new());
    };
    Ok(names)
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

fn listing(row: ListedMirror) -> MirrorListing {
    MirrorListing {
        name: row.mirror_name,
        topic_count: row.topic_count,
        source_cluster_id: Some(row.source_cluster_id).filter(|id| !id.is_empty()),
        source_bootstrap: row.source_bootstrap,
    }
}
