//! Everything that a run can do or see. `events.jsonl` has one entry on each line.

use std::fmt;
use std::time::Duration;

use chaos_api::{Command, RequestEntry};
use protocol::ids::TopicPartition;
use serde::{Deserialize, Serialize};

use crate::ids::{Ids, Number};
use crate::plan::TestPlan;

/// An event, with its time in milliseconds since 1970.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub time_ms: f64,
    pub event: Event,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    // The course of the run.
    Began {
        plan: Box<TestPlan>,
        ids: Ids,
        samples: usize,
    },
    /// These services of the Compose file do not run.
    LeftOut(Vec<String>),
    /// The user's commands begin to run. Any further group belongs to one of them.
    CommandsBegan,
    /// How many members of groups one instance has without faults.
    Members(usize),
    /// The current round had no faults, and shows what to expect.
    Learned,
    /// Even without faults, the application does not work steadily enough to learn from it.
    Abandoned,
    /// What the test is waiting for, when that takes long. No decision depends on it.
    Waiting(String),
    /// The application can be judged, and the scenarios follow.
    Ready,
    /// The scenarios that follow are a random mix.
    MixBegan {
        seed: u64,
    },
    /// So many scenarios are left, and will take about so long.
    Forecast {
        scenarios: usize,
        time: Duration,
    },
    ScenarioBegan(String),
    /// A round is some input, and the wait for its results. Most scenarios have one.
    RoundBegan,
    /// The scenario has not had its effect, for this reason.
    Missed(String),
    /// From now on, the application has no reason to fail.
    FaultEnded,
    /// `--wait` is over, so the results that are missing now are at best late.
    WaitEnded,
    /// The test does not wait for late results, because their cause has already failed the run.
    WaitSkipped,
    /// The application has had enough time and input to commit.
    CommitAwaited,
    /// The test does not wait until the application has caught up.
    CutShort,
    /// The round is judged.
    RoundEnded,
    ScenarioEnded,
    Warning(String),
    /// A warning that a loss may have gone unnoticed. A passing verdict has it on its own line.
    BlindSpot(String),
    Ended {
        error: Option<String>,
    },

    // What the test has done.
    /// The record with the next number is on its way to the application.
    Offered {
        kind: InputKind,
        topic_partition: TopicPartition,
        key: String,
    },
    /// The receipt for a record, from which on the application is responsible for it. For a
    /// request, that is the application's promise, and the offset is the record's number.
    Stored {
        record: Number,
        offset: i64,
    },
    /// The record's id was also written elsewhere, such as to another topic of `--same-ids`.
    PartStored {
        record: Number,
        topic_partition: TopicPartition,
        offset: i64,
    },
    /// In this odd record, the field is as the adjective says, such as negative.
    Varied {
        record: Number,
        field: String,
        adjective: String,
    },
    /// So many odd records were not tried, because the application took too long over the others.
    OddRecordsLeft(usize),
    /// The next records have the quirk of this name.
    Quirk(String),
    /// The input topics were deleted and created again.
    Recreated,
    /// A request has got no promise, but this outcome. It may still have been executed.
    Declined {
        record: Number,
        outcome: String,
    },
    /// Such a request is sent once more.
    Resent(Number),
    /// This dependency, or else the cluster, had been away since that time.
    OutageEnded {
        dependency: Option<String>,
        began_ms: f64,
    },
    /// An outage goes on after `--outage`, because the application is still retrying.
    Prolonged,
    /// The application was still retrying when this dependency had failed for so long.
    Outlasted {
        dependency: String,
        time: Duration,
    },
    /// The outage of this dependency ends with unfinished records, which the application does not
    /// seem to be retrying.
    SetAside(String),
    /// The test could not make this dependency's calls fail while it accepted connections.
    CallsSpared {
        dependency: String,
        reason: SparingReason,
    },
    CallFailed {
        dependency: String,
        call: DependencyCall,
    },
    /// A command was sent to the cluster.
    Commanded(Box<Command>),
    /// The sentence is for the stories of records. No decision depends on it.
    Fault {
        kind: FaultKind,
        sentence: String,
    },
    Instance {
        instance: usize,
        change: InstanceChange,
    },
    /// The application's groups were moved past records at which it had stopped.
    Skipped(Vec<(TopicPartition, i64)>),
    /// The application goes to another cluster, which has its own offsets and output.
    Moved,
    /// The application is no longer responsible for these records.
    Excused(Vec<Number>),
    /// It is responsible for them again.
    Reinstated(Vec<Number>),

    // What the test has seen.
    Request(Box<RequestEntry>),
    /// The application has chosen a position in a partition. A share consumer has no offset.
    Positioned {
        topic_partition: TopicPartition,
        offset: Option<i64>,
    },
    /// The offsets of the application's groups. Those of a share group follow its
    /// acknowledgements.
    Commits(Vec<(TopicPartition, i64)>),
    RebalanceBegan,
    RebalanceEnded,
    TransactionEnded {
        id: String,
        is_committed: bool,
    },
    /// A transaction has outlasted the test's wait, and may hide results.
    TransactionStaysOpen(String),
    /// A sink now has this many results of a record, the first of them at this place.
    Results {
        sink: usize,
        record: Number,
        count: u32,
        first: ResultPlace,
    },
    /// This sink has shown the ids of several records on one line.
    SharedLine(usize),
    /// `--results` has printed the ids of an earlier run.
    Leftovers,
    DeadLetter(Number),
    /// The application has shown that a bad record like this one becomes a dead letter.
    DeadLetterDue(Number),
    /// The application has declined all requests for `--stuck-after`, and this one last.
    Refusing(Number),
    /// A topic that the plan does not name has these records' ids, at these places.
    Sighted {
        topic: String,
        records: Vec<Number>,
        #[serde(default)]
        places: Vec<ResultPlace>,
    },
    /// `--verify` has run. If it has failed, these lines say how.
    Verified {
        failure: Option<Vec<String>>,
    },
    /// What the application has printed about a record.
    Printed {
        record: Number,
        lines: Vec<String>,
    },
    /// The instance that has just exited had printed these lines last.
    LastLines(Vec<String>),
    /// Neither a restart nor skipping input has got the application going.
    Blocked,
    /// The application has caught up on a standby. That had lacked the commits or the results of
    /// these processed records, and so many input records.
    Lagged {
        processed: Vec<Number>,
        lost_inputs: usize,
    },
}

/// The partition and offset of a result. Outside Kafka, 0 and the number of the line or request.
pub type ResultPlace = (i32, i64);

/// Why the test could not make the calls to a dependency fail after its outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SparingReason {
    IdsUnseen,
    SlowRecovery,
    NoCall,
}

/// A call to a dependency that the test has made fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DependencyCall {
    /// For HTTP: the method and the path.
    pub request: Option<String>,
    /// Those whose ids it has shown.
    pub records: Vec<Number>,
    pub failure: CallFailure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallFailure {
    /// Its connection was reset, because the dependency was down.
    Disconnected,
    NotExecuted,
    Status(u16),
    ResponseLost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InputKind {
    /// Made from the sample with this index.
    Valid(usize),
    /// Made from a sample too, but in a transaction that was aborted.
    Aborted(usize),
    /// Made from a sample too, but deleted before the application could read it.
    Deleted(usize),
    /// Made from a sample too, but with an odd field, or a quirk for which an application may
    /// reject it. It needs no result.
    Odd(usize),
    Unparsable,
    /// Its value has no bytes.
    Empty,
    Tombstone,
}

/// What a fault has hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    Process,
    Write,
    /// The members of a group, or their commits.
    Group,
    Broker,
    Dependency,
    Input,
    Mirror,
    /// Nothing: the sentence is about an earlier fault, or about a step that follows from it.
    Remark,
}

/// A change in the life of one instance of the application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceChange {
    Started,
    /// By itself, with this status.
    Exited(String),
    AskedToStop,
    Stopped,
    Killed,
    Frozen,
    Woken,
}

impl FaultKind {
    /// Whether it can make the work on a valid record fail.
    pub fn interrupts_work(self) -> bool {
        match self {
            FaultKind::Process | FaultKind::Write | FaultKind::Broker | FaultKind::Dependency => {
                true
            }
            FaultKind::Group | FaultKind::Input | FaultKind::Mirror | FaultKind::Remark => false,
        }
    }
}

impl InputKind {
    /// The sample of a valid record.
    pub fn sample(self) -> Option<usize> {
        if let InputKind::Valid(sample) = self { Some(sample) } else { None }
    }

    /// The sample of any record that is made from one.
    pub fn pattern(self) -> Option<usize> {
        match self {
            InputKind::Valid(sample)
            | InputKind::Aborted(sample)
            | InputKind::Deleted(sample)
            | InputKind::Odd(sample) => Some(sample),
            InputKind::Unparsable | InputKind::Empty | InputKind::Tombstone => None,
        }
    }

    pub fn is_odd(self) -> bool {
        matches!(self, InputKind::Odd(_))
    }

    pub fn is_unreadable(self) -> bool {
        matches!(self, InputKind::Unparsable | InputKind::Empty | InputKind::Tombstone)
    }
}

impl InstanceChange {
    pub fn is_exit(&self) -> bool {
        matches!(self, InstanceChange::Exited(_))
    }

    pub fn is_end(&self) -> bool {
        matches!(
            self,
            InstanceChange::Exited(_) | InstanceChange::Stopped | InstanceChange::Killed
        )
    }
}

/// What follows "Instance 1".
impl fmt::Display for InstanceChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InstanceChange::Started => f.write_str("was started"),
            InstanceChange::Exited(status) => write!(f, "exited ({status})"),
            InstanceChange::AskedToStop => f.write_str("was asked to stop"),
            InstanceChange::Stopped => f.write_str("stopped"),
            InstanceChange::Killed => f.write_str("was killed"),
            InstanceChange::Frozen => f.write_str("was frozen"),
            InstanceChange::Woken => f.write_str("woke up"),
        }
    }
}
