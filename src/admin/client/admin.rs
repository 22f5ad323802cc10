//! Sends admin requests as any Kafka client would. This file decides which broker gets a request
//! and when it is repeated; its modules build the requests and read the responses.

pub mod acls;
pub mod configs;
pub mod empty_fetch;
pub mod fetch;
pub mod group;
pub mod leaders;
pub mod offsets;
pub mod quorum;
pub mod quotas;
pub mod replicas;
pub mod topics;
pub mod transactions;

use std::time::Duration;

use bytes::{Buf, Bytes};
use net::{Client, EndpointType};
use protocol::api::{ApiKey, Request, RequestBody, Response, SOFTWARE_NAME};
use protocol::ids::{ProducerEpoch, ProducerId};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, InitProducerIdRequest};
use protocol::{Message, Reader};

use crate::notice::RetryNotice;
use crate::wait::Wait;
use crate::{Error, Result, check};

/// The usual time limit for a call, which includes the election of a controller.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for finding a server that responds at all.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a request is repeated.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time limit for one attempt, so that a silent broker leaves time to try another.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// Queries that any broker serves, and that are repeated when a response is lost. All other
/// requests are taken to be unsafe to repeat.
const REPEATABLE: [ApiKey; 3] =
    [ApiKey::ApiVersions, ApiKey::DescribeConfigs, ApiKey::DescribeTopicPartitions];
/// Requests that the brokers of old clusters do not forward to the controller.
const FOR_CONTROLLER: [ApiKey; 5] = [
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
    ApiKey::ElectLeaders,
    ApiKey::ListPartitionReassignments,
];

/// A cluster to query. Clones share the connections.
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    timeout: Duration,
    /// Whether a request is also repeated when it gets no response.
    is_patient: bool,
    on_notice: fn(&str),
}

/// Whether a request takes effect, or the cluster only checks it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeMode {
    Apply,
    ValidateOnly,
}

impl Admin {
    /// A call is repeated for up to `timeout` while brokers are down, or leaders move.
    pub fn new(client: Client, timeout: Duration) -> Admin {
        Admin { client, timeout, is_patient: true, on_notice: |_| {} }
    }

    /// Repeats only what the cluster refuses with a retriable code: a call fails at once if the
    /// cluster cannot be reached.
    pub fn fail_fast(client: Client) -> Admin {
        Admin { is_patient: false, ..Admin::new(client, TIMEOUT) }
    }

    /// The same connections with another time limit.
    pub fn with_timeout(&self, timeout: Duration) -> Admin {
        Admin { timeout, ..self.clone() }
    }

    /// Producers and group members report to `on_notice` what holds them up.
    pub fn with_notices(self, on_notice: fn(&str)) -> Admin {
        Admin { on_notice, ..self }
    }

    pub(crate) fn notify(&self, text: &str) {
        (self.on_notice)(text);
    }

    /// Reports the failures of one retry loop.
    pub fn retry_notice(&self) -> RetryNotice {
        RetryNotice::new(self.on_notice)
    }

    /// The connections, and the brokers as they were last listed.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// How long a query is repeated.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Repeats `attempt` until it succeeds, fails for good, or the timeout has passed.
    pub async fn retry<T, F>(&self, attempt: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.retry_if(Error::is_retriable, attempt).await
    }

    /// Like [`Admin::retry`], for the errors that `may_repeat` accepts.
    pub async fn retry_if<T, F>(
        &self,
        may_repeat: fn(&Error) -> bool,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let wait = Wait::new(self.timeout, RETRY_PAUSE);
        loop {
            match Box::pin(attempt()).await {
                Err(error @ Error::Net(_)) if !self.is_patient => return Err(error),
                Err(error) if may_repeat(&error) && wait.pause().await => {}
                result => return result,
            }
            if self.is_patient {
                // A broker may have a new address. If none responds, the next attempt says so.
                Box::pin(self.client.refresh(self.attempt_timeout())).await.ok();
            }
        }
    }

    /// Sends a request that names no broker. Its API decides where it goes and whether it is
    /// repeated. The caller reads the response's error codes.
    pub async fn send<R: RequestBody>(&self, request: R) -> Result<R::Response> {
        if REPEATABLE.contains(&R::KEY) {
            return self.retry(|| self.call_any(request.clone())).await;
        }

        Ok(R::Response::try_from(self.deliver(request.into()).await?)?)
    }

    /// Sends a request to one node, and repeats it only while it cannot have arrived.
    pub async fn send_to<R: RequestBody>(&self, node: i32, request: R) -> Result<R::Response> {
        let request: Request = request.into();
        let attempt = || async {
            self.client.call(node, request.clone(), self.timeout).await.map_err(Error::Net)
        };
        Ok(R::Response::try_from(self.retry_if(Error::is_safe_to_repeat, attempt).await?)?)
    }

    /// One attempt, which may reach several brokers, and so take effect several times.
    pub async fn call_any<R: RequestBody>(&self, request: R) -> Result<R::Response> {
        let response = Box::pin(self.client.call_any(request.into(), self.attempt_timeout()));
        Ok(R::Response::try_from(response.await?)?)
    }

    /// Sends a request once, to one broker.
    pub async fn call<R: RequestBody>(&self, broker: i32, request: R) -> Result<R::Response> {
        let response = Box::pin(self.client.call(broker, request.into(), self.attempt_timeout()));
        Ok(R::Response::try_from(response.await?)?)
    }

    /// Tries the nodes in turn until the request may have reached one of them.
    pub async fn deliver(&self, request: Request) -> Result<Response> {
        let attempt = || self.deliver_once(&request);
        self.retry_if(Error::is_safe_to_repeat, attempt).await
    }

    /// Tries the nodes in turn, until the request may have had an effect on one.
    async fn deliver_once(&self, request: &Request) -> Result<Response> {
        // Kafka's standby controllers forward nothing.
        let controller_first = FOR_CONTROLLER.contains(&request.api_key())
            || self.client.endpoint_type() == EndpointType::Controllers;
        // A patient caller learns of changes when it retries.
        if !self.is_patient || self.client.view().brokers.is_empty() {
            self.client.refresh(self.timeout.min(CONNECT_TIMEOUT)).await?;
        }
        let view = self.client.view();
        let mut nodes: Vec<i32> = view.brokers.keys().copied().collect();
        nodes.sort_by_key(|node| controller_first && Some(*node) != view.controller_id);
        let peer = "The cluster".to_owned();
        let mut last = net::Error::Unreachable { peer, reason: "it lists no brokers".into() };
        for node in nodes {
            let client = &self.client;
            let request = request.clone();
            // A preview compares logs over the link to the source, which may be slow.
            let outcome = if request.api_key() == ApiKey::PreviewMirrorStart {
                Box::pin(client.call_while_alive(node, request, self.timeout)).await
            } else {
                client.call(node, request, self.timeout).await
            };
            match outcome {
                Err(error) if error.had_no_effect() => last = error,
                outcome => return Ok(outcome?),
            }
        }
        Err(Error::Net(last))
    }

    /// The APIs and features of any broker.
    pub async fn versions(&self) -> Result<ApiVersionsResponse> {
        self.send(versions_request()).await
    }

    /// A new identity for an idempotent producer.
    pub async fn producer_id(&self) -> Result<(ProducerId, ProducerEpoch)> {
        self.retry(|| self.request_producer_id()).await
    }

    async fn request_producer_id(&self) -> Result<(ProducerId, ProducerEpoch)> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..InitProducerIdRequest::default()
        };
        let response = self.call_any(request).await?;
        check("the request for a producer id", response.error_code, None)?;
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    }

    /// The version in which a broker gets this API, for requests whose shape depends on it.
    pub async fn version(&self, broker: i32, lane: u16, key: ApiKey) -> Result<i16> {
        let connection = self.client.reconnecting(broker, lane);
        let connection = connection.connection(self.attempt_timeout()).await?;
        let Some(version) = connection.version(key) else {
            let peer = connection.peer().to_owned();
            return Err(net::Error::Unsupported { peer, key }.into());
        };
        Ok(version)
    }

    /// The ids of the brokers that the cluster lists now.
    pub async fn brokers(&self) -> Result<Vec<i32>> {
        let view = Box::pin(self.client.refresh(self.attempt_timeout())).await?;
        Ok(view.brokers.into_keys().collect())
    }

    /// Waits until the cluster lists a broker, and reports why it does not. False if it still
    /// lists none after the timeout.
    pub async fn wait_for_brokers(&self) -> Result<bool> {
        let wait = Wait::new(self.timeout, RETRY_PAUSE);
        let mut notice = self.retry_notice();
        loop {
            let has_brokers = self.brokers().await.map(|brokers| !brokers.is_empty());
            match &has_brokers {
                Ok(false) if !wait.is_over() => notice.failed(&"No broker is ready."),
                Err(error) if error.is_retriable() && !wait.is_over() => notice.failed(error),
                Ok(_) | Err(_) => return has_brokers,
            }
            if !wait.pause().await {
                return has_brokers;
            }
        }
    }

    /// A caller that does not repeat a request without a response gives it all of its time.
    fn attempt_timeout(&self) -> Duration {
        if self.is_patient { self.timeout.min(ATTEMPT_TIMEOUT) } else { self.timeout }
    }
}

/// The request to which a broker responds with its versions.
pub fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    }
}

/// Decodes a message after its two-byte version; `None` if it is malformed.
pub fn versioned<M: Message>(bytes: &Bytes) -> Option<(M, i16)> {
    let mut rest = bytes.clone();
    let version = rest.try_get_i16().ok()?;
    // Later versions begin with the fields of this one.
    let version = version.min(*M::VERSIONS.end());
    Some((M::decode(&mut Reader::new(rest), version).ok()?, version))
}
