//! Collects what differs for clients after a failback, besides the records and offsets that it
//! copies. `mirror::likeness` says what counts. Neither cluster records who has changed what, so
//! `settlement.rs` asks the user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl};
use client::admin::configs::{MIRROR, Setting, SettingsResource};
use client::admin::quotas::{Entity, Quotas};
use config::schema::split_list;
use config::{Properties, QUOTAS_INCLUDE};
use mirror::acl_rules::{AclName, AclRules};
use mirror::likeness::acls::AclScope;
use mirror::likeness::{
    self, Description, Direction, Entry, Exemption, Origin, QuotaName, SettingName,
};
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;

use super::access::{MissingAccess, missing_users};
use super::denials::{self, SourceDenials};
use crate::backfill::differences::{ChangeSubject, LogDifference};
use crate::inventory;
use crate::settings::{ACL_INCLUDE, PROPERTIES_EXCLUDE};

/// Time limit for a subject that needs no choice, so that it does not hold up a failback for long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The type of an ACL's resource.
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
    /// The subjects that the mirror copies, and that the operator's logins may not compare.
    pub(super) hidden: BTreeSet<ChangeSubject>,
    /// The standby's own ACLs and quotas that the source has too. Nothing shows whether an
    /// operator or an interrupted run has put them there.
    pub(super) own_on_both: Vec<StandbyDifference>,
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
                    changes.hidden.insert(subject);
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
        self.own_on_both.extend(found.own_on_both);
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
            BTreeSet::new()
        } else {
            self.standby.copied_acls(self.mirror).await?
        };
        let rules = AclRules::parse(&acl_rules)
            .map_err(|error| client::Error::Failed(error.to_string()))?;
        let topics: Vec<_> = self.topics.iter().map(String::as_str).collect();
        let scope = || AclScope { rules: &rules, topics: topics.clone(), was_source: false };
        let own_principal = source.client().username().map(|name| format!("User:{name}"));
        let own_principal = own_principal.as_deref();
        let mut changes = acl_changes(&on_standby, &at_source, &copied, own_principal, scope());

        let none = BTreeSet::new();
        let takeable = acl_changes(&on_standby, &none, &copied, own_principal, scope()).to_choose;
        changes.own_on_both.extend(takeable.into_iter().filter(|difference| {
            matches!(difference, StandbyDifference::AclOnlyOnStandby(acl)
                if at_source.contains(acl) && !copied.contains(acl))
        }));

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
        let excluded = PatternSet::new(&config::excluded_topic_settings(mirror))?;
        let mut changes = Changes::default();
        for (topic, on_standby) in self.standby.topic_settings(&topics).await? {
            let Some(at_source) = source_topics.get(&topic) else { continue };
            changes.add(compare_settings(&topic, &on_standby, at_source, &excluded), None);
        }
        Ok(changes)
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

/// The ACLs of the failback's `own_principal` are left out, because it has just been given
/// permissions.
fn acl_changes<'a>(
    on_standby: &'a BTreeSet<Acl>,
    at_source: &'a BTreeSet<Acl>,
    copied: &BTreeSet<Acl>,
    own_principal: Option<&str>,
    scope: AclScope<'a>,
) -> Changes {
    let origin = |acl: &Acl| if copied.contains(acl) { Origin::Copy } else { Origin::Unknown };
    let ours = on_standby.iter().map(|acl| (name_of(acl), origin(acl)));
    let mut differences =
        likeness::acls::compare(Direction::ToSource, scope, at_source.iter().map(name_of), ours);
    differences.retain(|found| {
        Some(found.name.principal) != own_principal && found.name.resource_type != CLUSTER_MIRROR
    });
    differences.sort_by_key(|found| found.at_source.is_some());

    let all: BTreeMap<_, _> = on_standby.union(at_source).map(|acl| (name_of(acl), acl)).collect();
    let mut changes = Changes::default();
    for found in differences {
        let acl = all[&found.name].clone();
        let difference = match (found.at_source, found.exemption) {
            (None, _) => StandbyDifference::AclOnlyOnStandby(acl),
            (Some(()), Some(Exemption::Excluded)) => continue,
            (Some(()), _) => StandbyDifference::AclOnlyAtSource(acl),
        };
        let list = if found.counts() { &mut changes.to_choose } else { &mut changes.others };
        list.push(difference);
    }
    changes
}

fn name_of(acl: &Acl) -> AclName<'_> {
    AclName {
        resource_type: acl.resource_type,
        name: &acl.name,
        pattern_type: acl.pattern_type,
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation,
        permission: acl.permission,
    }
}

/// `copied` has the standby's quotas that no client has changed there.
fn quota_changes(
    on_standby: &AllQuotas,
    at_source: &AllQuotas,
    copied: &AllQuotas,
    selected: &PatternSet,
) -> Changes {
    let copied = describe_quotas(copied);
    let mut ours = describe_quotas(on_standby);
    for (name, entry) in &mut ours {
        entry.origin = if copied.get(name) == Some(&*entry) { Origin::Copy } else { Origin::Own };
    }

    let mut changed = AllQuotas::new();
    let mut removed = AllQuotas::new();
    let mut others = AllQuotas::new();
    let theirs = describe_quotas(at_source);
    for found in likeness::compare(Direction::ToSource, selected, &theirs, &ours) {
        let (list, value) = match (found.at_destination, found.at_source) {
            (Some(value), _) if found.counts() => (&mut changed, value),
            (Some(value), _) => (&mut others, value),
            (None, Some(value)) if found.counts() => (&mut removed, value),
            (None, _) => continue,
        };
        let QuotaName { entity, key } = found.name;
        list.entry(entity.clone()).or_default().insert(key.to_owned(), value);
    }

    let mut equal = AllQuotas::new();
    for (name, entry) in ours.iter().filter(|(_, entry)| entry.origin == Origin::Own) {
        if theirs.get(name) == Some(&Entry::new(entry.value))
            && likeness::selects_quota(selected, name.entity.values().map(Option::as_deref))
        {
            equal.entry(name.entity.clone()).or_default().insert(name.key.to_owned(), entry.value);
        }
    }

    let of_standby = |(entity, quotas)| StandbyDifference::Quotas { entity, quotas };
    let of_source = |(entity, quotas)| StandbyDifference::QuotasOnlyAtSource { entity, quotas };
    let to_choose = changed.into_iter().map(of_standby).chain(removed.into_iter().map(of_source));
    Changes {
        to_choose: to_choose.collect(),
        others: others.into_iter().map(of_standby).collect(),
        own_on_both: equal.into_iter().map(of_standby).collect(),
        ..Changes::default()
    }
}

fn describe_quotas(all: &AllQuotas) -> Description<QuotaName<'_>> {
    let entries = all.iter().flat_map(|(entity, quotas)| {
        quotas.iter().map(move |(key, value)| (QuotaName { entity, key }, Entry::new(*value)))
    });
    entries.collect()
}

/// The settings that both clusters know, and in which a topic differs.
pub(super) fn setting_changes(
    topic: &str,
    on_standby: &BTreeMap<String, Setting>,
    at_source: &BTreeMap<String, Setting>,
) -> Vec<StandbyDifference> {
    let mut changes = compare_settings(topic, on_standby, at_source, &PatternSet::default());
    changes.to_choose.append(&mut changes.others);
    changes.to_choose
}

fn compare_settings(
    topic: &str,
    on_standby: &BTreeMap<String, Setting>,
    at_source: &BTreeMap<String, Setting>,
    excluded: &PatternSet,
) -> Changes {
    let [theirs, ours] = [at_source, on_standby].map(describe_settings);
    let mut changes = Changes::default();
    for found in likeness::compare(Direction::ToSource, excluded, &theirs, &ours) {
        let is_known = found.at_source.is_some() && found.at_destination.is_some();
        if is_known && found.exemption != Some(Exemption::Defaults) {
            let list = if found.counts() { &mut changes.to_choose } else { &mut changes.others };
            list.push(StandbyDifference::Setting {
                topic: topic.to_owned(),
                key: found.name.0.to_owned(),
                on_standby: found.at_destination.map(str::to_owned),
                at_source: found.at_source.map(str::to_owned),
            });
        }
    }
    changes
}

fn describe_settings(settings: &BTreeMap<String, Setting>) -> Description<SettingName<'_>> {
    likeness::describe_settings(settings.iter().filter_map(|(key, setting)| {
        Some((key.as_str(), setting.value.as_deref()?, setting.is_explicit))
    }))
}

#[cfg(test)]
mod tests {
    use client::admin::acls::DENY;

    use super::*;

    const TOPIC: i8 = 2;
    const CLUSTER: i8 = 4;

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
        let with_rules = |rules: &str| {
            let rules = AclRules::parse(&split_list(rules)).unwrap();
            let scope = AclScope { rules: &rules, topics: vec!["t"], was_source: false };
            acl_changes(&on_standby, &at_source, &copied, Some("own"), scope)
        };

        let changes = with_rules("*");
        let [grant, revoked, denial] = asked.map(StandbyDifference::AclOnlyOnStandby);
        let removal = StandbyDifference::AclOnlyAtSource(acl("old", "t"));
        assert_eq!(changes.to_choose, [denial, grant, revoked, removal]);
        assert_eq!(changes.others.len(), listed.len());

        assert!(with_rules("").to_choose.is_empty() && with_rules("GROUP").to_choose.is_empty());
    }

    #[test]
    fn quota_needs_a_choice_if_the_standby_may_have_changed_or_removed_the_sources() {
        let entity = || Entity::from([("user".to_owned(), None)]);
        let all = |values: &[(&str, f64)]| {
            let quotas = values.iter().map(|(key, value)| ((*key).to_owned(), *value));
            AllQuotas::from([(entity(), quotas.collect())])
        };
        let on_standby = all(&[("changed", 2.0), ("outdated", 1.0), ("own", 1.0)]);
        let at_source = all(&[("changed", 1.0), ("outdated", 2.0), ("removed", 1.0)]);
        let selected = PatternSet::new(&[".*"]).unwrap();
        let changes =
            quota_changes(&on_standby, &at_source, &all(&[("outdated", 1.0)]), &selected);

        let one = |key: &str, value| Quotas::from([(key.to_owned(), value)]);
        let expected = [
            StandbyDifference::Quotas { entity: entity(), quotas: one("changed", 2.0) },
            StandbyDifference::QuotasOnlyAtSource {
                entity: entity(),
                quotas: one("removed", 1.0),
            },
        ];
        assert_eq!(changes.to_choose, expected);
    }

    #[test]
    fn setting_that_no_mirror_copies_needs_no_choice() {
        let with = |value: &str| {
            let value = Some(value.to_owned());
            let setting = Setting { value, is_default: false, is_explicit: true };
            let keys = ["min.insync.replicas", "retention.ms"];
            BTreeMap::from(keys.map(|key| (key.to_owned(), setting.clone())))
        };
        let mirror = Properties::from([(PROPERTIES_EXCLUDE.to_owned(), "flush.ms".to_owned())]);
        let excluded = PatternSet::new(&config::excluded_topic_settings(&mirror)).unwrap();
        let changes = compare_settings("orders", &with("1"), &with("2"), &excluded);
        assert_eq!((changes.to_choose.len(), changes.others.len()), (1, 1));
    }
}
