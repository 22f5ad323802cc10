//! What applications, operators, sources and faults can do. A step is one line of text: its word,
//! and then its fields. Any list of steps can run, because a step that makes no sense at its place
//! is refused by the cluster or does nothing.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::command_line::CommandLine;
use super::names::{Api, Cluster, Feature, Group, Partition, Topic, User};
use super::quirks::Quirk;

/// Defines the steps together with their printing and parsing.
macro_rules! steps {
    ($($(#[$doc:meta])* $word:literal => $variant:ident $(($($field:ident: $type:ty),+))?,)*) => {
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum HistoryStep {
            $($(#[$doc])* $variant $(($($type),+))?,)*
        }

        impl HistoryStep {
            pub const WORDS: &[&str] = &[$($word),*];
        }

        impl fmt::Display for HistoryStep {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(HistoryStep::$variant $(($($field),+))? => {
                        f.write_str($word)?;
                        $($(write!(f, " {}", $field)?;)+)?
                    })*
                }
                Ok(())
            }
        }

        impl FromStr for HistoryStep {
            type Err = String;

            fn from_str(line: &str) -> Result<HistoryStep, String> {
                let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
                match word {
                    $($word => {
                        $(
                            // The last field takes the rest of the line.
                            let mut words = rest.splitn([$(stringify!($field)),+].len(), ' ');
                            $(let $field = parse_field(stringify!($field), words.next())?;)+
                        )?
                        Ok(HistoryStep::$variant $(($($field),+))?)
                    })*
                    _ => Err(format!("no step is called `{word}`")),
                }
            }
        }
    };
}

steps! {
    /// Seeds the clusters' own choices, such as timeouts. Like `with`, it applies from the start.
    "seed" => Seed(seed: u64),
    "with" => With(feature: Feature),

    /// Writes one batch. On `table`, it writes a batch for each record, to the next few keys.
    "write" => Write(cluster: Cluster, partition: Partition, count: u64),
    /// Writes tombstones for the keys of `table` that have gone longest without an update.
    "erase" => Erase(cluster: Cluster, count: usize),
    /// Keeps updating one other key of `table`, until its tombstones have had time to expire.
    "compact" => Compact(cluster: Cluster),
    /// Writes a record in the cluster's open transaction, or in a new one.
    "transact" => Transact(cluster: Cluster, partition: Partition),
    "commit" => Commit(cluster: Cluster),
    "abort" => Abort(cluster: Cluster),
    /// Reads at most this many records from the group's offset on, and commits.
    "consume" => Consume(cluster: Cluster, group: Group, partition: Partition, count: usize),
    /// Adds an idle member to `billing`, which stays until `leave`.
    "join" => Join(cluster: Cluster, topic: Topic),
    /// Polls and commits with a trial consumer of `billing`. It begins only on a read-only topic,
    /// stays until `leave`, and keeps its position when it has to join again, as librdkafka does.
    "trial" => Trial(cluster: Cluster, partition: Partition),
    "leave" => Leave(cluster: Cluster),

    /// Runs a command to its end. See [`CommandLine`].
    "run" => Run(cluster: Cluster, command: CommandLine),
    /// Kills the command after this many milliseconds.
    "interrupt" => Interrupt(millis: u64, cluster: Cluster, command: CommandLine),
    /// Loses or delays some of the command's requests and responses, and may kill it at one.
    "disturb" => Disturb(cluster: Cluster, command: CommandLine),
    /// If the next step is a command, takes this step so many milliseconds after that has begun.
    "meanwhile" => Meanwhile(millis: u64, step: Box<HistoryStep>),
    /// Replaces a setting of the cluster's mirror. The value `default` removes it.
    "configure" => Configure(cluster: Cluster, key: String, value: String),
    "set" => Set(cluster: Cluster, topic: Topic, key: String, value: String),
    "create-topic" => CreateTopic(cluster: Cluster, topic: Topic),
    "delete-topic" => DeleteTopic(cluster: Cluster, topic: Topic),
    /// Raises the number of partitions. No application uses the new ones.
    "grow-topic" => GrowTopic(cluster: Cluster, topic: Topic, count: i32),
    /// Deletes all but this many offsets.
    "delete-records" => DeleteRecords(cluster: Cluster, partition: Partition, kept: i64),
    /// Sets a group this many offsets before the log's end, or to its start.
    "reset" => Reset(cluster: Cluster, group: Group, partition: Partition, lag: i64),
    "delete-group" => DeleteGroup(cluster: Cluster, group: Group),
    /// Adds an ACL that allows reading.
    "grant" => Grant(cluster: Cluster, user: User, topic: Topic),
    "deny" => Deny(cluster: Cluster, user: User, topic: Topic),
    /// Removes both kinds of ACL.
    "revoke" => Revoke(cluster: Cluster, user: User, topic: Topic),

    /// A behaves like this towards B and the tools, until `mend`.
    "quirk" => Behave(quirk: Quirk),
    /// Delays the next few such responses to the cluster's mirror.
    "delay" => Delay(cluster: Cluster, api: Api, millis: u64),
    /// Cuts the link of the cluster's mirror, until `mend`.
    "cut" => Cut(cluster: Cluster),
    /// Neither mirrors nor tools reach the cluster until `mend`. Applications still do.
    "outage" => Outage(cluster: Cluster),
    /// Ends all cuts and outages.
    "reconnect" => Reconnect,
    /// Ends all faults and quirks, and starts all nodes.
    "mend" => Mend,
    /// Copies the logs of a cluster of one node.
    "snapshot" => Snapshot(cluster: Cluster),
    /// The cluster returns with the logs of its last `snapshot`.
    "revert" => Revert(cluster: Cluster),
    /// The same, but groups and transactions keep their state, as after a power cut.
    "lose-tail" => LoseTail(cluster: Cluster),
    /// The cluster returns empty, with another id.
    "rebuild" => Rebuild(cluster: Cluster),
    /// Moves one cluster's clock.
    "skew" => Skew(cluster: Cluster, seconds: i64),
    /// Moves all clocks forward.
    "age" => Age(minutes: i64),

    /// Kills all nodes, and starts them again.
    "restart" => Restart(cluster: Cluster),
    "power-cut" => PowerCut(cluster: Cluster),
    /// Restarts a partition's leader, so that another node takes over if there is one.
    "elect" => Elect(cluster: Cluster, partition: Partition),
    /// Stops one of three nodes, until `mend`.
    "stop-node" => StopNode(cluster: Cluster, node: i32),
    /// Delays all messages from one node to another, or between its own parts, until `mend`.
    "slow-link" => SlowLink(cluster: Cluster, from: i32, to: i32, millis: u64),
    /// One random fault in a cluster of three nodes: crashes, a cut or lossy link, or a failed
    /// write. The cluster is healed afterwards.
    "nemesis" => Nemesis(cluster: Cluster),
    /// One of three nodes returns with an empty disk.
    "replace-disk" => ReplaceDisk(cluster: Cluster, node: i32),
    /// Replaces every replica in a cluster of three nodes.
    "reassign" => Reassign(cluster: Cluster),
    /// Kills the actors at a path of `heliograph chaos tree`.
    "kill" => Kill(cluster: Cluster, actors: String),

    "wait" => Wait(millis: u64),
    /// Lets the mirrors catch up, and checks their verdicts and the promises that take time.
    "check" => Check,
    /// Ends all faults, fails back, follows the verdict's advice, and moves to B as planned.
    "calm" => Calm,
}

fn parse_field<T: FromStr<Err: fmt::Display>>(
    name: &str,
    word: Option<&str>,
) -> Result<T, String> {
    let word = word.ok_or_else(|| format!("its {name} is missing"))?;
    word.parse().map_err(|error| format!("its {name} is `{word}`: {error}"))
}

impl FromStr for Box<HistoryStep> {
    type Err = String;

    fn from_str(line: &str) -> Result<Box<HistoryStep>, String> {
        line.parse().map(Box::new)
    }
}

impl HistoryStep {
    /// Whether it applies from the start, wherever it stands.
    pub fn is_prelude(&self) -> bool {
        matches!(self, HistoryStep::Seed(_) | HistoryStep::With(_))
    }

    /// The cluster on which it acts.
    pub fn cluster(&self) -> Option<Cluster> {
        self.to_string().split(' ').take(3).find_map(|word| word.parse().ok())
    }

    /// The command that it runs, and where.
    pub fn command(&self) -> Option<(Cluster, &CommandLine)> {
        match self {
            HistoryStep::Run(cluster, command)
            | HistoryStep::Interrupt(_, cluster, command)
            | HistoryStep::Disturb(cluster, command) => Some((*cluster, command)),
            _ => None,
        }
    }

    /// The cluster whose disks it damages.
    pub fn damaged_cluster(&self) -> Option<Cluster> {
        match self {
            HistoryStep::Revert(cluster)
            | HistoryStep::LoseTail(cluster)
            | HistoryStep::Rebuild(cluster)
            | HistoryStep::PowerCut(cluster) => Some(*cluster),
            _ => None,
        }
    }
}

/// A step that runs a command.
pub fn run(cluster: Cluster, line: &str) -> HistoryStep {
    HistoryStep::Run(cluster, CommandLine::new(line))
}

/// Reads steps from lines. A semicolon also separates steps, and `#` begins a comment.
pub fn parse(text: &str) -> Vec<HistoryStep> {
    let code = text.lines().map(|line| line.split_once('#').map_or(line, |(code, _)| code));
    let lines = code.flat_map(|line| line.split(';')).map(str::trim);
    let lines = lines.filter(|line| !line.is_empty());
    lines.map(|line| line.parse().unwrap_or_else(|error| panic!("`{line}`: {error}"))).collect()
}

/// What the steps `seed` and `with` say.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    pub seed: u64,
    features: BTreeSet<Feature>,
}

impl Setup {
    pub fn of(steps: &[HistoryStep]) -> Setup {
        let mut setup = Setup::default();
        for step in steps {
            match step {
                HistoryStep::Seed(seed) => setup.seed = *seed,
                HistoryStep::With(feature) => _ = setup.features.insert(*feature),
                _ => {}
            }
        }
        setup
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn clusters(&self) -> &'static [Cluster] {
        if self.has(Feature::Chain) { Cluster::ALL } else { &Cluster::ALL[..2] }
    }

    /// Whether a cluster has three nodes instead of one.
    pub fn is_large(&self, cluster: Cluster) -> bool {
        match cluster {
            Cluster::A => self.has(Feature::LargeSource),
            Cluster::B => self.has(Feature::LargeDestination),
            Cluster::C => false,
        }
    }

    pub fn has_authorizer(&self, cluster: Cluster) -> bool {
        let feature = match cluster {
            Cluster::A => Feature::SourceAuthorizer,
            Cluster::B | Cluster::C => Feature::DestinationAuthorizer,
        };
        self.has(Feature::Logins) && self.has(feature)
    }
}

#[test]
fn steps_are_printed_as_they_are_parsed() {
    let lines = ["check", "write A orders-1 3", "interrupt 5 B kafka-mirrors --stop --topics .*"];
    let steps = parse(&format!("# A comment\n{}; {}\n\n{}", lines[0], lines[1], lines[2]));
    assert_eq!(steps[1], HistoryStep::Write(Cluster::A, Partition::Orders1, 3));
    assert_eq!(steps.iter().map(ToString::to_string).collect::<Vec<_>>(), lines);
}

#[test]
fn wrong_step_is_refused_with_its_cause() {
    let error = |line: &str| line.parse::<HistoryStep>().unwrap_err();
    assert_eq!(error("jump A"), "no step is called `jump`");
    assert_eq!(error("write A orders-0"), "its count is missing");
    assert_eq!(error("cut D"), r#"its cluster is `D`: expected one of ["A", "B", "C"]"#);
}
