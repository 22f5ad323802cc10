//! Gives a source that has lost data the ACLs and quotas that the mirror once copied from it.
//! Those that were created on the standby stay there, and nothing is removed at the source.

use std::collections::{BTreeMap, BTreeSet};

use client::Result;
use client::admin::Admin;
use client::admin::acls::{ANY, Acl, DENY};
use client::admin::quotas::{Entity, Quotas};
use operations::admin::MirrorAdmin;
use protocol::error_code::ErrorCode;

use super::blocker::{Blocker, Permission};
use super::denials;
use super::error::Error;
use super::options::{AclChoice, FailbackOptions};
use crate::inventory::{self, has_authorizer, source_has_authorizer};
use crate::settings::{ACL_INCLUDE, StoredSettings};

/// The ACLs, quotas and users that the source lacks for the applications to use it.
#[derive(Debug, Default)]
pub struct MissingAccess {
    pub acls: AclDifferences,
    /// The copied quotas for which the source has no value.
    pub quotas: BTreeMap<Entity, Quotas>,
    /// The users whom the operator must create; `None` if they could not be compared.
    pub users: Option<Vec<String>>,
    /// Whether the standby has ACLs, and the source checks none.
    pub is_source_open: bool,
}

/// How the ACLs of the clusters differ.
#[derive(Debug, Default)]
pub struct AclDifferences {
    /// The copied ACLs that the source lacks. Denials come first, so that an interrupted run
    /// leaves no permission without its exceptions.
    pub missing: Vec<Acl>,
    /// The standby gets these when it follows the source again.
    pub only_at_source: Vec<Acl>,
    /// Whether the source has ACLs of its own, so that each difference may be a revocation, or
    /// lacks a denial that is no ACL on the standby.
    pub needs_consent: bool,
}

impl MissingAccess {
    /// Compares the clusters, and has the source validate the missing quotas. Changes nothing.
    pub(super) async fn plan(
        admin: &MirrorAdmin,
        source: &Admin,
        mirror: &str,
    ) -> Result<MissingAccess> {
        let standby = admin.patient();
        let settings = StoredSettings::of(admin, mirror).await?;
        let users = missing_users(&standby, source).await.ok();
        let mut access = MissingAccess { users, ..MissingAccess::default() };
        if !settings.list(config::QUOTAS_INCLUDE).is_empty() {
            access.quotas = standby.copied_quotas(mirror).await?;
        }
        if !access.quotas.is_empty() {
            remove_existing(&mut access.quotas, &source.quotas(Vec::new()).await?);
            source.validate_quotas(&access.quotas).await?;
        }
        if !has_authorizer(&standby).await? {
            return Ok(access);
        }
        let acl_rules = settings.list(ACL_INCLUDE);
        let applied = denials::of_mirror(admin, mirror).await?;
        if source_has_authorizer(source, &acl_rules).await? == Some(false) {
            access.is_source_open =
                !applied.is_empty() || !standby.acls(ANY, None, ANY).await?.is_empty();
            return Ok(access);
        }

        if !acl_rules.is_empty() {
            let own_principal = source.client().username().map(|name| format!("User:{name}"));
            access.acls = AclDifferences::of(
                &standby.copied_acls(mirror).await?,
                &standby.acls(ANY, None, ANY).await?,
                &source.acls(ANY, None, ANY).await?,
                own_principal.as_deref(),
            );
        }
        // As ACLs, these may close their topics to everybody, so they are never created unasked.
        let lost_denials = denials::lacking_at(source, applied).await?;
        access.acls.needs_consent |= !lost_denials.is_empty();
        access.acls.missing = [lost_denials, access.acls.missing].concat();
        Ok(access)
    }

    /// The ACLs that a run with these options creates at the source.
    pub fn acls_to_create(&self, options: &FailbackOptions) -> &[Acl] {
        if options.acls == Some(AclChoice::Source) { &[] } else { &self.acls.missing }
    }
}

impl AclDifferences {
    /// The source's ACLs for `own_principal` do not count as its own, because the operator has
    /// just granted them for this run.
    fn of(
        copied: &BTreeSet<Acl>,
        on_standby: &BTreeSet<Acl>,
        at_source: &BTreeSet<Acl>,
        own_principal: Option<&str>,
    ) -> AclDifferences {
        let is_of_others = |acl: &Acl| Some(acl.principal.as_str()) != own_principal;
        let mut missing: Vec<_> = (copied - at_source).into_iter().collect();
        missing.sort_by_key(|acl| acl.permission != DENY);
        let only_at_source: Vec<_> =
            (at_source - on_standby).into_iter().filter(is_of_others).collect();
        let differ = !missing.is_empty() || !only_at_source.is_empty();
        // The source may have opened the topic on purpose that a placeholder would close.
        let closes_topic =
            missing.iter().any(|acl| acl.principal == config::PLACEHOLDER_PRINCIPAL);
        let needs_consent = closes_topic || (differ && at_source.iter().any(is_of_others));
        AclDifferences { missing, only_at_source, needs_consent }
    }
}

/// Turns a denied request for ACLs or quotas into a refusal that names the permissions.
pub(super) fn explain<E>(error: client::Error) -> Error<E> {
    if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) {
        return error.into();
    }
    let permission = Permission::RestoreAccess;
    Error::Blocked(vec![Blocker::MissingPermission { permission, names: Vec::new() }])
}

/// The users who have a password only on the standby.
pub(super) async fn missing_users(standby: &Admin, source: &Admin) -> Result<Vec<String>> {
    let on_standby = inventory::users(standby).await?;
    if on_standby.is_empty() {
        return Ok(Vec::new());
    }
    Ok((&on_standby - &inventory::users(source).await?).into_iter().collect())
}

fn remove_existing(copied: &mut BTreeMap<Entity, Quotas>, at_source: &BTreeMap<Entity, Quotas>) {
    copied.retain(|entity, quotas| {
        quotas
            .retain(|key, _| at_source.get(entity).is_none_or(|theirs| !theirs.contains_key(key)));
        !quotas.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(principal: &str) -> Acl {
        let permission = if principal == "denied" { DENY } else { DENY + 1 };
        Acl { principal: principal.to_owned(), permission, ..Acl::default() }
    }

    fn differences(at_source: &[&str]) -> AclDifferences {
        let copied = BTreeSet::from(["allowed", "denied"].map(acl));
        let on_standby = BTreeSet::from(["allowed", "denied", "local"].map(acl));
        let at_source = at_source.iter().copied().map(acl).collect();
        AclDifferences::of(&copied, &on_standby, &at_source, Some("own"))
    }

    #[test]
    fn empty_source_gets_only_the_copied_acls_with_denials_first() {
        assert_eq!(differences(&[]).missing, ["denied", "allowed"].map(acl));
    }

    #[test]
    fn difference_in_either_direction_needs_consent_if_the_source_has_acls_of_its_own() {
        assert!(!differences(&[]).needs_consent);
        assert!(!differences(&["own"]).needs_consent);
        assert!(!differences(&["allowed", "denied"]).needs_consent);
        assert!(differences(&["denied"]).needs_consent);
        assert!(differences(&["allowed", "denied", "revoked"]).needs_consent);
    }

    #[test]
    fn quota_of_the_source_is_never_replaced() {
        let quotas = |keys: &[&str], value| {
            let values = keys.iter().map(|key| ((*key).to_owned(), value)).collect();
            BTreeMap::from([(Entity::new(), values)])
        };
        let mut copied = quotas(&["read", "write"], 1.0);
        remove_existing(&mut copied, &quotas(&["write"], 2.0));
        assert_eq!(copied, quotas(&["read"], 1.0));
    }
}
