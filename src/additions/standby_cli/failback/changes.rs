//! Prints what differs between the standby and Kafka for their clients.

use std::collections::BTreeMap;

use client::text::plural;
use mirror::problem::escape;
use serde_json::{Map, Value};
use standby::backfill::BackfillCluster;
use standby::backfill::differences::{ChangeSubject, DifferingKeys, LogDifference};
use standby::failback::FailbackPlan;
use standby::failback::changes::{Changes, StandbyDifference};
use standby::failback::options::FailbackOptions;
use tools::acls::binding::summary;
use tools::configs::quotas;
use wording::text::some_of;

use crate::dialog::Dialog;

/// How much of a key is printed.
const KEY_BYTES_MAX: usize = 40;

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

/// Prints the differences with what happens to them, and what could not be compared.
pub fn show(dialog: &Dialog, changes: &Changes, options: &FailbackOptions) {
    let Changes { to_choose, others, not_compared, subjects, .. } = changes;
    let headings = [
        (None, "The clusters differ:"),
        (Some(BackfillCluster::Standby), "Kafka will be made like the standby in these points:"),
        (Some(BackfillCluster::Source), "Kafka will stay as it is in these points:"),
    ];
    for (choice, heading) in headings {
        let chosen = to_choose.iter();
        let chosen = chosen.filter(|found| {
            let is_possible = |cluster: &BackfillCluster| {
                *cluster == BackfillCluster::Source || found.can_be_taken()
            };
            options.differences.get(found.subject()).filter(is_possible) == choice
        });
        show_by_subject(dialog, heading, chosen);
    }
    let heading = "These differences are not taken to Kafka. If your applications depend on them, \
        make the same changes on Kafka:";
    show_by_subject(dialog, heading, others.iter());

    let mut json = Map::new();
    let mut sentences = by_subject(to_choose.iter().chain(others));
    for subject in ChangeSubject::CHOOSABLE.into_iter().chain([ChangeSubject::Users]) {
        let list = match not_compared.get(&subject) {
            Some(error) => {
                dialog.say(&format!("The {subject} could not be compared: {error}"));
                Value::Null
            }
            None if !subjects.contains(&subject) => Value::Null,
            None => sentences.remove(&subject).unwrap_or_default().into(),
        };
        json.insert(subject.name().to_owned(), list);
    }
    dialog.set("changes", json);
}

/// Prints the differences that the run has ended.
pub fn show_taken(dialog: &Dialog, taken: &[StandbyDifference]) {
    show_by_subject(dialog, "Changed Kafka to end these differences:", taken.iter());
}

/// Prints the ACLs and quotas that both clusters have, and that do not follow Kafka.
pub fn show_unhanded(dialog: &Dialog, own: &[StandbyDifference]) {
    let entries = own.iter().map(|entry| {
        let StandbyDifference::AclOnlyOnStandby(acl) = entry else { return sentence(entry) };
        format!("The standby has {}.", summary(acl))
    });
    let heading = "Kafka has these ACLs and quotas too, but changing them there will not change \
        the standby's. To make one follow Kafka, delete it on the standby after the failback, and \
        the mirror copies it afresh:";
    show_list(dialog, "notFollowing", heading, entries.collect(), SHOWN_MAX);
}

fn show_by_subject<'a>(
    dialog: &Dialog,
    heading: &str,
    differences: impl Iterator<Item = &'a StandbyDifference>,
) {
    let subjects = by_subject(differences);
    if !subjects.is_empty() {
        dialog.say(heading);
    }
    for (subject, sentences) in subjects {
        let shown = sentences.iter().take(SHOWN_MAX);
        dialog.say_all(shown.map(|sentence| format!("- {}", escape(sentence))));
        if sentences.len() > SHOWN_MAX {
            dialog.say(&format!("- More {subject} differ. --json lists them all."));
        }
    }
}

fn by_subject<'a>(
    differences: impl Iterator<Item = &'a StandbyDifference>,
) -> BTreeMap<ChangeSubject, Vec<String>> {
    let mut sentences = BTreeMap::<_, Vec<_>>::new();
    for difference in differences {
        sentences.entry(difference.subject()).or_default().push(sentence(difference));
    }
    sentences
}

fn keys_sentence(keys: &DifferingKeys) -> String {
    let kinds = [
        (false, "only Kafka has", "The standby may have deleted them, or never have had them."),
        (true, "Kafka lacks the standby's values of", "Kafka may have deleted or lost them."),
    ];
    let sentences = kinds.into_iter().filter_map(|(has_value, finding, cause)| {
        let found = keys.records.iter().filter(|(_, record)| record.value.is_some() == has_value);
        let names: Vec<_> = found
            .map(|(key, _)| key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string())
            .collect();
        (!names.is_empty()).then(|| {
            let count = plural(names.len(), "key");
            format!("In {}, {finding} {count}: {}. {cause}", keys.partition, some_of(&names))
        })
    });
    sentences.collect::<Vec<_>>().join(" ")
}

fn sentence(change: &StandbyDifference) -> String {
    match change {
        StandbyDifference::UserOnlyOnStandby(user) => {
            format!("Only the standby has the user {user}.")
        }
        StandbyDifference::TopicOnlyAtSource(topic) => format!(
            "The standby's copy of {topic} was deleted, perhaps before the failover. To keep the \
             topic on Kafka, add it to mirror.topics.exclude. Delete it there only if nobody \
             needs it."
        ),
        StandbyDifference::AclOnlyOnStandby(acl) => {
            format!("Only the standby has {}.", summary(acl))
        }
        StandbyDifference::AclOnlyAtSource(acl) => format!("Only Kafka has {}.", summary(acl)),
        StandbyDifference::Quotas { entity, quotas } => {
            format!("{} on the standby.", quotas::line(entity, quotas))
        }
        StandbyDifference::QuotasOnlyAtSource { entity, quotas } => {
            format!("{} only on Kafka.", quotas::line(entity, quotas))
        }
        StandbyDifference::Setting { topic, key, on_standby, at_source } => format!(
            "The topic {topic} has {key}={} on the standby, and {} on Kafka.",
            on_standby.as_deref().unwrap_or_default(),
            at_source.as_deref().unwrap_or("no value")
        ),
        StandbyDifference::Log(LogDifference::Records(records)) => format!(
            "Below offset {} of {}, Kafka has records that were deleted on the standby{}.",
            records.end,
            records.partition,
            if records.includes_uncopied { ", and others that were never copied" } else { "" }
        ),
        StandbyDifference::Log(LogDifference::Keys(keys)) => keys_sentence(keys),
        StandbyDifference::Log(LogDifference::Offsets(deleted)) => {
            let offsets = deleted.offsets.iter().map(|(id, offset)| format!("{offset} in {id}"));
            format!(
                "These offsets of the group {} {} on the standby, and are still on Kafka: {}.",
                deleted.group,
                if deleted.is_certain { "were deleted" } else { "may have been deleted" },
                offsets.collect::<Vec<_>>().join(", ")
            )
        }
    }
}
