//! What clients and operators can see of the clusters at one moment, and what a step has
//! answered. It is plain data, and all that the promises get.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::process::ExitCode;

use mirror::MirroringState;
use mirror::problem::Problem;
use mirror::verdict::Readiness;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use serde_json::Value;

use super::command_line::matches;
use super::names::{Cluster, Group, Partition, Topic, User};
use crate::harness::mirroring::kafka_tools::unwrapped;

/// Numbers the records of a history in the order in which they were sent.
pub type RecordId = u64;

/// The newest value of each key, as an application that builds a table has it.
pub type Table = BTreeMap<u64, RecordId>;

#[derive(Clone, Debug, Default)]
pub struct Observation {
    pub clusters: BTreeMap<Cluster, ClusterView>,
    /// The records in the operator's complete export files.
    pub exported: BTreeSet<RecordId>,
}

#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// Its clock, in milliseconds.
    pub now: i64,
    pub partitions: BTreeMap<Partition, PartitionView>,
    /// The settings of its mirror, if it has one.
    pub mirror: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug)]
pub struct PartitionView {
    pub topic_id: TopicId,
    /// Those of the topic's settings that histories change.
    pub settings: BTreeMap<String, String>,
    /// Who may read the topic. It is empty without logins.
    pub readers: BTreeSet<User>,
    pub offsets: BTreeMap<Group, i64>,
    /// What the mirror describes; `None` if it lacks the partition.
    pub state: Option<MirroringState>,
    pub reason: Option<Problem>,
    /// Whether the mirror has recorded a loss of the source in this topic, or is restoring it.
    pub has_loss: bool,
    pub lag: Option<i64>,
    /// The end, if ListOffsets has answered it. A new leader may not know it yet.
    pub listed_end: Option<i64>,
    pub log: Log,
    /// The logs of the in-sync followers.
    pub followers: Vec<Log>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    pub start: i64,
    /// Where a `read_committed` consumer stops.
    pub stable_end: i64,
    pub end: i64,
    /// The applications' records by offset.
    pub records: BTreeMap<i64, StoredRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    pub id: RecordId,
    pub key: u64,
    pub is_tombstone: bool,
    pub is_aborted: bool,
    /// Whether its value is the one that was sent with this id.
    pub has_own_value: bool,
    pub timestamp: i64,
    pub leader_epoch: i32,
}

impl Observation {
    pub fn get(&self, cluster: Cluster, partition: Partition) -> Option<&PartitionView> {
        self.clusters.get(&cluster)?.partitions.get(&partition)
    }

    pub fn all(&self) -> impl Iterator<Item = (Cluster, Partition, &PartitionView)> {
        self.clusters.iter().flat_map(|(cluster, view)| {
            view.partitions.iter().map(|(partition, view)| (*cluster, *partition, view))
        })
    }

    pub fn on(&self, cluster: Cluster) -> impl Iterator<Item = (Partition, &PartitionView)> {
        let views = self.all().filter(move |(other, ..)| *other == cluster);
        views.map(|(_, partition, view)| (partition, view))
    }

    /// The records that a cluster has, except those of aborted transactions.
    pub fn held(&self, cluster: Cluster) -> BTreeSet<RecordId> {
        self.on(cluster).flat_map(|(_, view)| view.log.held()).collect()
    }

    pub fn has_mirror(&self, cluster: Cluster) -> bool {
        self.clusters.get(&cluster).is_some_and(|view| view.mirror.is_some())
    }

    /// A setting of a cluster's mirror; empty if it has none.
    pub fn setting(&self, cluster: Cluster, key: &str) -> &str {
        let settings = self.clusters.get(&cluster).and_then(|view| view.mirror.as_ref());
        settings.and_then(|settings| settings.get(key)).map_or("", String::as_str)
    }

    pub fn forwards(&self, cluster: Cluster) -> bool {
        self.setting(cluster, "mirror.writes") == "forward"
    }

    pub fn copies_acls(&self, cluster: Cluster) -> bool {
        self.setting(cluster, "mirror.acl.include") == "*"
    }

    pub fn excludes_group(&self, cluster: Cluster, group: Group) -> bool {
        matches(self.setting(cluster, "mirror.groups.exclude"), group.name())
    }

    /// Whether the patterns of a cluster's mirror select a partition's topic.
    pub fn selects_topic(&self, cluster: Cluster, partition: Partition) -> bool {
        matches(self.setting(cluster, "mirror.topics.include"), partition.topic().name())
            && !self.excludes_topic(cluster, partition)
    }

    pub fn excludes_topic(&self, cluster: Cluster, partition: Partition) -> bool {
        matches(self.setting(cluster, "mirror.topics.exclude"), partition.topic().name())
    }
}

/// A line for each partition, with its records as `offset:id/key`.
impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (cluster, partition, view) in self.all() {
            let PartitionView { state, offsets, log, .. } = view;
            write!(
                f,
                "  {cluster} {partition} {state:?} {offsets:?} {}..{}:",
                log.start, log.end
            )?;
            for (offset, record) in &log.records {
                write!(f, " {offset}:{}/{}", record.id, record.key)?;
                f.write_str(if record.is_tombstone { "(tombstone)" } else { "" })?;
                f.write_str(if record.is_aborted { "(aborted)" } else { "" })?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl PartitionView {
    pub fn is_writable(&self) -> bool {
        matches!(self.state, None | Some(MirroringState::Stopped))
    }

    /// A partition that is being stopped, or whose state is unknown, is neither this nor writable.
    pub fn is_copy(&self) -> bool {
        !self.is_writable()
            && !matches!(self.state, Some(MirroringState::Stopping | MirroringState::Unknown))
    }

    pub fn is(&self, state: MirroringState) -> bool {
        self.state == Some(state)
    }

    /// Where a consumer of the group begins, if the group has an offset.
    pub fn position(&self, group: Group) -> Option<i64> {
        self.offsets.get(&group).map(|offset| self.log.start.max(*offset))
    }

    pub fn lacks_policy(&self) -> bool {
        self.settings["cleanup.policy"].is_empty()
    }

    pub fn policy_has(&self, policy: &str) -> bool {
        self.settings["cleanup.policy"].contains(policy)
    }
}

impl Log {
    /// Its records, except those of aborted transactions.
    pub fn held(&self) -> impl Iterator<Item = RecordId> {
        self.records.values().filter(|record| !record.is_aborted).map(|record| record.id)
    }

    /// What a `read_committed` consumer gets.
    pub fn readable(&self) -> impl Iterator<Item = (i64, &StoredRecord)> {
        let stable = self.records.range(..self.stable_end);
        stable.filter(|(_, record)| !record.is_aborted).map(|(offset, record)| (*offset, record))
    }

    pub fn readable_ids(&self) -> BTreeSet<RecordId> {
        self.readable().map(|(_, record)| record.id).collect()
    }

    pub fn table(&self) -> Table {
        let mut table = Table::new();
        for (_, record) in self.readable() {
            if record.is_tombstone {
                table.remove(&record.key);
            } else {
                table.insert(record.key, record.id);
            }
        }
        table
    }

    /// Whether ends and leader epochs give no sign that this log has lost records of its `copy`.
    pub fn seems_to_continue(&self, copy: &Log) -> bool {
        let has_later_epoch = copy.records.last_key_value().is_some_and(|(offset, last)| {
            let mut records = self.records.range(..=*offset);
            records.any(|(_, record)| record.leader_epoch > last.leader_epoch)
        });
        self.end >= copy.end && !has_later_epoch
    }

    /// The first offset at which both logs have a record, but not the same one.
    pub fn first_conflict(&self, other: &Log) -> Option<i64> {
        let differs = |(offset, record): &(&i64, &StoredRecord)| {
            other.records.get(offset).is_some_and(|original| original.id != record.id)
        };
        self.records.iter().find(differs).map(|(offset, _)| *offset)
    }
}

/// A record as its application sent it.
#[derive(Clone, Copy, Debug)]
pub struct SentRecord {
    pub id: RecordId,
    pub partition: Partition,
    pub key: u64,
    pub is_tombstone: bool,
    pub timestamp: i64,
}

/// What a step has answered.
#[derive(Clone, Debug)]
pub enum Outcome {
    Done,
    /// The cluster has refused it, or it made no sense at its place.
    Refused(String),
    /// A record of a transaction is acknowledged by the commit.
    Wrote {
        sent: Vec<SentRecord>,
        acknowledged: Vec<RecordId>,
    },
    Consumed(Consumption),
    Ran(CommandResult),
    Checked(BTreeMap<Cluster, Report>),
}

/// What a consumer or a reset has done to a group's offset.
#[derive(Clone, Debug)]
pub struct Consumption {
    pub group: Group,
    pub partition: Partition,
    /// The records that the group is done with: it has processed them, or a reset has passed them.
    pub finished: Vec<RecordId>,
    /// Whether the coordinator has assigned the partition to a member.
    pub was_assigned: bool,
    pub offset: i64,
    pub answer: ErrorCode,
}

#[derive(Clone, Debug, Default)]
pub struct CommandResult {
    /// `None` if it was killed, or still runs.
    pub exit_code: Option<ExitCode>,
    /// Null unless it has printed JSON.
    pub json: Value,
    pub messages: String,
}

impl CommandResult {
    pub fn has_succeeded(&self) -> bool {
        self.exit_code == Some(ExitCode::SUCCESS)
    }

    /// Whether it says that it has changed nothing.
    pub fn is_refusal(&self) -> bool {
        self.json["result"] == "refused"
    }

    /// Whether a failback or a restore was refused before it could change a cluster.
    pub fn was_refused_in_plan(&self) -> bool {
        !self.has_succeeded() && unwrapped(&self.messages).contains("Nothing was changed.")
    }

    /// The code of its first error.
    pub fn error(&self) -> &str {
        self.json["errors"][0]["code"].as_str().unwrap_or("other")
    }

    /// Whether a drain asks for `--deletions`. Without `--json`, only its text says so.
    pub fn asks_about_deletions(&self) -> bool {
        let names_option = unwrapped(&self.messages).contains("--deletions apply");
        self.error() == "deletions-wait"
            || (self.json.is_null() && !self.has_succeeded() && names_option)
    }

    /// Whether a drain can only go on with `--deletions keep`.
    pub fn asks_to_keep(&self) -> bool {
        let names_option = unwrapped(&self.messages).contains("anyway, use --deletions keep");
        self.error() == "differences-remain"
            || (self.json.is_null() && !self.has_succeeded() && names_option)
    }

    /// The subjects in which a failback says that it cannot make Kafka like the standby.
    pub fn staying_subjects(&self) -> Vec<&str> {
        let errors = self.json["errors"].as_array().into_iter().flatten();
        let staying = errors.filter(|error| error["code"] == "differences-stay");
        let subjects = staying.filter_map(|error| error["fields"]["subjects"].as_array());
        subjects.flatten().filter_map(Value::as_str).collect()
    }
}

/// What a mirror says about itself.
#[derive(Clone, Debug)]
pub struct Report {
    pub readiness: Readiness,
    /// The codes of all problems in its verdict and its description.
    pub codes: BTreeSet<String>,
    /// The codes that are about one topic.
    pub topic_codes: BTreeSet<(Topic, String)>,
}

/// The codes of all problems, reasons and notices in a JSON document.
pub fn codes_in(json: &Value) -> BTreeSet<String> {
    match json {
        Value::Array(items) => items.iter().flat_map(codes_in).collect(),
        Value::Object(fields) => {
            let own = fields.get("code").and_then(Value::as_str).map(str::to_owned);
            fields.values().flat_map(codes_in).chain(own).collect()
        }
        _ => BTreeSet::new(),
    }
}
