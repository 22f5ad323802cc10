//! What applications assume although Kafka does not promise it, and how the test checks each
//! assumption. The guide "What PASSED means" is generated from this table, and
//! `PUBLIC_FAILURES.md` has the failures from which it was derived.

mod tests;

use Check::{EveryRun, Quirks, Scenarios, Untested};

/// An assumption, and its check. No sentence has its full stop.
type Row = (&'static str, Check);

enum Check {
    Scenarios(&'static [&'static str]),
    /// This scenario has the quirks of these names.
    Quirks(&'static str, &'static [&'static str]),
    /// How the usual input already breaks the assumption.
    EveryRun(&'static str),
    /// Why it has no scenario.
    Untested(&'static str),
}

/// The rows under their headings.
const TABLE: &[(&str, &[Row])] = &[
    ("Records", RECORDS),
    ("Time", TIME),
    ("Offsets and partitions", OFFSETS),
    ("The process and its group", PROCESS),
    ("The cluster", CLUSTER),
    ("Databases and other services", DEPENDENCIES),
];

const RECORDS: &[Row] = &[
    ("Every record has a key", Quirks("unusual-keys", &["no-key", "empty-key"])),
    ("A key stays in one partition", Quirks("unusual-keys", &["moved-key"])),
    ("A key is used only once", EveryRun("The generated keys repeat, with different values")),
    ("Every record has a value", Scenarios(&["tombstone"])),
    ("Every value can be parsed and makes sense", Scenarios(&["bad-record"])),
    (
        "Values are small, and never get a new field",
        Quirks("unusual-records", &["large-value", "unknown-field"]),
    ),
    ("Every record has headers", EveryRun("The records have none")),
    (
        "A header is text, and its name is unique",
        Quirks("unusual-records", &["null-header", "binary-header", "repeated-header"]),
    ),
    ("A producer writes each record once", Quirks("unusual-records", &["written-twice"])),
    ("Nothing is compressed", Quirks("compressed-input", &["gzip", "snappy", "lz4", "zstd"])),
    (
        "Keys and values keep their format and schema",
        Untested("The test knows only your samples, so write one for each format"),
    ),
    (
        "Equal values are the same event",
        Untested("The test needs an id in each record to find its results"),
    ),
    (
        "Stored bytes are never damaged",
        Untested("Kafka refuses such a write, and the test damages no file"),
    ),
];

const TIME: &[Row] = &[
    ("Records are recent", Quirks("timestamps", &["old"])),
    ("Timestamps ascend, and all clocks agree", Quirks("timestamps", &["earlier", "future"])),
    ("No two records have the same timestamp", Quirks("unusual-records", &["equal-timestamps"])),
    (
        "No timestamp is far in the future, or absent",
        Untested(
            "The first would make correct windows drop all later records, and current \
             producers do not write the second",
        ),
    ),
    ("More input always follows", EveryRun("The input pauses until all its results have come")),
    ("Input arrives at a steady pace", Scenarios(&["backlog"])),
];

const OFFSETS: &[Row] = &[
    ("An offset is never used twice", Scenarios(&["recreated-topic"])),
    (
        "An offset identifies a record without its partition and topic",
        EveryRun("All partitions use the same offsets"),
    ),
    ("Offsets have no gaps, and all input was committed", Scenarios(&["aborted-input"])),
    ("The last offset of a partition is a record", Quirks("aborted-input", &["committed"])),
    ("Records stay until they are read, and offsets begin at 0", Scenarios(&["retention"])),
    (
        "The partitions are fixed, and the group has an offset in each",
        Scenarios(&["new-partition"]),
    ),
    (
        "Records of different partitions or topics come in order",
        EveryRun(
            "The partitions are written at the same time, and with `--same-ids` \
             either side of a join can come first",
        ),
    ),
    (
        "Offsets fit into 32 bits",
        Untested("Only two billion records would get a partition that far"),
    ),
    (
        "Nobody rewinds the group",
        Untested("A correct application with transactions repeats its results then"),
    ),
];

const PROCESS: &[Row] = &[
    (
        "A record that was received will be finished",
        Scenarios(&["kill-at-commit", "kill-before-output", "kill-before-call"]),
    ),
    ("Records finish in the order in which they began", Scenarios(&["slow-partition"])),
    ("A record is delivered once", Scenarios(&["kill-before-commit"])),
    ("What is in memory will be stored", Scenarios(&["kill-after-promise", "kill-in-join"])),
    ("It is stopped only when it is idle", Scenarios(&["stop", "down-and-stop"])),
    ("It keeps its partitions", Scenarios(&["rebalance", "down-and-rebalance"])),
    ("One process does all the work", Scenarios(&["deployment"])),
    ("Only one instance works on a partition", Scenarios(&["freeze"])),
    ("A commit succeeds", Scenarios(&["commit-fails", "coordinator-crash"])),
    (
        "Every instance gets a partition",
        Untested("A fault that hits an idle instance would test nothing"),
    ),
];

const CLUSTER: &[Row] = &[
    ("A write succeeds", Scenarios(&["write-fails", "write-too-large", "dead-letter-fails"])),
    (
        "A write without an acknowledgement was not stored",
        Scenarios(&["lost-ack", "transaction-crash"]),
    ),
    ("A write that the leader has is safe", Scenarios(&["leader-crash"])),
    (
        "Kafka is always there, and responds quickly",
        Scenarios(&["actors-killed", "slow-broker", "cluster-hangs", "outage"]),
    ),
    ("Kafka is there when the application starts", Scenarios(&["start-in-outage"])),
    ("A standby has all records and commits", Scenarios(&["failover"])),
    (
        "Kafka's logins and permissions, and the schema registry, keep working",
        Untested(
            "The test causes no faults in them, but `write-fails` refuses a write for \
             good",
        ),
    ),
];

const DEPENDENCIES: &[Row] = &[
    (
        "A dependency is always there, and responds quickly",
        Scenarios(&["dependency-down", "dependency-hangs"]),
    ),
    ("A call succeeds", Scenarios(&["call-fails", "call-gets-500", "call-gets-429"])),
    ("A status of 4xx is the record's fault", Scenarios(&["call-gets-401", "call-gets-403"])),
    ("A call without a response was not executed", Scenarios(&["lost-response"])),
    (
        "Its own logic is right",
        Untested(
            "The test looks only for ids. Check the contents of results with \
             `--verify`",
        ),
    ),
];
