//! Makes the ACLs and quotas that a run takes to the source follow the source from then on. They
//! would otherwise stay the standby's own, and a revocation at the source would never reach it.
//!
//! Once the source has them, no later run sees a difference. So ACLs are handed over first, if the
//! mirror copies nothing. A running mirror would delete them, and a quota would look outdated.
//! These are therefore handed over last, and a repeated run includes all that it may have missed.

use std::collections::BTreeMap;

use client::Result;
use client::admin::acls::Acl;
use client::admin::quotas::{Entity, Quotas};
use protocol::error_code::ErrorCode;

use super::changes::{Changes, StandbyDifference};
use super::plan::FailbackPlan;
use super::run::FailbackRun;

/// What the standby's mirror must treat as its copies.
#[derive(Default)]
pub(super) struct Handover {
    early_acls: Vec<Acl>,
    late_acls: Vec<Acl>,
    quotas: BTreeMap<Entity, Quotas>,
}

impl Handover {
    /// Includes only the subjects in which the operator has chosen the standby.
    pub(super) fn of<O>(
        run: &FailbackRun<'_, O>,
        plan: &FailbackPlan,
        changes: &Changes,
    ) -> Handover {
        let is_mirror_running = run.scope.has_other_topics_at_source;
        // A run that only follows the source again changes it before it leaves any mark.
        let may_be_repeated = run.scope.has_begun || plan.is_standby_unused;
        let missed = changes.perhaps_taken.iter().filter(|difference| {
            let is_acl = matches!(difference, StandbyDifference::AclOnlyOnStandby(_));
            may_be_repeated && (is_mirror_running || !is_acl)
        });
        let all = changes.to_choose.iter().chain(missed);

        let mut handover = Handover::default();
        let acls =
            if is_mirror_running { &mut handover.late_acls } else { &mut handover.early_acls };
        for difference in all.filter(|found| run.options.differences.takes(found.subject())) {
            if let StandbyDifference::AclOnlyOnStandby(acl) = difference {
                acls.push(acl.clone());
            } else if let StandbyDifference::Quotas { entity, quotas } = difference {
                handover.quotas.entry(entity.clone()).or_default().extend(quotas.clone());
            }
        }
        handover
    }

    /// Quotas are handed over while the applications are stopped, so the plan tests that.
    pub(super) async fn check_permission<O>(&self, run: &FailbackRun<'_, O>) -> Result<()> {
        run.admin.patient().validate_quotas(&self.quotas).await.map_err(explain)
    }

    /// The part that must precede the changes at the source.
    pub(super) async fn begin<O>(&self, run: &FailbackRun<'_, O>) -> Result<()> {
        let standby = run.admin.patient();
        standby.hand_over_acls(&run.options.mirror, &self.early_acls).await.map_err(explain)
    }

    /// The part that must follow them.
    pub(super) async fn finish<O>(&self, run: &FailbackRun<'_, O>) -> Result<()> {
        let standby = run.admin.patient();
        let mirror = &run.options.mirror;
        standby.hand_over_acls(mirror, &self.late_acls).await.map_err(explain)?;
        standby.hand_over_quotas(mirror, &self.quotas).await.map_err(explain)
    }
}

fn explain(error: client::Error) -> client::Error {
    if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) {
        return error;
    }
    let message = "to take ACLs or quotas to Kafka, the login on the standby needs Alter or \
        AlterConfigs, respectively, on the standby's cluster";
    client::Error::Failed(message.to_owned())
}
