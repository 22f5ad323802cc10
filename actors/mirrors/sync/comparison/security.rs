//! Checks whether the source's applications could log in to this cluster, with the same rights and
//! quotas. The mirror's own user is not an application, so it is left out.

use std::collections::BTreeSet;

use config::{CHECK_EXCLUDE, ListenerKind, LoginCheck, SaslConfig, ScramMechanism};
use futures_util::future::join_all;
use mirror::readiness::Severity::{Blocker, Unknown, Warning};
use mirror::readiness::{Finding, Subject};
use mirror::remedy::Remedy;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    ListTransactionsRequest, ListTransactionsResponse,
};
use raft::acl::{Acl, AclRules, Operation, Permission, ResourceType, applies_to_any, first_match};
use raft::{MetadataImage, ResourceKind};

use super::{Comparer, Findings, or_ok, patterns};
use crate::host::Host;
use crate::mirrors::error::Error;
use crate::mirrors::sync::{SOURCE_DEADLINE, acls, expect, quotas};

const MISSING_USERS: &str = "SCRAM users of the source cannot log in to the standby";

/// The mirror's user as the source's ACLs name it, if the settings themselves say that.
pub fn source_principal(image: &MetadataImage, mirror: &str) -> Option<String> {
    let protocol = config::source_protocol(image.configs.settings(ResourceKind::Mirror, mirror));
    match image.mirror_config(mirror).ok()?.security.sasl {
        Some(sasl) => {
            let name = sasl.username().filter(|name| !config::has_file_placeholder(name))?;
            Some(format!("User:{name}"))
        }
        None => (protocol.name() == "PLAINTEXT").then(|| "User:ANONYMOUS".to_owned()),
    }
}

/// Checks whether this broker offers the protocol and the SASL mechanism that the mirror uses at
/// its source. That is our only clue to how applications connect. The source is not contacted.
/// `of_source` has the findings of the last comparison, which are not repeated.
pub fn local_findings(
    host: &Host,
    image: &MetadataImage,
    mirror: &str,
    of_source: &[Finding],
) -> Vec<Finding> {
    let protocol = config::source_protocol(image.configs.settings(ResourceKind::Mirror, mirror));
    let sasl = image.mirror_config(mirror).ok().and_then(|config| config.security.sasl);
    let mechanism = sasl.as_ref().map(SaslConfig::mechanism);
    let is_offered = host.config.listeners.iter().any(|listener| {
        let enabled = host.config.sasl.get(&listener.name).into_iter();
        let mut enabled = enabled.flat_map(|sasl| &sasl.mechanisms);
        listener.kind == ListenerKind::Broker
            && listener.protocol == protocol
            && mechanism.is_none_or(|name| enabled.any(|offered| offered.name == name))
    });
    let protocol = protocol.name();
    let subject = Subject::Logins;
    let mut findings = Vec::new();
    if patterns(image, mirror, CHECK_EXCLUDE).matches(protocol) {
        return findings;
    }
    if matches!(sasl, Some(SaslConfig::Aws(_))) {
        let text = "applications that log in to the source with IAM cannot do so on the standby";
        findings.push(subject.finding(Blocker, text).advise(format!(
            "Give these applications a way to log in to the standby without IAM, and then add \
             {protocol} to {CHECK_EXCLUDE}."
        )));
    } else if !is_offered {
        let with = mechanism.map(|name| format!(" with {name}")).unwrap_or_default();
        let text =
            format!("the source uses {protocol}{with}, but no listener of the standby does");
        findings.push(subject.finding(Blocker, text).advise(format!(
            "Add such a listener. If your applications will not use {protocol}{with} to connect \
             to the standby, add {protocol} to {CHECK_EXCLUDE}."
        )));
    } else if let Some(name) = mechanism.filter(|name| ScramMechanism::from_name(name).is_none()) {
        let text = format!("a source cannot list the users who log in with {name}");
        findings.push(
            subject
                .finding(Unknown, text)
                .advise("Test that each application can log in to the standby."),
        );
    } else if mechanism.is_some()
        && image.scram.records().next().is_none()
        && !of_source.iter().any(|finding| finding.text == MISSING_USERS)
    {
        findings.push(subject.finding(Blocker, "the standby has no SCRAM users"));
    }
    findings
}

fn can_log_in(host: &Host, image: &MetadataImage, user: &str, mechanism: ScramMechanism) -> bool {
    let mut enabled = host.config.sasl.values().flat_map(|listener| &listener.mechanisms);
    image.scram.get(user, mechanism).is_some()
        && enabled
            .any(|offered| matches!(offered.check, LoginCheck::Scram(scram) if scram == mechanism))
}

/// Updates the findings of an earlier comparison: removes the users that have since been created.
pub fn remove_created_users(host: &Host, image: &MetadataImage, findings: &mut Vec<Finding>) {
    // The names have the form "alice (SCRAM-SHA-256)".
    let is_created = |name: &str| {
        let (user, mechanism) = name.strip_suffix(')')?.rsplit_once(" (")?;
        Some(can_log_in(host, image, user, ScramMechanism::from_name(mechanism)?))
    };
    for finding in findings.iter_mut().filter(|finding| finding.text == MISSING_USERS) {
        finding.count -=
            finding.names.extract_if(.., |name| is_created(name) == Some(true)).count();
    }
    findings.retain(|finding| finding.text != MISSING_USERS || finding.count > 0);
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

impl Comparer<'_> {
    /// Whether a name takes part in the check: it is neither the mirror's user nor excluded.
    fn is_checked(&self, user: &str) -> bool {
        let mirror_user = self.context.client.username();
        mirror_user.as_deref() != Some(user) && !self.ignored.matches(user)
    }

    pub(super) async fn users(&self) -> Findings {
        // Null also means all users, but Kafka sends no response at all if it denies that request.
        let all = DescribeUserScramCredentialsRequest { users: Some(Vec::new()) };
        let response: DescribeUserScramCredentialsResponse =
            expect(self.context.client.call_any(all, SOURCE_DEADLINE).await)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => return Err(Error::ClusterDenied),
            code => return Err(Error::ListRefused { items: "users", code }),
        }
        let mut missing = Vec::new();
        for result in response.results.iter().filter(|result| self.is_checked(&result.user)) {
            let ids = result.credential_infos.iter().map(|credential| credential.mechanism);
            for mechanism in BTreeSet::from_iter(ids.filter_map(ScramMechanism::from_id)) {
                if !can_log_in(&self.context.host, self.image, &result.user, mechanism) {
                    missing.push(format!("{} ({})", result.user, mechanism.name()));
                }
            }
        }
        let fault =
            Subject::Logins.finding(Blocker, MISSING_USERS).with_remedy(Remedy::CreateUsers);
        let fault = fault.advise(format!(
            "Passwords cannot be copied: create the users on the standby with kafka-configs, and \
             enable their SCRAM mechanism. If a user does not need the standby, add that user to \
             {CHECK_EXCLUDE}."
        ));
        let text = "no SCRAM user is missing; passwords and the mirror's user are not compared";
        Ok(or_ok(Subject::Logins, [fault.about(missing)], text))
    }

    pub(super) async fn acls(&self) -> Findings {
        let subject = Subject::Acls;
        let authorizer = self.context.host.config.authorizer.as_ref();
        let described = match acls::describe(self.context).await {
            Err(error @ Error::NoSourceAuthorizer) => {
                let denies_everyone = authorizer
                    .is_some_and(|authorizer| !authorizer.allow_everyone_if_no_acl_found)
                    && self.image.acls.iter().next().is_none();
                let text =
                    "the source allows everything, but applications need ACLs on the standby";
                let severity = if denies_everyone { Blocker } else { Warning };
                let fault = authorizer.map(|_| subject.finding(severity, text));
                return Ok(or_ok(subject, [fault], &error.to_string()));
            }
            response => response?,
        };
        let Some(authorizer) = authorizer else {
            let text = "the source enforces ACLs, but everyone may do everything on the standby";
            return Ok(vec![subject.finding(Warning, text).advise("Set authorizer.class.name.")]);
        };
        let all = AclRules::parse(&["*".to_owned()])?;
        let acls::Selection { selected, invalid, .. } = acls::select(described, &all)?;
        let topics = self.image.mirror_topics(self.context.mirror());
        let topics: BTreeSet<_> = topics.map(|topic| topic.name.as_str()).collect();
        let mut missing: Vec<_> =
            selected.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
        let mut inaccessible =
            without_permission(&topics, missing.iter().chain(self.image.acls.iter()));
        inaccessible.retain(|topic| {
            !authorizer.allow_everyone_if_no_acl_found && !self.ignored.matches(topic)
        });
        missing.retain(|acl| {
            !self.image.acls.contains(acl)
                && self.is_checked(acl.principal.strip_prefix("User:").unwrap_or(&acl.principal))
                && !authorizer.super_users.contains(&acl.principal)
                && acl.operation != Operation::ClusterAction
                && (acl.resource_type != ResourceType::Topic || applies_to_any(acl, &topics))
        });
        // The remedy copies all ACLs, which must not replace a narrower choice of the operator.
        let has_rules = !self.image.acl_rules(self.context.mirror()).is_empty();
        let remedy = (!has_rules).then_some(Remedy::CopyAcls);
        let fault = |permission, severity, text| {
            let names = missing.iter().filter(|acl| acl.permission == permission).map(|acl| {
                format!(
                    "{} {} on {} {}",
                    acl.principal, acl.operation, acl.resource_type, acl.name
                )
            });
            Finding { remedy, ..subject.finding(severity, text) }
                .advise(
                    "Set mirror.acl.include to copy the ACLs. Whoever can change the source's \
                     ACLs then decides who has access to the standby.",
                )
                .about(names)
        };
        let faults = [
            fault(Permission::Allow, Blocker, "ACLs that allow access are missing on the standby"),
            fault(Permission::Deny, Warning, "ACLs that deny access are missing on the standby"),
            subject
                .finding(
                    Warning,
                    "topics have no ACL, so only super users can use them on the standby",
                )
                .advise("Compare super.users and allow.everyone.if.no.acl.found on both clusters.")
                .about(inaccessible),
            (invalid > 0).then(|| {
                subject.finding(Warning, "some of the source's ACLs are invalid on the standby")
            }),
        ];
        Ok(or_ok(subject, faults, "none is missing"))
    }

    pub(super) async fn quotas(&self) -> Findings {
        let mut missing = quotas::describe(self.context).await?;
        missing.retain(|quota| {
            quota.entity.iter().all(|part| self.is_checked(quotas::name(part)))
                && !self.image.quotas.contains(quota)
        });
        let names = missing.iter().map(|quota| {
            let parts = quota.entity.iter();
            let parts = parts.map(|part| format!("{} {}", part.entity_type, quotas::name(part)));
            format!("{} of {}", quota.key, Vec::from_iter(parts).join(" with "))
        });
        let fault = Subject::Quotas
            .finding(Warning, "quotas are missing on the standby, or differ")
            .advise("Set mirror.quotas.include=.* to copy the missing quotas.")
            .with_remedy(Remedy::CopyQuotas);
        Ok(or_ok(Subject::Quotas, [fault.about(names)], "none is missing"))
    }

    pub(super) async fn transactions(&self) -> Findings {
        let client = &self.context.client;
        let mut ids = Vec::new();
        let list =
            |broker| client.call(broker, ListTransactionsRequest::default(), SOURCE_DEADLINE);
        let requests: Vec<_> = client.view().brokers.into_keys().map(list).collect();
        for response in join_all(requests).await {
            let response: ListTransactionsResponse = expect(response)?;
            if response.error_code != 0 {
                let code = ErrorCode::from_code(response.error_code);
                return Err(Error::TransactionsNotListed(code));
            }
            ids.extend(
                response.transaction_states.into_iter().map(|state| state.transactional_id),
            );
        }
        let mut findings = Vec::new();
        if self.image.has_transactional_ids(self.context.mirror()) {
            findings = self.forwarded_transactions(&mut ids).await?;
        } else if ids.is_empty() && self.are_transactions_hidden().await? {
            return Err(Error::TransactionsHidden);
        }
        ids.retain(|id| !self.ignored.matches(id));
        let fault =
            Subject::Transactions.finding(Warning, "transactional ids are not copied").advise(
                "After a failover, transactional producers must initialize again, and open \
                 transactions are aborted.",
            );
        let findings = findings.into_iter().map(Some).chain([fault.about(ids)]);
        Ok(or_ok(Subject::Transactions, findings, "no transactional id is missing"))
    }

    /// Whether the mirror's user may not see transactional ids. ListTransactions silently omits
    /// such ids, but DescribeTransactions returns an error, even for an id that does not exist.
    async fn are_transactions_hidden(&self) -> Result<bool, Error> {
        let probe = DescribeTransactionsRequest { transactional_ids: vec!["heliograph".into()] };
        let response: DescribeTransactionsResponse =
            expect(self.context.client.call_any(probe, SOURCE_DEADLINE).await)?;
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
        Ok(response.transaction_states.iter().any(|state| state.error_code == refused))
    }
}
