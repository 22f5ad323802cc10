//! Turns the remedy of a finding into commands that an operator can paste.
//!
//! The names in a finding come from the source and may be hostile. So a command is a list of
//! words, and a name that a tool would understand as something else is left out.

use mirror::patterns::is_literal;
use mirror::problem::{Item, Problem, escape};
use mirror::verdict::remedy::Remedy;
use operations::check::Finding;

use crate::shell::{PASSWORD_PLACEHOLDER, shell_word};

/// Commands are broken into lines of at most this many columns, where their words allow it.
const WIDTH: usize = 80;

/// If each name needs its own command, the next check shows the remaining ones.
const COMMANDS_MAX: usize = 5;

/// Where a pattern has the same effect, it replaces a list of more topics than this.
const LISTED_TOPICS_MAX: usize = 5;

/// Stands for the mirror's user if the broker does not know it, or the caller may not see it.
const UNKNOWN_PRINCIPAL: &str = "User:MIRROR_USER";

const TOPICS_EXCLUDE: &str = "mirror.topics.exclude";

/// One of the two clusters of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorSide {
    Source,
    Standby,
}

/// A command, and the cluster on which it must run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemedyCommand {
    pub cluster: MirrorSide,
    /// The tool and its arguments, unquoted and without options for the connection.
    pub words: Vec<String>,
}

impl RemedyCommand {
    /// `start` is split at its spaces, so it must not contain names.
    pub fn new(cluster: MirrorSide, start: &str) -> RemedyCommand {
        RemedyCommand { cluster, words: start.split(' ').map(str::to_owned).collect() }
    }

    /// Adds an option with its value.
    #[must_use]
    pub fn with(mut self, option: &str, value: &str) -> RemedyCommand {
        // As a word of its own, such a value would be taken for an option.
        if value.starts_with('-') {
            self.words.push(format!("{option}={value}"));
        } else {
            self.words.extend([option.to_owned(), value.to_owned()]);
        }
        self
    }
}

/// The commands that resolve a finding, in the order in which they must run. There are none if it
/// has no remedy, or if the caller may not see the names that they would need.
pub fn commands(mirror: &str, finding: &Finding) -> Vec<RemedyCommand> {
    let Some(remedy) = finding.remedy else { return Vec::new() };
    let names: Vec<_> = usable_items(finding).filter_map(Item::name).collect();
    let topics = usable_topics(finding);
    let argument = finding.remedy_argument.as_deref();
    let on_topics = |action: &str| change_topics(mirror, action, &topics);
    // For actions that do nothing to a healthy topic. A start would also add topics to the mirror.
    let on_affected_topics = |action: &str| {
        if finding.count > topics.len().min(LISTED_TOPICS_MAX) {
            change_topics(mirror, action, &[".*"])
        } else {
            on_topics(action)
        }
    };
    let set = |setting: &str| alter("mirrors", mirror, setting);
    let allow = |operations: &[&str], option: &str, resources: &[&str]| {
        let start = grant(argument, operations);
        let command = resources.iter().fold(start, |command, name| command.with(option, name));
        (!resources.is_empty()).then_some(command).into_iter().collect::<Vec<_>>()
    };
    let allow_reading = || allow(&["Read", "DescribeConfigs"], "--topic", &topics);
    let allow_on_cluster = |operation: &str| {
        let mut command = grant(argument, &[operation]);
        command.words.push("--cluster".to_owned());
        vec![command]
    };
    match remedy {
        Remedy::ResumeTopics => on_affected_topics("--resume"),
        Remedy::RecoverTopics => on_affected_topics("--recover"),
        Remedy::StartTopics => on_topics("--start"),
        Remedy::StopTopics => on_topics("--stop"),
        // Only the standby has commands for these.
        Remedy::FailBack | Remedy::ExcludeRunningTopics | Remedy::RestoreTopics => Vec::new(),
        Remedy::ExcludeTopics => exclude(mirror, TOPICS_EXCLUDE, argument, &topics),
        Remedy::ExcludeGroups => exclude(mirror, "mirror.groups.exclude", argument, &names),
        Remedy::AlterTopics => one_for_each(finding, alter_topic),
        Remedy::CreateUsers => one_for_each(finding, create_user),
        Remedy::CopyAcls => vec![set("mirror.acl.include=*")],
        Remedy::CopyQuotas => vec![set("mirror.quotas.include=.*")],
        Remedy::AllowReading => allow_reading(),
        Remedy::AllowReadingAndRecover => {
            [allow_reading(), on_affected_topics("--recover")].concat()
        }
        Remedy::AllowWriting => allow(&["Write"], "--topic", &topics),
        Remedy::AllowGroups => allow(&["Describe"], "--group", &names),
        Remedy::AllowAllGroups => allow(&["Describe"], "--group", &["*"]),
        Remedy::AllowCommitting => allow(&["Read"], "--group", &["*"]),
        Remedy::AllowGroupSettings => allow(&["DescribeConfigs"], "--group", &names),
        Remedy::AllowCluster => allow_on_cluster("Describe"),
        Remedy::AllowClusterSettings => allow_on_cluster("DescribeConfigs"),
        Remedy::AllowTransactions => allow(&["Describe"], "--transactional-id", &["*"]),
        Remedy::AllowCreating => allow(&["Create"], "--topic", &["*"]),
        Remedy::AllowAddingPartitions => allow(&["Alter"], "--topic", &topics),
        Remedy::AllowDeletingRecords => allow(&["Delete"], "--topic", &topics),
        Remedy::AllowForwardingTransactions => {
            [allow(&["Write"], "--transactional-id", &["*"]), allow(&["Read"], "--group", &["*"])]
                .concat()
        }
        Remedy::ElectCoordinators => {
            let elections = usable_items(finding).filter_map(elect_uncleanly);
            elections.chain([lower_coordinator_min_isr()]).collect()
        }
        Remedy::LowerCoordinatorMinIsr => vec![lower_coordinator_min_isr()],
    }
}

/// The command for an operator who would rather exclude a finding's topics than have them copied.
/// It keeps the list's other patterns, which a value that is written by hand tends to lose.
pub fn exclusion_instead(mirror: &str, finding: &Finding) -> Option<RemedyCommand> {
    if !matches!(finding.remedy, Some(Remedy::StartTopics | Remedy::FailBack)) {
        return None;
    }
    let excluded = finding.remedy_argument.as_deref();
    exclude(mirror, TOPICS_EXCLUDE, excluded, &usable_topics(finding)).pop()
}

/// Other partitions may still get their records back by waiting.
fn elect_uncleanly(item: &Item) -> Option<RemedyCommand> {
    let Item::Partition { topic, partition } = item else { return None };
    let command =
        RemedyCommand::new(MirrorSide::Standby, "kafka-leader-election --election-type unclean");
    Some(command.with("--topic", topic).with("--partition", &partition.to_string()))
}

fn lower_coordinator_min_isr() -> RemedyCommand {
    alter("topics", "__transaction_state", "min.insync.replicas=1")
}

/// For how many of the affected topics, groups or users the [`commands`] resolve a finding.
pub fn coverage(finding: &Finding) -> usize {
    let Some(remedy) = finding.remedy else { return 0 };
    let names = usable_items(finding).count();
    match remedy {
        Remedy::RestoreTopics if finding.problem == Problem::SourceLostTopics => finding.count,
        Remedy::AlterTopics | Remedy::CreateUsers => names.min(COMMANDS_MAX),
        Remedy::StartTopics
        | Remedy::StopTopics
        | Remedy::ExcludeTopics
        | Remedy::ExcludeRunningTopics
        | Remedy::ExcludeGroups
        | Remedy::AllowReading
        | Remedy::AllowReadingAndRecover
        | Remedy::ElectCoordinators
        | Remedy::RestoreTopics
        | Remedy::AllowWriting
        | Remedy::AllowAddingPartitions
        | Remedy::AllowDeletingRecords
        | Remedy::AllowGroups
        | Remedy::AllowGroupSettings => names,
        Remedy::ResumeTopics
        | Remedy::RecoverTopics
        | Remedy::FailBack
        | Remedy::CopyAcls
        | Remedy::CopyQuotas
        | Remedy::AllowAllGroups
        | Remedy::AllowCommitting
        | Remedy::AllowCluster
        | Remedy::AllowClusterSettings
        | Remedy::AllowTransactions
        | Remedy::AllowCreating
        | Remedy::AllowForwardingTransactions
        | Remedy::LowerCoordinatorMinIsr => finding.count,
    }
}

/// Whether a name can be printed, was not truncated, and means only itself to the tools.
pub fn is_usable(name: &str) -> bool {
    !["", "*"].contains(&name)
        && name.trim() == name
        && !name.ends_with('…')
        && escape(name) == name
}

/// The names of a finding that a command can take as topics.
pub fn usable_topics(finding: &Finding) -> Vec<&str> {
    usable_items(finding).filter_map(Item::name).filter(|name| is_literal(name)).collect()
}

fn usable_items(finding: &Finding) -> impl Iterator<Item = &Item> {
    finding.items.iter().filter(|item| item.name().is_some_and(is_usable))
}

fn one_for_each(
    finding: &Finding,
    command: fn(&Item) -> Option<RemedyCommand>,
) -> Vec<RemedyCommand> {
    usable_items(finding).filter_map(command).take(COMMANDS_MAX).collect()
}

fn change_topics(mirror: &str, action: &str, topics: &[&str]) -> Vec<RemedyCommand> {
    if topics.is_empty() {
        return Vec::new();
    }
    let command = RemedyCommand::new(MirrorSide::Standby, &format!("kafka-mirrors {action}"));
    vec![command.with("--mirror", mirror).with("--topics", &topics.join(","))]
}

fn alter(entity_type: &str, name: &str, settings: &str) -> RemedyCommand {
    RemedyCommand::new(MirrorSide::Standby, "kafka-configs --alter")
        .with("--entity-type", entity_type)
        .with("--entity-name", name)
        .with("--add-config", settings)
}

/// A command that lacks only the resources on which the operations are allowed.
pub fn grant(principal: Option<&str>, operations: &[&str]) -> RemedyCommand {
    let command = RemedyCommand::new(MirrorSide::Source, "kafka-acls --add").with(
        "--allow-principal",
        principal.filter(|principal| is_usable(principal)).unwrap_or(UNKNOWN_PRINCIPAL),
    );
    operations.iter().fold(command, |command, operation| command.with("--operation", operation))
}

/// The patterns that exclude `names` in addition to what is `excluded` already.
pub fn exclusions(excluded: Option<&str>, names: &[&str]) -> Option<String> {
    let excluded = excluded.filter(|list| !names.is_empty() && escape(list) == *list)?;
    let added = names.iter().map(|name| exact_pattern(name)).collect::<Vec<_>>().join(",");
    Some(format!("{excluded},{added}").trim_start_matches(',').to_owned())
}

/// The command that adds names to the mirror's setting `key`, whose value is `excluded` so far.
pub fn exclude(
    mirror: &str,
    key: &str,
    excluded: Option<&str>,
    names: &[&str],
) -> Vec<RemedyCommand> {
    let setting = exclusions(excluded, names).map(|list| format!("{key}=[{list}]"));
    setting.map(|setting| alter("mirrors", mirror, &setting)).into_iter().collect()
}

/// The pattern that matches only this topic or group, and that can stand in a list.
pub fn exact_pattern(name: &str) -> String {
    name.chars().map(escape_for_pattern).collect()
}

fn escape_for_pattern(letter: char) -> String {
    match letter {
        '.' => r"\.".to_owned(),
        '-' | '_' => letter.to_string(),
        _ if letter.is_ascii_punctuation() => format!(r"\x{:02x}", u32::from(letter)),
        _ => letter.to_string(),
    }
}

/// Quotes the words, and continues long lines with a backslash. An option stays with its value.
pub fn wrap(words: &[String]) -> String {
    let mut lines = vec!["   ".to_owned()];
    for option in words.chunk_by(|_, next| !next.starts_with("--")) {
        let option = option.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
        let line = lines.last_mut().expect("there is a first line");
        if line.len() + " ".len() + option.len() + " \\".len() > WIDTH {
            lines.push(format!("      {option}"));
        } else {
            *line += &format!(" {option}");
        }
    }
    lines.join(" \\\n")
}

fn create_user(item: &Item) -> Option<RemedyCommand> {
    let Item::ScramUser { name, mechanism } = item else { return None };
    is_usable(mechanism)
        .then(|| alter("users", name, &format!("{mechanism}=[password={PASSWORD_PLACEHOLDER}]")))
}

fn alter_topic(item: &Item) -> Option<RemedyCommand> {
    let Item::TopicSettings { topic, settings } = item else { return None };
    let is_complete = settings.items.len() == settings.count;
    let setting = |difference: &Item| {
        let Item::DifferentSetting { key, original: value, .. } = difference else { return None };
        let is_safe = key.chars().chain(value.chars()).all(is_safe_in_setting);
        is_safe.then(|| format!("{key}=[{value}]"))
    };
    let settings: Vec<String> = settings.items.iter().map(setting).collect::<Option<_>>()?;
    (is_complete && is_literal(topic)).then(|| alter("topics", topic, &settings.join(",")))
}

fn is_safe_in_setting(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "._-,".contains(letter)
}

#[cfg(test)]
mod tests {
    use mirror::problem::List;

    use super::*;

    fn lines(remedy: Remedy, argument: Option<&str>, names: &[&str]) -> Vec<String> {
        lines_about(remedy, argument, names.iter().map(Item::topic).collect())
    }

    /// A topic with settings whose values at the source are given.
    fn differing(values: &[(&str, &str)]) -> Item {
        let settings = values.iter().map(|(key, value)| Item::DifferentSetting {
            key: (*key).to_owned(),
            local: "1".to_owned(),
            original: (*value).to_owned(),
        });
        Item::TopicSettings { topic: "t".to_owned(), settings: List::complete(settings) }
    }

    fn lines_about(remedy: Remedy, argument: Option<&str>, items: Vec<Item>) -> Vec<String> {
        let mut finding = Finding::from(Problem::TopicsNotCopied);
        finding.items = items;
        finding.remedy = Some(remedy);
        finding.remedy_argument = argument.map(str::to_owned);
        let line = |command: RemedyCommand| {
            let words: Vec<_> = command.words.iter().map(|word| shell_word(word)).collect();
            format!("{:?}: {}", command.cluster, words.join(" "))
        };
        commands("m", &finding).into_iter().map(line).collect()
    }

    #[test]
    fn missing_permission_is_granted_at_the_source_before_the_standby_retries() {
        assert_eq!(
            lines(Remedy::AllowReadingAndRecover, Some("User:mirror"), &["a", "b"]),
            [
                "Source: kafka-acls --add --allow-principal User:mirror --operation Read \
                 --operation DescribeConfigs --topic a --topic b",
                "Standby: kafka-mirrors --recover --mirror m --topics a,b"
            ]
        );
    }

    #[test]
    fn long_command_is_broken_between_options() {
        let text = format!("heliograph kafka-acls --add --topic {} --group *", "t".repeat(50));
        let words: Vec<_> = text.split(' ').map(str::to_owned).collect();
        let topic = "t".repeat(50);
        assert_eq!(
            wrap(&words),
            format!("    heliograph kafka-acls --add \\\n      --topic {topic} --group '*'")
        );
    }

    #[test]
    fn hostile_names_are_quoted_or_left_out() {
        let names = ["*", "a\nb", "a\u{1b}[2J", "long…", "--cluster", "it's; $(x)"];
        assert_eq!(
            lines(Remedy::AllowGroups, None, &names),
            ["Source: kafka-acls --add --allow-principal User:MIRROR_USER --operation Describe \
              --group=--cluster --group 'it'\\''s; $(x)'"]
        );
        assert!(lines(Remedy::StartTopics, None, &[".*", "a,b"]).is_empty());
        let injection = differing(&[("a", "2],b=[3")]);
        assert!(lines_about(Remedy::AlterTopics, None, vec![injection]).is_empty());
    }

    #[test]
    fn hidden_names_or_settings_give_no_command() {
        assert!(lines(Remedy::AllowReadingAndRecover, Some("User:mirror"), &[]).is_empty());
        assert!(lines(Remedy::ExcludeTopics, None, &["c"]).is_empty());
    }

    #[test]
    fn exclusion_instead_of_a_start_keeps_the_default() {
        let mut finding = Finding::about_topics(Problem::PartlyStopped, ["payments"]).unwrap();
        assert_eq!(exclusion_instead("m", &finding), None, "the caller may not see the list");

        finding.remedy_argument = Some("__.*".to_owned());
        let words = exclusion_instead("m", &finding).unwrap().words;
        assert_eq!(words.last().unwrap(), "mirror.topics.exclude=[__.*,payments]");
    }

    #[test]
    fn settings_are_made_from_the_items() {
        for (remedy, item, settings) in [
            (Remedy::ExcludeGroups, Item::group("a,.*"), r"groups.exclude=[__.*,a\x2c\.\x2a]'"),
            (Remedy::ExcludeTopics, Item::topic("c.d"), r"'mirror.topics.exclude=[__.*,c\.d]'"),
            (
                Remedy::CreateUsers,
                Item::ScramUser { name: "shop".into(), mechanism: "SCRAM-SHA-256".into() },
                "'SCRAM-SHA-256=[password=THEIR-PASSWORD]'",
            ),
            (Remedy::AlterTopics, differing(&[("a", "2"), ("b", "y")]), "'a=[2],b=[y]'"),
        ] {
            let found = lines_about(remedy, Some("__.*"), vec![item]);
            assert!(found[0].ends_with(settings), "{found:?}");
        }
    }
}
