//! Makes the ACLs and quotas that a run takes to the source follow the source from then on. They
//! would otherwise stay the standby's own, and a revocation at the source would never reach it.
//!
//! Once the source has them, no later run sees a difference. So ACLs are handed over first, if the
//! mirror copies nothing. A running mirror would delete them, and a quota would look outdated.
//! These are therefore handed over last. If a run is interrupted just before that, the next one
//! cannot tell them from those that an operator has set on both clusters, and only names them.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{Acl, AclOperation};
use client::admin::quotas::{Entity, Quotas};
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeClusterRequest;
use tokio::time::Instant;

use super::changes::{Changes, StandbyDifference};
use super::run::FailbackRun;

/// How long a broker may take to learn of a handover, and the pause between two questions.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(3);
const READ_BACK_PAUSE: Duration = Duration::from_millis(100);

/// What the standby's mirror must treat as its copies.
#[derive(Default)]
pub(super) struct Handover {
    early_acls: Vec<Acl>,
    late_acls: Vec<Acl>,
    quotas: BTreeMap<Entity, Quotas>,
}

impl Handover {
    /// Includes only the subjects in which the operator has chosen the standby.
    pub(super) fn of<O>(run: &FailbackRun<'_, O>, changes: &Changes) -> Handover {
        let is_mirror_running = run.scope.has_other_topics_at_source;
        let all = changes.to_choose.iter();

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

    /// Fails in the plan if the handover would be refused later.
    pub(super) async fn check_permission<O>(&self, run: &FailbackRun<'_, O>) -> Result<()> {
        let standby = run.admin.patient();
        if self.acls().next().is_some() {
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..DescribeClusterRequest::default()
            };
            let cluster = standby.retry(|| standby.call_any(request.clone())).await?;
            if AclOperation::Alter.is_denied_by(cluster.cluster_authorized_operations) {
                return Err(missing_permission());
            }
        }
        standby.validate_quotas(&self.quotas).await.map_err(explain)
    }

    /// The part that must precede the changes at the source.
    pub(super) async fn begin<O>(&self, run: &FailbackRun<'_, O>) -> Result<()> {
        let standby = run.admin.patient();
        standby.hand_over_acls(&run.options.mirror, &self.early_acls).await.map_err(explain)
    }

    /// The part that must follow them. Returns what has stayed the standby's own, because an older
    /// broker or controller reports success without handing anything over.
    pub(super) async fn finish<O>(
        &self,
        run: &FailbackRun<'_, O>,
    ) -> Result<Vec<StandbyDifference>> {
        let standby = run.admin.patient();
        let mirror = &run.options.mirror;
        standby.hand_over_acls(mirror, &self.late_acls).await.map_err(explain)?;
        standby.hand_over_quotas(mirror, &self.quotas).await.map_err(explain)?;

        let deadline = Instant::now() + READ_BACK_TIMEOUT;
        loop {
            let missing = Box::pin(self.read_back(&standby, mirror)).await?;
            if missing.is_empty() || Instant::now() >= deadline {
                return Ok(missing);
            }
            tokio::time::sleep(READ_BACK_PAUSE).await;
        }
    }

    fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.early_acls.iter().chain(&self.late_acls)
    }

    /// The entries that the mirror does not count as its copies.
    async fn read_back(&self, standby: &Admin, mirror: &str) -> Result<Vec<StandbyDifference>> {
        let mut missing = Vec::new();
        if self.acls().next().is_some() {
            let copied = standby.copied_acls(mirror).await?;
            let own = self.acls().filter(|acl| !copied.contains(*acl));
            missing.extend(own.cloned().map(StandbyDifference::AclOnlyOnStandby));
        }
        if !self.quotas.is_empty() {
            missing.extend(uncopied_quotas(&self.quotas, &standby.copied_quotas(mirror).await?));
        }
        Ok(missing)
    }
}

fn uncopied_quotas(
    handed: &BTreeMap<Entity, Quotas>,
    copied: &BTreeMap<Entity, Quotas>,
) -> Vec<StandbyDifference> {
    let mut missing = Vec::new();
    for (entity, mut quotas) in handed.clone() {
        quotas.retain(|key, _| copied.get(&entity).is_none_or(|copies| !copies.contains_key(key)));
        if !quotas.is_empty() {
            missing.push(StandbyDifference::Quotas { entity, quotas });
        }
    }
    missing
}

fn explain(error: client::Error) -> client::Error {
    if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) {
        missing_permission()
    } else {
        error
    }
}

fn missing_permission() -> client::Error {
    let message = "to take ACLs or quotas to Kafka, the login on the standby needs Alter or \
        AlterConfigs, respectively, on the standby's cluster";
    client::Error::Failed(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_that_the_mirror_has_not_accepted_are_missing() {
        let quotas = |keys: &[&str]| -> Quotas {
            keys.iter().map(|key| ((*key).to_owned(), 1.0)).collect()
        };
        let all = |keys: &[&str]| BTreeMap::from([(Entity::new(), quotas(keys))]);
        let missing = |keys: &[&str]| {
            [StandbyDifference::Quotas { entity: Entity::new(), quotas: quotas(keys) }]
        };
        let handed = all(&["a", "b"]);

        assert_eq!(uncopied_quotas(&handed, &BTreeMap::new()), missing(&["a", "b"]));
        assert_eq!(uncopied_quotas(&handed, &all(&["a"])), missing(&["b"]));
        assert!(uncopied_quotas(&handed, &handed).is_empty());
    }
}
