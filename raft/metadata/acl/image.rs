//! The ACLs of the image, indexed by resource and by principal, so that a lookup reads only those
//! that can apply.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ipnet::IpNet;
use protocol::ids::TopicName;

use super::{Acl, Operation, Operations, PatternType, Permission, ResourceType, WILDCARD};
use crate::metadata::mirror_name::MirrorName;

pub(super) const EVERYONE: &str = "User:*";

/// The caller whose permissions are looked up.
#[derive(Clone, Copy, Debug)]
pub struct AclCaller<'a> {
    /// Type and name, such as `User:alice`.
    pub principal: &'a str,
    /// In canonical form: not an IPv4 address that is mapped to IPv6.
    pub address: IpAddr,
}

/// The ACLs of one resource pattern by principal, each with the network of its host.
type Entries = OrdMap<Arc<str>, BTreeMap<Arc<Acl>, Option<IpNet>>>;

/// An ACL in an order that keeps together those of a principal, and among them those with the same
/// effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ByPrincipal {
    principal: Arc<str>,
    /// This and `acl` are `None` only in the lower bound of a search.
    effect: Option<Effect>,
    acl: Option<Arc<Acl>>,
}

/// What an ACL allows or denies, on which type of resource.
type Effect = (Permission, Operation, ResourceType);

impl ByPrincipal {
    fn of(acl: Arc<Acl>) -> ByPrincipal {
        ByPrincipal {
            principal: Arc::from(acl.principal.as_str()),
            effect: Some((acl.permission, acl.operation, acl.resource_type)),
            acl: Some(acl),
        }
    }
}

/// All ACLs of a cluster. It has no empty maps, so equal sets of ACLs give equal images.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclsImage {
    patterns: BTreeMap<(ResourceType, PatternType), OrdMap<Arc<str>, Entries>>,
    /// The same ACLs.
    by_principal: OrdSet<ByPrincipal>,
    /// The ACLs that each mirror has copied.
    pub(crate) copies: BTreeMap<MirrorName, OrdSet<Acl>>,
    /// New topics, each with the mirror that has yet to copy its ACLs.
    pub(super) pending_topics: OrdMap<TopicName, MirrorName>,
}

impl AclsImage {
    /// All ACLs, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.patterns.values().flat_map(OrdMap::values).flat_map(acls_of)
    }

    /// The ACLs with exactly this name, sorted.
    pub(super) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        self.patterns.values().filter_map(move |names| names.get(name)).flat_map(acls_of)
    }

    /// The ACLs of any type whose pattern matches this name, in no order, and perhaps repeated.
    pub(super) fn applying_to<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let types = ResourceType::VALUES.iter();
        types.flat_map(move |of| self.covering(*of, PatternType::Literal, name)).flat_map(acls_of)
    }

    /// The ACLs with exactly this principal, in no order. With an effect, only those that have it.
    pub(super) fn of_principal<'a>(
        &'a self,
        principal: &'a str,
        effect: Option<Effect>,
    ) -> impl Iterator<Item = &'a Acl> {
        let first = ByPrincipal { principal: Arc::from(principal), effect, acl: None };
        let entries = self.by_principal.range(first..).take_while(move |entry| {
            &*entry.principal == principal && (effect.is_none() || entry.effect == effect)
        });
        entries.filter_map(|entry| entry.acl.as_deref())
    }

    /// The names of the patterns for a type of resource that begin with `prefix`.
    pub fn names_with_prefix<'a>(
        &'a self,
        resource_type: ResourceType,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a str> {
        let of_type = self.patterns.iter().filter(move |(key, _)| key.0 == resource_type);
        of_type.flat_map(move |(_, names)| {
            let from = names.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
            from.map(|(name, _)| &**name).take_while(move |name| name.starts_with(prefix))
        })
    }

    /// Whether the cluster has this ACL.
    pub fn contains(&self, acl: &Acl) -> bool {
        let entries = self.entries(acl.resource_type, acl.pattern_type, &acl.name);
        let own = entries.and_then(|entries| entries.get(acl.principal.as_str()));
        own.is_some_and(|own| own.contains_key(acl))
    }

    /// The operations that the ACLs allow a caller on a resource; `None` if the resource has no
    /// ACL for anyone.
    pub fn operations(
        &self,
        caller: AclCaller<'_>,
        resource_type: ResourceType,
        name: &str,
    ) -> Option<Operations> {
        allowed(caller, self.covering(resource_type, PatternType::Literal, name))
    }

    /// Whether any ACL on a resource applies to the caller.
    pub(super) fn has_acl_for(
        &self,
        caller: AclCaller<'_>,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let mut patterns = self.covering(resource_type, PatternType::Literal, name);
        patterns.any(|entries| of_caller(caller, entries).next().is_some())
    }

    /// Whether an ACL for the same principal denies at least what `denial` does.
    pub(super) fn implies(&self, denial: &Acl) -> bool {
        let patterns = self.covering(denial.resource_type, denial.pattern_type, &denial.name);
        let own = patterns.filter_map(|entries| entries.get(denial.principal.as_str()));
        own.flat_map(BTreeMap::keys).any(|acl| {
            acl.permission == Permission::Deny
                && [denial.operation, Operation::All].contains(&acl.operation)
                && (acl.host == denial.host || acl.host == WILDCARD)
        })
    }

    /// Whether the ACLs allow an operation on some resource of a type, existing or not (KIP-679).
    pub fn allows_on_any(
        &self,
        caller: AclCaller<'_>,
        resource_type: ResourceType,
        operation: Operation,
    ) -> bool {
        let covers = |granted: &Operation| {
            Operations::covered_by(*granted, Permission::Allow).contains(operation)
        };
        let mut grants = Operation::VALUES.iter().copied().filter(covers).flat_map(|granted| {
            let principals = [caller.principal, EVERYONE].into_iter();
            let effect = Some((Permission::Allow, granted, resource_type));
            principals.flat_map(move |principal| self.of_principal(principal, effect))
        });

        grants.any(|acl| {
            let own = self.entries(resource_type, acl.pattern_type, &acl.name);
            let covering = self.covering(resource_type, acl.pattern_type, &acl.name);
            [allowed(caller, own.into_iter()), allowed(caller, covering)]
                .iter()
                .all(|found| found.is_some_and(|operations| operations.contains(operation)))
        })
    }

    /// The entries that apply to every resource that a pattern matches.
    fn covering<'a>(
        &'a self,
        resource_type: ResourceType,
        pattern_type: PatternType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Entries> {
        let literal = |name| self.entries(resource_type, PatternType::Literal, name);
        let exact = literal(name).filter(|_| pattern_type == PatternType::Literal);
        let prefixed = self.patterns.get(&(resource_type, PatternType::Prefixed)).into_iter();
        prefixed.flat_map(move |all| prefixes_of(name, all)).chain(exact).chain(literal(WILDCARD))
    }

    fn entries(
        &self,
        resource_type: ResourceType,
        pattern_type: PatternType,
        name: &str,
    ) -> Option<&Entries> {
        self.patterns.get(&(resource_type, pattern_type))?.get(name)
    }

    pub(crate) fn insert(&mut self, acl: &Acl) {
        let address = acl.host.parse().ok().map(|ip: IpAddr| IpNet::from(ip.to_canonical()));
        let network = address.or_else(|| acl.host.parse().ok());
        let names = self.patterns.entry((acl.resource_type, acl.pattern_type)).or_default();
        let entries = names.entry(Arc::from(acl.name.as_str())).or_default();
        let own = entries.entry(Arc::from(acl.principal.as_str())).or_default();

        let acl = Arc::new(acl.clone());
        own.insert(Arc::clone(&acl), network);
        self.by_principal.insert(ByPrincipal::of(acl));
    }

    pub(crate) fn remove(&mut self, acl: &Acl) {
        self.forget_copies(acl, |_| true);
        let key = (acl.resource_type, acl.pattern_type);
        let Some(names) = self.patterns.get_mut(&key) else { return };
        let Some(entries) = names.get_mut(acl.name.as_str()) else { return };
        let Some(own) = entries.get_mut(acl.principal.as_str()) else { return };

        if let Some((removed, _)) = own.remove_entry(acl) {
            self.by_principal.remove(&ByPrincipal::of(removed));
        }
        if own.is_empty() {
            entries.remove(acl.principal.as_str());
        }
        if entries.is_empty() {
            names.remove(acl.name.as_str());
        }
        if names.is_empty() {
            self.patterns.remove(&key);
        }
    }
}

fn acls_of(entries: &Entries) -> impl Iterator<Item = &Acl> {
    entries.values().flat_map(BTreeMap::keys).map(|acl| &**acl)
}

/// The entries of all prefixes of `name`, longest first. Each step finds the greatest key up to a
/// bound. If that key is not a prefix, the search continues from the part that it shares with
/// `name`.
fn prefixes_of<'a>(
    name: &'a str,
    all: &'a OrdMap<Arc<str>, Entries>,
) -> impl Iterator<Item = &'a Entries> {
    let mut end = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (key, entries) = all.range::<_, str>((Bound::Unbounded, end)).next_back()?;
            if name.starts_with(&**key) {
                end = Bound::Excluded(&**key);
                return Some(entries);
            }
            let common = name.bytes().zip(key.bytes()).take_while(|(a, b)| a == b).count();
            end = Bound::Included(&name[..name.floor_char_boundary(common)]);
        }
    })
}

/// The operations that are allowed and not denied; `None` without any entries.
fn allowed<'a>(
    caller: AclCaller<'_>,
    patterns: impl Iterator<Item = &'a Entries>,
) -> Option<Operations> {
    let mut has_entries = false;
    let mut allowed = 0;
    let mut denied = 0;
    for entries in patterns {
        has_entries = true;
        for acl in of_caller(caller, entries) {
            let covered = Operations::covered_by(acl.operation, acl.permission).0;
            match acl.permission {
                Permission::Allow => allowed |= covered,
                Permission::Deny => denied |= covered,
            }
        }
    }
    has_entries.then_some(Operations(allowed & !denied))
}

/// The ACLs of one pattern that name the caller's principal and host.
fn of_caller<'a>(caller: AclCaller<'_>, entries: &'a Entries) -> impl Iterator<Item = &'a Acl> {
    let address = caller.address;
    let own = [caller.principal, EVERYONE].into_iter().filter_map(move |name| entries.get(name));
    own.flatten().filter_map(move |(acl, network)| {
        let applies =
            network.map_or_else(|| acl.host == WILDCARD, |network| network.contains(&address));
        applies.then_some(&**acl)
    })
}
