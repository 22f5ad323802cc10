//! The rules in `mirror.acl.include`, which select the ACLs that a mirror copies (KIP-1279).

use std::fmt;

use crate::patterns::PatternSet;

/// Kafka's names for the parts of an ACL, in the order of their numbers.
const RESOURCE_TYPES: &[&str] =
    &["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
const OPERATIONS: &[&str] = &[
    "ALL",
    "READ",
    "WRITE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE",
    "CLUSTER_ACTION",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
    "CREATE_TOKENS",
    "DESCRIBE_TOKENS",
    "TWO_PHASE_COMMIT",
];
const PERMISSIONS: &[&str] = &["DENY", "ALLOW"];
/// The lower numbers stand for UNKNOWN and ANY.
const FIRST_NUMBER: i8 = 2;

pub(crate) const TOPIC: i8 = 2;
pub(crate) const CLUSTER: i8 = 4;
pub(crate) const CLUSTER_MIRROR: i8 = 8;
pub(crate) const DENY: i8 = 2;
const PREFIXED: i8 = 4;
pub(crate) const WILDCARD: &str = "*";

/// Bounds the time and memory for compiling patterns.
const RULES_MAX: usize = 100;

/// One ACL, with the numbers of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclName<'a> {
    pub resource_type: i8,
    pub name: &'a str,
    pub pattern_type: i8,
    pub principal: &'a str,
    pub host: &'a str,
    pub operation: i8,
    pub permission: i8,
}

impl AclName<'_> {
    /// Whether it matches a resource by its name or prefix.
    pub(crate) fn applies_to(&self, name: &str) -> bool {
        self.name == name || (self.pattern_type == PREFIXED && name.starts_with(self.name))
    }
}

impl fmt::Display for AclName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclName { name, principal, host, .. } = self;
        let permission = name_of(self.permission, PERMISSIONS);
        let operation = name_of(self.operation, OPERATIONS);
        let resource = name_of(self.resource_type, RESOURCE_TYPES);
        let prefix = if self.pattern_type == PREFIXED { "prefix " } else { "" };
        write!(f, "{permission} {principal} {operation} on {resource} {prefix}{name}")?;
        if *host == WILDCARD { Ok(()) } else { write!(f, " from {host}") }
    }
}

/// Why the rules are invalid.
#[derive(Debug, thiserror::Error)]
#[error("'mirror.acl.include': {0}.")]
pub struct Error(String);

/// Rules of the form `resourceType;resourceName;operation;permissionType;principal;host`. Name,
/// principal and host are regular expressions, and the other fields may be `ANY`. A field that is
/// `*`, `.*`, empty or left out matches everything.
#[derive(Debug)]
pub struct AclRules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    resource_type: Option<i8>,
    name: Option<PatternSet>,
    operation: Option<i8>,
    permission: Option<i8>,
    principal: Option<PatternSet>,
    host: Option<PatternSet>,
}

impl AclRules {
    /// Parses the entries of the setting. An entry may have several rules, separated by `||`.
    ///
    /// # Errors
    /// A rule is invalid, or there are too many.
    pub fn parse(rules: &[String]) -> Result<AclRules, Error> {
        let rules: Vec<_> = rules.iter().flat_map(|entry| entry.split("||")).collect();
        if rules.len() > RULES_MAX {
            return Err(Error(format!("at most {RULES_MAX} rules are allowed")));
        }
        let rules = rules.iter().map(|rule| Rule::parse(rule).map_err(Error));
        rules.collect::<Result<_, _>>().map(AclRules)
    }

    /// Whether a rule selects the ACL. ACLs on mirror resources are never selected: the source's
    /// mirrors are not ours, even if they have the same names.
    #[must_use]
    pub fn select(&self, acl: AclName<'_>) -> bool {
        acl.resource_type != CLUSTER_MIRROR
            && self.0.iter().any(|rule| {
                rule.resource_type.is_none_or(|wanted| wanted == acl.resource_type)
                    && rule.operation.is_none_or(|wanted| wanted == acl.operation)
                    && rule.permission.is_none_or(|wanted| wanted == acl.permission)
                    && rule.name.as_ref().is_none_or(|pattern| pattern.matches(acl.name))
                    && rule.principal.as_ref().is_none_or(|pattern| pattern.matches(acl.principal))
                    && rule.host.as_ref().is_none_or(|pattern| pattern.matches(acl.host))
            })
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Rule, String> {
        let fields: Vec<_> = text.split(';').map(str::trim).collect();
        if fields.len() > 6 || fields.iter().all(|field| field.is_empty()) {
            return Err(format!(
                "'{text}' is not resourceType;resourceName;operation;permissionType;principal;host"
            ));
        }
        let field = |index: usize| {
            fields.get(index).copied().filter(|text| !["", WILDCARD, ".*"].contains(text))
        };
        let pattern = |index| {
            field(index)
                .map(|pattern| PatternSet::new(&[pattern]).map_err(|error| error.to_string()))
                .transpose()
        };
        Ok(Rule {
            resource_type: by_name(field(0), RESOURCE_TYPES)?,
            name: pattern(1)?,
            operation: by_name(field(2), OPERATIONS)?,
            permission: by_name(field(3), PERMISSIONS)?,
            principal: pattern(4)?,
            host: pattern(5)?,
        })
    }
}

/// Accepts the spellings of both the API and the tools: `DESCRIBE_CONFIGS` and `DescribeConfigs`.
fn by_name(name: Option<&str>, names: &[&str]) -> Result<Option<i8>, String> {
    let Some(name) = name.filter(|name| !name.eq_ignore_ascii_case("ANY")) else {
        return Ok(None);
    };
    let normalize = |text: &str| text.replace('_', "").to_ascii_uppercase();
    let found =
        names.iter().zip(FIRST_NUMBER..).find(|(known, _)| normalize(known) == normalize(name));
    let unknown = || format!("'{name}' is not one of *, {}", names.join(", "));
    found.map(|(_, number)| Some(number)).ok_or_else(unknown)
}

fn name_of(number: i8, names: &[&'static str]) -> &'static str {
    let found = names.iter().zip(FIRST_NUMBER..).find(|(_, known)| *known == number);
    found.map_or("UNKNOWN", |(name, _)| name)
}
