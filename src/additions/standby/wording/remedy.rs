//! Adds the remedies that only the commands of the standby offer to those of [`wording::remedy`].

use mirror::problem::Problem;
use mirror::verdict::remedy::Remedy;
use operations::check::Finding;
pub use wording::remedy::{
    MirrorSide, RemedyCommand, coverage, exclude, exclusion_instead, grant, is_usable,
};
use wording::remedy::{exclusions, usable_topics};

use crate::settings::INTERNAL_TOPICS;

/// The commands that resolve a finding, in the order in which they must run.
pub fn commands(mirror: &str, finding: &Finding) -> Vec<RemedyCommand> {
    let command = |start| vec![RemedyCommand::new(MirrorSide::Standby, start)];
    match finding.remedy {
        Some(Remedy::FailBack) => command("standby failback"),
        Some(Remedy::ExcludeRunningTopics) => {
            exclude_running_topics(finding.remedy_argument.as_deref(), &usable_topics(finding))
        }
        // Without a list, a restore takes all that the source has lost.
        Some(Remedy::RestoreTopics) if finding.problem == Problem::SourceLostTopics => {
            command("standby restore")
        }
        Some(Remedy::RestoreTopics) => {
            on_lost_topics("standby restore", finding).into_iter().collect()
        }
        _ => wording::remedy::commands(mirror, finding),
    }
}

/// The command that gives up what the [`commands`] would restore. It is not offered for a whole
/// cluster's topics, which nobody should be able to delete by pasting the wrong line.
#[expect(clippy::wildcard_enum_match_arm, reason = "only losses can be accepted")]
pub fn drop_command(finding: &Finding) -> Option<RemedyCommand> {
    let is_offered = match finding.problem {
        Problem::SourceLostTopics => finding.count == 1,
        Problem::SourceLostTail | Problem::TopicsDeleted | Problem::TopicsRecreated => true,
        _ => false,
    };
    on_lost_topics("standby drop", finding).filter(|_| is_offered)
}

fn on_lost_topics(start: &str, finding: &Finding) -> Option<RemedyCommand> {
    let topics = usable_topics(finding).join(",");
    (!topics.is_empty())
        .then(|| RemedyCommand::new(MirrorSide::Standby, start).with("--topics", &topics))
}

/// The command that takes topics out of a mirror, and keeps what is `excluded` already.
pub fn exclude_running_topics(excluded: Option<&str>, topics: &[&str]) -> Vec<RemedyCommand> {
    let Some(list) = exclusions(excluded, topics) else { return Vec::new() };
    // The command adds this pattern by itself.
    let list = list.strip_prefix(&format!("{INTERNAL_TOPICS},")).unwrap_or(&list);
    vec![RemedyCommand::new(MirrorSide::Standby, "standby create").with("--exclude", list)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_topic_is_excluded_by_an_exact_pattern() {
        let commands = exclude_running_topics(Some(INTERNAL_TOPICS), &["c.d"]);
        assert_eq!(commands[0].words, ["standby", "create", "--exclude", r"c\.d"]);
    }
}
