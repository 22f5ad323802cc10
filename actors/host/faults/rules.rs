//! The rules for the requests of clients, and their hit counts. `connection::injection` applies
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use chaos_api::{Error, ErrorKind, Event, EventKind, Rule, RuleInfo};
use parking_lot::Mutex;
use protocol::api::ApiKey;
use protocol::ids::NodeId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::consequences::Consequence;
use super::holds::{Hold, HoldEnd};
use crate::host::Host;
use crate::journal::{self, Frequency};
use crate::runtime::entropy::Entropy;

/// Maximum number of rules, including the expired ones.
pub const RULES_MAX: usize = 1000;

/// How long a hold lasts by default, from its first request.
const HOLD_TIMEOUT_MS: u32 = 60_000;

/// The APIs whose requests name one transactional id.
pub const TRANSACTIONAL_APIS: [ApiKey; 7] = [
    ApiKey::Produce,
    ApiKey::FindCoordinator,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];

/// The APIs of clients whose responses have no throttle time in any version.
pub const UNTHROTTLED_APIS: [ApiKey; 9] = [
    ApiKey::SaslHandshake,
    ApiKey::WriteTxnMarkers,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeQuorum,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
];

/// A validated [`chaos_api::Effect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultAction {
    /// The code's number on the wire, and what really happens besides.
    Error(i16, Option<Consequence>),
    Delay(Duration),
    Close,
    LoseResponse,
    Hold,
    HoldResponse,
    Count,
    Edit(Edit),
}

/// A change to a real response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edit {
    /// Milliseconds.
    Throttle(i32),
    Corrupt,
    /// This code for partitions of a Metadata response, whose request names only topics.
    PartitionError(i16),
}

/// A rule that has been added.
#[derive(Debug)]
pub struct ActiveRule {
    name: String,
    /// As it was given, except that a missing `count` always means no limit.
    pub spec: Rule,
    pub action: FaultAction,
    pub api: ApiKey,
    /// On the clock of the journal.
    pub added_ms: f64,
    nodes: Vec<NodeId>,
    /// The requests that it has chosen. Some become hits only when their effect has happened.
    claims: AtomicU64,
    pub hits: watch::Sender<u64>,
    /// Set if it holds requests or responses.
    pub hold: Option<Hold>,
    /// The requests that were dropped because its hold had no room for them.
    overflows: AtomicU64,
    pub removed: CancellationToken,
}

impl ActiveRule {
    pub(crate) fn is_expired(&self) -> bool {
        self.spec.count == Some(self.claims.load(Ordering::Relaxed))
            || self.hold.as_ref().is_some_and(Hold::has_ended)
    }

    /// Counts a request that it has claimed, and on which it has had its effect.
    pub(crate) fn count_hit(&self, host: &Host, client_id: &str) {
        if self.action != FaultAction::Count {
            let api = self.api.name();
            let client_id = journal::short_name(client_id);
            let text = format!("{} hit {api} from {client_id}: {}", self.name, self.spec.effect);
            self.report(host, EventKind::Fault, text);
        }
        self.hits.send_modify(|hits| *hits += 1);
    }

    /// Counts a request that is dropped because its hold has no room for it.
    pub(crate) fn count_overflow(&self, host: &Host, api: ApiKey, client_id: &str) {
        self.overflows.fetch_add(1, Ordering::Relaxed);
        let name = &self.name;
        let api = api.name();
        let client_id = journal::short_name(client_id);
        let text = format!("the hold {name} is full, and has dropped {api} from {client_id}");
        self.report(host, EventKind::Fault, text);
    }

    /// Says so if it has dropped requests, or if its fault has not happened.
    fn warning(&self) -> Option<String> {
        let name = &self.name;
        let api = self.api.name();
        let count = self.overflows.load(Ordering::Relaxed);
        if count > 0 {
            return Some(format!(
                "the hold '{name}' was full, so it has dropped {count} of its requests and closed \
                 their connections: end it sooner, or narrow its rule"
            ));
        }
        (self.action != FaultAction::Count && *self.hits.borrow() == 0).then(|| {
            format!("the rule '{name}' has hit no {api} request, so its fault has not happened")
        })
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.overflows.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn report_expiry(&self, host: &Host) {
        self.report(host, EventKind::FaultEnd, format!("the hold {} has expired", self.name));
    }

    fn report(&self, host: &Host, kind: EventKind, text: String) {
        if let Some(journal) = host.peers.neighbours().journal() {
            let event = self.spec.event(journal::now_ms(), text);
            let event = Event { kind, node: Some(host.node_id().0), ..event };
            journal.add_event(event, Frequency::Frequent);
        }
    }
}

/// All rules, oldest first.
#[derive(Debug, Default)]
pub struct FaultRules {
    /// How many have not expired. Changed only with the list locked, as are the claims.
    unexpired: AtomicUsize,
    list: Mutex<Vec<Arc<ActiveRule>>>,
    last_number: AtomicU64,
}

impl FaultRules {
    /// Whether any rule can still hit a request. Costs one atomic load.
    pub(crate) fn are_armed(&self) -> bool {
        self.unexpired.load(Ordering::Relaxed) > 0
    }

    /// Adds a validated rule for the requests that `nodes` receive, and returns its name.
    ///
    /// # Errors
    /// The name is taken, or there are [`RULES_MAX`] rules.
    pub fn add(
        &self,
        mut spec: Rule,
        api: ApiKey,
        action: FaultAction,
        nodes: Vec<NodeId>,
    ) -> Result<String, Error> {
        let mut list = self.list.lock();
        if list.len() >= RULES_MAX {
            let why = format!("there are {RULES_MAX} rules, expired ones included: remove some");
            return Err(ErrorKind::Failed.because(why));
        }
        let is_taken = |name: &String| list.iter().any(|rule| rule.name == *name);
        let next_name =
            || format!("rule-{}", self.last_number.fetch_add(1, Ordering::Relaxed) + 1);
        let mut unused = std::iter::repeat_with(next_name).filter(|name| !is_taken(name));
        let name = spec.name.take().or_else(|| unused.next()).unwrap_or_default();
        if is_taken(&name) {
            let why = format!("rule '{name}' exists already: remove it, or use another name");
            return Err(ErrorKind::Failed.because(why));
        }
        spec.name = Some(name.clone());
        spec.count = spec.limit();
        let timeout = Duration::from_millis(spec.timeout_ms.unwrap_or(HOLD_TIMEOUT_MS).into());
        let rule = ActiveRule {
            name: name.clone(),
            spec,
            action,
            api,
            added_ms: journal::now_ms(),
            nodes,
            claims: AtomicU64::new(0),
            hits: watch::Sender::new(0),
            hold: matches!(action, FaultAction::Hold | FaultAction::HoldResponse)
                .then(|| Hold::new(timeout)),
            overflows: AtomicU64::new(0),
            removed: CancellationToken::new(),
        };
        list.push(Arc::new(rule));
        self.recount(&list);
        Ok(name)
    }

    /// Removes the rules whose names are `selected`, releases their requests, and returns those
    /// names.
    pub fn remove(&self, selected: impl Fn(&str) -> bool) -> Vec<String> {
        let mut list = self.list.lock();
        let removed: Vec<_> = list.extract_if(.., |rule| selected(&rule.name)).collect();
        for rule in &removed {
            rule.removed.cancel();
            if let Some(hold) = &rule.hold {
                drop(hold.end(HoldEnd::Released));
            }
        }
        self.recount(&list);
        removed.iter().map(|rule| rule.name.clone()).collect()
    }

    /// The rule of this name.
    pub fn get(&self, name: &str) -> Option<Arc<ActiveRule>> {
        self.list.lock().iter().find(|rule| rule.name == name).cloned()
    }

    /// All rules with their hit counts.
    pub fn list(&self) -> Vec<RuleInfo> {
        let list = self.list.lock();
        list.iter()
            .map(|active| RuleInfo { rule: active.spec.clone(), hits: *active.hits.borrow() })
            .collect()
    }

    /// A warning for each rule with a `selected` name that has not had its intended effect.
    pub fn warnings(&self, selected: impl Fn(&str) -> bool) -> Vec<String> {
        let list = self.list.lock();
        list.iter().filter(|rule| selected(&rule.name)).filter_map(|rule| rule.warning()).collect()
    }

    /// The names of the holds in which requests are waiting.
    pub fn holding(&self) -> Vec<String> {
        let list = self.list.lock();
        let holding =
            list.iter().filter(|rule| rule.hold.as_ref().is_some_and(Hold::has_requests));
        holding.map(|rule| rule.name.clone()).collect()
    }

    /// The rules that may hit a request, judging by its header.
    pub(crate) fn candidates(
        &self,
        api: ApiKey,
        node: NodeId,
        client_id: &str,
    ) -> Vec<Arc<ActiveRule>> {
        let matches = |rule: &&Arc<ActiveRule>| {
            rule.api == api
                && rule.nodes.contains(&node)
                && rule.spec.client_id.as_ref().is_none_or(|id| id == client_id)
                && !rule.is_expired()
        };
        self.list.lock().iter().filter(matches).cloned().collect()
    }

    /// Decides whether a rule takes a request that matches it, and uses up one of its count.
    pub(crate) fn claim(&self, rule: &ActiveRule, entropy: &Entropy) -> bool {
        const STEPS: u64 = 1 << 32;
        let is_spared = |share: f64| (entropy.next_u64() % STEPS) as f64 >= share * STEPS as f64;
        if rule.spec.share.is_some_and(is_spared) {
            return false;
        }
        let list = self.list.lock();
        if rule.is_expired() || rule.removed.is_cancelled() {
            return false;
        }
        rule.claims.fetch_add(1, Ordering::Relaxed);
        self.recount(&list);
        true
    }

    /// Undoes a claim whose effect was not possible.
    pub(crate) fn give_back(&self, rule: &ActiveRule) {
        let list = self.list.lock();
        rule.claims.fetch_sub(1, Ordering::Relaxed);
        self.recount(&list);
    }

    fn recount(&self, list: &[Arc<ActiveRule>]) {
        let unexpired = list.iter().filter(|rule| !rule.is_expired()).count();
        self.unexpired.store(unexpired, Ordering::Relaxed);
    }
}
