//! Rules that inject faults into the requests of clients.

use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::target::NodeRef;

/// Which requests get which fault. A request must match every filter that is set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// Identifies the rule when it is awaited or removed; generated if absent.
    pub name: Option<String>,
    /// Kafka's name of the API, such as `Produce`.
    pub api: String,
    /// What happens to a request that is hit.
    pub effect: Effect,
    /// The rule expires after this many hits: by default after one, or never if `share` is set or
    /// the effect is `count`. A hold has neither a count nor a share.
    pub count: Option<u64>,
    /// The share of the matching requests that are hit, above 0 and at most 1.
    pub share: Option<f64>,
    /// The exact `client.id` of the sender.
    pub client_id: Option<String>,
    /// The node that receives the request, resolved when the rule is added.
    pub node: Option<NodeRef>,
    /// A topic that the request names. It need not exist yet.
    pub topic: Option<String>,
    /// The index of a partition that the request names.
    pub partition: Option<i32>,
    /// A consumer group that the request names.
    pub group: Option<String>,
    /// A transactional id that the request names.
    pub transactional_id: Option<String>,
    /// For a hold: it expires this long after its first request, 60 seconds by default.
    pub timeout_ms: Option<u32>,
}

impl Rule {
    /// A rule for the next request of `api`, without filters.
    pub fn new(api: impl Into<String>, effect: Effect) -> Rule {
        Rule {
            name: None,
            api: api.into(),
            effect,
            count: None,
            share: None,
            client_id: None,
            node: None,
            topic: None,
            partition: None,
            group: None,
            transactional_id: None,
            timeout_ms: None,
        }
    }

    /// The number of hits after which it expires; `None` if it has no limit.
    pub fn limit(&self) -> Option<u64> {
        let is_open =
            self.share.is_some() || self.effect.is_hold() || self.effect == Effect::Count;
        self.count.or((!is_open).then_some(1))
    }
}

/// What happens to a request. In JSON: `{"error": "NOT_COORDINATOR"}`, `{"delay_ms": 500}`,
/// or a name such as `"close"`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// It gets the error code with this name or number, and what the code reports really happens.
    /// After a code that means "perhaps done", the request has been executed. After one that means
    /// "you are out", the member is removed or the producer is fenced. After any other, nothing
    /// has been done.
    #[serde(deserialize_with = "name_or_number")]
    Error(String),
    /// It gets the error code with this name or number, and nothing else happens.
    #[serde(deserialize_with = "name_or_number")]
    BareError(String),
    /// It is executed after this many milliseconds.
    DelayMs(u32),
    /// It is not executed, and its connection is closed.
    Close,
    /// It takes effect, and its connection is closed in place of the response.
    #[serde(alias = "lose-response")]
    LoseResponse,
    /// It waits before it is executed, until the test releases or drops it.
    Hold,
    /// It is executed, and its response waits until the test releases or drops it.
    #[serde(alias = "hold-response")]
    HoldResponse,
    /// It is executed, and its response asks the client to pause for this many milliseconds.
    ThrottleMs(u32),
    /// For a fetch that returns records: its first batch gets a wrong checksum.
    Corrupt,
    /// Nothing happens to it. The rule only counts.
    Count,
}

impl Effect {
    /// Whether requests wait for `release` or `drop-held`.
    pub fn is_hold(&self) -> bool {
        matches!(self, Effect::Hold | Effect::HoldResponse)
    }
}

fn name_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected the name or number of an error code")]
    enum Code {
        Name(String),
        Number(i64),
    }
    Ok(match Code::deserialize(deserializer)? {
        Code::Name(name) => name,
        Code::Number(number) => number.to_string(),
    })
}
