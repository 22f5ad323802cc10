//! Reads the findings of a mirror's readiness check: problems that no partition reports.

use std::time::Duration;

use client::admin::configs::{self, SettingsResource};
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::check::Finding;
use operations::rows::PartitionRow;

use super::printout::Messages;

const PATTERN_KEYS: [&str; 3] =
    ["mirror.topics.exclude", "mirror.groups.include", "mirror.groups.exclude"];

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The findings for the mirror of these rows. The source is not queried. A failure only adds a
/// note, because the command itself has succeeded.
pub(super) async fn read(
    admin: &MirrorAdmin,
    rows: &[PartitionRow],
    notes: &mut Messages,
) -> Vec<Finding> {
    // Other implementations of KIP-1279 have no check.
    let Some(row) = rows.first().filter(|row| row.mirror_status.protection.is_some()) else {
        return Vec::new();
    };
    let mirror = &row.mirror;
    match admin.check(mirror, Duration::ZERO).await {
        Ok(readiness) => readiness.findings,
        Err(error) => {
            notes.add_uncoded([format!("Warning: mirror {mirror} was not checked: {error}")]);
            Vec::new()
        }
    }
}

/// Warnings for the mirror's exclusions and patterns of groups that match nothing at the source,
/// or more than they seem to. Best effort, because the command itself has succeeded.
pub(super) async fn idle_patterns(admin: &MirrorAdmin, mirror: &str) -> Vec<String> {
    // A check takes time, so it is left out if the mirror has only the default patterns.
    let resource = SettingsResource { kind: configs::MIRROR, name: mirror.to_owned() };
    let settings = admin.admin.settings(&resource, &PATTERN_KEYS).await.unwrap_or_default();
    let is_default = |(name, value): (&String, &String)| {
        config::mirror_keys()
            .iter()
            .any(|key| key.name == name && key.default == Some(value.as_str()))
    };
    if settings.iter().all(is_default) {
        return Vec::new();
    }

    let Ok(readiness) = admin.check(mirror, CHECK_TIMEOUT).await else { return Vec::new() };
    let idle = readiness.findings.into_iter().filter(|finding| {
        matches!(
            finding.problem,
            Problem::ImpossiblePatterns { .. }
                | Problem::ExclusionsUnmatched
                | Problem::ExclusionsMatchOthers
                | Problem::GroupPatternsUnmatched
        )
    });
    // These findings quote the user's own patterns, whose spaces need no disguise.
    let warnings = idle.map(|finding| format!("Warning: {finding}").replace(r"\x20", " "));
    warnings.chain(comments_in_patterns(&settings)).collect()
}

/// A warning for each list of groups that seems to end in a comment. It is not refused, because a
/// group's name may have any character.
pub(super) fn comments_in_patterns(settings: &config::Properties) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, value) in settings {
        let is_of_groups = ["mirror.groups.include", "mirror.groups.exclude"]
            .contains(&config::mirror_key_name(key));
        let has_comment = value.contains('#')
            || value.split_whitespace().skip(1).any(|word| word.starts_with("//"));

        if is_of_groups && has_comment {
            warnings.push(format!(
                "Warning: all of \"{}\" counts as patterns in {key}: a comment needs its own \
                 line.",
                mirror::problem::escape(value)
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_after_a_pattern_of_groups_is_named() {
        let text = "mirror.groups.include=billing  # only this\nmirror.groups.exclude=a b";

        let warnings = comments_in_patterns(&config::parse_properties(text).unwrap());

        let expected = "Warning: all of \"billing  # only this\" counts as patterns in \
                        mirror.groups.include: a comment needs its own line.";
        assert_eq!(warnings, [expected]);
    }
}
