//! Applies quotas to a connection (KIP-219). A client above its quota gets its response at once,
//! with a throttle time, and the connection is muted for that long in case the client ignores it.
//! A new connection has not been muted yet, so its first request waits for the debt instead.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Reader;
use protocol::api::{ApiKey, Response};
use raft::{Quota, QuotaKey};
use tokio::time::Instant;

use super::context::RequestContext;
use super::started::{ClientReply, StartedRequest};
use crate::coordinators::sender::{CommandSender, TimeMeter};

/// The longest wait of a write: below the default request timeout of clients, so that none is
/// stored after its producer has sent it again.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(20);

/// First version of Produce with compact strings.
const PRODUCE_FLEXIBLE_FROM: i16 = 9;

/// A write was neither counted nor stored, and its connection has to close.
#[derive(Debug, thiserror::Error)]
#[error("the client is too far ahead of its producer_byte_rate to write on a new connection")]
pub struct InDebt;

/// The throttle of one connection. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionThrottle(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    muted_until: Option<Instant>,
    /// `None` until `request_percentage` applies.
    busy: Option<Box<BusyTime>>,
    /// Whether `producer_byte_rate` has applied to a request.
    has_produced: bool,
}

/// The time that a connection has occupied a thread. The rest is counted when this is dropped.
#[derive(Debug)]
struct BusyTime {
    /// The first request that the quota applied to.
    context: RequestContext,
    uncounted: Duration,
    /// Set while the connection is being polled.
    since: Option<Instant>,
}

impl Drop for BusyTime {
    fn drop(&mut self) {
        spend_time(&self.context, self.uncounted);
    }
}

/// A request that quotas may apply to.
pub(crate) struct MeteredRequest {
    throttle: ConnectionThrottle,
    context: RequestContext,
}

impl ConnectionThrottle {
    /// Runs the connection and measures how long it occupies its thread, for `request_percentage`.
    pub(crate) async fn timed<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        poll_fn(|waker| {
            if let Some(busy) = &mut self.0.lock().busy {
                busy.since = Some(Instant::now());
            }
            let polled = connection.as_mut().poll(waker);
            if let Some(busy) = &mut self.0.lock().busy
                && let Some(since) = busy.since.take()
            {
                busy.uncounted += since.elapsed();
            }
            polled
        })
        .await
    }

    /// Waits while the connection is muted.
    pub(crate) async fn until_unmuted(&self) {
        while let Some(left) = self.time_left() {
            tokio::time::sleep(left).await;
        }
    }

    /// Counts a request of `bytes` on arrival, so that a producer cannot get ahead by pipelining.
    /// Call it before the body is decoded. `None` if no quota can apply to it.
    pub(crate) async fn meter(
        &self,
        context: &RequestContext,
        api: ApiKey,
        bytes: usize,
        body: &Reader,
    ) -> Result<Option<MeteredRequest>, InDebt> {
        if context.broker.host.image().quotas.is_empty() {
            self.0.lock().busy = None;
            return Ok(None);
        }
        if matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
            return Ok(None);
        }
        if self.0.lock().busy.is_none()
            && let Some(wait) = spend_time(context, Duration::ZERO)
        {
            let uncounted = Duration::ZERO;
            let since = Some(Instant::now());
            self.0.lock().busy =
                Some(Box::new(BusyTime { context: context.clone(), uncounted, since }));
            self.mute(context, api, wait);
            self.until_unmuted().await;
        }
        if api == ApiKey::Produce {
            let is_first = !self.0.lock().has_produced;
            if is_first {
                Box::pin(admit_first_write(context, bytes, body)).await?;
            }
            if let Some(wait) = spend(context, QuotaKey::ProducerByteRate, bytes as f64) {
                self.0.lock().has_produced = true;
                self.mute(context, api, wait);
            }
        }
        Ok(Some(MeteredRequest { throttle: self.clone(), context: context.clone() }))
    }

    fn mute(&self, context: &RequestContext, api: ApiKey, time: Duration) {
        let added = time.saturating_sub(self.time_left().unwrap_or_default());
        if !added.is_zero() {
            self.0.lock().muted_until = Some(Instant::now() + time);
            context.broker.request_totals.on_throttle(api, added);
        }
    }

    fn time_left(&self) -> Option<Duration> {
        let until = self.0.lock().muted_until?;
        Some(until.duration_since(Instant::now())).filter(|left| !left.is_zero())
    }
}

/// Holds the first writes of connections to the byte rate among themselves. So reconnecting gains
/// nothing, and producers that are already connected cannot keep a new one out. Later writes never
/// wait: they would time out, and their retries would add to the debt.
async fn admit_first_write(
    context: &RequestContext,
    bytes: usize,
    body: &Reader,
) -> Result<(), InDebt> {
    let broker = &context.broker;
    let windows = broker.host.config.network.quota_windows;
    let count = |bytes: usize| {
        quota_of(context, QuotaKey::ProducerByteRate).map_or(Duration::ZERO, |quota| {
            broker.budgets.first_writes.spend(&context.session.owner(), quota, bytes as f64)
        })
    };
    let mut earlier = count(0);
    // With acks=0, the producer would never learn of a refusal.
    if earlier > windows.total + WRITE_WAIT_MAX && acks(context, body.clone()) != Some(0) {
        // Slows its reconnects.
        tokio::time::sleep(windows.single).await;
        broker.host.log_limits.connections.admit(broker.host.clock.now(), |suppressed| {
            let address = context.session.address;
            tracing::warn!(%address, suppressed, "closing a connection: {InDebt}");
        });
        return Err(InDebt);
    }
    count(bytes);
    while earlier > windows.total {
        tokio::time::sleep(windows.single).await;
        broker.request_totals.on_throttle(ApiKey::Produce, windows.single);
        // The quota may have been raised or removed.
        earlier = earlier.saturating_sub(windows.single).min(count(0));
    }
    Ok(())
}

/// Reads that field of a Produce request, which follows its transactional id.
fn acks(context: &RequestContext, mut body: Reader) -> Option<i16> {
    body.nullable_string(context.version >= PRODUCE_FLEXIBLE_FROM).ok()?;
    body.i16().ok()
}

impl MeteredRequest {
    /// Adds the throttle time to the request's response.
    pub(crate) fn wrap(self, started: StartedRequest) -> StartedRequest {
        if matches!(started, StartedRequest::Closing(_)) {
            return started;
        }
        StartedRequest::later(async move {
            let mut reply = started.finish().await;
            if let ClientReply::Response(response) = &mut reply {
                self.on_response(response);
            }
            reply
        })
    }

    fn on_response(&self, response: &mut Response) {
        let throttle = &self.throttle;
        let context = &self.context;
        let api = response.api_key();
        throttle.mute(context, api, self.count_busy_time());
        if let Some(field) = response.throttle_time_ms(context.version) {
            // Fetches and the controller have applied their quotas themselves.
            throttle.mute(context, api, Duration::from_millis((*field).try_into().unwrap_or(0)));
            *field = throttle.time_left().map_or(0, whole_millis).max(*field);
        }
    }

    fn count_busy_time(&self) -> Duration {
        let time = self.throttle.0.lock().busy.as_mut().map(|busy| {
            let current = busy.since.replace(Instant::now()).map(|since| since.elapsed());
            std::mem::take(&mut busy.uncounted) + current.unwrap_or_default()
        });
        time.and_then(|time| spend_time(&self.context, time)).unwrap_or_default()
    }
}

/// A consumer's byte rate, for one Fetch request.
///
/// A batch is sent whole, so a low rate can mean a debt of hours. The consumer waits that off in
/// steps, with an empty response after each. So it never times out, gains nothing by reconnecting,
/// and soon notices a new quota.
pub(crate) struct FetchQuota<'a> {
    context: &'a RequestContext,
    quota: Quota<'a>,
}

impl<'a> FetchQuota<'a> {
    /// `None` if the caller has no such quota.
    pub(crate) fn of(context: &'a RequestContext) -> Option<FetchQuota<'a>> {
        quota_of(context, QuotaKey::ConsumerByteRate).map(|quota| FetchQuota { context, quota })
    }

    /// How many bytes to read: the quota of a window, or 0 if the debt is too high. A smaller debt
    /// does not count, so that consumers who share a quota take turns.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    pub(crate) fn bytes_max(&self) -> usize {
        let broker = &self.context.broker;
        let windows = broker.host.config.network.quota_windows;
        let bytes_in = |time: Duration| self.quota.value * time.as_secs_f64();
        let debt = -broker.budgets.quota_usage.balance(&self.context.session.owner(), self.quota);
        if debt > bytes_in(windows.total) { 0 } else { bytes_in(windows.single) as usize }
    }

    /// Counts the bytes that were read, and returns the throttle time in milliseconds.
    pub(crate) fn spend(&self, bytes: usize) -> i32 {
        let broker = &self.context.broker;
        let wait = broker.budgets.quota_usage.spend(
            &self.context.session.owner(),
            self.quota,
            bytes as f64,
        );
        whole_millis(wait.min(broker.host.config.network.quota_windows.total))
    }
}

impl RequestContext {
    /// The sender that is charged for the time that a coordinator spends on a command of this
    /// request. The cluster's own nodes pay nothing.
    pub(crate) fn sender(&self) -> Option<CommandSender> {
        if self.session.internal || self.is_from_node() {
            return None;
        }
        let meter = quota_of(self, QuotaKey::RequestPercentage).map(|_| {
            let context = self.clone();
            Box::new(move |time| {
                spend_time(&context, time);
            }) as TimeMeter
        });
        let accounts = Arc::clone(&self.broker.budgets.slow_accounts);
        let sender = CommandSender::new(accounts, self.session.owner(), meter);
        Some(sender.with_delivered(self.delivered.clone()))
    }
}

/// Counts an amount and returns the time until the debt is repaid, if the caller has this quota.
fn spend(context: &RequestContext, key: QuotaKey, amount: f64) -> Option<Duration> {
    let quota = quota_of(context, key)?;
    Some(context.broker.budgets.quota_usage.spend(&context.session.owner(), quota, amount))
}

/// As in Kafka, the wait for this quota is at most a window, so that heartbeats get through.
fn spend_time(context: &RequestContext, time: Duration) -> Option<Duration> {
    let wait = spend(context, QuotaKey::RequestPercentage, time.as_secs_f64() * 100.0)?;
    Some(wait.min(context.broker.host.config.network.quota_windows.single))
}

/// The caller's quota. The cluster's own nodes have none.
fn quota_of(context: &RequestContext, key: QuotaKey) -> Option<Quota<'_>> {
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let quota =
        context.broker.host.image().quotas.of_client(key, context.session.user(), client_id)?;
    (!context.session.internal && !context.is_from_node()).then_some(quota)
}

fn whole_millis(time: Duration) -> i32 {
    i32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests;
