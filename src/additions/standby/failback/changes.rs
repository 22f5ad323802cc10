//! The one list of what differs for clients after a failback, besides the records and offsets that
//! it copies. Neither cluster records who has changed what, so `settlement.rs` asks the user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl, DENY};
use client::admin::configs::{MIRROR, Setting, SettingsResource};
use client::admin::quotas::{Entity, Quotas};
use config::schema::split_list;
use config::{Properties, QUOTAS_INCLUDE};
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;

use super::access::{MissingAccess, missing_users};
use super::denials::{self, SourceDenials};
use crate::backfill::differences::{ChangeSubject, LogDifference};
use crate::inventory;
use crate::settings::{ACL_INCLUDE, PROPERTIES_EXCLUDE};

/// Time limit for a subject that needs no choice, so that it does not hold up a failback for long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The types of an ACL's resource.
const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
const CLUSTER_MIRROR: i8 = 8;

type AllQuotas = BTreeMap<Entity, Quotas>;

/// How the clusters differ.
#[derive(Debug, Default)]
pub struct Changes {
    /// The differences in what the mirror copies. Each needs the operator's choice.
    pub to_choose: Vec<StandbyDifference>,
    /// The differences in what the mirror leaves out, and in what is the standby's own.
    pub others: Vec<StandbyDifference>,
    pub not_compared: BTreeMap<ChangeSubject, client::Error>,
    /// The subjects that were to be compared.
    pub subjects: Vec<ChangeSubject>,
    /// Whether the mirror copies ACLs, but the operator's logins may not compare them.
    pub(super) are_acls_hidden: bool,
}

/// One way in which the standby differs from the source.
#[derive(Clone, Debug, PartialEq)]
pub enum StandbyDifference {
    UserOnlyOnStandby(String),
    /// The standby has deleted this topic.
    TopicOnlyAtSource(String),
    AclOnlyOnStandby(Acl),
    AclOnlyAtSource(Acl),
    /// The standby has these quotas for the entity, and the source has others or none.
    Quotas {
        entity: Entity,
        quotas: Quotas,
    },
    QuotasOnlyAtSource {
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
    /// The topics that return to the source.
    pub topics: Vec<String>,
    /// Those of them that get the standby's settings anyway.
    pub lost_topics: &'a [String],
    /// The mirror's topics that the standby has deleted.
    pub deleted_topics: &'a [String],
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

        let mut changes = Changes {
            to_choose: logs.into_iter().map(StandbyDifference::Log).collect(),
            subjects: subjects.to_vec(),
            ..Changes::default()
        };
        for (&subject, result) in subjects.iter().zip(results) {
            match result {
                Ok(found) => changes.add(found, clusters.access),
                Err(error) if !is_copied(subject, mirror) => {
                    changes.not_compared.insert(subject, error);
                }
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    changes.not_compared.insert(subject, error);
                    changes.are_acls_hidden |= subject == ChangeSubject::Acls;
                }
                Err(error) => return Err(error),
            }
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

    fn account_for(&mut self, denials: SourceDenials) {
        let stays = |difference: &StandbyDifference| {
            !matches!(difference, StandbyDifference::AclOnlyAtSource(acl)
                if denials.enforced.contains(acl) || denials.unenforced.contains(acl))
        };
        self.to_choose.retain(stays);
        self.others.retain(stays);
        self.to_choose
            .extend(denials.unenforced.into_iter().map(StandbyDifference::AclOnlyAtSource));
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
            StandbyDifference::TopicOnlyAtSource(_) => ChangeSubject::Records,
            StandbyDifference::AclOnlyOnStandby(_) | StandbyDifference::AclOnlyAtSource(_) => {
                ChangeSubject::Acls
            }
            StandbyDifference::Quotas { .. } | StandbyDifference::QuotasOnlyAtSource { .. } => {
                ChangeSubject::Quotas
            }
            StandbyDifference::Setting { .. } => ChangeSubject::Settings,
            StandbyDifference::Log(difference) => difference.subject(),
        }
    }

    /// Whether a run may end it by changing the source. Nothing shows whether an ACL or a quota
    /// that only the source has was ever copied, and the mirror or the run may depend on it. Of a
    /// topic, the source has the last copy.
    pub fn can_be_taken(&self) -> bool {
        match self {
            StandbyDifference::AclOnlyOnStandby(_)
            | StandbyDifference::Quotas { .. }
            | StandbyDifference::Setting { .. } => true,
            StandbyDifference::UserOnlyOnStandby(_)
            | StandbyDifference::AclOnlyAtSource(_)
            | StandbyDifference::TopicOnlyAtSource(_)
            | StandbyDifference::QuotasOnlyAtSource { .. } => false,
            StandbyDifference::Log(difference) => difference.can_be_taken(),
        }
    }

    /// Whether the plan for a source that has lost data deals with this difference.
    fn is_covered_by(&self, access: &MissingAccess) -> bool {
        match self {
            StandbyDifference::UserOnlyOnStandby(_)
            | StandbyDifference::AclOnlyAtSource(_)
            | StandbyDifference::QuotasOnlyAtSource { .. } => true,
            StandbyDifference::AclOnlyOnStandby(acl) => access.acls.missing.contains(acl),
            StandbyDifference::Quotas { entity, quotas } => {
                access.quotas.get(entity) == Some(quotas)
            }
            StandbyDifference::TopicOnlyAtSource(_)
            | StandbyDifference::Setting { .. }
            | StandbyDifference::Log(_) => false,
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
            ChangeSubject::Records => Box::pin(self.remaining_topics()).await,
            ChangeSubject::Keys | ChangeSubject::Groups => Ok(Changes::default()),
        }
    }

    async fn remaining_topics(&self) -> Result<Changes> {
        if self.deleted_topics.is_empty() {
            return Ok(Changes::default());
        }
        // A request by name would fail for a topic whose ACLs are gone.
        let names = self.source.all_topics().await?.into_iter().map(|topic| topic.name);
        let remaining = names.filter(|name| self.deleted_topics.contains(name));
        Ok(Changes::of(remaining.map(StandbyDifference::TopicOnlyAtSource), |_| true))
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
        let own_principal = own_principal.as_deref();
        let mut changes =
            acl_changes(&on_standby, &at_source, copied.as_ref(), own_principal, &self.topics);
        let applied = self.standby.source_denials(None).await?;
        changes.account_for(denials::compare(&applied, &on_standby, &at_source, &self.topics));
        Ok(changes)
    }

    async fn quotas(&self, source: &Admin, mirror: &Properties) -> Result<Changes> {
        let selected = PatternSet::new(&list(mirror, QUOTAS_INCLUDE))?;
        let on_standby = self.standby.quotas(Vec::new()).await?;
        if on_standby.is_empty() && selected.is_empty() {
            return Ok(Changes::default());
        }
        let at_source = match source.quotas(Vec::new()).await {
            Err(error) if error.is_unsupported() => BTreeMap::new(),
            quotas => quotas?,
        };
        let copied = self.standby.copied_quotas(self.mirror).await?;
        Ok(quota_changes(&on_standby, &at_source, &copied, &selected))
    }

    async fn settings(&self, mirror: &Properties) -> Result<Changes> {
        let mut topics = self.topics.clone();
        topics.retain(|topic| !self.lost_topics.contains(topic));
        let source_topics = self.source.topic_settings(&topics).await?;
        let mut changes = Vec::new();
        for (topic, on_standby) in self.standby.topic_settings(&topics).await? {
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
    topics: &[String],
) -> Changes {
    let is_listed = |acl: &Acl| {
        Some(acl.principal.as_str()) != own_principal && acl.resource_type != CLUSTER_MIRROR
    };
    let added = (on_standby - at_source).into_iter().filter(is_listed);
    let added = added.map(StandbyDifference::AclOnlyOnStandby);
    let Some(copied) = copied else { return Changes::of(added, |_| false) };
    let removed = (at_source - on_standby).into_iter().filter(is_listed);

    let on_mirrors = on_standby.iter().filter(|acl| acl.resource_type == CLUSTER_MIRROR);
    let mut operators: BTreeSet<_> = on_mirrors.map(|acl| acl.principal.as_str()).collect();
    operators.remove("User:*");
    // Nothing shows whether the standby had an ACL before the failover. These are the kinds that
    // its administrators and tools need, and that must not spread to the source.
    let is_owned = |acl: &Acl| {
        let is_broad = acl.name == "*" || operators.contains(acl.principal.as_str());
        acl.resource_type == CLUSTER || (is_broad && acl.permission != DENY)
    };
    let concerns_run = |acl: &Acl| {
        acl.resource_type != TOPIC
            || acl.name == "*"
            || topics.iter().any(|one| acl.applies_to(one))
    };

    Changes::of(added.chain(removed.map(StandbyDifference::AclOnlyAtSource)), |difference| {
        if let StandbyDifference::AclOnlyOnStandby(acl) = difference {
            // The source may have revoked a copied ACL only because its application had left.
            return concerns_run(acl) && (copied.contains(acl) || !is_owned(acl));
        }
        matches!(difference, StandbyDifference::AclOnlyAtSource(acl) if concerns_run(acl))
    })
}

/// A quota that only the standby has is its own. One that is still a copy has changed only at the
/// source.
fn quota_changes(
    on_standby: &AllQuotas,
    at_source: &AllQuotas,
    copied: &AllQuotas,
    selected: &PatternSet,
) -> Changes {
    let is_selected = |entity: &Entity| {
        !selected.is_empty() && entity.values().flatten().all(|name| selected.matches(name))
    };
    let mut changes = Changes::default();
    for (entity, all) in on_standby {
        let value = |quotas: &AllQuotas, key: &String| quotas.get(entity)?.get(key).copied();
        let mut changed = all.clone();
        changed.retain(|key, ours| value(at_source, key) != Some(*ours));
        let (own, others): (Quotas, Quotas) = changed.into_iter().partition(|(key, ours)| {
            is_selected(entity)
                && value(at_source, key).is_some()
                && value(copied, key) != Some(*ours)
        });
        for (list, quotas) in [(&mut changes.to_choose, own), (&mut changes.others, others)] {
            if !quotas.is_empty() {
                list.push(StandbyDifference::Quotas { entity: entity.clone(), quotas });
            }
        }
    }

    for (entity, all) in at_source.iter().filter(|(entity, _)| is_selected(entity)) {
        let mut quotas = all.clone();
        quotas.retain(|key, _| on_standby.get(entity).is_none_or(|ours| !ours.contains_key(key)));
        if !quotas.is_empty() {
            let entity = entity.clone();
            changes.to_choose.push(StandbyDifference::QuotasOnlyAtSource { entity, quotas });
        }
    }
    changes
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
    fn acl_needs_a_choice_only_if_it_may_have_changed_for_the_clients_of_the_topics() {
        let acl = |principal: &str, topic: &str| Acl {
            resource_type: TOPIC,
            name: topic.to_owned(),
            principal: principal.to_owned(),
            ..Acl::default()
        };
        let asked = [
            acl("new", "t"),
            acl("revoked", "t"),
            Acl { permission: DENY, ..acl("operator", "*") },
        ];
        let listed = [
            acl("monitor", "*"),
            acl("operator", "t"),
            acl("new", "local"),
            Acl { resource_type: CLUSTER, ..acl("broker", "kafka-cluster") },
        ];
        let on_mirror = Acl { resource_type: CLUSTER_MIRROR, ..acl("operator", "main") };
        let on_standby: BTreeSet<_> = [&asked[..], &listed[..], &[on_mirror, acl("both", "t")]]
            .concat()
            .into_iter()
            .collect();
        let at_source = BTreeSet::from(["both", "old", "own"].map(|name| acl(name, "t")));
        let copied = BTreeSet::from(["both", "revoked"].map(|name| acl(name, "t")));
        let topics = ["t".to_owned()];

        let changes = acl_changes(&on_standby, &at_source, Some(&copied), Some("own"), &topics);
        let [grant, revoked, denial] = asked.map(StandbyDifference::AclOnlyOnStandby);
        let removal = StandbyDifference::AclOnlyAtSource(acl("old", "t"));
        assert_eq!(changes.to_choose, [denial, grant, revoked, removal]);
        assert_eq!(changes.others.len(), listed.len());

        let changes = acl_changes(&on_standby, &at_source, None, Some("own"), &topics);
        assert!(changes.to_choose.is_empty());
    }

    #[test]
    fn quota_needs_a_choice_if_the_standby_may_have_changed_or_removed_the_sources() {
        let all = |values: &[(&str, f64)]| {
            let quotas = values.iter().map(|(key, value)| ((*key).to_owned(), *value));
            AllQuotas::from([(Entity::new(), quotas.collect())])
        };
        let on_standby = all(&[("changed", 2.0), ("outdated", 1.0), ("own", 1.0)]);
        let at_source = all(&[("changed", 1.0), ("outdated", 2.0), ("removed", 1.0)]);
        let selected = PatternSet::new(&[".*"]).unwrap();
        let changes =
            quota_changes(&on_standby, &at_source, &all(&[("outdated", 1.0)]), &selected);

        let one = |key: &str, value| Quotas::from([(key.to_owned(), value)]);
        let expected = [
            StandbyDifference::Quotas { entity: Entity::new(), quotas: one("changed", 2.0) },
            StandbyDifference::QuotasOnlyAtSource {
                entity: Entity::new(),
                quotas: one("removed", 1.0),
            },
        ];
        assert_eq!(changes.to_choose, expected);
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
