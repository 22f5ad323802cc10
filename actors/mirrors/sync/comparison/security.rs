//! Whether the source's applications could log in here, with the same rights and limits. The
//! mirror's own user is no application, and is left out.

use std::collections::BTreeSet;

use config::{CHECK_EXCLUDE, ListenerKind, LoginCheck, SaslConfig, ScramMechanism};
use futures_util::future::join_all;
use mirror::readiness::Severity::{Blocker, Unknown, Warning};
use mirror::readiness::{Finding, Subject};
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
use crate::mirrors::sync::{SOURCE_DEADLINE, acls, expect, quotas};

const MISSING_USERS: &str = "SCRAM users of the source cannot log in here";

/// The mechanism and the user of a login.
fn login(sasl: &SaslConfig) -> (&'static str, Option<&str>) {
    match sasl {
        SaslConfig::Plain(it) => ("PLAIN", Some(&it.username)),
        SaslConfig::ScramSha256(it) => (ScramMechanism::Sha256.name(), Some(&it.username)),
        SaslConfig::ScramSha512(it) => (ScramMechanism::Sha512.name(), Some(&it.username)),
        SaslConfig::OAuthBearer(_) | SaslConfig::UnsignedToken(_) => ("OAUTHBEARER", None),
    }
}

/// Whether this broker accepts clients that connect as the mirror does to its source. That is all
/// we know of how applications connect, and it needs no response of the source.
pub fn local_findings(host: &Host, image: &MetadataImage, mirror: &str) -> Vec<Finding> {
    let protocol = config::source_protocol(image.configs.settings(ResourceKind::Mirror, mirror));
    let sasl = image.mirror_config(mirror).ok().and_then(|config| config.security.sasl);
    let mechanism = sasl.as_ref().map(|sasl| login(sasl).0);
    let is_offered = host.config.listeners.iter().any(|listener| {
        let enabled = host.config.sasl.get(&listener.name).into_iter();
        let mut enabled = enabled.flat_map(|it| &it.mechanisms);
        listener.kind == ListenerKind::Broker
            && listener.protocol == protocol
            && mechanism.is_none_or(|name| enabled.any(|it| it.name == name))
    });
    let (protocol, of) = (protocol.name(), Subject::Logins);
    let mut findings = Vec::new();
    if patterns(image, mirror, CHECK_EXCLUDE).matches(protocol) {
        return findings;
    }
    if !is_offered {
        let with = mechanism.map(|name| format!(" with {name}")).unwrap_or_default();
        let text = format!("the source uses {protocol}{with}, but no listener here does");
        findings.push(of.finding(Blocker, text).advise(format!(
            "Add one or, if applications connect differently, add {protocol} to {CHECK_EXCLUDE}."
        )));
    } else if let Some(name) = mechanism.filter(|it| ScramMechanism::from_name(it).is_none()) {
        let text = format!("a source cannot list the users who log in with {name}");
        findings.push(of.finding(Unknown, text).advise("Try the applications' logins here."));
    } else if mechanism.is_some() && image.scram.records().next().is_none() {
        findings.push(of.finding(Blocker, "this cluster has no SCRAM users"));
    }
    findings
}

fn can_log_in(host: &Host, image: &MetadataImage, user: &str, mechanism: ScramMechanism) -> bool {
    let mut enabled = host.config.sasl.values().flat_map(|listener| &listener.mechanisms);
    image.scram.get(user, mechanism).is_some()
        && enabled.any(|it| matches!(it.check, LoginCheck::Scram(its) if its == mechanism))
}

/// Takes the users that have been created since out of an earlier comparison.
pub fn remove_created_users(host: &Host, image: &MetadataImage, findings: &mut Vec<Finding>) {
    let is_created = |name: &str| {
        let (user, mechanism) = name.strip_suffix(')')?.rsplit_once(" (")?;
        Some(can_log_in(host, image, user, ScramMechanism::from_name(mechanism)?))
    };
    for finding in findings.iter_mut().filter(|it| it.text == MISSING_USERS) {
        finding.count -= finding.names.extract_if(.., |it| is_created(it) == Some(true)).count();
    }
    findings.retain(|it| it.text != MISSING_USERS || it.count > 0);
}

/// The topics on which none of the ACLs allows anything.
fn without_permission<'a>(
    topics: &BTreeSet<&'a str>,
    acls: impl Iterator<Item = &'a Acl>,
) -> Vec<String> {
    let mut left = topics.clone();
    for acl in acls.filter(|acl| acl.permission == Permission::Allow) {
        while let Some(topic) = first_match(acl, &left) {
            left.remove(topic);
        }
    }
    left.into_iter().map(str::to_owned).collect()
}

impl Comparer<'_> {
    fn counts(&self, user: &str) -> bool {
        let own = self.config.security.sasl.as_ref().and_then(|sasl| login(sasl).1);
        own != Some(user) && !self.ignored.matches(user)
    }

    pub(super) async fn users(&self) -> Findings {
        // Null also means all users, but Kafka sends no response at all if it denies that request.
        let all = DescribeUserScramCredentialsRequest { users: Some(Vec::new()) };
        let response: DescribeUserScramCredentialsResponse =
            expect(self.context.client.call_any(all, SOURCE_DEADLINE).await)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => return Err(acls::NEEDS_DESCRIBE.to_owned()),
            other => return Err(format!("the source does not list its users: {other}")),
        }
        let mut missing = Vec::new();
        for theirs in response.results.iter().filter(|it| self.counts(&it.user)) {
            let ids = theirs.credential_infos.iter().map(|it| it.mechanism);
            for mechanism in BTreeSet::from_iter(ids.filter_map(ScramMechanism::from_id)) {
                if !can_log_in(&self.context.host, self.image, &theirs.user, mechanism) {
                    missing.push(format!("{} ({})", theirs.user, mechanism.name()));
                }
            }
        }
        let fault = Subject::Logins.finding(Blocker, MISSING_USERS).advise(format!(
            "Passwords cannot be copied: create the users with kafka-configs and enable their \
             mechanism, or add them to {CHECK_EXCLUDE}."
        ));
        let text = "no SCRAM user is missing; passwords and the mirror's user are not compared";
        Ok(or_ok(Subject::Logins, [fault.about(missing)], text))
    }

    pub(super) async fn acls(&self) -> Findings {
        let (of, authorizer) = (Subject::Acls, self.context.host.config.authorizer.as_ref());
        let theirs = match acls::describe(self.context).await {
            Err(error) if error == acls::NO_AUTHORIZER => {
                let is_closed = authorizer.is_some_and(|it| !it.allow_everyone_if_no_acl_found)
                    && self.image.acls.iter().next().is_none();
                let text = "the source allows everything, but here applications need ACLs";
                let severity = if is_closed { Blocker } else { Warning };
                return Ok(or_ok(of, [authorizer.map(|_| of.finding(severity, text))], &error));
            }
            response => response?,
        };
        let Some(authorizer) = authorizer else {
            let text = "the source enforces ACLs, but here everyone may do everything";
            return Ok(vec![of.finding(Warning, text).advise("Set authorizer.class.name.")]);
        };
        let all = AclRules::parse(&["*".to_owned()]).map_err(|error| error.to_string())?;
        let (theirs, _, invalid) = acls::select(theirs, &all)?;
        let topics = self.image.mirror_topics(self.context.mirror());
        let topics = BTreeSet::from_iter(topics.map(|topic| topic.name.as_str()));
        let mut missing = Vec::from_iter(theirs.iter().filter_map(|it| Acl::try_from(it).ok()));
        let mut closed = without_permission(&topics, missing.iter().chain(self.image.acls.iter()));
        closed
            .retain(|it| !authorizer.allow_everyone_if_no_acl_found && !self.ignored.matches(it));
        missing.retain(|acl| {
            !self.image.acls.contains(acl)
                && self.counts(acl.principal.strip_prefix("User:").unwrap_or(&acl.principal))
                && !authorizer.super_users.contains(&acl.principal)
                && acl.operation != Operation::ClusterAction
                && (acl.resource_type != ResourceType::Topic || applies_to_any(acl, &topics))
        });
        let fault = |permission, severity, text| {
            let names = missing.iter().filter(|acl| acl.permission == permission).map(|acl| {
                format!(
                    "{} {} on {} {}",
                    acl.principal, acl.operation, acl.resource_type, acl.name
                )
            });
            of.finding(severity, text).advise("Copy them with mirror.acl.include.").about(names)
        };
        let faults = [
            fault(Permission::Allow, Blocker, "ACLs that allow access are missing here"),
            fault(Permission::Deny, Warning, "ACLs that deny access are missing here"),
            of.finding(Warning, "topics have no ACL, so only super users can use them here")
                .advise("Compare super.users and allow.everyone.if.no.acl.found with the source.")
                .about(closed),
            (invalid > 0)
                .then(|| of.finding(Warning, "some of the source's ACLs are invalid here")),
        ];
        Ok(or_ok(of, faults, "none is missing"))
    }

    pub(super) async fn quotas(&self) -> Findings {
        let mut theirs = quotas::describe(self.context).await?;
        theirs.retain(|quota| {
            quota.entity.iter().all(|part| self.counts(quotas::name(part)))
                && !self.image.quotas.contains(quota)
        });
        let names = theirs.iter().map(|quota| {
            let parts = quota.entity.iter();
            let parts = parts.map(|part| format!("{} {}", part.entity_type, quotas::name(part)));
            format!("{} of {}", quota.key, Vec::from_iter(parts).join(" with "))
        });
        let fault = Subject::Quotas
            .finding(Warning, "quotas are missing here, or differ")
            .advise("mirror.quotas.include=.* copies the missing ones.");
        Ok(or_ok(Subject::Quotas, [fault.about(names)], "none is missing"))
    }

    pub(super) async fn transactions(&self) -> Findings {
        let (client, mut ids) = (&self.context.client, Vec::new());
        let list =
            |broker| client.call(broker, ListTransactionsRequest::default(), SOURCE_DEADLINE);
        for response in join_all(Vec::from_iter(client.view().brokers.into_keys().map(list))).await
        {
            let response: ListTransactionsResponse = expect(response)?;
            if response.error_code != 0 {
                return Err(ErrorCode::from_code(response.error_code).to_string());
            }
            ids.extend(response.transaction_states.into_iter().map(|it| it.transactional_id));
        }
        if ids.is_empty() && self.are_transactions_hidden().await? {
            return Err("the mirror's user needs DESCRIBE on transactional ids".to_owned());
        }
        ids.retain(|id| !self.ignored.matches(id));
        let fault = Subject::Transactions
            .finding(Warning, "transactional ids are not copied")
            .advise("Their producers must initialize again here; open transactions are aborted.");
        Ok(or_ok(Subject::Transactions, [fault.about(ids)], "no transactional id is missing"))
    }

    /// The list silently leaves out what the user may not see, but a description is refused, even
    /// that of an id that does not exist.
    async fn are_transactions_hidden(&self) -> Result<bool, String> {
        let probe = DescribeTransactionsRequest { transactional_ids: vec!["heliograph".into()] };
        let response: DescribeTransactionsResponse =
            expect(self.context.client.call_any(probe, SOURCE_DEADLINE).await)?;
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
        Ok(response.transaction_states.iter().any(|it| it.error_code == refused))
    }
}
