//! Checks whether the source's applications could log in to this cluster, with the same
//! permissions and quotas. The mirror's own user is not an application, so it is left out.

use std::collections::BTreeSet;

use config::{ListenerKind, LoginCheck, SaslConfig, ScramMechanism, SecurityProtocol};
use futures_util::future::join_all;
use mirror::acl_rules::AclRules;
use mirror::problem::{Item, List, Problem};
use mirror::verdict::comparison::Comparison;
use mirror::verdict::differences::{AclFacts, Authorizer, Differences};
use mirror::verdict::facts::{LoginFacts, Mechanism};
use mirror::verdict::waivers::is_waived;
use net::{CoordinatorKind, CoordinatorListing, Coverage};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    DescribeTransactionsRequest, DescribeUserScramCredentialsRequest, ListTransactionsRequest,
};
use raft::acl::{
    Acl, MovedResources, Operation, Permission, ResourceType, applies_to_any, first_match,
};
use raft::{MetadataImage, ResourceKind};

use super::{Compared, Comparer};
use crate::host::Host;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::offsets::owners;
use crate::mirrors::source::{SOURCE_TIMEOUT, temporary};
use crate::mirrors::sync::{acls, quotas};

/// The mirror's user as the source's ACLs name it, if the settings themselves say that.
pub fn source_principal(image: &MetadataImage, mirror: &str) -> Option<String> {
    let protocol = config::source_protocol(image.configs.settings(ResourceKind::Mirror, mirror));
    match image.mirror_config(mirror).ok()?.security.sasl {
        Some(sasl) => {
            let name = sasl.username().filter(|name| !config::has_file_placeholder(name))?;
            Some(format!("User:{name}"))
        }
        None => (protocol == SecurityProtocol::Plaintext).then(|| "User:ANONYMOUS".to_owned()),
    }
}

/// Checks whether this broker offers the protocol and the SASL mechanism that the mirror uses at
/// its source, unless that protocol is excluded from the check. The source is not contacted.
pub fn login_facts(
    host: &Host,
    image: &MetadataImage,
    mirror: &str,
) -> Option<LoginFacts<'static>> {
    let protocol = config::source_protocol(image.configs.settings(ResourceKind::Mirror, mirror));
    let config = image.mirror_config(mirror).ok()?;
    let sasl = config.security.sasl;
    let mechanism = sasl.as_ref().map(SaslConfig::mechanism);
    let is_offered = host.config.listeners.iter().any(|listener| {
        let enabled = host.config.sasl.get(&listener.name).into_iter();
        let mut enabled = enabled.flat_map(|sasl| &sasl.mechanisms);
        listener.kind == ListenerKind::Broker
            && listener.protocol == protocol
            && mechanism.is_none_or(|name| enabled.any(|offered| offered.name == name))
    });
    let protocol = protocol.name();
    let mechanism = mechanism.map(|name| {
        if matches!(sasl, Some(SaslConfig::Aws(_))) {
            Mechanism::Iam
        } else if ScramMechanism::from_name(name).is_some() {
            Mechanism::Scram(name)
        } else {
            Mechanism::Other(name)
        }
    });
    let has_scram_users = image.scram.records().next().is_some();
    let is_checked = !is_waived(&config.check_exclude, protocol);
    is_checked.then_some(LoginFacts { protocol, mechanism, is_offered, has_scram_users })
}

fn can_log_in(host: &Host, image: &MetadataImage, user: &str, mechanism: ScramMechanism) -> bool {
    let mut enabled = host.config.sasl.values().flat_map(|listener| &listener.mechanisms);
    image.scram.get(user, mechanism).is_some()
        && enabled
            .any(|offered| matches!(offered.check, LoginCheck::Scram(scram) if scram == mechanism))
}

/// The users in the findings of a comparison who can log in by now.
pub fn created_users(host: &Host, image: &MetadataImage, comparison: &Comparison) -> Vec<Item> {
    let is_created = |item: &&Item| {
        let Item::ScramUser { name, mechanism } = item else { return false };
        ScramMechanism::from_name(mechanism)
            .is_some_and(|mechanism| can_log_in(host, image, name, mechanism))
    };
    let items = comparison.findings.iter().flat_map(|finding| &finding.items);
    items.filter(is_created).cloned().collect()
}

/// The topics on which none of the ACLs allows anything.
fn without_permission<'a>(
    topics: &BTreeSet<&'a str>,
    acls: impl Iterator<Item = &'a Acl>,
) -> Vec<String> {
    let mut remaining = topics.clone();
    for acl in acls.filter(|acl| acl.permission == Permission::Allow) {
        while let Some(topic) = first_match(acl, &remaining) {
            remaining.remove(topic);
        }
    }
    remaining.into_iter().map(str::to_owned).collect()
}

fn acl_item(acl: &Acl) -> Item {
    Item::Acl {
        principal: acl.principal.to_string(),
        operation: acl.operation.to_string(),
        resource: acl.resource_type.to_string(),
        name: acl.name.to_string(),
    }
}

async fn read_acls(context: &MirrorContext) -> Result<acls::AclSelection, Error> {
    let all = AclRules::parse(&["*".to_owned()])?;
    acls::select(acls::describe(context).await?, &all)
}

impl Comparer<'_> {
    /// Whether a name takes part in the check: it is neither the mirror's user nor excluded.
    fn is_checked(&self, user: &str) -> bool {
        let mirror_user = self.context.client.username();
        mirror_user.as_deref() != Some(user) && !self.ignored.matches(user)
    }

    pub(super) async fn users(&self) -> Compared {
        // Null also means all users, but Kafka sends no response at all if it denies that request.
        let all = DescribeUserScramCredentialsRequest { users: Some(Vec::new()) };
        let response = self.context.client.ask_any(all, SOURCE_TIMEOUT).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => return Err(Problem::ClusterDenied.into()),
            code => return Err(Problem::UsersNotListed { code }.into()),
        }
        let mut missing = Vec::new();
        for result in response.results.iter().filter(|result| self.is_checked(&result.user)) {
            temporary::rule_out("the source's users", result.error_code)?;
            let ids = result.credential_infos.iter().map(|credential| credential.mechanism);
            for mechanism in ids.filter_map(ScramMechanism::from_id).collect::<BTreeSet<_>>() {
                if !can_log_in(&self.context.host, self.image, &result.user, mechanism) {
                    let mechanism = mechanism.name().to_owned();
                    missing.push(Item::ScramUser { name: result.user.clone(), mechanism });
                }
            }
        }
        Ok(Differences::Users(missing))
    }

    /// Reads the source's ACLs, once for the whole comparison.
    pub(super) async fn source_acls(&self) -> Result<&acls::AclSelection, Error> {
        let read = self.source_acls.get_or_init(|| Box::pin(read_acls(self.context))).await;
        read.as_ref().map_err(Error::clone)
    }

    pub(super) async fn acls(&self) -> Compared {
        let authorizer = self.context.host.config.authorizer.as_ref();
        let local = authorizer.map(|authorizer| Authorizer {
            allows_by_default: authorizer.allow_everyone_if_no_acl_found,
            has_acls: self.image.acls.iter().next().is_some(),
        });
        let acls::AclSelection { selected, invalid, .. } = match self.source_acls().await {
            Err(Error::Problem(Problem::NoSourceAuthorizer)) => {
                return Ok(Differences::NoSourceAuthorizer(local));
            }
            Err(Error::Problem(Problem::SourceAclsUnknown)) => {
                return Ok(Differences::SourceAclsUnknown(local));
            }
            response => response?,
        };
        let Some(authorizer) = authorizer else {
            return Ok(Differences::NoDestinationAuthorizer);
        };
        // The ACLs of what has moved are this cluster's. But once all topics have failed over, the
        // operator still needs to know what applications lack.
        let mirror = self.context.mirror();
        let moved = self.image.moved_resources(mirror);
        let (stopped, running) = self.image.topics_by_stop(mirror);
        let has_failed_over = running.is_empty() && !stopped.is_empty();
        let topics = if has_failed_over { stopped } else { running };
        let mut missing: Vec<_> =
            selected.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
        let mut inaccessible =
            without_permission(&topics, missing.iter().chain(self.image.acls.iter()));
        inaccessible.retain(|topic| !self.ignored.matches(topic));
        if authorizer.allow_everyone_if_no_acl_found {
            inaccessible.retain(|topic| self.image.acls.has_placeholder(topic));
        }
        let is_filtered = !self.image.acl_rules(mirror).is_empty();
        if is_filtered {
            missing = self.image.with_denials_divided(mirror, missing);
        }
        missing.retain(|acl| {
            !self.image.acls.contains(acl)
                && self.is_checked(acl.principal.strip_prefix("User:").unwrap_or(&acl.principal))
                && !authorizer.super_users.contains(&acl.principal)
                && acl.operation != Operation::ClusterAction
                && !moved.have_group_of(acl)
                && (acl.resource_type != ResourceType::Topic || applies_to_any(acl, &topics))
        });
        if is_filtered && !has_failed_over {
            let moved = self.moved_resources(&missing).await;
            missing.retain(|acl| !moved.have_group_of(acl));
        }
        let is_applied = |acl: &Acl| self.image.applies_denial(mirror, acl);
        let unapplied: Vec<_> = missing
            .extract_if(.., |acl| {
                let denial = acl.denial_of_reading();
                !has_failed_over && denial.is_some_and(|denial| !is_applied(&denial))
            })
            .collect();
        missing.retain(|acl| acl.denial_of_reading().as_ref() != Some(acl) || !is_applied(acl));

        let missing_with = |permission| {
            missing.iter().filter(move |acl| acl.permission == permission).map(acl_item)
        };
        Ok(Differences::Acls(AclFacts {
            missing_allows: missing_with(Permission::Allow).collect(),
            missing_denials: missing_with(Permission::Deny).collect(),
            unapplied_denials: unapplied.iter().map(acl_item).collect(),
            topics_without_acls: inaccessible,
            is_filtered,
            has_invalid: *invalid > 0,
        }))
    }

    /// The permissions that the mirror has copied, and that the source no longer grants.
    pub(super) async fn revocations(&self) -> Result<Vec<Item>, Error> {
        let selected = &self.source_acls().await?.selected;
        let at_source: BTreeSet<_> =
            selected.iter().filter_map(|binding| Acl::try_from(binding).ok()).collect();
        let copies = self.image.acls.copied_by(self.context.mirror());
        let permissions = copies.filter(|acl| acl.permission == Permission::Allow);
        let revoked: Vec<Acl> =
            permissions.filter(|acl| !at_source.contains(*acl)).cloned().collect();
        let moved = self.moved_resources(&revoked).await;
        Ok(revoked.iter().filter(|acl| !moved.depend_on(acl)).map(acl_item).collect())
    }

    /// What has moved, as far as these ACLs are concerned. While a group's coordinator does not
    /// respond, their differences are reported.
    async fn moved_resources(&self, acls: &[Acl]) -> MovedResources<'_> {
        let groups = Box::pin(owners::moved_by_commit(self.context, acls)).await;
        self.image.moved_resources(self.context.mirror()).with_groups(&groups.unwrap_or_default())
    }

    pub(super) async fn quotas(&self) -> Compared {
        let mut missing = quotas::describe(self.context).await?;
        missing.retain(|quota| {
            quota.entity.iter().all(|part| self.is_checked(quotas::name(part)))
                && !self.image.quotas.contains(quota)
        });
        let mut absent = Vec::new();
        let mut overridden = Vec::new();
        for quota in &missing {
            let entities = quota.entity.iter().map(|part| Item::QuotaEntity {
                kind: part.entity_type.clone(),
                name: quotas::name(part).to_owned(),
            });
            let item = Item::Quota { key: quota.key.clone(), entities: List::complete(entities) };
            if self.image.quotas.overrides(self.context.mirror(), quota) {
                overridden.push(item);
            } else {
                absent.push(item);
            }
        }
        Ok(Differences::Quotas { missing: absent, overridden })
    }

    /// The source's transactional ids, none of which a failover would keep.
    pub(super) async fn unforwarded_transactions(&self) -> Compared {
        let (mut ids, coverage) = self.transactional_ids().await?;
        if ids.is_empty() && self.are_transactions_hidden().await? {
            return Err(Problem::TransactionsHidden.into());
        }
        if ids.is_empty() && coverage == Coverage::Unknown {
            self.probe_transaction_coordinators().await?;
        }

        ids.retain(|id| !self.ignored.matches(id));
        Ok(Differences::Transactions { probe: None, unforwarded_ids: ids })
    }

    /// The source's transactional ids, as far as the mirror's user may see them.
    pub(super) async fn transactional_ids(&self) -> Result<(Vec<String>, Coverage), Error> {
        let client = &self.context.client;
        let brokers: Vec<_> = client.view().brokers.into_keys().collect();
        let requests: Vec<_> = brokers
            .iter()
            .map(|broker| client.ask(*broker, ListTransactionsRequest::default(), SOURCE_TIMEOUT))
            .collect();
        let responses = join_all(requests).await;

        let mut ids = Vec::new();
        let kind = CoordinatorKind::Transaction;
        let mut listing = CoordinatorListing::new(kind).without_creation();
        for (broker, response) in brokers.into_iter().zip(responses) {
            let response = response?;
            if response.error_code != 0 {
                let code = ErrorCode::from_code(response.error_code);
                return Err(Problem::TransactionsNotListed { code }.into());
            }
            let states = response.transaction_states;
            listing.add(broker, states.iter().map(|state| state.transactional_id.as_str()));
            ids.extend(states.into_iter().map(|state| state.transactional_id));
        }

        if self.is_waived(kind.topic()) {
            return Ok((ids, Coverage::Complete));
        }
        let coverage = client.coverage(&listing, SOURCE_TIMEOUT).await?;
        if coverage == Coverage::Partial {
            let code = ErrorCode::CoordinatorNotAvailable;
            return Err(Problem::TransactionsNotListed { code }.into());
        }
        Ok((ids, coverage))
    }

    /// Fails if only some made-up ids have a coordinator. Unlike a lookup, a description does not
    /// create the coordinators' topic, without which no id has one.
    async fn probe_transaction_coordinators(&self) -> Result<(), Error> {
        let client = &self.context.client;
        let transactional_ids: Vec<_> = net::probe_keys("").collect();
        let count = transactional_ids.len();
        let request = DescribeTransactionsRequest { transactional_ids };
        let brokers: Vec<_> = client.view().brokers.into_keys().collect();
        let calls: Vec<_> =
            brokers.iter().map(|id| client.ask(*id, request.clone(), SOURCE_TIMEOUT)).collect();

        let mut coordinated = BTreeSet::new();
        for response in join_all(calls).await {
            let response = response?;
            let not_found = ErrorCode::TransactionalIdNotFound.code();
            let mut states = response.transaction_states;
            states.retain(|state| [0, not_found].contains(&state.error_code));
            coordinated.extend(states.into_iter().map(|state| state.transactional_id));
        }

        if (1..count).contains(&coordinated.len()) {
            let code = ErrorCode::CoordinatorNotAvailable;
            return Err(Problem::TransactionsNotListed { code }.into());
        }
        Ok(())
    }

    /// Whether the mirror's user may not see transactional ids. ListTransactions silently omits
    /// such ids, but DescribeTransactions returns an error, even for an id that does not exist.
    async fn are_transactions_hidden(&self) -> Result<bool, Error> {
        let probe = DescribeTransactionsRequest { transactional_ids: vec!["heliograph".into()] };
        let response = self.context.client.ask_any(probe, SOURCE_TIMEOUT).await?;
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
        Ok(response.transaction_states.iter().any(|state| state.error_code == refused))
    }
}
