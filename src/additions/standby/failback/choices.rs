//! The operator's choice for each subject in which the clusters differ, and its execution.
//!
//! The plan asks. Two later checks catch what has changed during the run: one before the
//! applications are asked to stop, and one after they have stopped. Only the plan reads whole
//! logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use client::admin::Admin;
use client::admin::acls::{Acl, AclOperation, DENY};
use client::admin::configs::{SettingChange, SettingsResource};
use client::admin::quotas::{Entity, Quotas};
use client::check_code;
use protocol::messages::DeleteAclsRequest;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::access;
use super::blocker::{Blocker, Permission};
use super::changes::{Changes, Clusters, StandbyDifference};
use super::error::{Error, refuse_if_any};
use super::operator::{FailbackEvent, Operator};
use super::plan::FailbackPlan;
use super::run::{FailbackRun, RunResult};
use crate::backfill::differences::{self, ChangeSubject, LogDifference};
use crate::backfill::{Backfill, BackfillCluster};

/// These cannot disturb the copy, so they are changed while a failure still stops no application.
pub(super) const BEFORE_DRAIN: [ChangeSubject; 2] = [ChangeSubject::Groups, ChangeSubject::Acls];

/// The number of topics or ACLs that one request changes.
const CHANGES_MAX: usize = 500;

/// For each subject, the cluster whose state counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choices(BTreeMap<ChangeSubject, BackfillCluster>);

impl Choices {
    /// The same cluster for all subjects.
    pub fn all(cluster: BackfillCluster) -> Choices {
        Choices(ChangeSubject::CHOOSABLE.into_iter().map(|subject| (subject, cluster)).collect())
    }

    pub fn get(&self, subject: ChangeSubject) -> Option<BackfillCluster> {
        self.0.get(&subject).copied()
    }

    /// The subjects in which a difference would change what the run does.
    pub(super) fn relevant(&self) -> Vec<ChangeSubject> {
        let subjects = ChangeSubject::CHOOSABLE.into_iter();
        subjects.filter(|subject| self.get(*subject) != Some(BackfillCluster::Source)).collect()
    }

    fn takes(&self, subject: ChangeSubject) -> bool {
        self.get(subject) == Some(BackfillCluster::Standby)
    }

    /// The refusals for the differences that these choices leave open.
    pub(super) fn blockers(&self, changes: &Changes) -> Vec<Blocker> {
        let differing: BTreeSet<_> =
            changes.to_choose.iter().map(StandbyDifference::subject).collect();
        let mut open = Vec::new();
        let mut manual = Vec::new();
        for subject in self.relevant() {
            if changes.manual.contains(&subject) {
                manual.push(subject.name().to_owned());
            } else if differing.contains(&subject) && !self.takes(subject) {
                open.push(subject.name().to_owned());
            }
        }

        let open = (!open.is_empty()).then_some(Blocker::ClustersDiffer { subjects: open });
        let manual = (!manual.is_empty()).then_some(Blocker::DifferencesStay { subjects: manual });
        open.into_iter().chain(manual).collect()
    }
}

/// Parses a list such as `standby,records=kafka`, in which later entries win.
impl FromStr for Choices {
    type Err = String;

    fn from_str(text: &str) -> Result<Choices, String> {
        let cluster = |word: &str| match word {
            "kafka" => Ok(BackfillCluster::Source),
            "standby" => Ok(BackfillCluster::Standby),
            _ => Err(format!("`{word}` is neither kafka nor standby")),
        };
        let mut choices = Choices::default();
        for entry in text.split(',').map(str::trim) {
            let Some((name, word)) = entry.split_once('=') else {
                choices = Choices::all(cluster(entry)?);
                continue;
            };
            let subjects = ChangeSubject::CHOOSABLE;
            let Some(subject) = subjects.into_iter().find(|subject| subject.name() == name) else {
                let names = subjects.map(ChangeSubject::name).join(", ");
                return Err(format!("`{name}` is not one of {names}"));
            };
            choices.0.insert(subject, cluster(word)?);
        }
        Ok(choices)
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |cluster| match cluster {
            BackfillCluster::Source => "kafka",
            BackfillCluster::Standby => "standby",
        };
        let mut clusters = [BackfillCluster::Source, BackfillCluster::Standby].into_iter();
        if let Some(cluster) = clusters.find(|cluster| *self == Choices::all(*cluster)) {
            return f.write_str(word(cluster));
        }
        let entries = self
            .0
            .iter()
            .map(|(subject, cluster)| format!("{}={}", subject.name(), word(*cluster)));
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

/// Compares these `subjects`, and adds the differences that were found in the `logs`.
pub(super) async fn compare<O>(
    run: &FailbackRun<'_, O>,
    plan: &FailbackPlan,
    subjects: &[ChangeSubject],
    logs: Vec<LogDifference>,
) -> client::Result<Changes> {
    let mut topics = run.scope.selected_topics.clone();
    topics.retain(|topic| !plan.lost_topics.contains(topic));
    let clusters = Clusters {
        standby: run.admin.patient(),
        source: &plan.source,
        mirror: &run.options.mirror,
        topics,
        access: plan.access.as_ref(),
    };
    Box::pin(Changes::find(&clusters, subjects, logs)).await
}

/// Finds the permissions that the run would miss once the applications have stopped.
pub(super) async fn missing_permissions<O: Operator>(
    run: &FailbackRun<'_, O>,
    source: &Admin,
    changes: &Changes,
) -> RunResult<O, Vec<Blocker>> {
    let taken = changes.to_choose.iter();
    let taken = taken.filter(|difference| run.options.differences.takes(difference.subject()));
    let SourceChanges { quotas, settings, logs, .. } = SourceChanges::of(taken);
    Box::pin(source.validate_quotas(&quotas)).await.map_err(access::explain::<O::Error>)?;

    let mut shortened = BTreeSet::new();
    for difference in logs {
        if let LogDifference::Records(records) = difference {
            shortened.insert(records.partition.topic.to_string());
        }
    }
    let needs: [(_, _, Vec<String>); 2] = [
        (Permission::ChangeSettings, AclOperation::AlterConfigs, settings.into_keys().collect()),
        (Permission::DeleteRecords, AclOperation::Delete, shortened.into_iter().collect()),
    ];
    let mut blockers = Vec::new();
    for (permission, operation, topics) in needs {
        if topics.is_empty() {
            continue;
        }
        let names = source.denied_topics(&topics, operation).await?;
        if !names.is_empty() {
            blockers.push(Blocker::MissingPermission { permission, names });
        }
    }
    Ok(blockers)
}

/// Compares the clusters again, and refuses if a difference has no choice. Then it gives the
/// source the standby's state in those `due` subjects for which the operator has chosen that.
/// Without a `backfill`, the logs and groups differ as they did in the plan.
pub(super) async fn settle<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &mut FailbackPlan,
    backfill: Option<&Backfill<'_>>,
    due: &[ChangeSubject],
) -> RunResult<O> {
    let choices = &run.options.differences;
    let mut subjects = choices.relevant();
    subjects.retain(|subject| *subject != ChangeSubject::Keys);
    let Some(planned) = &mut plan.log_differences else { return Ok(()) };
    if subjects.is_empty() && planned.is_empty() {
        return Ok(());
    }

    let standby = run.admin.patient();
    for difference in planned.iter_mut() {
        if let LogDifference::Keys(keys) = difference {
            Box::pin(keys.forget_rewritten(&standby, &plan.source)).await?;
        }
    }
    let mut logs = planned.clone();
    if let Some(Backfill { context, partitions, .. }) = backfill {
        logs.retain(|difference| difference.subject() == ChangeSubject::Keys);
        logs.extend(Box::pin(differences::find(context, partitions, &subjects)).await?);
    }
    logs.retain(|found| !matches!(found, LogDifference::Keys(keys) if keys.records.is_empty()));

    let mut changes = Box::pin(compare(run, plan, &subjects, logs)).await?;
    let blockers = choices.blockers(&changes);
    if !blockers.is_empty() {
        run.show(FailbackEvent::Compared(&changes));
    }
    refuse_if_any(blockers)?;

    changes.to_choose.retain(|difference| {
        due.contains(&difference.subject()) && choices.takes(difference.subject())
    });
    if !changes.to_choose.is_empty() {
        let taken = SourceChanges::of(changes.to_choose.iter());
        Box::pin(taken.apply::<O::Error>(&standby, &plan.source)).await?;
        run.show(FailbackEvent::DifferencesTaken(&changes.to_choose));
    }
    Ok(())
}

/// The requests that make the source like the standby.
#[derive(Default)]
struct SourceChanges<'a> {
    added_acls: Vec<Acl>,
    removed_acls: Vec<Acl>,
    quotas: BTreeMap<Entity, Quotas>,
    settings: BTreeMap<String, Vec<SettingChange>>,
    logs: Vec<&'a LogDifference>,
}

impl<'a> SourceChanges<'a> {
    fn of(differences: impl Iterator<Item = &'a StandbyDifference>) -> SourceChanges<'a> {
        let mut changes = SourceChanges::default();
        for difference in differences {
            match difference {
                StandbyDifference::UserOnlyOnStandby(_) => {}
                StandbyDifference::AclOnlyOnStandby(acl) => changes.added_acls.push(acl.clone()),
                StandbyDifference::AclOnlyAtSource(acl) => changes.removed_acls.push(acl.clone()),
                StandbyDifference::Quotas { entity, quotas } => {
                    changes.quotas.insert(entity.clone(), quotas.clone());
                }
                StandbyDifference::Setting { topic, key, on_standby, .. } => {
                    let settings = changes.settings.entry(topic.clone()).or_default();
                    settings.push((key.clone(), on_standby.clone()));
                }
                StandbyDifference::Log(difference) => changes.logs.push(difference),
            }
        }
        // An interrupted run must leave no permission without its exceptions.
        changes.added_acls.sort_by_key(|acl| acl.permission != DENY);
        changes.removed_acls.sort_by_key(|acl| acl.permission == DENY);
        changes
    }

    async fn apply<E>(self, standby: &Admin, source: &Admin) -> Result<(), Error<E>> {
        Box::pin(source.create_acls(&self.added_acls)).await.map_err(access::explain::<E>)?;
        Box::pin(delete_acls(source, &self.removed_acls)).await.map_err(access::explain::<E>)?;
        // Another cleanup policy or limit could refuse these, so the settings follow them.
        for difference in self.logs {
            Box::pin(difference.take_to_source(standby, source)).await?;
        }
        Box::pin(source.set_quotas(&self.quotas)).await.map_err(access::explain::<E>)?;

        let topics = self.settings.into_iter();
        let topics: Vec<_> =
            topics.map(|(topic, changes)| (SettingsResource::topic(topic), changes)).collect();
        for part in topics.chunks(CHANGES_MAX) {
            Box::pin(source.ensure_configs(part)).await?;
        }
        Ok(())
    }
}

async fn delete_acls(source: &Admin, acls: &[Acl]) -> client::Result<()> {
    for part in acls.chunks(CHANGES_MAX) {
        let filters = part.iter().cloned().map(|acl| DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.name),
            pattern_type_filter: acl.pattern_type,
            principal_filter: Some(acl.principal),
            host_filter: Some(acl.host),
            operation: acl.operation,
            permission_type: acl.permission,
        });
        let response = source.send(DeleteAclsRequest { filters: filters.collect() }).await?;
        for result in response.filter_results {
            check_code(result.error_code, result.error_message.as_deref())?;
            for acl in result.matching_acls {
                check_code(acl.error_code, acl.error_message.as_deref())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_entry_wins_and_the_text_of_choices_repeats_them() {
        let choices: Choices = "standby,records=kafka".parse().unwrap();
        assert!(choices.takes(ChangeSubject::Keys) && !choices.takes(ChangeSubject::Records));
        assert_eq!(choices.to_string().parse(), Ok(choices));
        assert_eq!(Choices::all(BackfillCluster::Source).to_string(), "kafka");
        for invalid in ["", "both", "users=kafka", "acls=merge"] {
            assert!(invalid.parse::<Choices>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn each_differing_subject_needs_a_choice_that_can_be_carried_out() {
        let changes = Changes {
            to_choose: vec![StandbyDifference::AclOnlyAtSource(Acl::default())],
            manual: BTreeSet::from([ChangeSubject::Quotas]),
            ..Changes::default()
        };
        let codes = |text: &str| {
            let blockers = text.parse::<Choices>().unwrap().blockers(&changes);
            blockers.iter().map(|blocker| blocker.code().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(codes("keys=kafka"), ["clusters-differ", "differences-stay"]);
        assert_eq!(codes("standby"), ["differences-stay"]);
        assert!(codes("acls=standby,quotas=kafka").is_empty() && codes("kafka").is_empty());
    }
}
