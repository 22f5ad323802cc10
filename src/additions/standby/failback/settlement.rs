//! Demands the operator's choice for whatever differs between the clusters, and carries it out.
//!
//! The plan asks. Two later checks catch what has changed during the run: one before the
//! applications are asked to stop, and one after the groups have moved. Only the plan reads
//! whole logs, unless a transaction at the source has kept it from their ends.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Admin;
use client::admin::acls::{Acl, AclOperation, DENY};
use client::admin::configs::{SettingChange, SettingsResource};
use client::admin::quotas::{Entity, Quotas};

use super::access;
use super::blocker::{Blocker, Permission};
use super::changes::{Changes, Clusters, StandbyDifference};
use super::choices::Choices;
use super::creation::Creation;
use super::error::{Error, refuse_if_any};
use super::handover::Handover;
use super::operator::{FailbackEvent, Operator};
use super::plan::FailbackPlan;
use super::run::{FailbackRun, RunResult};
use crate::backfill::Backfill;
use crate::backfill::differences::{self, ChangeSubject, LogDifference};

/// These cannot disturb the copy, so they are changed while a failure still stops no application.
pub(super) const BEFORE_DRAIN: [ChangeSubject; 2] = [ChangeSubject::Groups, ChangeSubject::Acls];

/// The number of topics that one request changes.
const CHANGES_MAX: usize = 500;

/// Shows what clients would notice, also in the `listed` subjects, and returns the refusals for
/// it. A dry run gets those for open choices only after it has shown its plan.
pub(super) async fn plan<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &mut FailbackPlan,
    listed: &[ChangeSubject],
) -> RunResult<O, Vec<Blocker>> {
    let subjects: BTreeSet<_> = plan.subjects.iter().chain(listed).copied().collect();
    let subjects: Vec<_> = subjects.into_iter().collect();
    let logs = plan.log_differences.clone();
    let mut changes = Box::pin(compare(run, plan, &subjects, logs)).await?;
    note_empty_topics(&mut plan.creation, &mut changes);
    run.show(FailbackEvent::Compared(&changes));
    if plan.subjects.is_empty() {
        // Even a run that only copies relaxes these settings, so that no later one could ask.
        changes = Changes { to_choose: plan.creation.to_choose.clone(), ..Changes::default() };
    }

    let mut blockers = refusals(&run.options.differences, &changes);
    if run.options.is_dry_run {
        plan.open_choices.append(&mut blockers);
    }
    Box::pin(Handover::of(run, &changes).check_permission(run)).await?;
    blockers.extend(Box::pin(missing_permissions(run, &plan.source, &changes)).await?);
    Ok(blockers)
}

/// The copy relaxes the settings of the source's empty topics, so only the plan compares them.
fn note_empty_topics(creation: &mut Creation, changes: &mut Changes) {
    let topics = std::mem::take(&mut creation.unrelaxed);
    let of_empty_topics = changes.to_choose.iter().filter(|difference| {
        matches!(difference, StandbyDifference::Setting { topic, .. } if topics.contains(topic))
    });
    creation.to_choose = of_empty_topics.cloned().collect();
    creation.differences.retain(|difference| !creation.to_choose.contains(difference));
    changes.others.retain(|difference| !creation.differences.contains(difference));
}

/// Gives the source's empty topics the standby's settings, if the operator has chosen that. This
/// must precede the copy, which ends by putting back the settings that it has found.
pub(super) async fn settle_empty_topics<O: Operator>(
    run: &FailbackRun<'_, O>,
    plan: &FailbackPlan,
) -> RunResult<O> {
    let differences = &plan.creation.to_choose;
    if !differences.is_empty() && run.options.differences.takes(ChangeSubject::Settings) {
        let taken = SourceChanges::of(differences.iter());
        Box::pin(taken.apply::<O::Error>(&plan.source, None)).await?;
        run.show(FailbackEvent::DifferencesTaken(differences));
    }
    Ok(())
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
    if plan.subjects.is_empty() {
        return Ok(());
    }

    let standby = run.admin.patient();
    for difference in &mut plan.log_differences {
        let LogDifference::Keys(keys) = difference else { continue };
        if let Some(backfill) = backfill {
            Box::pin(keys.complete(backfill)).await?;
        }
        if !keys.records.is_empty() {
            Box::pin(keys.forget_rewritten(&standby, &plan.source)).await?;
        }
    }
    let mut logs = plan.log_differences.clone();
    if let Some(Backfill { context, partitions, .. }) = backfill {
        let mut subjects = plan.subjects.clone();
        subjects.retain(|subject| *subject != ChangeSubject::Keys);
        logs.retain(|difference| difference.subject() == ChangeSubject::Keys);
        logs.extend(Box::pin(differences::find(context, partitions, &subjects)).await?);
    }

    let mut changes = Box::pin(compare(run, plan, &plan.subjects, logs)).await?;
    let blockers = refusals(choices, &changes);
    if !blockers.is_empty() {
        run.show(FailbackEvent::Compared(&changes));
    }
    refuse_if_any(blockers)?;

    changes.to_choose.retain(|difference| {
        due.contains(&difference.subject()) && choices.takes(difference.subject())
    });
    let handover = Handover::of(run, &changes);
    Box::pin(handover.begin(run)).await?;
    if !changes.to_choose.is_empty() {
        let taken = SourceChanges::of(changes.to_choose.iter());
        Box::pin(taken.apply::<O::Error>(&plan.source, backfill)).await?;
        run.show(FailbackEvent::DifferencesTaken(&changes.to_choose));
    }
    let mut unhanded = Box::pin(handover.finish(run)).await?;

    // A run that only follows the source again changes it before it leaves any mark.
    let may_be_repeated = run.scope.has_begun || plan.is_standby_unused;
    if may_be_repeated && due == ChangeSubject::CHOOSABLE {
        let own = changes.own_on_both.into_iter();
        unhanded.extend(own.filter(|own| choices.takes(own.subject())));
    }
    if !unhanded.is_empty() {
        run.show(FailbackEvent::NotHandedOver(&unhanded));
    }
    Ok(())
}

/// The refusals for the differences that these choices leave open.
fn refusals(choices: &Choices, changes: &Changes) -> Vec<Blocker> {
    let mut open = Vec::new();
    let mut manual = Vec::new();
    for subject in choices.relevant(&ChangeSubject::CHOOSABLE) {
        let differences = changes.to_choose.iter();
        let differences: Vec<_> =
            differences.filter(|difference| difference.subject() == subject).collect();
        let is_hidden = changes.hidden.contains(&subject);
        if is_hidden || !differences.iter().all(|difference| difference.can_be_taken()) {
            manual.push(subject.name().to_owned());
        } else if !differences.is_empty() && !choices.takes(subject) {
            open.push(subject.name().to_owned());
        }
    }

    let open = (!open.is_empty()).then_some(Blocker::ClustersDiffer { subjects: open });
    let manual = (!manual.is_empty()).then_some(Blocker::DifferencesStay { subjects: manual });
    open.into_iter().chain(manual).collect()
}

/// Compares these `subjects`, and adds the differences that were found in the `logs`.
async fn compare<O>(
    run: &FailbackRun<'_, O>,
    plan: &FailbackPlan,
    subjects: &[ChangeSubject],
    mut logs: Vec<LogDifference>,
) -> client::Result<Changes> {
    logs.retain(|difference| !difference.is_empty());
    let mut lost_topics = run.scope.new_topics.names();
    lost_topics.extend_from_slice(&plan.lost_topics);
    lost_topics.retain(|topic| !plan.creation.unrelaxed.contains(topic));
    // A run that leaves topics for later concerns only those that it names.
    let last_stage = run.scope.rows.first().filter(|_| run.scope.postponed_topics.is_empty());
    let clusters = Clusters {
        standby: run.admin.patient(),
        source: &plan.source,
        mirror: &run.options.mirror,
        topics: run.scope.returning_topics(),
        lost_topics: &lost_topics,
        deleted_topics: last_stage.map_or(&[][..], |row| &row.mirror_status.deleted_copies),
        access: plan.access.as_ref(),
    };
    Box::pin(Changes::find(&clusters, subjects, logs)).await
}

/// Finds the permissions that the run would miss once the applications have stopped.
async fn missing_permissions<O: Operator>(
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

/// The requests that make the source like the standby.
#[derive(Default)]
struct SourceChanges<'a> {
    acls: Vec<Acl>,
    quotas: BTreeMap<Entity, Quotas>,
    settings: BTreeMap<String, Vec<SettingChange>>,
    logs: Vec<&'a LogDifference>,
}

impl<'a> SourceChanges<'a> {
    fn of(differences: impl Iterator<Item = &'a StandbyDifference>) -> SourceChanges<'a> {
        let mut changes = SourceChanges::default();
        for difference in differences {
            match difference {
                StandbyDifference::UserOnlyOnStandby(_)
                | StandbyDifference::TopicOnlyAtSource(_)
                | StandbyDifference::AclOnlyAtSource(_)
                | StandbyDifference::QuotasOnlyAtSource { .. } => {}
                StandbyDifference::AclOnlyOnStandby(acl) => changes.acls.push(acl.clone()),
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
        changes.acls.sort_by_key(|acl| acl.permission != DENY);
        changes
    }

    async fn apply<E>(
        self,
        source: &Admin,
        backfill: Option<&Backfill<'_>>,
    ) -> Result<(), Error<E>> {
        Box::pin(source.create_acls(&self.acls)).await.map_err(access::explain::<E>)?;
        // Another cleanup policy or limit could refuse these, so the settings follow them.
        for difference in self.logs {
            match difference {
                LogDifference::Records(records) => Box::pin(records.delete(source)).await?,
                LogDifference::Offsets(offsets) => Box::pin(offsets.delete(source)).await?,
                LogDifference::Keys(keys) => {
                    let backfill = backfill.expect("a run that writes keys has a backfill");
                    Box::pin(keys.write(backfill)).await?;
                }
            }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_differing_subject_needs_a_choice_that_can_be_carried_out() {
        let quotas = Quotas::new();
        let to_choose = vec![
            StandbyDifference::AclOnlyOnStandby(Acl::default()),
            StandbyDifference::QuotasOnlyAtSource { entity: Entity::new(), quotas },
        ];
        let changes = Changes { to_choose, ..Changes::default() };
        let codes = |text: &str| {
            let blockers = refusals(&text.parse().unwrap(), &changes);
            blockers.iter().map(|blocker| blocker.code().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(codes("keys=kafka"), ["clusters-differ", "differences-stay"]);
        assert_eq!(codes("standby"), ["differences-stay"]);
        assert!(codes("acls=standby,quotas=kafka").is_empty() && codes("kafka").is_empty());
    }

    #[test]
    fn subject_that_could_not_be_compared_can_only_stay() {
        let changes = Changes { hidden: [ChangeSubject::Quotas].into(), ..Changes::default() };
        let count = |text: &str| refusals(&text.parse().unwrap(), &changes).len();
        assert_eq!([count("standby"), count("quotas=kafka")], [1, 0]);
    }
}
