//! Validates, adds, awaits and removes the rules for the requests of clients.

use std::time::Duration;

use chaos_api::{Effect, Error, ErrorKind, NodeRef, Report, Rule};
use futures_util::future::join_all;
use protocol::api::ApiKey;
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::PartitionIndex;

use super::names::{CoordinatorKey, Existence};
use super::{checked_delay, resolve};
use crate::connection::injection::client_apis;
use crate::host::faults::consequences::Consequence;
use crate::host::faults::holds::{HeldRequest, Hold, HoldEnd};
use crate::host::faults::rules::{
    Edit, FaultAction, FaultRules, TRANSACTIONAL_APIS, UNTHROTTLED_APIS,
};
use crate::process::cluster::ClusterHandle;
use crate::runtime::clock::wire_millis;

const AWAIT_TIMEOUT_MS: u32 = 30_000;

/// How long a release waits for its requests to be executed. A JoinGroup can take minutes.
const EXECUTION_WAIT: Duration = Duration::from_secs(5);

/// Maximum length of each text in a rule.
const TEXT_BYTES_MAX: usize = 1024;

/// Adds a rule, and reports its name.
pub async fn add(cluster: &ClusterHandle, mut rule: Rule) -> Result<Report, Error> {
    let (api, action) = validate(&rule)?;
    if matches!(action, FaultAction::Edit(_)) && cluster.neighbours().journal().is_none() {
        return Err(ErrorKind::Forbidden.because("responses are edited only with 'chaos.enable'"));
    }
    let nodes = resolve::in_process(cluster, rule.node.as_ref().unwrap_or(&NodeRef::All)).await?;
    if let (Some(named), [only]) = (&mut rule.node, nodes.as_slice())
        && *named != NodeRef::All
    {
        *named = NodeRef::Id(only.0);
    }
    let image = resolve::newest_image(cluster).unwrap_or_default();
    let missing = rule.topic.as_ref().and_then(|name| match image.topics.by_name(name) {
        None => Some(format!("there is no topic '{name}'")),
        Some(topic) => (rule.partition)
            .filter(|index| !topic.partitions.contains_key(&PartitionIndex(*index)))
            .map(|index| format!("there is no partition {name}-{index}")),
    });
    let mut missing: Vec<_> = missing.into_iter().collect();
    let names = [
        rule.group.as_deref().map(CoordinatorKey::Group),
        rule.transactional_id.as_deref().map(CoordinatorKey::Transaction),
    ];
    for name in names.into_iter().flatten() {
        if let Existence::Missing(sentence) = name.check(cluster).await? {
            missing.push(sentence);
        }
    }
    let name = cluster.neighbours().injected.rules.add(rule, api, action, nodes)?;
    let warnings = missing
        .into_iter()
        .map(|missing| format!("{missing} yet: await the rule '{name}' to be sure that it hits"))
        .collect();
    Ok(Report { warnings, ..vec![name].into() })
}

/// Ends a hold, and describes its requests.
pub async fn end_hold(rules: &FaultRules, name: &str, end: HoldEnd) -> Result<Report, Error> {
    let rule = rules.get(name).ok_or_else(|| no_rule(name))?;
    let hold = rule.hold.as_ref().ok_or_else(|| invalid(format!("rule '{name}' is no hold")))?;
    let requests = hold.end(end).map_err(|earlier| {
        ErrorKind::Failed.because(match earlier {
            HoldEnd::Released | HoldEnd::Dropped => format!("the hold '{name}' has ended already"),
            HoldEnd::Expired => expiry(name, hold),
        })
    })?;
    if requests.is_empty() && !rule.has_overflowed() {
        let why = format!("the hold '{name}' has ended without any request: await it first");
        return Err(ErrorKind::NoMatch.because(why));
    }
    let finished = join_all(requests.iter().map(|(request, _)| request.finished.cancelled()));
    drop(tokio::time::timeout(EXECUTION_WAIT, finished).await);
    let hit: Vec<_> =
        requests.iter().map(|(request, has_gone)| describe_held(request, *has_gone)).collect();
    Ok(Report { warnings: rules.warnings(|other| other == name), ..hit.into() })
}

fn describe_held(request: &HeldRequest, client_has_gone: bool) -> String {
    let note = if request.node_stopped.is_cancelled() {
        " (it was lost with its node)"
    } else if client_has_gone {
        " (its client had gone)"
    } else if !request.finished.is_cancelled() {
        " (it has not finished yet)"
    } else {
        ""
    };
    format!("{}{note}", request.description)
}

fn expiry(name: &str, hold: &Hold) -> String {
    let timeout_ms = hold.timeout.as_millis();
    format!(
        "the hold '{name}' has expired after {timeout_ms} ms, and its requests went on: give it a \
         longer timeout"
    )
}

/// A hold that a test has forgotten is a likely reason for a timeout.
pub fn mention_holds(rules: &FaultRules, error: Error) -> Error {
    match holds_note(rules).filter(|_| error.kind == ErrorKind::TimedOut) {
        Some(note) => error.kind.because(format!("{} ({note})", error.message)),
        None => error,
    }
}

/// Names the holds that have requests, if there are any.
pub fn holds_note(rules: &FaultRules) -> Option<String> {
    let names = rules.holding();
    (!names.is_empty()).then(|| format!("requests are being held by {}", names.join(", ")))
}

/// Waits until a rule has `hits`. A hit counts when its request arrives, or for an error with a
/// consequence, an edit or a hold, when that has happened.
pub async fn wait(
    rules: &FaultRules,
    name: String,
    hits: Option<u64>,
    timeout_ms: Option<u32>,
) -> Result<Vec<String>, Error> {
    let rule = rules.get(&name).ok_or_else(|| no_rule(&name))?;
    if let Some(hold) = rule.hold.as_ref().filter(|hold| hold.has_expired()) {
        return Err(ErrorKind::Failed.because(expiry(&name, hold)));
    }
    let wanted = hits.or(rule.spec.count).unwrap_or(1);
    if let Some(count) = rule.spec.count.filter(|count| *count < wanted) {
        return Err(invalid(format!(
            "rule '{name}' cannot reach {wanted} hits: its count is {count}"
        )));
    }
    let mut hits = rule.hits.subscribe();
    let timeout_ms = timeout_ms.unwrap_or(AWAIT_TIMEOUT_MS);
    let (kind, when) = tokio::select! {
        biased;
        _ = hits.wait_for(|hits| *hits >= wanted) => return Ok(vec![name]),
        () = rule.removed.cancelled() => (ErrorKind::Failed, "when it was removed".to_owned()),
        () = tokio::time::sleep(Duration::from_millis(timeout_ms.into())) => {
            (ErrorKind::TimedOut, format!("after {timeout_ms} ms"))
        }
    };
    let hits = *rule.hits.borrow();
    Err(kind.because(format!("rule '{name}' had {hits} of {wanted} hits {when}")))
}

/// Removes a rule, which also releases the requests that it delays.
pub fn remove(rules: &FaultRules, name: &str) -> Result<Vec<String>, Error> {
    let removed = rules.remove(|other| other == name);
    if removed.is_empty() { Err(no_rule(name)) } else { Ok(removed) }
}

/// The API with this name, in any spelling.
pub fn find_api(name: &str) -> Result<ApiKey, Error> {
    find("API of clients", name, client_apis().map(|api| (api.name().into(), api)))
}

fn validate(rule: &Rule) -> Result<(ApiKey, FaultAction), Error> {
    let api = find_api(&rule.api)?;
    let texts = [&rule.name, &rule.client_id, &rule.topic, &rule.group, &rule.transactional_id];
    if texts.into_iter().flatten().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(invalid(format!("names in a rule have at most {TEXT_BYTES_MAX} bytes")));
    }
    let is_share = |share: f64| share > 0.0 && share <= 1.0;
    let is_hold = rule.effect.is_hold();
    let checks = [
        (rule.name.as_deref() != Some(""), "the name must not be empty"),
        (rule.topic.as_deref() != Some(""), "the topic must not be empty"),
        (rule.count != Some(0), "the count must be at least 1"),
        (rule.share.is_none_or(is_share), "the share must be above 0 and at most 1"),
        (rule.partition.is_none_or(|index| index >= 0), "the partition must not be negative"),
        (rule.timeout_ms.is_none() || is_hold, "only a hold has a timeout"),
        (
            !is_hold || (rule.count.is_none() && rule.share.is_none()),
            "a hold takes every matching request until it ends, so it has no count or share",
        ),
    ];
    if let Some((_, why)) = checks.into_iter().find(|(holds, _)| !holds) {
        return Err(invalid(why));
    }
    rule.timeout_ms.map(checked_delay).transpose()?;
    let action = action(api, rule)?;
    let mut possible = api.filters().to_vec();
    possible.extend(TRANSACTIONAL_APIS.contains(&api).then_some("transactional id"));
    possible.extend(
        matches!(action, FaultAction::Edit(Edit::PartitionError(_))).then_some("partition"),
    );
    let used = [
        rule.topic.as_ref().map(|_| "topic"),
        rule.partition.map(|_| "partition"),
        rule.group.as_ref().map(|_| "group"),
        rule.transactional_id.as_ref().map(|_| "transactional id"),
    ];
    if let Some(filter) = used.into_iter().flatten().find(|filter| !possible.contains(filter)) {
        possible.push("client id or node");
        let api = api.name();
        let others = possible.join(", ");
        return Err(invalid(format!("{api} cannot be filtered by {filter}: use {others}")));
    }
    Ok((api, action))
}

fn action(api: ApiKey, rule: &Rule) -> Result<FaultAction, Error> {
    Ok(match &rule.effect {
        Effect::Error(code) | Effect::BareError(code)
            if api == ApiKey::Metadata && rule.partition.is_some() =>
        {
            FaultAction::Edit(Edit::PartitionError(error_code(api, code)?))
        }
        Effect::Error(code) => {
            error_code(api, code).map(|code| FaultAction::Error(code, Consequence::of(code)))?
        }
        Effect::BareError(code) => FaultAction::Error(error_code(api, code)?, None),
        Effect::DelayMs(millis) => FaultAction::Delay(checked_delay(*millis)?),
        Effect::Close => FaultAction::Close,
        Effect::LoseResponse => FaultAction::LoseResponse,
        Effect::Hold => FaultAction::Hold,
        Effect::HoldResponse => FaultAction::HoldResponse,
        Effect::ThrottleMs(_) if UNTHROTTLED_APIS.contains(&api) => {
            return Err(invalid(format!("the response to {} has no throttle time", api.name())));
        }
        Effect::ThrottleMs(millis) => {
            FaultAction::Edit(Edit::Throttle(wire_millis(checked_delay(*millis)?)))
        }
        Effect::Corrupt if matches!(api, ApiKey::Fetch | ApiKey::ShareFetch) => {
            FaultAction::Edit(Edit::Corrupt)
        }
        Effect::Corrupt => return Err(invalid("only Fetch and ShareFetch return batches")),
        Effect::Count => FaultAction::Count,
    })
}

/// The code with this name or number.
fn error_code(api: ApiKey, given: &str) -> Result<i16, Error> {
    let kafkas = ErrorCode::ALL.iter().map(|code| (format!("{code:?}"), code.code()));
    let ours = MirrorErrorCode::ALL.iter().map(|code| (format!("{code:?}"), code.code()));
    let codes = kafkas.chain(ours.filter(|_| api.is_mirroring()));
    let mut codes = codes.map(|(name, code)| (client::upper_snake_case(&name), code));
    let code = match given.parse::<i64>() {
        Ok(number) => {
            let Some((_, code)) = codes.find(|(_, code)| i64::from(*code) == number) else {
                return Err(invalid(format!("{number} is not an error code of {}", api.name())));
            };
            code
        }
        Err(_) => find("error code", given, codes)?,
    };
    if code == 0 {
        Err(invalid(format!("{given} means success: name an error")))
    } else {
        Ok(code)
    }
}

/// Looks up a name, ignoring case and punctuation. The error suggests the most similar one.
fn find<T>(what: &str, given: &str, known: impl Iterator<Item = (String, T)>) -> Result<T, Error> {
    if given.len() > TEXT_BYTES_MAX {
        return Err(invalid(format!("no {what} has a name of {} bytes", given.len())));
    }
    let wanted = normalize(given);
    let rated = known.map(|entry| (strsim::jaro_winkler(&wanted, &normalize(&entry.0)), entry));
    let (_, (name, value)) = rated.max_by(|a, b| a.0.total_cmp(&b.0)).expect("names are known");
    if normalize(&name) == wanted {
        return Ok(value);
    }
    Err(invalid(format!("'{given}' is not an {what}; did you mean {name}?")))
}

fn normalize(name: &str) -> String {
    name.replace(['_', '-'], "").to_lowercase()
}

fn invalid(why: impl Into<String>) -> Error {
    ErrorKind::Invalid.because(why)
}

fn no_rule(name: &str) -> Error {
    ErrorKind::NoMatch.because(format!("there is no rule '{name}'"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::faults::rules::RULES_MAX;

    fn error(api: &str, code: &str) -> Rule {
        Rule::new(api, Effect::Error(code.to_owned()))
    }

    #[test]
    fn apis_and_codes_are_found_in_any_spelling() {
        for code in ["NOT_COORDINATOR", "NotCoordinator", "16"] {
            let found = validate(&error("offset-commit", code));
            assert_eq!(found, Ok((ApiKey::OffsetCommit, FaultAction::Error(16, None))));
        }
        assert_eq!(error_code(ApiKey::DeleteMirror, "UNKNOWN_MIRROR"), Ok(137));
    }

    #[test]
    fn a_rule_that_cannot_work_is_refused_with_advice() {
        for (rule, advice) in [
            (error("Produse", "6"), "did you mean Produce?"),
            (error("RaftRpc", "6"), "not an API of clients"),
            (error("Produce", "NOT_LEADER"), "did you mean NOT_LEADER_OR_FOLLOWER?"),
            (error("Produce", "137"), "not an error code"),
            (error("Produce", "NONE"), "means success"),
            (Rule { group: Some("g".into()), ..error("Fetch", "6") }, "use topic, partition,"),
            (Rule { share: Some(f64::NAN), ..error("Fetch", "6") }, "above 0"),
            (Rule { count: Some(0), ..error("Fetch", "6") }, "at least 1"),
        ] {
            let refused = validate(&rule).unwrap_err();
            assert!(refused.message.contains(advice), "{refused}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rules_are_bounded_and_a_wait_ends_with_its_rule() {
        let rules = FaultRules::default();
        let add = || {
            rules.add(error("Fetch", "6"), ApiKey::Fetch, FaultAction::Error(6, None), Vec::new())
        };
        assert_eq!((0..=RULES_MAX).filter_map(|_| add().ok()).count(), RULES_MAX);
        let wait = |hits| wait(&rules, "rule-1".to_owned(), hits, None);
        assert_eq!(wait(Some(2)).await.unwrap_err().kind, ErrorKind::Invalid);
        assert_eq!(wait(None).await.unwrap_err().kind, ErrorKind::TimedOut);
        let (waited, _) = tokio::join!(wait(None), async { remove(&rules, "rule-1") });
        assert_eq!(waited.unwrap_err().kind, ErrorKind::Failed);
        add().unwrap();
    }
}
