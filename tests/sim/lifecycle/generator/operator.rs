//! What operators do, whether or not it makes sense at that moment.

use super::choices::Choices;
use crate::lifecycle::command_line::CommandLine;
use crate::lifecycle::names::Cluster::{self, A, B};
use crate::lifecycle::names::{Api, Feature, Group, Topic, User};
use crate::lifecycle::steps::HistoryStep::{
    self, Check, Configure, Consume, CreateTopic, Cut, Delay, DeleteGroup, DeleteTopic, Deny,
    Disturb, Grant, Interrupt, Meanwhile, Outage, Reconnect, Reset, Restart, Revoke, Set,
};
use crate::lifecycle::steps::run;

const DRAIN: &str = "--drain --quiet-period 1s --timeout 10s";
const FAILBACK_OPTIONS: &str = "--from SOURCE --quiet-period 1s --timeout 10s";
const ONE_DAY_MS: &str = "86400000";

/// Runs a command once, twice, beside another step, over a slow link, or with a fault and then
/// perhaps again.
fn attempt(choices: &Choices<'_>, cluster: Cluster, line: &str) -> Vec<HistoryStep> {
    let command = CommandLine::new(line);
    let first = match choices.below(12) {
        0 => run(cluster, line),
        1 => Interrupt(choices.below(2_000) >> choices.below(7), cluster, command),
        2 => Disturb(cluster, command),
        3 | 4 => return interleave(choices, cluster, run(cluster, line)),
        5 => {
            let delay = Delay(cluster, choices.pick(&[Api::Fetch, choices.pick(Api::ALL)]), 1_300);
            return vec![delay, run(cluster, line), Check];
        }
        _ => return vec![run(cluster, line)],
    };
    [Some(first), (!choices.one_in(3)).then(|| run(cluster, line))].into_iter().flatten().collect()
}

/// Lets an application or a fault come between a command's requests.
fn interleave(choices: &Choices<'_>, cluster: Cluster, command: HistoryStep) -> Vec<HistoryStep> {
    let faults = [Outage(cluster.source()), Cut(cluster), Restart(A), Restart(B)];
    let Some(other) =
        (if choices.one_in(3) { Some(choices.pick(&faults)) } else { choices.activity().pop() })
    else {
        return vec![command];
    };
    let is_cut = matches!(other, Outage(_) | Cut(_));
    let mut steps =
        vec![Meanwhile(choices.below(2_000) >> choices.below(6), Box::new(other)), command];
    steps.extend(is_cut.then_some(Reconnect));
    steps
}

fn option(choices: &Choices<'_>, chances: u64, option: &str) -> String {
    if choices.one_in(chances) { option.to_owned() } else { String::new() }
}

fn configure(cluster: Cluster, key: &str, value: &str) -> HistoryStep {
    Configure(cluster, key.to_owned(), value.to_owned())
}

pub fn create_mirror(choices: &Choices<'_>, cluster: Cluster) -> Vec<HistoryStep> {
    let topics = if choices.one_in(8) { "orders,table" } else { ".*" };
    if cluster == B && choices.is_standby() {
        let forward = option(choices, 6, "--forward");
        let since = option(choices, 15, "--since latest");
        return vec![run(
            B,
            &format!("standby create --from SOURCE --topics {topics} {forward} {since}"),
        )];
    }

    let mut steps = vec![run(cluster, "kafka-mirrors --create --mirror-config SOURCE")];
    if choices.one_in(if cluster == B { 4 } else { 2 }) {
        steps.push(configure(cluster, "mirror.deletion.delay.ms", ONE_DAY_MS));
    }
    if choices.setup.has_authorizer(cluster) && choices.one_in(2) {
        steps.push(configure(cluster, "mirror.acl.include", "*"));
    }
    if cluster != A {
        let options =
            [option(choices, 15, "--from latest"), option(choices, 2, "--wait")].join(" ");
        steps.push(run(cluster, &format!("kafka-mirrors --start --topics {topics} {options}")));
    }
    steps
}

pub fn check(_: &Choices<'_>) -> Vec<HistoryStep> {
    vec![Check]
}

/// An unplanned failover, mostly during an outage.
pub fn fail_over(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let mut steps = Vec::new();
    if choices.one_in(2) {
        steps.push(Outage(A));
        steps.extend(choices.maybe(2, || choices.activity()));
    }
    steps.extend(stop(choices));
    steps
}

/// Makes topics writable on B, whether or not A works.
pub fn stop(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let line = if choices.is_standby() && !choices.one_in(4) {
        format!("standby failover {}", option(choices, 3, "--force"))
    } else {
        format!(
            "kafka-mirrors --stop --topics {} {}",
            choices.topics(),
            option(choices, 2, "--json")
        )
    };
    attempt(choices, B, &line)
}

pub fn drain(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.destination();
    let line = if cluster == B && choices.is_standby() && !choices.one_in(4) {
        "standby switchover --timeout 70s".to_owned()
    } else {
        format!("kafka-mirrors --stop --topics {} {DRAIN} --json", choices.topics())
    };
    let line = line + choices.pick(&["", " --deletions apply", " --deletions keep"]);
    let mut steps: Vec<_> = choices.one_in(2).then_some(Check).into_iter().collect();
    steps.extend(attempt(choices, cluster, &line));
    steps
}

/// Follows the manual's failback for some of its steps, with applications in between.
pub fn fail_back(choices: &Choices<'_>) -> Vec<HistoryStep> {
    if !choices.has_failed_over() && !choices.one_in(10) {
        return Vec::new();
    }
    let topics = choices.topics();
    let mut steps: Vec<_> = (!choices.one_in(5)).then_some(Reconnect).into_iter().collect();
    if choices.setup.has(Feature::Kafka) {
        let options = [
            if topics == ".*" { String::new() } else { format!("--topics {topics}") },
            option(choices, 6, choices.pick(&["--offsets kafka", "--offsets standby"])),
            option(choices, 8, "--shift-offsets"),
            option(choices, 10, &format!("--leave-behind {}", choices.topic())),
            option(choices, 10, "--take-along refunds"),
            option(choices, 8, "--force"),
            option(choices, 8, "--until copied"),
        ];
        let line = format!("standby failback {FAILBACK_OPTIONS} {}", options.join(" "));
        steps.extend(attempt(choices, B, &line));
        return steps;
    }

    if !choices.view.has_mirror(A) {
        steps.extend(create_mirror(choices, A));
    }
    let guide = [
        (A, format!("kafka-mirrors --start --topics {topics} {}", start_options(choices))),
        (A, format!("kafka-mirrors --stop --topics {topics} {DRAIN}")),
        (B, format!("kafka-mirrors --start --topics {topics} {}", start_options(choices))),
    ];
    for (cluster, line) in guide.into_iter().take(choices.pick(&[1, 2, 3, 3])) {
        steps.extend(attempt(choices, cluster, &line));
        steps.extend(choices.maybe(4, || choices.phrase()));
    }
    steps
}

fn start_options(choices: &Choices<'_>) -> String {
    let consent = ["", "", "--discard-local-records", "--discard-local-records --export FILE"];
    format!("{} {}", choices.pick(&consent), option(choices, 2, "--wait"))
}

pub fn start_again(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.destination();
    let line = if cluster == B && choices.is_standby() && choices.one_in(2) {
        format!("standby create --from SOURCE {}", option(choices, 3, "--unattended"))
    } else {
        format!("kafka-mirrors --start --topics {} {}", choices.topics(), start_options(choices))
    };
    let mut steps = attempt(choices, cluster, &line);
    steps.extend(choices.one_in(2).then_some(Check));
    steps
}

pub fn pause_or_resume(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let action = choices.pick(&["--pause", "--pause", "--resume", "--resume", "--recover"]);
    let topics = choices.pick(&[choices.topics(), choices.pick(Topic::ALL).to_string()]);
    let line = format!("kafka-mirrors {action} --topics {topics}");
    let mut steps = attempt(choices, choices.destination(), &line);
    steps.extend(choices.activity());
    steps.extend(choices.one_in(2).then_some(Check));
    steps
}

/// A command that changes nothing.
pub fn inspect(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let mut lines = vec![
        "kafka-mirrors --verify --mirror-config SOURCE --json",
        "kafka-mirrors --verify --mirror-config SOURCE --json",
        "kafka-mirrors --verify --mirror-config SOURCE --json --complete",
        "kafka-mirrors --start --topics .* --dry-run --json",
        "kafka-mirrors --stop --topics .* --dry-run --json",
        "kafka-mirrors --describe --verbose",
        "kafka-mirrors --list",
    ];
    if choices.is_standby() {
        lines.extend([
            "standby status --all",
            "standby failover --dry-run",
            "standby failback --from SOURCE --dry-run",
            "standby export FILE --from SOURCE",
        ]);
    }
    let line = choices.pick(&lines);
    vec![Check, run(if line.starts_with("standby") { B } else { choices.destination() }, line)]
}

pub fn use_rare_command(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let topic = choices.topic();
    if !choices.is_standby() {
        let cluster = choices.destination();
        let mut steps = attempt(choices, cluster, "kafka-mirrors --delete");
        steps.extend(choices.maybe(2, || create_mirror(choices, cluster)));
        return steps;
    }
    let lines = [
        format!("standby restore {FAILBACK_OPTIONS}"),
        format!("standby restore {FAILBACK_OPTIONS} --topics {topic}"),
        format!("standby drop --topics {topic}"),
        format!("standby create --exclude {topic}"),
        format!("standby create --forward={}", choices.one_in(2)),
        "standby create --forward --failover-after 3s".to_owned(),
        "standby remove".to_owned(),
        "standby disarm".to_owned(),
        "standby arm".to_owned(),
    ];
    attempt(choices, B, &choices.pick(&lines))
}

/// Moves one group or one topic for good, and later cleans up on A.
pub fn migrate_in_stages(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    let topic = partition.topic();
    if choices.one_in(2) {
        let group = choices.pick(Group::ALL);
        let step = if group == Group::Billing {
            run(B, &format!("kafka-mirrors --stop --groups {group} {DRAIN}"))
        } else {
            configure(B, "mirror.groups.exclude", group.name())
        };
        return vec![Check, step, Consume(B, group, partition, 100)];
    }
    let mut steps = attempt(choices, B, &format!("kafka-mirrors --stop --topics {topic} {DRAIN}"));
    steps.push(configure(B, "mirror.topics.exclude", topic.name()));
    steps.extend(choices.one_in(2).then_some(DeleteTopic(A, topic)));
    steps
}

/// Replaces a list of exclusions, as `--add-config` does.
pub fn exclude(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let cluster = choices.destination();
    if choices.one_in(3) {
        return vec![configure(cluster, "mirror.topics.exclude", choices.topic().name())];
    }
    let group = if choices.one_in(5) { "default" } else { choices.group().name() };
    vec![configure(cluster, "mirror.groups.exclude", group)]
}

pub fn configure_mirror(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let (key, value) = choices.pick(&[
        ("mirror.deletion.delay.ms", ONE_DAY_MS),
        ("mirror.deletion.delay.ms", "0"),
        ("mirror.pid.reset", "on-write"),
        ("mirror.follow.truncation", "true"),
        ("mirror.follow.truncation", "default"),
    ]);
    vec![configure(choices.destination(), key, value)]
}

pub fn change_topic_setting(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    let (key, value) = choices.pick(&[
        ("cleanup.policy", "compact"),
        ("cleanup.policy", "delete"),
        ("cleanup.policy", "compact,delete"),
        ("retention.ms", "3600000"),
        ("retention.ms", "-1"),
        ("max.message.bytes", "500000"),
    ]);
    vec![Set(choices.home(partition), partition.topic(), key.to_owned(), value.to_owned())]
}

pub fn change_groups(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let partition = choices.partition();
    let cluster = if choices.one_in(4) { choices.cluster() } else { choices.home(partition) };
    let group = choices.group();
    let reset = Reset(cluster, group, partition, choices.pick(&[0, 2, 100]));
    vec![if choices.one_in(3) { DeleteGroup(cluster, group) } else { reset }]
}

pub fn create_or_delete_topic(choices: &Choices<'_>) -> Vec<HistoryStep> {
    let topic = if choices.one_in(2) { Topic::Refunds } else { choices.topic() };
    let cluster = choices.pick(&[A, A, B]);
    match choices.below(4) {
        0 => vec![DeleteTopic(cluster, topic)],
        1 => vec![DeleteTopic(cluster, topic), CreateTopic(cluster, topic)],
        2 => vec![CreateTopic(cluster, topic), CreateTopic(cluster.source(), topic)],
        _ => vec![CreateTopic(cluster, topic)],
    }
}

/// Changes an ACL on one cluster, or the same one on both.
pub fn change_acls(choices: &Choices<'_>) -> Vec<HistoryStep> {
    if !choices.setup.has_authorizer(A) {
        return Vec::new();
    }
    let topic = choices.topic();
    let user = choices.favour(User::ALL, 16);
    let cluster = choices.pick(&[A, choices.home(topic.partitions().next().unwrap()), B]);
    match choices.below(6) {
        0 => vec![Grant(cluster, user, topic)],
        1 | 2 => vec![Grant(A, user, topic), Grant(B, user, topic)],
        3 => vec![Deny(cluster, choices.pick(&User::PEOPLE), topic), Check],
        _ => vec![Revoke(cluster, user, topic), Check],
    }
}
