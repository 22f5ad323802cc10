//! Turns the arguments of the mirrors tool into one action, with the checks of KIP-1279 in their
//! order. Every check that needs no server is made here.

use std::path::PathBuf;
use std::time::Duration;

use config::schema::split_list;
use operations::request::{LocalRecordsPolicy, TopicSelector};
use operations::stop::QUIET_PERIOD_MIN;

use super::arguments::Arguments;
use crate::cluster;

/// Printed when the tool is called without arguments.
const PURPOSE: &str = "Create cluster mirrors and manage mirrored topics.";
/// The topics that `--verify` compares unless `--topics` is given.
const ALL_TOPICS: &str = ".*";
/// MB per second that `--verify` reads from each cluster unless `--rate` is given: a fraction of
/// what a disk or a link between data centres carries.
const RATE_MB: u32 = 20;

/// A validated action on one cluster.
#[derive(Debug, PartialEq)]
pub struct MirrorsPlan {
    /// The destination's servers.
    pub bootstrap: Vec<String>,
    /// The action to run on the destination.
    pub action: MirrorsAction,
}

/// The actions, with the arguments that need parsing or a check. Plain flags such as `--json` are
/// read from [`Arguments`].
#[derive(Debug, PartialEq)]
pub enum MirrorsAction {
    Create { mirror: String, config: PathBuf },
    Start { mirror: String, topics: TopicSelector, exclude: Vec<String>, mode: StartMode },
    Stop { mirror: String, topics: TopicSelector, mode: StopMode },
    StartGroups { mirror: String, groups: Vec<String>, policy: LocalRecordsPolicy },
    StopGroups { mirror: String, groups: Vec<String>, mode: StopMode },
    Pause { mirror: String, topics: TopicSelector },
    Resume { mirror: String, topics: TopicSelector },
    Recover { mirror: String, topics: Option<TopicSelector> },
    Delete { mirror: String },
    List,
    Describe { mirror: Option<String>, topics: Option<TopicSelector> },
    Verify { mirror: String, config: PathBuf, topics: TopicSelector, rate_mb: u32 },
}

/// How `--start` treats records that only this cluster has.
#[derive(Debug, PartialEq)]
pub enum StartMode {
    /// Starts nothing if some would be discarded.
    Keep,
    /// Discards them.
    Discard,
    /// Saves them to a new file, then discards them.
    Export(PathBuf),
    /// Starts nothing, and says what would happen with or without `--discard-local-records`.
    DryRun { policy: LocalRecordsPolicy },
}

/// How long `--stop` waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Half a minute.
    Briefly,
    /// Until every partition is STOPPED.
    UntilStopped,
    /// Like `UntilStopped`, after waiting until the source is no longer in use.
    Drain { quiet_period: Option<Duration>, timeout: Option<Duration> },
    /// Stops nothing, and says what would happen.
    DryRun,
}

/// Why the arguments are invalid.
#[derive(Debug, PartialEq)]
pub struct UsageError {
    /// One line.
    pub message: String,
    /// Whether to print the full help first.
    pub with_help: bool,
}

fn refuse<T>(message: impl Into<String>) -> Result<T, UsageError> {
    Err(UsageError { message: message.into(), with_help: false })
}

/// Checks the arguments in the order of KIP-1279's tool.
pub fn plan(arguments: &Arguments) -> Result<MirrorsPlan, UsageError> {
    let chosen = chosen_actions(arguments);
    if chosen.is_empty() && arguments.export.is_some() {
        return refuse(
            "--export is only valid with --start. To save the records that only the source has, \
             run `heliograph standby export`.",
        );
    }
    let [name] = chosen[..] else {
        let nothing_given = chosen.is_empty() && arguments.bootstrap_server.is_none();
        let message =
            if nothing_given { PURPOSE.to_owned() } else { exactly_one_action_message() };
        return Err(UsageError { message, with_help: nothing_given });
    };
    let Some(servers) = &arguments.bootstrap_server else {
        return refuse("--bootstrap-server must be specified");
    };
    let action = action(name, arguments)?;
    if arguments.exclude.is_some() && !arguments.start {
        return refuse("--exclude is only valid with --start");
    }
    if arguments.json && !(name.has_json() || arguments.dry_run) {
        return refuse(
            "--json is only supported for describing mirrors, --verify, --stop and --dry-run",
        );
    }
    check_unused(name, arguments)?;
    match cluster::bootstrap_servers(servers) {
        Ok(bootstrap) => Ok(MirrorsPlan { bootstrap, action }),
        Err(message) => refuse(message),
    }
}

/// The options that only some actions use, each with those actions.
const ACTIONS_BY_OPTION: [(&str, IsGiven, &[ActionName]); 14] = {
    use ActionName::{Create, Describe, Pause, Recover, Resume, Start, Stop, Verify};
    [
        (
            "topics",
            |arguments| arguments.topics.is_some(),
            &[Start, Stop, Pause, Resume, Recover, Describe, Verify],
        ),
        ("groups", |arguments| arguments.groups.is_some(), &[Start, Stop]),
        ("mirror-config", |arguments| arguments.mirror_config.is_some(), &[Create, Verify]),
        ("dry-run", |arguments| arguments.dry_run, &[Start, Stop]),
        ("discard-local-records", |arguments| arguments.discard_local_records, &[Start]),
        ("export", |arguments| arguments.export.is_some(), &[Start]),
        ("wait", |arguments| arguments.wait, &[Start, Stop]),
        ("drain", |arguments| arguments.drain, &[Stop]),
        ("redirect-clients", |arguments| arguments.redirect_clients, &[Start, Stop]),
        ("complete", |arguments| arguments.complete, &[Verify]),
        ("from", |arguments| arguments.from.is_some(), &[Start]),
        ("failed", |arguments| arguments.failed, &[Describe]),
        ("watch", |arguments| arguments.watch, &[Describe]),
        ("rate", |arguments| arguments.rate.is_some(), &[Verify]),
    ]
};

/// Refuses options that the action would ignore: the user expects them to have an effect.
fn check_unused(action: ActionName, arguments: &Arguments) -> Result<(), UsageError> {
    for (option, is_given, actions) in ACTIONS_BY_OPTION {
        if is_given(arguments) && !actions.contains(&action) {
            let mut actions: Vec<String> = actions.iter().map(|name| name.option()).collect();
            let last = actions.pop().unwrap_or_default();
            let and = if actions.is_empty() { "" } else { " and " };
            let others = actions.join(", ");
            return refuse(format!("--{option} is only valid with {others}{and}{last}"));
        }
    }
    if arguments.mirror.is_some() && action == ActionName::List {
        return refuse("--mirror is not valid with --list, which shows all mirrors");
    }
    if (arguments.quiet_period.is_some() || arguments.timeout.is_some()) && !arguments.drain {
        return refuse("--quiet-period and --timeout are only valid with --drain");
    }
    if arguments.deletions.is_some() && !arguments.drain {
        return refuse("--deletions is only valid with --drain");
    }
    if arguments
        .timeout
        .is_some_and(|timeout| timeout <= arguments.quiet_period.unwrap_or(QUIET_PERIOD_MIN))
    {
        return refuse("--timeout must be longer than --quiet-period (at least 1s by default)");
    }
    if arguments.dry_run && arguments.wait {
        return refuse("--dry-run changes nothing, so there is nothing to --wait for");
    }
    if arguments.start && arguments.export.is_some() && !arguments.discard_local_records {
        return refuse(
            "--export saves what --discard-local-records discards: give both options, or leave \
             out both to keep the records",
        );
    }
    if arguments.start && arguments.export.is_some() && arguments.dry_run {
        return refuse("--dry-run discards nothing, so there is nothing to --export");
    }
    Ok(())
}

fn exactly_one_action_message() -> String {
    let options: Vec<String> = ACTIONS.iter().map(|(name, _)| name.option()).collect();
    format!("Command must include exactly one action: {} (see --help)", options.join(", "))
}

type IsGiven = fn(&Arguments) -> bool;

/// An action without its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ActionName {
    Create,
    Start,
    Stop,
    Pause,
    Resume,
    Recover,
    Delete,
    List,
    Describe,
    Verify,
}

impl ActionName {
    fn has_json(self) -> bool {
        matches!(self, Self::Describe | Self::Verify | Self::Stop)
    }

    /// Such as `--create`.
    fn option(self) -> String {
        format!("--{self:?}").to_lowercase()
    }
}

const ACTIONS: [(ActionName, IsGiven); 10] = [
    (ActionName::Create, |arguments| arguments.create),
    (ActionName::Start, |arguments| arguments.start),
    (ActionName::Stop, |arguments| arguments.stop),
    (ActionName::Pause, |arguments| arguments.pause),
    (ActionName::Resume, |arguments| arguments.resume),
    (ActionName::Delete, |arguments| arguments.delete),
    (ActionName::List, |arguments| arguments.list),
    (ActionName::Describe, |arguments| arguments.describe),
    (ActionName::Recover, |arguments| arguments.recover),
    (ActionName::Verify, |arguments| arguments.verify),
];

fn chosen_actions(arguments: &Arguments) -> Vec<ActionName> {
    let chosen = ACTIONS.iter().filter(|(_, is_given)| is_given(arguments));
    chosen.map(|(name, _)| *name).collect()
}

fn action(name: ActionName, arguments: &Arguments) -> Result<MirrorsAction, UsageError> {
    // The mirror is checked first, whatever else is missing.
    let mirror = || match arguments.mirror.clone() {
        Some(mirror) => Ok(mirror),
        None => refuse("--mirror must be specified"),
    };
    Ok(match name {
        ActionName::Create => MirrorsAction::Create {
            mirror: mirror()?,
            config: mirror_config(arguments, "creating")?,
        },
        ActionName::Start if arguments.groups.is_some() => MirrorsAction::StartGroups {
            mirror: mirror()?,
            groups: groups(arguments)?,
            policy: policy(arguments),
        },
        ActionName::Stop if arguments.groups.is_some() => MirrorsAction::StopGroups {
            mirror: mirror()?,
            groups: groups(arguments)?,
            mode: stop_mode(arguments),
        },
        ActionName::Start => MirrorsAction::Start {
            mirror: mirror()?,
            topics: topics(arguments, "starting")?,
            exclude: arguments.exclude.as_deref().map(split_list).unwrap_or_default(),
            mode: start_mode(arguments),
        },
        ActionName::Stop => MirrorsAction::Stop {
            mirror: mirror()?,
            topics: topics(arguments, "stopping")?,
            mode: stop_mode(arguments),
        },
        ActionName::Pause => {
            MirrorsAction::Pause { mirror: mirror()?, topics: topics(arguments, "pausing")? }
        }
        ActionName::Resume => {
            MirrorsAction::Resume { mirror: mirror()?, topics: topics(arguments, "resuming")? }
        }
        ActionName::Recover => {
            MirrorsAction::Recover { mirror: mirror()?, topics: optional_topics(arguments)? }
        }
        ActionName::Delete => MirrorsAction::Delete { mirror: mirror()? },
        ActionName::List => MirrorsAction::List,
        ActionName::Describe => MirrorsAction::Describe {
            mirror: arguments.mirror.clone(),
            topics: optional_topics(arguments)?,
        },
        ActionName::Verify => MirrorsAction::Verify {
            mirror: mirror()?,
            config: mirror_config(arguments, "verifying")?,
            topics: TopicSelector::parse(arguments.topics.as_deref().unwrap_or(ALL_TOPICS)),
            rate_mb: arguments.rate.unwrap_or(RATE_MB),
        },
    })
}

fn optional_topics(arguments: &Arguments) -> Result<Option<TopicSelector>, UsageError> {
    arguments.topics.as_ref().map(|_| topics(arguments, "selecting")).transpose()
}

fn stop_mode(arguments: &Arguments) -> StopMode {
    if arguments.dry_run {
        StopMode::DryRun
    } else if arguments.drain {
        StopMode::Drain { quiet_period: arguments.quiet_period, timeout: arguments.timeout }
    } else if arguments.wait {
        StopMode::UntilStopped
    } else {
        StopMode::Briefly
    }
}

/// The groups to move. Options that only concern topics are refused.
fn groups(arguments: &Arguments) -> Result<Vec<String>, UsageError> {
    let of_topics = [
        ("topics", arguments.topics.is_some()),
        ("exclude", arguments.exclude.is_some()),
        ("from", arguments.from.is_some()),
        ("export", arguments.export.is_some()),
        ("deletions", arguments.deletions.is_some()),
        ("dry-run", arguments.dry_run),
        ("wait", arguments.wait),
        ("json", arguments.json),
        ("redirect-clients", arguments.redirect_clients),
    ];
    if let Some((option, _)) = of_topics.iter().find(|(_, is_given)| *is_given) {
        return refuse(format!("--{option} cannot be combined with --groups"));
    }

    let groups = arguments.groups.as_deref().map(split_list).unwrap_or_default();
    if groups.is_empty() || groups.iter().any(|group| group.contains('*')) {
        return refuse("--groups takes the ids of groups, and no patterns");
    }
    Ok(groups)
}

fn policy(arguments: &Arguments) -> LocalRecordsPolicy {
    if arguments.discard_local_records {
        LocalRecordsPolicy::Discard
    } else {
        LocalRecordsPolicy::Keep
    }
}

fn start_mode(arguments: &Arguments) -> StartMode {
    let discard = arguments.discard_local_records;
    let policy = policy(arguments);
    match arguments.export.clone() {
        _ if arguments.dry_run => StartMode::DryRun { policy },
        Some(file) => StartMode::Export(file),
        None if discard => StartMode::Discard,
        None => StartMode::Keep,
    }
}

fn mirror_config(arguments: &Arguments, doing: &str) -> Result<PathBuf, UsageError> {
    match arguments.mirror_config.clone() {
        Some(config) => Ok(config),
        None => refuse(format!("--mirror-config must be specified when {doing} a mirror")),
    }
}

fn topics(arguments: &Arguments, doing: &str) -> Result<TopicSelector, UsageError> {
    let list = arguments.topics.as_deref().map(TopicSelector::parse);
    match list.filter(|topics| *topics != TopicSelector::default()) {
        Some(topics) => Ok(topics),
        // The text of KIP-1279's tool, including "topic(s)".
        None => refuse(format!("--topics must be specified when {doing} mirror topic(s)")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Arguments {
        use clap::FromArgMatches;
        let command = Arguments::subcommand().no_binary_name(true);
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        Arguments::from_arg_matches(&matches).unwrap()
    }

    fn refusal(line: &str) -> String {
        plan(&parse(line)).unwrap_err().message
    }

    #[test]
    fn option_errors_are_reported_in_a_fixed_order() {
        assert_eq!(refusal(""), PURPOSE);
        assert!(refusal("--create --list").contains("exactly one action: --create, --start"));
        assert!(refusal("--bootstrap-server a:1").contains("exactly one"));
        assert_eq!(refusal("--list"), "--bootstrap-server must be specified");
        let with = |rest: &str| refusal(&format!("--bootstrap-server a:1 {rest}"));
        assert!(with("--export f").ends_with("`heliograph standby export`."));
        assert_eq!(with("--delete"), "--mirror must be specified");
        let create = "--mirror-config must be specified when creating a mirror";
        assert_eq!(with("--create --mirror m"), create);
        for (action, doing) in [
            ("start", "starting"),
            ("stop", "stopping"),
            ("pause", "pausing"),
            ("resume", "resuming"),
        ] {
            let expected = format!("--topics must be specified when {doing} mirror topic(s)");
            assert_eq!(with(&format!("--{action} --mirror m")), expected);
            assert_eq!(with(&format!("--{action} --mirror m --topics ,")), expected);
        }
        let port = "--bootstrap-server b has no port: give HOST:PORT";
        assert_eq!(refusal("--bootstrap-server a:1,b --list"), port);
        assert_eq!(refusal("--bootstrap-server , --list"), "--bootstrap-server must be specified");
        let exclude = "--exclude is only valid with --start";
        assert_eq!(with("--stop --mirror m --topics t --exclude x"), exclude);
        let json =
            "--json is only supported for describing mirrors, --verify, --stop and --dry-run";
        assert_eq!(with("--list --json"), json);
        let topics = "--topics is only valid with --start, --stop, --pause, --resume, --recover, \
                      --describe and --verify";
        assert_eq!(with("--list --topics t"), topics);
        let stop = |rest: &str| with(&format!("--stop --mirror m --topics t {rest}"));
        assert!(stop("--timeout 5s").ends_with("only valid with --drain"));
        assert!(stop("--deletions keep").ends_with("only valid with --drain"));
        assert!(stop("--drain --timeout 5s --quiet-period 1m").contains("must be longer"));
        assert_eq!(with("--create --mirror m --mirror-config f --topics t"), topics);
        assert!(with("--list --mirror m").starts_with("--mirror is not valid with --list"));
        let config = "--mirror-config is only valid with --create and --verify";
        assert_eq!(with("--start --mirror m --topics t --mirror-config f"), config);
    }

    #[test]
    fn names_and_patterns_are_distinguished() {
        let line = "--bootstrap-server a:1,b:2 --start --mirror m --topic orders.eu,pay-.*,x";
        let plan = plan(&parse(line)).unwrap();
        assert_eq!(plan.bootstrap, ["a:1", "b:2"]);
        let topics = TopicSelector {
            literals: vec!["orders.eu".to_owned(), "x".to_owned()],
            patterns: vec!["pay-.*".to_owned()],
        };
        let mirror = "m".to_owned();
        let exclude = Vec::new();
        let mode = StartMode::Keep;
        let start = MirrorsAction::Start { mirror, topics, exclude, mode };
        assert_eq!(plan.action, start);
    }

    #[test]
    fn discarding_local_records_requires_an_explicit_option() {
        let start =
            |rest: &str| format!("--bootstrap-server a:1 --start --mirror m --topics t{rest}");
        let mode = |rest: &str| {
            let action = plan(&parse(&start(rest))).unwrap().action;
            let MirrorsAction::Start { mode, .. } = action else { panic!("{action:?}") };
            mode
        };
        assert_eq!(mode(""), StartMode::Keep);
        assert_eq!(mode(" --discard-local-records"), StartMode::Discard);
        let export = mode(" --discard-local-records --export f");
        assert_eq!(export, StartMode::Export(PathBuf::from("f")));
        assert_eq!(mode(" --dry-run"), StartMode::DryRun { policy: LocalRecordsPolicy::Keep });
        assert!(refusal(&start(" --export f")).starts_with("--export saves what --discard-local"));
        assert!(refusal(&start(" --dry-run --wait")).contains("nothing to --wait for"));
        let stop = "--bootstrap-server a:1 --stop --mirror m --topics t --dry-run --wait";
        assert!(refusal(stop).contains("nothing to --wait for"));
    }

    #[test]
    fn dry_run_can_be_added_to_a_drain() {
        let line = "--bootstrap-server a:1 --stop --mirror m --topics t --drain --dry-run";
        let action = plan(&parse(line)).unwrap().action;
        assert!(matches!(action, MirrorsAction::Stop { mode: StopMode::DryRun, .. }));
    }

    #[test]
    fn groups_are_named_and_move_without_topics() {
        let stop =
            |rest: &str| format!("--bootstrap-server a:1 --stop --mirror m --groups {rest}");
        let groups = vec!["a.b".to_owned(), "c".to_owned()];
        let action =
            MirrorsAction::StopGroups { mirror: "m".to_owned(), groups, mode: StopMode::Briefly };
        assert_eq!(plan(&parse(&stop("a.b,c"))).unwrap().action, action);
        assert_eq!(refusal(&stop("g --topics t")), "--topics cannot be combined with --groups");
        assert!(refusal(&stop(".*")).ends_with("no patterns"));
    }

    #[test]
    fn verify_requires_the_source_config() {
        let verify = "--bootstrap-server a:1 --verify --mirror m";
        assert!(refusal(verify).contains("--mirror-config must be specified"));
        let MirrorsAction::Verify { topics, rate_mb, .. } =
            plan(&parse(&format!("{verify} --mirror-config f"))).unwrap().action
        else {
            panic!("another action");
        };
        assert_eq!((topics.patterns, rate_mb), (vec![ALL_TOPICS.to_owned()], RATE_MB));
    }
}
