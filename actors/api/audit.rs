//! Describes admin requests and their outcomes for the audit log. The rule in an API's row decides
//! whether it is logged, and the text comes from its schema, so a new API needs no code here.
//!
//! Text is hidden unless its field is known to hold a name. Error messages are never shown, since
//! they may quote a value.

use std::collections::BTreeMap;

use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::TopicId;
use protocol::inspect::{Field, Inspect, Value};
use raft::{ResourceKind, acl};

use super::authorization::AccessRule;
use crate::limits::audit_log::{self, AuditLine};
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// Limits the text of a failed request, and the list of the resources that have the same error.
const LIST_BYTES_MAX: usize = 16 << 10;

/// Longer texts are truncated. The limit is enough for the name of any topic.
const TEXT_CHARS_MAX: usize = 255;

/// The text of a field is shown if its name ends with one of these words.
const NAME_WORDS: [&str; 15] = [
    "address",
    "feature",
    "filter",
    "host",
    "id",
    "name",
    "names",
    "path",
    "patterns",
    "position",
    "principal",
    "topic",
    "topics",
    "type",
    "user",
];

const HIDDEN: &str = "(hidden)";

/// Whether long lists and texts are shortened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Shortened,
    Whole,
}

/// Begins the audit line for a request that needs an administrator's permissions. The console's
/// requests get no line, because the console's HTTP port logs them.
pub(super) fn begin(context: &RequestContext, request: &Request) -> Option<Box<AuditLine>> {
    let key = request.api_key();
    let session = &context.session;
    let rule = super::rule(key);
    if !rule.administers()
        || session.internal
        || (matches!(rule, AccessRule::ClusterOrNode(_)) && context.is_from_node())
        || !audit_log::is_enabled()
    {
        return None;
    }
    Some(Box::new(line_of(&session.principal, context, request)))
}

/// Begins the line for a request that is made in the name of `principal`.
pub(super) fn line_of(principal: &str, context: &RequestContext, request: &Request) -> AuditLine {
    let mut text = String::new();
    describe(&mut text, "", request, &[], Extent::Shortened);
    AuditLine::new(principal, context.session.address, request.api_key().name(), text)
}

/// Records the part of the request that its caller has the permissions for. That part is never
/// shortened, or a caller could hide a change behind a long list of harmless entries.
pub(super) fn on_authorized(line: &mut AuditLine, rest: &Request) {
    let Value::Struct(fields) = rest.inspect() else { return };
    let has_items = fields.iter().any(|(_, value)| matches!(value.inspect(), Value::List(1.., _)));
    let checks_only_items = matches!(
        super::rule(rest.api_key()),
        AccessRule::Topics(_)
            | AccessRule::TopicsOrCluster(..)
            | AccessRule::Groups(_)
            | AccessRule::Resources(_)
    );
    if has_items || !checks_only_items {
        line.on_authorized();
    }
    let is_shortened = line.request.len() > LIST_BYTES_MAX || line.request.contains("\"...");
    if is_shortened {
        let whole_text = line.whole_request.insert(String::new());
        describe(whole_text, "", rest, &[], Extent::Whole);
    }
}

/// Writes the line, with the resources of the response grouped by their error code.
pub(super) fn finish(broker: &Broker, line: AuditLine, response: &Response) {
    let mut outcomes = BTreeMap::new();
    collect(&mut outcomes, response, "", None);
    let texts = outcomes.iter().map(|(code, Resources { names, omitted })| {
        let code = code_name(response.api_key(), *code);
        match omitted {
            0 if names.is_empty() => code,
            0 => format!("{code} [{names}]"),
            _ => format!("{code} [{names}, {omitted} more]"),
        }
    });
    let text = texts.collect::<Vec<_>>().join(", ");
    // A request that has timed out may still take effect.
    let may_have_effect =
        outcomes.keys().any(|code| *code == 0 || *code == ErrorCode::RequestTimedOut.code());
    if may_have_effect {
        line.write(text);
    } else {
        line.write_failure(text, &broker.budgets.audit_failures, broker.host.clock.now());
    }
}

/// Whether a request is only to be validated.
pub(super) fn is_dry_run(request: &Request) -> bool {
    let Value::Struct(fields) = request.inspect() else { return false };
    matches!(get(&fields, "validate_only"), Value::Bool(true))
}

/// The `audit_if` of an API that needs an administrator's permissions, but changes nothing.
pub(super) fn only_denials<R>(_: &RequestContext, _: &R) -> bool {
    false
}

fn get<'a>(fields: &[Field<'a>], name: &str) -> Value<'a> {
    fields
        .iter()
        .find(|(field_name, _)| *field_name == name)
        .map_or(Value::Null, |(_, value)| value.inspect())
}

/// Appends the value of the field `name`, which is one of `siblings`.
fn describe(
    out: &mut String,
    name: &str,
    value: &dyn Inspect,
    siblings: &[Field<'_>],
    extent: Extent,
) {
    match value.inspect() {
        Value::Null => *out += "null",
        Value::Bool(value) => *out += &value.to_string(),
        Value::Float(value) => *out += &value.to_string(),
        Value::Id(id) => *out += &TopicId(id).to_string(),
        Value::Integer(value) => {
            *out += &constant_name(name, value, siblings).unwrap_or_else(|| value.to_string());
        }
        Value::Text(text) if is_public(name, text, siblings) => {
            let shown = if extent == Extent::Whole { format!("{text:?}") } else { quoted(text) };
            *out += &shown;
        }
        Value::Text(_) | Value::Bytes => *out += HIDDEN,
        Value::List(length, entry) => {
            out.push('[');
            for index in 0..length {
                *out += if index == 0 { "" } else { ", " };
                if extent == Extent::Shortened && out.len() > LIST_BYTES_MAX {
                    *out += &format!("{} more", length - index);
                    break;
                }
                describe(out, name, entry(index), siblings, extent);
            }
            out.push(']');
        }
        Value::Struct(fields) => {
            out.push('{');
            for (index, (name, value)) in fields.iter().filter(|field| is_set(field)).enumerate() {
                out.extend([if index == 0 { "" } else { ", " }, *name, ": "]);
                describe(out, name, *value, &fields, extent);
            }
            out.push('}');
        }
    }
}

/// Whether a field is worth showing. Empty fields and timeouts are not.
fn is_set((name, value): &Field<'_>) -> bool {
    match value.inspect() {
        Value::Null | Value::Bool(false) | Value::List(0, _) => false,
        Value::Id(id) => !id.is_nil(),
        _ => *name != "timeout_ms",
    }
}

/// Whether a text is known not to be a secret.
fn is_public(field: &str, text: &str, siblings: &[Field<'_>]) -> bool {
    match (field, get(siblings, "name"), get(siblings, "value")) {
        // No topic setting is a secret. Any other setting may be one, such as a password whose
        // key is misspelled.
        ("value", Value::Text(name), _) => config::topic_keys().iter().any(|key| key.name == name),
        // If a private key in a properties file lacks its line continuations, its lines become
        // names of settings. So a name is shown only if it looks like one.
        ("name", _, Value::Text(_)) => {
            text.contains('.') || text.bytes().all(|byte| byte.is_ascii_lowercase())
        }
        // A key with a number as its value names a quota.
        ("key", _, Value::Float(_)) => true,
        _ => field.rsplit('_').next().is_some_and(|last_word| NAME_WORDS.contains(&last_word)),
    }
}

fn quoted(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// The symbolic name of a numeric code in an ACL, or of the type of a resource that has settings.
fn constant_name(field: &str, value: i64, siblings: &[Field<'_>]) -> Option<String> {
    let code = i8::try_from(value).ok()?;
    let is_acl = siblings.iter().any(|(name, _)| *name == "permission_type");
    let base_name = field.trim_start_matches("resource_").trim_end_matches("_filter");
    Some(match (base_name, is_acl) {
        ("type", true) => format!("{:?}", acl::ResourceType::from_code(code)?),
        ("pattern_type", true) => format!("{:?}", acl::PatternType::from_code(code)?),
        ("operation", true) => format!("{:?}", acl::Operation::from_code(code)?),
        ("permission_type", true) => format!("{:?}", acl::Permission::from_code(code)?),
        _ if field == "resource_type" => format!("{:?}", ResourceKind::from_code(code)?),
        _ => return None,
    })
}

fn code_name(key: ApiKey, code: i16) -> String {
    match MirrorErrorCode::known(code).filter(|_| key.is_mirroring()) {
        Some(error) => format!("{error:?}"),
        None if code == 0 => "ok".to_owned(),
        None => format!("{:?}", ErrorCode::from_code(code)),
    }
}

/// The resources that have the same error code. Each code has its own length limit, so a long list
/// of failures cannot push a successful change out of the line.
#[derive(Default)]
struct Resources {
    names: String,
    omitted: usize,
}

/// Adds the results in `part` of a response to `outcomes`, and returns whether there were any. If
/// `part` is an entry of a list, `index` is its position, and `parent` is the name of the result
/// that contains the list.
fn collect(
    outcomes: &mut BTreeMap<i16, Resources>,
    part: &dyn Inspect,
    parent: &str,
    index: Option<usize>,
) -> bool {
    let Value::Struct(fields) = part.inspect() else { return false };
    let name = index.map(|index| result_name(&fields, parent, index)).unwrap_or_default();
    let mut has_results = false;
    for (_, value) in &fields {
        if let Value::List(length, entry) = value.inspect() {
            for index in 0..length {
                has_results |= collect(outcomes, entry(index), &name, Some(index));
            }
        }
    }
    let Value::Integer(code) = get(&fields, "error_code") else { return has_results };
    if code != 0 || !has_results {
        let resources = outcomes.entry(i16::try_from(code).unwrap_or(-1)).or_default();
        match resources.names.len() {
            0 => resources.names = name,
            length if code == 0 || length < LIST_BYTES_MAX => {
                resources.names.extend([", ", name.as_str()])
            }
            _ => resources.omitted += 1,
        }
    }
    true
}

/// The name of a result, such as `"orders"/3`. A result without a name is numbered from 1.
fn result_name(fields: &[Field<'_>], parent: &str, index: usize) -> String {
    let own = fields.iter().find_map(|(name, value)| match value.inspect() {
        Value::Text(text) if is_public(name, text, fields) => Some(quoted(text)),
        Value::Integer(number) if name.starts_with("partition") => Some(number.to_string()),
        _ => None,
    });
    let own = own.unwrap_or_else(|| format!("#{}", index + 1));
    if parent.is_empty() { own } else { format!("{parent}/{own}") }
}
