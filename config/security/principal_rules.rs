//! `ssl.principal.mapping.rules`: turns the subject of a client's certificate into a user name
//! (KIP-371).

use regex::Regex;

use crate::error::ConfigFault;
use crate::syntax::java_regex;

/// Rules of which the first that matches a whole subject applies.
#[derive(Debug, Clone)]
pub struct PrincipalRules {
    text: String,
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
enum Rule {
    /// The subject itself.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: String,
        case: fn(&str) -> String,
    },
}

impl PrincipalRules {
    /// Parses `RULE:pattern/replacement/[LU]` or `DEFAULT`, separated by commas.
    ///
    /// # Errors
    /// A rule is malformed, or its pattern needs look-around or back references.
    pub fn parse(text: &str) -> Result<PrincipalRules, ConfigFault> {
        let mut rules = Vec::new();
        let mut rest = if text.is_empty() { "DEFAULT" } else { text };
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest).map_err(|reason| {
                ConfigFault::invalid("ssl.principal.mapping.rules", text, reason)
            })?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Ok(PrincipalRules { text: text.to_owned(), rules })
    }

    /// The user for a subject in the form of RFC 2253; `None` if no rule matches.
    pub fn user(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { whole, pattern, replacement, case } => whole
                .is_match(subject)
                .then(|| case(&pattern.replace_all(subject, replacement.as_str()))),
        })
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &PrincipalRules) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalRules {}

/// The first rule, and the text after its comma.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    const SYNTAX: &str = "a rule is DEFAULT or RULE:pattern/replacement/ with an optional L or U";
    let Some(rest) = text.strip_prefix("RULE:") else {
        let (word, rest) = text.split_once(',').unwrap_or((text, ""));
        return if word.trim() == "DEFAULT" {
            Ok((Rule::Default, rest))
        } else {
            Err(SYNTAX.into())
        };
    };
    let (pattern, rest) = split_at_slash(rest).ok_or(SYNTAX)?;
    let (replacement, rest) = split_at_slash(rest).ok_or(SYNTAX)?;
    let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
    let case: fn(&str) -> String = match flag.trim() {
        "" => str::to_owned,
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => return Err(SYNTAX.into()),
    };
    let pattern = java_regex::for_regex_crate(pattern)?;
    let pattern = Regex::new(&pattern).map_err(|error| error.to_string())?;
    let whole = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())?;
    let replacement = translate(replacement, pattern.captures_len());
    Ok((Rule::Replace { whole, pattern, replacement, case }, rest))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let splits = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
}

/// Rewrites Java's replacement for the regex crate. In Java, `$1a` is group 1 and a letter; in
/// Kafka, a reference to a group that does not exist is plain text.
fn translate(java: &str, groups: usize) -> String {
    let mut translated = String::new();
    let mut chars = java.chars();
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let is_group = |length: &usize| rest[..*length].parse().is_ok_and(|n: usize| n < groups);
        match (c, (1..=digits).rev().find(is_group)) {
            ('$', Some(length)) => {
                translated += &format!("${{{}}}", &rest[..length]);
                chars = rest[length..].chars();
            }
            ('$', None) if rest.starts_with('{') => translated.push(c),
            _ => {
                let literal = if c == '\\' { chars.next().unwrap_or(c) } else { c };
                translated += &literal.to_string().replace('$', "$$");
            }
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_rule_that_matches_the_whole_subject_applies() {
        let subject = "CN=Ada,OU=a/b,O=Shop";
        for (rules, user) in [
            ("", Some(subject)),
            ("RULE:CN=Ada/x/, DEFAULT", Some(subject)),
            ("RULE:CN=Ada/x/", None),
            ("RULE:^CN=(.*?),.*O=(.*)$/$1@$2/L,DEFAULT", Some("ada@shop")),
            (r"RULE:CN=(\w{1,3}),OU=a\/b.*/$1_x\/$12/U", Some("ADA_X/ADA2")),
            (r"RULE:CN=(?<cn>\w+).*/${cn}$2\$1/", Some("Ada$2$1")),
        ] {
            assert_eq!(
                PrincipalRules::parse(rules).unwrap().user(subject).as_deref(),
                user,
                "{rules}"
            );
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["default", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:a)|(b/c/"] {
            assert!(PrincipalRules::parse(rules).is_err(), "{rules}");
        }
    }

    #[test]
    fn patterns_mean_what_they_mean_in_java() {
        for (pattern, subject, user) in [
            (r"CN=(\p{Alnum}+),.*", "CN=a1,O=b", Some("a1")),
            (r"CN=([\w-.]+)", "CN=a-b.c", Some("a-b.c")),
            (r"\QCN=\E([]+]++)", "CN=]+", Some("]+")),
            (r"CN=([a-z]+)(?:.+)?", "CN=admin", Some("admin")),
            (r"CN=(svc)(?:\d{2})?,.*", "CN=svc,O=b", Some("svc")),
            (r"(?i)cn=([a-c_x]+)", "CN=B_X", Some("B_X")),
            (r"(?i)cn=(?-i)(Admin)", "CN=Admin", Some("Admin")),
            (r"(?i)cn=((?-i:Admin))", "CN=ADMIN", None),
            (r"CN=(\w+)", "CN=Müller", None),
            (r"(?U)CN=(\w+).*", "CN=Müller,O=b", Some("Müller")),
            (r"(?i)cn=(kafka)", "CN=KAFKA", Some("KAFKA")),
            (r"(?i)cn=(kafka)", "CN=\u{212a}afka", None),
            (r"(?iu)cn=(ä)", "CN=Ä", Some("Ä")),
            (r"(?d)CN\075(\ä)\R?\V\cI?\e?", "CN=äb", Some("ä")),
        ] {
            let rules = PrincipalRules::parse(&format!("RULE:{pattern}/$1/")).unwrap();
            assert_eq!(rules.user(subject).as_deref(), user, "{pattern}");
        }
    }
}
