//! Finds the users, ACLs, quotas and settings in which the standby differs from the source. A
//! failback copies no such change that was made on the standby.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl};
use client::admin::configs::Setting;
use client::admin::quotas::{Entity, Quotas};
use operations::admin::MirrorAdmin;

use super::access::{MissingAccess, missing_users};
use crate::inventory;
use crate::settings::{ACL_INCLUDE, StoredSettings};

/// Time limit for each request. The comparison must not hold up a failback for long.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The differences in each subject, or why that subject could not be compared.
#[derive(Debug)]
pub struct Changes {
    pub users: Result<Vec<StandbyDifference>>,
    pub acls: Result<Vec<StandbyDifference>>,
    pub quotas: Result<Vec<StandbyDifference>>,
    pub settings: Result<Vec<StandbyDifference>>,
}

/// One way in which the standby differs from the source.
#[derive(Debug, PartialEq)]
pub enum StandbyDifference {
    UserOnlyOnStandby(String),
    AclOnlyOnStandby(Acl),
    AclOnlyAtSource(Acl),
    /// The standby has these quotas for the entity, and the source has others or none.
    Quotas {
        entity: Entity,
        quotas: Quotas,
    },
    /// A value is `None` if it is secret or null.
    Setting {
        topic: String,
        key: String,
        on_standby: Option<String>,
        at_source: Option<String>,
    },
}

impl Changes {
    /// Compares the clusters, and the settings of `topics`. The ACLs of the failback's
    /// `own_principal` are left out, because it has just been given permissions.
    pub async fn find(
        admin: &MirrorAdmin,
        mirror: &str,
        source: &Admin,
        own_principal: Option<&str>,
        topics: &[String],
    ) -> Changes {
        let clusters = Clusters {
            standby: Admin::new(admin.client().clone(), TIMEOUT),
            source: source.with_timeout(TIMEOUT),
        };
        let (users, acls, quotas, settings) = tokio::join!(
            Box::pin(clusters.users()),
            Box::pin(clusters.acls(admin, mirror, own_principal)),
            Box::pin(clusters.quotas()),
            Box::pin(clusters.settings(topics))
        );
        Changes { users, acls, quotas, settings }
    }
}

impl StandbyDifference {
    /// Whether the plan for a source that has lost data deals with this difference.
    pub fn is_covered_by(&self, access: &MissingAccess) -> bool {
        match self {
            StandbyDifference::UserOnlyOnStandby(_) | StandbyDifference::AclOnlyAtSource(_) => {
                true
            }
            StandbyDifference::AclOnlyOnStandby(acl) => access.acls.missing.contains(acl),
            StandbyDifference::Quotas { entity, quotas } => {
                access.quotas.get(entity) == Some(quotas)
            }
            StandbyDifference::Setting { .. } => false,
        }
    }
}

struct Clusters {
    standby: Admin,
    source: Admin,
}

impl Clusters {
    async fn users(&self) -> Result<Vec<StandbyDifference>> {
        let added = missing_users(&self.standby, &self.source).await?;
        Ok(added.into_iter().map(StandbyDifference::UserOnlyOnStandby).collect())
    }

    async fn acls(
        &self,
        admin: &MirrorAdmin,
        mirror: &str,
        own_principal: Option<&str>,
    ) -> Result<Vec<StandbyDifference>> {
        if !inventory::has_authorizer(&self.standby).await? {
            return Ok(Vec::new());
        }
        let acl_rules = StoredSettings::of(admin, mirror).await?.list(ACL_INCLUDE);
        if inventory::source_has_authorizer(&self.source, &acl_rules).await? != Some(true) {
            return Ok(Vec::new());
        }
        let on_standby = self.standby.acls(ANY, None, ANY).await?;
        let at_source = self.source.acls(ANY, None, ANY).await?;
        let are_copied = !acl_rules.is_empty();
        Ok(acl_changes(&on_standby, &at_source, own_principal, are_copied))
    }

    async fn quotas(&self) -> Result<Vec<StandbyDifference>> {
        let mut changed = self.standby.quotas(Vec::new()).await?;
        if changed.is_empty() {
            return Ok(Vec::new());
        }
        let at_source = self.source.quotas(Vec::new()).await?;
        changed.retain(|entity, quotas| at_source.get(entity) != Some(quotas));
        Ok(changed
            .into_iter()
            .map(|(entity, quotas)| StandbyDifference::Quotas { entity, quotas })
            .collect())
    }

    async fn settings(&self, topics: &[String]) -> Result<Vec<StandbyDifference>> {
        let source_topics = self.source.topic_settings(topics).await?;
        let mut changes = Vec::new();
        for (topic, on_standby) in self.standby.topic_settings(topics).await? {
            let Some(at_source) = source_topics.get(&topic) else { continue };
            changes.extend(setting_changes(&topic, on_standby, at_source));
        }
        Ok(changes)
    }
}

fn acl_changes(
    on_standby: &BTreeSet<Acl>,
    at_source: &BTreeSet<Acl>,
    own_principal: Option<&str>,
    are_copied: bool,
) -> Vec<StandbyDifference> {
    let is_listed = |acl: &Acl| Some(acl.principal.as_str()) != own_principal;
    let added = (on_standby - at_source).into_iter().filter(is_listed);
    let mut changes: Vec<_> = added.map(StandbyDifference::AclOnlyOnStandby).collect();
    // Unless ACLs are copied, the standby has never had the source's.
    if are_copied {
        let removed = (at_source - on_standby).into_iter().filter(is_listed);
        changes.extend(removed.map(StandbyDifference::AclOnlyAtSource));
    }
    changes
}

/// Defaults that differ between the clusters are left out, because nobody has changed them.
pub(super) fn setting_changes(
    topic: &str,
    on_standby: BTreeMap<String, Setting>,
    at_source: &BTreeMap<String, Setting>,
) -> Vec<StandbyDifference> {
    let mut changes = Vec::new();
    for (key, ours) in on_standby {
        let Some(theirs) = at_source.get(&key) else { continue };
        let is_set = ours.is_explicit || theirs.is_explicit;
        if is_set && ours.value != theirs.value && !config::is_never_mirrored(&key) {
            let on_standby = ours.value;
            let at_source = theirs.value.clone();
            changes.push(StandbyDifference::Setting {
                topic: topic.to_owned(),
                key,
                on_standby,
                at_source,
            });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_of_the_source_are_listed_only_if_copied_and_never_for_the_own_principal() {
        let acl = |principal: &str| Acl { principal: principal.to_owned(), ..Acl::default() };
        let on_standby = BTreeSet::from(["both", "new"].map(acl));
        let at_source = BTreeSet::from(["both", "old", "own"].map(acl));
        let all = [
            StandbyDifference::AclOnlyOnStandby(acl("new")),
            StandbyDifference::AclOnlyAtSource(acl("old")),
        ];
        assert_eq!(acl_changes(&on_standby, &at_source, Some("own"), true), all);
        assert_eq!(acl_changes(&on_standby, &at_source, Some("own"), false), all[..1]);
    }

    #[test]
    fn different_setting_is_listed_only_if_either_topic_sets_it() {
        let retention = |value: &str, is_explicit| {
            let value = Some(value.to_owned());
            let setting = Setting { value, is_default: false, is_explicit };
            BTreeMap::from([("retention.ms".to_owned(), setting)])
        };
        let count = |ours, theirs| setting_changes("orders", ours, &theirs).len();
        assert_eq!(count(retention("1", true), retention("2", false)), 1);
        assert_eq!(count(retention("1", false), retention("2", true)), 1);
        assert_eq!(count(retention("1", false), retention("2", false)), 0);
        assert_eq!(count(retention("1", true), retention("1", false)), 0);
    }
}
