//! The rules in `mirror.acl.include`, which select the ACLs that a mirror copies (KIP-1279).

use std::fmt::Display;

use mirror::patterns::PatternSet;

use super::{Acl, Operation, Permission, ResourceType, WILDCARD};
use crate::metadata::error::Error;

/// The mirror setting.
pub const ACL_INCLUDE: &str = "mirror.acl.include";

/// Bounds the time and memory for compiling patterns.
const RULES_MAX: usize = 100;

/// Rules of the form `resourceType;resourceName;operation;permissionType;principal;host`. Name,
/// principal and host are regular expressions, and the other fields may be `ANY`. A field that is
/// `*`, `.*`, empty or left out matches everything.
#[derive(Debug)]
pub struct AclRules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    resource_type: Option<ResourceType>,
    name: Option<PatternSet>,
    operation: Option<Operation>,
    permission: Option<Permission>,
    principal: Option<PatternSet>,
    host: Option<PatternSet>,
}

impl AclRules {
    /// Parses the entries of the setting. An entry may have several rules, separated by `||`.
    ///
    /// # Errors
    /// A rule is invalid, or there are too many (40).
    pub fn parse(rules: &[String]) -> Result<AclRules, Error> {
        let invalid = |why| Error::InvalidConfig { reason: format!("'{ACL_INCLUDE}': {why}.") };
        let rules: Vec<_> = rules.iter().flat_map(|entry| entry.split("||")).collect();
        if rules.len() > RULES_MAX {
            return Err(invalid(format!("at most {RULES_MAX} rules are allowed")));
        }
        let rules = rules.iter().map(|rule| Rule::parse(rule).map_err(invalid));
        rules.collect::<Result<_, _>>().map(AclRules)
    }

    /// Whether a rule selects the ACL. ACLs on mirror resources are never selected: the source's
    /// mirrors are not ours, even if they have the same names.
    pub fn select(&self, acl: &Acl) -> bool {
        acl.resource_type != ResourceType::ClusterMirror
            && self.0.iter().any(|rule| {
                rule.resource_type.is_none_or(|wanted| wanted == acl.resource_type)
                    && rule.operation.is_none_or(|wanted| wanted == acl.operation)
                    && rule.permission.is_none_or(|wanted| wanted == acl.permission)
                    && rule.name.as_ref().is_none_or(|pattern| pattern.matches(&acl.name))
                    && rule
                        .principal
                        .as_ref()
                        .is_none_or(|pattern| pattern.matches(&acl.principal))
                    && rule.host.as_ref().is_none_or(|pattern| pattern.matches(&acl.host))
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
        let copied = |code| {
            ResourceType::from_code(code).filter(|kind| *kind != ResourceType::ClusterMirror)
        };
        Ok(Rule {
            resource_type: by_name(field(0), copied)?,
            name: pattern(1)?,
            operation: by_name(field(2), Operation::from_code)?,
            permission: by_name(field(3), Permission::from_code)?,
            principal: pattern(4)?,
            host: pattern(5)?,
        })
    }
}

/// Accepts the spellings of both the API and the tools: `DESCRIBE_CONFIGS` and `DescribeConfigs`.
fn by_name<T: Display>(
    name: Option<&str>,
    decode: fn(i8) -> Option<T>,
) -> Result<Option<T>, String> {
    let Some(name) = name.filter(|name| !name.eq_ignore_ascii_case("ANY")) else {
        return Ok(None);
    };
    let normalize = |text: &str| text.replace('_', "").to_ascii_uppercase();
    let all = || (0..i8::MAX).filter_map(decode);
    let found = all().find(|value| normalize(&value.to_string()) == normalize(name));
    found.map(Some).ok_or_else(|| {
        let known = all().map(|value| value.to_string()).collect::<Vec<_>>().join(", ");
        format!("'{name}' is not one of *, {known}")
    })
}
