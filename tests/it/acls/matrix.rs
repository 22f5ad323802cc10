//! Every version of every API in the table: with no permission, with each needed permission
//! missing or replaced by all others, with exactly enough, and with a forbidden item among allowed
//! ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use actors::api;
use actors::api::authorization::AccessRule;
use actors::host::peers::LinkMode;
use protocol::api::{ApiKey, Request, Response};
use protocol::ids::TopicId;
use protocol::messages::{CreateAclsRequest, CreateTopicsRequest, CreateTopicsResponse};
use raft::acl::{Operation, ResourceType};
use regex::Regex;

use super::cases::{Case, Grant, Inputs, cases};
use super::kafka::Kafka;
use super::transactions;
use super::{ADMIN, GROUP, MIRROR, TOPIC, allow, build, call, caller, each, secured};
use crate::fixture::{Fixture, eventually};

/// A topic and a group that nobody has permissions on.
const FORBIDDEN: &str = "forbidden";

/// The APIs that need no permission: they come before a login, or are refused to everyone.
const OPEN: [ApiKey; 7] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
];

enum Target {
    Heliograph(Box<Fixture>),
    Kafka(Kafka),
}

impl Target {
    async fn call(
        &self,
        user: &str,
        to_controller: bool,
        version: i16,
        request: Request,
    ) -> Option<Response> {
        match self {
            Target::Heliograph(fixture) => {
                call(&caller(fixture.any(), user, to_controller), version, request).await
            }
            Target::Kafka(kafka) => kafka.call(user, to_controller, version, &request).await,
        }
    }

    fn serves(&self, case: &Case, version: i16) -> bool {
        let Target::Kafka(kafka) = self else { return true };
        case.needs.iter().all(|permission| permission.0 != ResourceType::ClusterMirror)
            && kafka.serves(case.to_controller, case.request.api_key(), version)
    }

    async fn outcome(&self, user: &str, case: &Case, version: i16) -> Outcome {
        Outcome::of(case, self.call(user, case.to_controller, version, case.request.clone()).await)
    }
}

/// What a response says about permissions.
#[derive(Debug, PartialEq)]
struct Outcome {
    is_closed: bool,
    /// Error codes and authorized operations by field, sorted.
    numbers: Vec<(String, i32)>,
    /// Those of the matrix's names that appear in it.
    names: Vec<&'static str>,
    is_hidden: bool,
}

impl Outcome {
    fn of(case: &Case, response: Option<Response>) -> Outcome {
        static FIELD: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new("([a-z_]*(?:error_code|authorized_operations)): (-?[0-9]+)").unwrap()
        });
        let text = format!("{response:?}");
        let fields = FIELD
            .captures_iter(&text)
            .map(|captures| (captures[1].to_owned(), captures[2].parse().unwrap()));
        let mut numbers: Vec<(String, i32)> = fields.collect();
        numbers.sort();
        // A listing may include internal topics, which differ between the clusters.
        numbers.dedup_by(|a, b| a == b && case.hides.is_some());
        let mut names = vec![TOPIC, GROUP, FORBIDDEN];
        names.retain(|name| text.contains(&format!("\"{name}")));
        let is_hidden = case.hides.is_some_and(|name| !text.contains(name));
        Outcome { is_closed: response.is_none(), numbers, names, is_hidden }
    }

    fn codes(&self) -> impl Iterator<Item = i32> {
        let is_code = |field: &str| field == "error_code" || field == "partition_error_code";
        self.numbers.iter().filter(move |(field, _)| is_code(field)).map(|(_, code)| *code)
    }

    fn denials(&self) -> BTreeSet<i32> {
        self.codes().filter(|code| [29, 30, 31, 53, 144].contains(code)).collect()
    }

    fn is_denied(&self) -> bool {
        self.is_closed || self.is_hidden || !self.denials().is_empty()
    }
}

/// The sets of permissions that are not enough for a case.
pub fn insufficient(case: &Case) -> BTreeSet<Vec<Grant>> {
    use Operation::*;
    let mut sets = BTreeSet::new();
    for needed in &case.needs {
        let rest = || case.needs.iter().copied().filter(|permission| permission != needed);
        let suffices = |other: &Operation| match (needed.1, other) {
            (Describe, Read | Write | Delete | Alter) | (DescribeConfigs, AlterConfigs) => true,
            (Alter, ClusterAction) | (ClusterAction, Alter)
                if case.request.api_key() == ApiKey::WriteTxnMarkers =>
            {
                true
            }
            // Unlike Kafka's, our brokers use this API to find their controller.
            (Alter, ClusterAction) => case.request.api_key() == ApiKey::DescribeCluster,
            _ => *other == needed.1,
        };
        let others = (3..=12).filter_map(Operation::from_code).filter(|other| !suffices(other));
        let replaced = rest().chain(others.map(|other| (needed.0, other)));
        sets.extend([Vec::new(), rest().collect(), replaced.collect()]);
    }
    sets
}

/// The user who has exactly these permissions.
pub fn user(permissions: &[Grant]) -> String {
    permissions.iter().fold("u".to_owned(), |name, permission| {
        format!("{name}x{}y{}", permission.0.code(), permission.1.code())
    })
}

/// Every version of every API that needs permissions. Deletions come last: listings would differ
/// while they take effect.
fn rows() -> Vec<(ApiKey, i16)> {
    let guarded = ApiKey::ALL.iter().filter(|api| !OPEN.contains(api));
    let mut rows: Vec<_> = guarded.flat_map(|api| api.versions().map(|v| (*api, v))).collect();
    rows.sort_by_key(|(api, _)| *api == ApiKey::DeleteTopics);
    rows
}

fn topic_for(api: ApiKey, version: i16) -> String {
    if api == ApiKey::DeleteTopics { format!("{TOPIC}{version}") } else { TOPIC.to_owned() }
}

/// The cases with one topic and group, or also with the forbidden ones if `items` is 2.
fn cases_with(
    ids: &BTreeMap<String, TopicId>,
    api: ApiKey,
    version: i16,
    items: usize,
) -> Vec<Case> {
    let topics = [topic_for(api, version), FORBIDDEN.to_owned()].into_iter().take(items);
    let with_id = |name: String| (name.clone(), ids.get(&name).copied().unwrap_or(TopicId::ZERO));
    let groups = [GROUP, FORBIDDEN].map(str::to_owned)[..items].to_vec();
    cases(api, &Inputs { version, topics: topics.map(with_id).collect(), groups })
}

fn all_permissions() -> BTreeSet<Vec<Grant>> {
    let all = rows().into_iter().flat_map(|(api, v)| cases_with(&BTreeMap::new(), api, v, 1));
    all.flat_map(|case| insufficient(&case).into_iter().chain([case.needs])).collect()
}

/// Creates the ACLs, the topics and the group, and returns the topics' ids.
async fn prepare(target: &Target) -> BTreeMap<String, TopicId> {
    let mut acls = CreateAclsRequest::default();
    for permissions in all_permissions() {
        let is_known = |permission: &&Grant| {
            permission.0 != ResourceType::ClusterMirror || matches!(target, Target::Heliograph(_))
        };
        acls.creations.extend(
            permissions
                .iter()
                .filter(is_known)
                .map(|permission| allow(&user(&permissions), *permission)),
        );
    }
    target.call(ADMIN, false, 3, acls.into()).await.unwrap();
    let mut names: BTreeSet<_> = rows().into_iter().map(|(api, v)| topic_for(api, v)).collect();
    names.insert(FORBIDDEN.to_owned());
    let topics = build(|request: &mut CreateTopicsRequest| {
        each(&mut request.topics, names, |topic, name| {
            (topic.name, topic.num_partitions, topic.replication_factor) = (name, 2, 1);
        });
    });
    let created = target.call(ADMIN, false, 7, topics.into()).await.unwrap();
    let created = CreateTopicsResponse::try_from(created).unwrap().topics.into_iter();
    let ids = created.map(|topic| (topic.name, TopicId(topic.topic_id))).collect();
    let first = |api| cases_with(&ids, api, 4, 2).remove(0);
    let apis =
        [ApiKey::InitProducerId, ApiKey::Produce, ApiKey::FindCoordinator, ApiKey::OffsetCommit];
    for case in
        &apis.map(first).into_iter().chain(transactions::preparations()).collect::<Vec<_>>()
    {
        let api = case.request.api_key();
        eventually(api.name(), async || {
            target.outcome(ADMIN, case, 4).await.codes().all(|code| code == 0)
        })
        .await;
    }
    ids
}

/// Runs the matrix, checks who is denied, and returns all outcomes by their description.
async fn run(target: &Target, faults: &mut Vec<String>) -> BTreeMap<String, Outcome> {
    let ids = prepare(target).await;
    let mut outcomes = BTreeMap::new();
    for (api, version) in rows() {
        let [single, mixed] = [1, 2].map(|items| cases_with(&ids, api, version, items));
        assert!(!single.is_empty(), "{api:?} needs a case in cases.rs");
        if let AccessRule::InHandler(of, operation) = api::rule(api) {
            assert_eq!(single[0].needs[0], (of, operation), "the table's rule for {api:?}");
        }
        for (number, (case, mixed)) in single.iter().zip(&mixed).enumerate() {
            let denied =
                insufficient(case).into_iter().map(|permissions| (case, permissions, "too few"));
            let mut trials: Vec<_> = denied.collect();
            if mixed.request != case.request {
                trials.push((mixed, case.needs.clone(), "mixed"));
            }
            trials.push((case, case.needs.clone(), "enough"));
            for (case, permissions, kind) in trials.iter().filter(|_| target.serves(case, version))
            {
                let outcome = target.outcome(&user(permissions), case, version).await;
                let label = format!("{api:?} v{version} case {number}, {kind}: {permissions:?}");
                if !is_expected(case, permissions, kind, &outcome) {
                    faults.push(format!("{label}: unexpected {outcome:?}"));
                }
                outcomes.insert(label, outcome);
            }
        }
    }
    outcomes
}

fn is_expected(case: &Case, permissions: &[Grant], kind: &str, outcome: &Outcome) -> bool {
    let api = case.request.api_key();
    let denials = outcome.denials();
    let lacks_mirror = case
        .needs
        .iter()
        .any(|needed| needed.0 == ResourceType::ClusterMirror && !permissions.contains(needed));
    match kind {
        "enough" => {
            let sees_all = permissions.contains(&(ResourceType::Cluster, Operation::Describe));
            let sees_all = sees_all || api == ApiKey::ListConfigResources;
            !outcome.is_denied() && (sees_all || !outcome.names.contains(&FORBIDDEN))
        }
        "mixed" => outcome.is_denied() && outcome.codes().any(|code| !denials.contains(&code)),
        _ if lacks_mirror && case.hides.is_none() => {
            denials == BTreeSet::from([if api.is_mirroring() { 144 } else { 31 }])
        }
        _ => outcome.is_denied() && (lacks_mirror || !denials.contains(&144)),
    }
}

async fn heliograph() -> Target {
    let fixture = secured("acl-matrix", 1, LinkMode::Local, &[]).await;
    fixture.create_mirror_named(MIRROR, "127.0.0.1:1").await;
    Target::Heliograph(Box::new(fixture))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_needs_exactly_its_permissions() {
    let mut faults = Vec::new();
    run(&heliograph().await, &mut faults).await;
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: starts Apache Kafka"]
async fn codes_and_hidden_names_equal_those_of_kafka() {
    let mut faults = Vec::new();
    let kafka = Kafka::start(all_permissions().iter().map(|permissions| user(permissions))).await;
    let theirs = run(&Target::Kafka(kafka), &mut faults).await;
    let ours = run(&heliograph().await, &mut faults).await;
    println!("compared {} of {} requests", theirs.len(), ours.len());
    assert!(theirs.len() * 2 > ours.len(), "Kafka serves most of the requests");
    for (label, theirs) in theirs.iter().filter(|(label, theirs)| ours[*label] != **theirs) {
        faults.push(format!("{label}\n  Kafka {theirs:?}\n  here  {:?}", ours[label]));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
