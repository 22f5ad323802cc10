//! The one list of what differs for clients after a failback, besides the records and offsets that
//! it copies. Neither cluster records who has changed what, so `choices.rs` asks the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl};
use client::admin::configs::{MIRROR, Setting, SettingsResource};
use client::admin::quotas::{Entity, Quotas};
use config::schema::split_list;
use config::{Properties, QUOTAS_INCLUDE};
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;

use super::access::{MissingAccess, missing_users};
use crate::backfill::differences::{ChangeSubject, LogDifference};
use crate::inventory;
use crate::settings::{ACL_INCLUDE, PROPERTIES_EXCLUDE};

/// Time limit for a subject that needs no choice, so that it does not hold up a failback for long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The type of an ACL's resource that is a mirror.
const CLUSTER_MIRROR: i8 = 8;

/// How the clusters differ.
#[derive(Debug, Default)]
pub struct Changes {
    /// The differences in what the mirror copies. Each needs the operator's choice.
    pub to_choose: Vec<StandbyDifference>,
    /// The differences in what the mirror leaves out, and those that it is known to end itself.
    pub others: Vec<StandbyDifference>,
    pub not_compared: BTreeMap<ChangeSubject, client::Error>,
    /// The subjects that need a choice, but in which the source cannot be made like the standby.
    pub(super) manual: BTreeSet<ChangeSubject>,
}

/// One way in which the standby differs from the source.
#[derive(Clone, Debug, PartialEq)]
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
    Log(LogDifference),
}

/// What a run compares.
pub(super) struct Clusters<'a> {
    pub standby: Admin,
    pub source: &'a Admin,
    pub mirror: &'a str,
    /// The topics whose settings are compared.
    pub topics: Vec<String>,
    /// What the plan for a source that has lost data deals with.
    pub access: Option<&'a MissingAccess>,
}

impl Changes {
    /// Compares these `subjects`, and adds the differences that were found in the `logs`.
    pub(super) async fn find(
        clusters: &Clusters<'_>,
        subjects: &[ChangeSubject],
        logs: Vec<LogDifference>,
    ) -> Result<Changes> {
        let resource = SettingsResource { kind: MIRROR, name: clusters.mirror.to_owned() };
        let keys = [ACL_INCLUDE, QUOTAS_INCLUDE, PROPERTIES_EXCLUDE, "mirror.local.retention"];
        let mirror = &clusters.standby.settings(&resource, &keys).await?;
        let comparisons = subjects.iter().map(|subject| clusters.compare(*subject, mirror));
        let results = futures_util::future::join_all(comparisons).await;

        let mut changes = Changes::default();
        for difference in logs {
            if matches!(&difference, LogDifference::Records(records) if !records.is_deletable) {
                changes.manual.insert(ChangeSubject::Records);
            }
            changes.to_choose.push(StandbyDifference::Log(difference));
        }
        for (&subject, result) in subjects.iter().zip(results) {
            match result {
                Ok(found) => changes.add(found, clusters.access),
                Err(error) if !is_copied(subject, mirror) => {
                    changes.not_compared.insert(subject, error);
                }
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    changes.not_compared.insert(subject, error);
                    changes.manual.insert(subject);
                }
                Err(error) => return Err(error),
            }
        }

        // Only the brokers know which of the source's ACLs a filter has never selected.
        let is_removal = |difference: &StandbyDifference| {
            matches!(difference, StandbyDifference::AclOnlyAtSource(_))
        };
        if list(mirror, ACL_INCLUDE) != ["*"] && changes.to_choose.iter().any(is_removal) {
            changes.manual.insert(ChangeSubject::Acls);
        }
        Ok(changes)
    }

    fn add(&mut self, found: Changes, access: Option<&MissingAccess>) {
        let stays = |difference: &StandbyDifference| {
            access.is_none_or(|access| !difference.is_covered_by(access))
        };
        self.to_choose.extend(found.to_choose.into_iter().filter(stays));
        self.others.extend(found.others.into_iter().filter(stays));
    }

    fn of(
        differences: impl IntoIterator<Item = StandbyDifference>,
        needs_choice: impl Fn(&StandbyDifference) -> bool,
    ) -> Changes {
        let (to_choose, others) = differences.into_iter().partition(needs_choice);
        Changes { to_choose, others, ..Changes::default() }
    }
}

impl StandbyDifference {
    pub fn subject(&self) -> ChangeSubject {
        match self {
            StandbyDifference::UserOnlyOnStandby(_) => ChangeSubject::Users,
            StandbyDifference::AclOnlyOnStandby(_) | StandbyDifference::AclOnlyAtSource(_) => {
                ChangeSubject::Acls
            }
            StandbyDifference::Quotas { .. } => ChangeSubject::Quotas,
            StandbyDifference::Setting { .. } => ChangeSubject::Settings,
            StandbyDifference::Log(difference) => difference.subject(),
        }
    }

    /// Whether the plan for a source that has lost data deals with this difference.
    fn is_covered_by(&self, access: &MissingAccess) -> bool {
        match self {
            StandbyDifference::UserOnlyOnStandby(_) | StandbyDifference::AclOnlyAtSource(_) => {
                true
            }
            StandbyDifference::AclOnlyOnStandby(acl) => access.acls.missing.contains(acl),
            StandbyDifference::Quotas { entity, quotas } => {
                access.quotas.get(entity) == Some(quotas)
            }
            StandbyDifference::Setting { .. } | StandbyDifference::Log(_) => false,
        }
    }
}

impl Clusters<'_> {
    /// `mirror` has the mirror's settings.
    async fn compare(&self, subject: ChangeSubject, mirror: &Properties) -> Result<Changes> {
        let timeout = if is_copied(subject, mirror) { self.source.timeout() } else { TIMEOUT };
        let source = &self.source.with_timeout(timeout);
        match subject {
            ChangeSubject::Users => {
                let users = Box::pin(missing_users(&self.standby, source)).await?.into_iter();
                Ok(Changes::of(users.map(StandbyDifference::UserOnlyOnStandby), |_| false))
            }
            ChangeSubject::Acls => Box::pin(source.retry(|| self.acls(source, mirror))).await,
            ChangeSubject::Quotas => Box::pin(source.retry(|| self.quotas(source, mirror))).await,
            ChangeSubject::Settings => Box::pin(self.settings(mirror)).await,
            ChangeSubject::Records | ChangeSubject::Keys | ChangeSubject::Groups => {
                Ok(Changes::default())
            }
        }
    }

    async fn acls(&self, source: &Admin, mirror: &Properties) -> Result<Changes> {
        let acl_rules = list(mirror, ACL_INCLUDE);
        if !inventory::has_authorizer(&self.standby).await?
            || inventory::source_has_authorizer(source, &acl_rules).await? != Some(true)
        {
            return Ok(Changes::default());
        }
        let on_standby = self.standby.acls(ANY, None, ANY).await?;
        let at_source = source.acls(ANY, None, ANY).await?;
        let copied = if acl_rules.is_empty() {
            None
        } else {
            Some(self.standby.copied_acls(self.mirror).await?)
        };
        let own_principal = source.client().username().map(|name| format!("User:{name}"));
        Ok(acl_changes(&on_standby, &at_source, copied.as_ref(), own_principal.as_deref()))
    }

    /// A copied quota is still the one that the source had, so only the source has changed it.
    async fn quotas(&self, source: &Admin, mirror: &Properties) -> Result<Changes> {
        let on_standby = self.standby.quotas(Vec::new()).await?;
        if on_standby.is_empty() {
            return Ok(Changes::default());
        }
        let at_source = source.quotas(Vec::new()).await?;
        let copied = self.standby.copied_quotas(self.mirror).await?;
        let selected = PatternSet::new(&list(mirror, QUOTAS_INCLUDE))?;

        let mut changes = Changes::default();
        for (entity, all) in on_standby {
            let differs = |quotas: &BTreeMap<Entity, Quotas>, key: &str, value: &f64| {
                quotas.get(&entity).and_then(|quotas| quotas.get(key)) != Some(value)
            };
            let is_selected = !selected.is_empty()
                && entity.values().flatten().all(|name| selected.matches(name));
            let changed = all.into_iter().filter(|(key, value)| differs(&at_source, key, value));
            let (own, others): (Quotas, Quotas) =
                changed.partition(|(key, value)| is_selected && differs(&copied, key, value));
            for (list, quotas) in [(&mut changes.to_choose, own), (&mut changes.others, others)] {
                if !quotas.is_empty() {
                    list.push(StandbyDifference::Quotas { entity: entity.clone(), quotas });
                }
            }
        }
        Ok(changes)
    }

    async fn settings(&self, mirror: &Properties) -> Result<Changes> {
        let source_topics = self.source.topic_settings(&self.topics).await?;
        let mut changes = Vec::new();
        for (topic, on_standby) in self.standby.topic_settings(&self.topics).await? {
            let Some(at_source) = source_topics.get(&topic) else { continue };
            changes.extend(setting_changes(&topic, on_standby, at_source));
        }

        let excluded = PatternSet::new(&list(mirror, PROPERTIES_EXCLUDE))?;
        let has_local_retention = config::has_local_retention(mirror);
        Ok(Changes::of(changes, |difference| {
            let StandbyDifference::Setting {
                key,
                on_standby: Some(ours),
                at_source: Some(theirs),
                ..
            } = difference
            else {
                return false;
            };
            let is_local =
                excluded.matches(key) || (has_local_retention && key.starts_with("retention."));
            // A copy has no policy while a change at the source waits for the deletion delay.
            let is_waiting = key == "cleanup.policy" && ours.is_empty();
            !is_local && !is_waiting && config::check_topic_setting(key, theirs).is_ok()
        }))
    }
}

fn list(mirror: &Properties, key: &str) -> Vec<String> {
    split_list(mirror.get(key).map_or("", String::as_str))
}

/// Whether a mirror with these settings copies anything of a subject.
fn is_copied(subject: ChangeSubject, mirror: &Properties) -> bool {
    match subject {
        ChangeSubject::Users => false,
        ChangeSubject::Acls => !list(mirror, ACL_INCLUDE).is_empty(),
        ChangeSubject::Quotas => !list(mirror, QUOTAS_INCLUDE).is_empty(),
        ChangeSubject::Records
        | ChangeSubject::Keys
        | ChangeSubject::Groups
        | ChangeSubject::Settings => true,
    }
}

/// `copied` is `None` if the mirror copies no ACLs, so that the standby has never had the
/// source's. The ACLs of the failback's `own_principal` are left out, because it has just been
/// given permissions.
fn acl_changes(
    on_standby: &BTreeSet<Acl>,
    at_source: &BTreeSet<Acl>,
    copied: Option<&BTreeSet<Acl>>,
    own_principal: Option<&str>,
) -> Changes {
    let is_listed = |acl: &Acl| {
        Some(acl.principal.as_str()) != own_principal && acl.resource_type != CLUSTER_MIRROR
    };
    let added = (on_standby - at_source).into_iter().filter(is_listed);
    let added = added.map(StandbyDifference::AclOnlyOnStandby);
    let Some(copied) = copied else { return Changes::of(added, |_| false) };
    let removed = (at_source - on_standby).into_iter().filter(is_listed);

    // Whoever has permissions on a mirror operates the standby, and needs its ACLs only there.
    let on_mirrors = on_standby.iter().filter(|acl| acl.resource_type == CLUSTER_MIRROR);
    let mut operators: BTreeSet<_> = on_mirrors.map(|acl| acl.principal.as_str()).collect();
    operators.remove("User:*");
    Changes::of(added.chain(removed.map(StandbyDifference::AclOnlyAtSource)), |difference| {
        // The source has revoked a copied ACL that it lacks, and the mirror will follow.
        !matches!(difference, StandbyDifference::AclOnlyOnStandby(acl)
            if copied.contains(acl) || operators.contains(acl.principal.as_str()))
    })
}

/// Whether two values of a setting mean the same, although brokers may spell them differently.
fn is_same_value(ours: Option<&str>, theirs: Option<&str>) -> bool {
    let items = |value: &str| {
        // Only fractions are parsed, because a large integer would be rounded.
        let item = |item: &str| match item.parse::<f64>() {
            Ok(number) if item.contains('.') => number.to_string(),
            Ok(_) | Err(_) => item.to_ascii_lowercase(),
        };
        value.split(',').map(str::trim).map(item).collect::<BTreeSet<_>>()
    };
    ours.map(items) == theirs.map(items)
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
        let is_same = is_same_value(ours.value.as_deref(), theirs.value.as_deref());
        if is_set && !is_same && !config::is_never_mirrored(&key) {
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
    fn acl_needs_a_choice_only_if_it_may_have_changed_on_the_standby() {
        let acl = |principal: &str| Acl { principal: principal.to_owned(), ..Acl::default() };
        let mut on_standby = BTreeSet::from(["both", "new", "operator", "revoked"].map(acl));
        on_standby.insert(Acl { resource_type: CLUSTER_MIRROR, ..acl("operator") });
        let at_source = BTreeSet::from(["both", "old", "own"].map(acl));
        let copied = BTreeSet::from(["both", "revoked"].map(acl));
        let ours = |principal| StandbyDifference::AclOnlyOnStandby(acl(principal));

        let changes = acl_changes(&on_standby, &at_source, Some(&copied), Some("own"));
        let removal = StandbyDifference::AclOnlyAtSource(acl("old"));
        assert_eq!(changes.to_choose, [ours("new"), removal]);
        assert_eq!(changes.others, ["operator", "revoked"].map(ours));

        let changes = acl_changes(&on_standby, &at_source, None, Some("own"));
        assert!(changes.to_choose.is_empty());
        assert_eq!(changes.others, ["new", "operator", "revoked"].map(ours));
    }

    #[test]
    fn spelling_of_a_value_is_no_difference() {
        let is_same = |ours, theirs| is_same_value(Some(ours), Some(theirs));
        assert!(is_same("0", "0.0") && is_same("compact,delete", "delete, compact"));
        assert!(!is_same("9223372036854775807", "9223372036854775806") && !is_same("", "delete"));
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
