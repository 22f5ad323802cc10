//! Prints the users, ACLs, quotas and settings in which the standby differs from Kafka.

use mirror::problem::escape;
use serde_json::Map;
use standby::failback::FailbackPlan;
use standby::failback::changes::{Changes, StandbyDifference};
use standby::failback::scope::FailbackScope;
use tools::acls::binding::summary;
use tools::configs::quotas;
use tools::progress::with_spinner;

use crate::connection::{Kafka, StandbyConnection};
use crate::dialog::Dialog;

/// How many entries of each list are printed. `--json` has all of them.
const SHOWN_MAX: usize = 10;

/// Prints the differences of a Kafka that has lost data.
pub fn show_planned(dialog: &Dialog, plan: &FailbackPlan) {
    let settings = plan.creation.differences.iter().map(sentence).collect();
    let heading = "These settings differ, and Kafka's values will apply:";
    show_list(dialog, "settingDifferences", heading, settings, SHOWN_MAX);
    if let Some(acls) =
        plan.access.as_ref().map(|access| &access.acls).filter(|acls| acls.needs_consent)
    {
        let ours = acls.missing.iter().cloned().map(StandbyDifference::AclOnlyOnStandby);
        let theirs = acls.only_at_source.iter().cloned().map(StandbyDifference::AclOnlyAtSource);
        let heading =
            "These ACLs differ. Each may have been revoked on the cluster that lacks it:";
        // The operator must see every permission that they agree to.
        show_list(
            dialog,
            "aclDifferences",
            heading,
            ours.chain(theirs).map(|text| sentence(&text)).collect(),
            usize::MAX,
        );
    }
}

/// Prints the first `shown_max` sentences, and puts all of them into the JSON result under `key`.
fn show_list(dialog: &Dialog, key: &str, heading: &str, sentences: Vec<String>, shown_max: usize) {
    if !sentences.is_empty() {
        dialog.say(heading);
    }
    dialog.say_all(
        sentences.iter().take(shown_max).map(|sentence| format!("- {}", escape(sentence))),
    );
    if sentences.len() > shown_max {
        dialog.say("- --json lists the others.");
    }
    dialog.set(key, sentences);
}

/// Prints the other differences, and what could not be compared.
pub async fn show(
    dialog: &Dialog,
    connection: &StandbyConnection,
    kafka: &Kafka,
    scope: &FailbackScope,
    plan: &FailbackPlan,
) {
    let mut topics = scope.selected_topics.clone();
    topics.retain(|topic| !plan.lost_topics.contains(topic));
    let stays = |change: &&StandbyDifference| {
        !plan.access.as_ref().is_some_and(|access| change.is_covered_by(access))
    };
    let StandbyConnection { admin, mirror, .. } = connection;
    let principal = kafka.principal();
    let finding = Changes::find(admin, mirror, &kafka.admin, principal.as_deref(), &topics);
    let Changes { users, acls, quotas, settings } =
        with_spinner("Looking for changes", Box::pin(finding)).await;
    let lists = [("users", users), ("ACLs", acls), ("quotas", quotas), ("settings", settings)];
    let mut json = Map::new();
    let mut lines = Vec::new();
    for (subject, changes) in lists {
        let changes =
            changes.map(|changes| changes.iter().filter(stays).map(sentence).collect::<Vec<_>>());
        match &changes {
            Ok(changes) => {
                lines.extend(changes.iter().take(SHOWN_MAX).map(|change| format!("- {change}")));
                if changes.len() > SHOWN_MAX {
                    lines.push(format!("- More {subject} differ. --json lists them all."));
                }
            }
            Err(error) => dialog.say(&format!("The {subject} could not be compared: {error}")),
        }
        json.insert(subject.to_lowercase(), changes.ok().into());
    }
    dialog.set("changes", json);
    if !lines.is_empty() {
        dialog.say(
            "These differences are not taken to Kafka, and Kafka's settings will replace the \
             standby's. If your applications depend on the differences, make the same changes on \
             Kafka:",
        );
        dialog.say_all(lines.iter().map(|line| escape(line).into_owned()));
    }
    if connection.security.has_login() {
        dialog.say("If you have changed a password on the standby, change it on Kafka too.");
    }
}

fn sentence(change: &StandbyDifference) -> String {
    match change {
        StandbyDifference::UserOnlyOnStandby(user) => {
            format!("Only the standby has the user {user}.")
        }
        StandbyDifference::AclOnlyOnStandby(acl) => {
            format!("Only the standby has {}.", summary(acl))
        }
        StandbyDifference::AclOnlyAtSource(acl) => format!("Only Kafka has {}.", summary(acl)),
        StandbyDifference::Quotas { entity, quotas } => {
            format!("{} on the standby.", quotas::line(entity, quotas))
        }
        StandbyDifference::Setting { topic, key, on_standby, at_source } => format!(
            "The topic {topic} has {key}={} on the standby, and {} on Kafka.",
            on_standby.as_deref().unwrap_or_default(),
            at_source.as_deref().unwrap_or("no value")
        ),
    }
}
