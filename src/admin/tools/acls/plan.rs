//! Turns the arguments of the ACL tool into the ACLs they stand for. Options that would have no
//! effect are refused, because the result would be other permissions than intended.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use client::admin::acls::AclOperation;

use super::Arguments;
use super::binding::{AclEntry, AclResource, Acls, PatternType, Permission, ResourceType};

/// The action that the arguments request.
#[derive(Debug)]
pub enum AclsAction {
    Add(Acls),
    /// A resource without entries loses all that it has.
    Remove(Acls),
    /// Without filters, everything is listed.
    List(Vec<AclResource>),
}

/// Checks the arguments.
pub fn action(arguments: &Arguments) -> Result<AclsAction> {
    let allows = !arguments.allow_principal.is_empty();
    let denies = !arguments.deny_principal.is_empty();
    ensure!(allows || arguments.allow_host.is_empty(), "--allow-host needs --allow-principal");
    ensure!(denies || arguments.deny_host.is_empty(), "--deny-host needs --deny-principal");
    ensure!(arguments.producer || !arguments.idempotent, "--idempotent needs --producer");
    let resources = resources(arguments);
    if arguments.list {
        return Ok(AclsAction::List(resources.into_iter().map(|(_, filter)| filter).collect()));
    }
    ensure!(!resources.is_empty(), "name a resource, such as --topic NAME or --cluster");
    let names_permissions =
        arguments.producer || arguments.consumer || !arguments.operation.is_empty();
    if (arguments.add || names_permissions) && !allows && !denies {
        bail!("say whose permissions these are, with --allow-principal or --deny-principal");
    }
    if arguments.add
        && matches!(arguments.resource_pattern_type, PatternType::Any | PatternType::Match)
    {
        bail!("with --add, --resource-pattern-type must be literal or prefixed");
    }
    let mut acls = Acls::new();
    for (kind, resource) in resources {
        acls.insert(resource, entries(arguments, &operations(arguments, kind)?));
    }
    Ok(if arguments.add { AclsAction::Add(acls) } else { AclsAction::Remove(acls) })
}

fn resources(arguments: &Arguments) -> Vec<(ResourceType, AclResource)> {
    let resource = |kind: ResourceType, name: &str, pattern_type: PatternType| {
        let name = name.trim().to_owned();
        (kind, AclResource { resource_type: kind as i8, name, pattern_type: pattern_type as i8 })
    };
    let named = [
        (ResourceType::Topic, &arguments.topic),
        (ResourceType::Group, &arguments.group),
        (ResourceType::TransactionalId, &arguments.transactional_id),
        (ResourceType::DelegationToken, &arguments.delegation_token),
        (ResourceType::User, &arguments.user_principal),
        (ResourceType::ClusterMirror, &arguments.cluster_mirror),
    ];
    let named = named.into_iter().flat_map(|(kind, names)| {
        names.iter().map(move |name| resource(kind, name, arguments.resource_pattern_type))
    });
    let cluster = (arguments.cluster || arguments.idempotent)
        .then(|| resource(ResourceType::Cluster, "kafka-cluster", PatternType::Literal));
    named.chain(cluster).collect()
}

fn operations(arguments: &Arguments, kind: ResourceType) -> Result<Vec<AclOperation>> {
    use AclOperation::{All, Create, Describe, IdempotentWrite, Read, Write};
    if !arguments.producer && !arguments.consumer {
        let given = &arguments.operation;
        let valid = kind.operations();
        if let Some(other) = given.iter().find(|operation| !valid.contains(operation)) {
            bail!("a {kind:?} has no operation {other:?}, only {valid:?}");
        }
        return Ok(if given.is_empty() { vec![All] } else { given.clone() });
    }
    let roles: [(bool, ResourceType, &[AclOperation]); 5] = [
        (arguments.producer, ResourceType::Topic, &[Write, Describe, Create]),
        (arguments.producer, ResourceType::TransactionalId, &[Write, Describe]),
        (arguments.idempotent, ResourceType::Cluster, &[IdempotentWrite]),
        (arguments.consumer, ResourceType::Topic, &[Read, Describe]),
        (arguments.consumer, ResourceType::Group, &[Read]),
    ];
    let chosen =
        roles.into_iter().filter(|(is_chosen, resource, _)| *is_chosen && *resource == kind);
    let operations: Vec<AclOperation> =
        chosen.flat_map(|(_, _, operations)| operations).copied().collect();
    ensure!(!operations.is_empty(), "the role has no permissions on a {kind:?}: leave that out");
    Ok(operations)
}

/// Every combination of principal, host and operation.
fn entries(arguments: &Arguments, operations: &[AclOperation]) -> BTreeSet<AclEntry> {
    let mut entries = BTreeSet::new();
    let any_host = vec!["*".to_owned()];
    for (permission, principals, hosts) in [
        (Permission::Allow, &arguments.allow_principal, &arguments.allow_host),
        (Permission::Deny, &arguments.deny_principal, &arguments.deny_host),
    ] {
        let hosts = if hosts.is_empty() { &any_host } else { hosts };
        for principal in principals {
            for host in hosts {
                entries.extend(operations.iter().map(|operation| AclEntry {
                    principal: principal.clone(),
                    host: host.trim().to_owned(),
                    operation: *operation as i8,
                    permission: permission as i8,
                }));
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn options_without_effect_or_in_conflict_are_refused() {
        let parse = |line: &str| {
            let command = Arguments::augment_args(clap::Command::new("t").no_binary_name(true));
            let line = line.replace("ALICE", "--allow-principal User:alice");
            let matches = command.try_get_matches_from(line.split_whitespace())?;
            action(&Arguments::from_arg_matches(&matches)?)
        };
        for (line, expected) in [
            ("--topic t", "--add|--remove|--list"),
            ("--add --remove", "cannot be used with"),
            ("--list ALICE", "cannot be used with"),
            ("--add ALICE", "name a resource"),
            ("--add --topic t", "say whose permissions"),
            ("--remove --topic t --operation read", "say whose permissions"),
            ("--add --topic t --allow-principal alice", "TYPE:NAME"),
            ("--add ALICE --topic t --deny-host ::1", "needs --deny-principal"),
            ("--add ALICE --topic t --operation fly", "no such operation"),
            ("--add ALICE --cluster-mirror m --operation Read", "has no operation Read"),
            ("--add ALICE --topic t --resource-pattern-type MATCH", "literal or prefixed"),
            ("--add ALICE --topic t --consumer", "--group"),
            ("--add ALICE --topic t --producer --group g", "no permissions on a Group"),
        ] {
            let message = parse(line).unwrap_err().to_string();
            assert!(message.contains(expected), "{line}: {message}");
        }
    }
}
