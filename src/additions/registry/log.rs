//! The topic `_schemas`, reached through the internal client. Each call is one attempt, with a
//! time limit.

use std::time::Duration;

use actors::process::chaos::Chaos;
use actors::process::internal_client::{self, Routing};
use client::admin::Admin;
use client::admin::topics::new_topic;
use client::topic::Topic;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, MirrorIncarnation, NodeId, TopicId};

/// The topic that holds the registry's state.
pub const TOPIC: &str = "_schemas";

/// The only partition that the registry uses, even if the topic has more.
pub const PARTITION: i32 = 0;

const CLIENT_ID: &str = "heliograph-schema-registry";

/// After this time, the leader is probably frozen or cut off.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

const REPLICAS_MAX: i16 = 3;

/// The topic's state in the metadata. After a change, the same offsets may hold other
/// records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LogStatus {
    pub id: TopicId,
    incarnation: MirrorIncarnation,
    leader: Option<NodeId>,
    leader_epoch: LeaderEpoch,
    pub is_read_only: bool,
    pub was_mirrored: bool,
    pub is_compacted: bool,
}

/// The connections to the topic.
pub struct RegistryLog {
    chaos: Chaos,
    pub admin: Admin,
    opened: Option<(LogStatus, Topic)>,
}

impl RegistryLog {
    pub fn new(chaos: &Chaos) -> RegistryLog {
        let client = internal_client::client(chaos.cluster(), CLIENT_ID, Routing::AsAddressed);
        RegistryLog { chaos: chaos.clone(), admin: Admin::new(client, CALL_TIMEOUT), opened: None }
    }

    /// Drops the connections, which may lead to a frozen node.
    pub fn disconnect(&mut self) {
        *self = RegistryLog::new(&self.chaos);
    }

    /// Returns `None` if the topic does not exist. Sends no request.
    pub fn status(&self) -> client::Result<Option<LogStatus>> {
        let image = self.chaos.newest_image().ok_or_else(|| temporary("no node is running"))?;
        let Some(topic) = image.topics.by_name(TOPIC) else { return Ok(None) };
        let partition =
            topic.partitions.values().next().ok_or_else(|| temporary("it is being created"))?;
        let policy =
            image.configs.topic(TOPIC).and_then(|settings| settings.get("cleanup.policy"));
        Ok(Some(LogStatus {
            id: topic.id,
            incarnation: topic.log_incarnation,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            is_read_only: topic.is_read_only(),
            was_mirrored: topic.was_mirrored(),
            is_compacted: policy.is_some_and(|policy| policy == "compact"),
        }))
    }

    /// Fails at once if the leader is down or frozen.
    pub async fn open(&mut self, status: LogStatus) -> client::Result<Topic> {
        if !status.leader.is_some_and(|leader| self.chaos.cluster().is_running(leader)) {
            return Err(temporary("no running node is its leader"));
        }
        if let Some((_, topic)) = self.opened.as_ref().filter(|(known, _)| *known == status) {
            return Ok(topic.clone());
        }
        let topic = in_time(Topic::open(self.admin.client(), TOPIC)).await?;
        if topic.id() != status.id {
            return Err(temporary("it is being created again"));
        }
        self.opened = Some((status, topic.clone()));
        Ok(topic)
    }

    /// Creates the topic unless it exists. Its settings do not depend on the brokers' defaults,
    /// which a test may have chosen to provoke errors.
    pub async fn create(&self) -> client::Result<LogStatus> {
        if let Some(status) = self.status()? {
            return Ok(status);
        }
        let nodes = self.chaos.cluster().brokers().len();
        let replicas = i16::try_from(nodes).unwrap_or(i16::MAX).clamp(1, REPLICAS_MAX);
        let settings = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", "8388608"),
            ("min.insync.replicas", if replicas < REPLICAS_MAX { "1" } else { "2" }),
            ("unclean.leader.election.enable", "false"),
        ];
        match in_time(self.admin.create_topic(new_topic(TOPIC, 1, replicas, &settings))).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error),
            Ok(()) | Err(_) => self.status()?.ok_or_else(|| temporary("it is being created")),
        }
    }
}

/// Limits the time of a call, which would otherwise wait long for a frozen node.
pub fn in_time<T>(
    call: impl Future<Output = client::Result<T>>,
) -> impl Future<Output = client::Result<T>> {
    let call = tokio::time::timeout(CALL_TIMEOUT, Box::pin(call));
    async { call.await.unwrap_or_else(|_| Err(temporary("the brokers do not respond"))) }
}

/// An error after which another attempt may succeed.
fn temporary(why: &str) -> client::Error {
    client::Error::TopicRefused { code: ErrorCode::LeaderNotAvailable, text: why.to_owned() }
}
