//! The task that every broker runs for a mirror with `mirror.failover.after.ms`. It counts the
//! source's silence. On the mirror's coordinator, it also collects evidence, polls the brokers,
//! and requests the failover. The rule is in [`mirror::automatic_failover`].

mod probes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::automatic_failover::{Decision, Monitor, Report, State, Status, Tick};
use mirror::problem::Problem;
use net::Client;
use protocol::ids::NodeId;
use protocol::messages::{
    FailOverMirrorRequest, PollSourceSilenceRequest, PollSourceSilenceResponse,
};
use raft::MetadataImage;
use tokio::time::{Instant, sleep};

use super::check::source_check::SourceChecker;
use super::check::watch;
use super::shared::MirrorShared;
use super::sync_status::UncopiedOffsets;
use crate::coordinators::locate::mirror_coordinator;
use crate::host::{Host, controller_client, leader_client};
use crate::mirrors::check::coordinators::missing_coordinators;

const TICK: Duration = Duration::from_millis(100);

/// The longest pause between two polls.
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for a poll, and for the controller. It is short, because the source may return.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits for the pause between two observations, which is longer for a large mirror.
const OBSERVATION_PAUSE_MIN: Duration = Duration::from_secs(2);
const OBSERVATION_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Timeout for the query of the source's groups.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(5);

struct Runner {
    host: Arc<Host>,
    shared: Arc<MirrorShared>,
    after_ms: i64,
}

/// Runs until the mirror's connection or `after_ms` changes. `client` is the mirror's own.
pub(super) async fn run(
    host: Arc<Host>,
    shared: Arc<MirrorShared>,
    client: Client,
    after_ms: i64,
) {
    let runner = Runner { host, shared, after_ms };
    loop {
        runner.wait_until_suspended_is(false).await;
        tokio::select! {
            biased;
            () = runner.wait_until_suspended_is(true) => {}
            () = runner.count_silence() => {}
            () = Box::pin(probes::run(&runner.shared, &client)) => {}
            () = Box::pin(runner.collect_evidence(client.with_own_connections())) => {}
            () = Box::pin(runner.coordinate()) => {}
        }
    }
}

impl Runner {
    /// Also forgets the silence and the evidence, which no pause or failback may outlast.
    async fn wait_until_suspended_is(&self, wanted: bool) {
        let is_reached = |image: &MetadataImage| {
            image.suspended_failover(&self.shared.name).is_some() == wanted
        };
        self.host.wait_for_image(Duration::MAX, is_reached).await;
        *self.shared.failover.lock() = Monitor::default();
    }

    fn is_coordinator(&self) -> bool {
        mirror_coordinator(&self.host.image(), &self.shared.name) == Some(self.host.node_id())
    }

    async fn count_silence(&self) {
        let Runner { host, shared, after_ms } = self;
        loop {
            let brokers = unfenced(&host.image());
            let tick = Tick {
                has_source_responded: shared.has_response.swap(false, Ordering::Relaxed),
                has_quorum: host.has_quorum_leader() && brokers.contains(&host.node_id()),
                brokers: brokers.into_iter().collect(),
                after_ms: *after_ms,
            };
            shared.failover.lock().tick(tick, host.clock.now());
            sleep(TICK).await;
        }
    }

    async fn collect_evidence(&self, client: Client) {
        let Runner { host, shared, .. } = self;
        loop {
            let began = Instant::now();
            if self.is_coordinator()
                && let Some(protection) = watch::protection(host, &shared.name).await
            {
                let until = Instant::now() + MEMBERS_TIMEOUT;
                let uncopied = UncopiedOffsets::default();
                let client = client.clone();
                let checker = SourceChecker { host, shared, client, until, uncopied };
                let members = Box::pin(checker.members()).await;
                shared.failover.lock().evidence.observe(&protection, &members);
            }
            sleep((began.elapsed() * 4).clamp(OBSERVATION_PAUSE_MIN, OBSERVATION_PAUSE_MAX)).await;
        }
    }

    async fn coordinate(&self) {
        loop {
            let pause = if self.is_coordinator() { self.poll().await } else { POLL_PAUSE };
            sleep(pause).await;
        }
    }

    /// Polls all brokers, and fails over if that is due. Returns the pause until the next poll.
    async fn poll(&self) -> Duration {
        let Runner { host, shared, after_ms } = self;
        let image = host.image();
        let before = shared.failover.lock().status(*after_ms, host.clock.now());
        let request = PollSourceSilenceRequest {
            mirror: shared.name.to_string(),
            coordinator_id: host.node_id().0,
            evidence: shared.failover.lock().evidence.clone().into_wire(),
            status: before.clone().into_wire(),
        };
        let brokers = unfenced(&image);
        let calls = Vec::from_iter(brokers.iter().map(|id| self.ask(*id, request.clone())));
        let reports = join_all(calls).await;
        let reports = BTreeMap::from_iter(brokers.into_iter().zip(reports));
        let obstacle =
            image.failover_obstacle(&shared.name).or_else(|| self.missing_coordinator(&image));
        let decision = shared.failover.lock().decide(&reports, obstacle, *after_ms);
        shared.failover.lock().set_status(decision.status.clone(), host.clock.now());
        // This process may have been frozen since the brokers reported.
        if decision.fails_over() && shared.silent_ms() >= *after_ms {
            self.fail_over(&image, &decision).await;
            return TICK;
        }
        if decision.status != before {
            self.log(&before, &decision.status);
            return TICK;
        }
        let left_ms = u64::try_from(after_ms - decision.silent_ms);
        left_ms.map_or(POLL_PAUSE, Duration::from_millis).clamp(TICK, POLL_PAUSE)
    }

    /// A stop would wait for that coordinator, and hold all writes even if the source returned.
    fn missing_coordinator(&self, image: &MetadataImage) -> Option<Problem> {
        let is_missing = !missing_coordinators(&self.host, image, &self.shared.name).is_empty();
        is_missing.then_some(Problem::TransactionCoordinatorsMissing)
    }

    async fn ask(&self, broker: NodeId, request: PollSourceSilenceRequest) -> Option<Report> {
        let call = leader_client::call(&self.host, broker, request.into(), CALL_TIMEOUT, |_| true);
        let PollSourceSilenceResponse {
            error_code,
            silent_ms,
            has_direct_writers,
            is_catching_up,
        } = call.await.ok()?.try_into().ok()?;
        (error_code == 0).then_some(Report { silent_ms, has_direct_writers, is_catching_up })
    }

    /// A request that fails is not repeated without another poll.
    async fn fail_over(&self, polled: &MetadataImage, decision: &Decision) {
        let mirror = &self.shared.name;
        let request = FailOverMirrorRequest {
            mirror: mirror.to_string(),
            brokers: unfenced(polled).into_iter().map(|broker| broker.0).collect(),
            silent_ms: decision.silent_ms,
            last_stop_ms: polled.last_stop_ms(mirror),
        };
        // The stop can end this task before the response arrives. That must not cancel the call,
        // or the audit log would lack its outcome.
        let host = Arc::clone(&self.host);
        let call =
            async move { controller_client::call(&host, request.into(), CALL_TIMEOUT).await };
        let Ok(response) = tokio::spawn(call).await else { return };
        if response.as_ref().is_ok_and(|response| response.error_code() == 0) {
            // The stop ends this task once it is in the image.
            sleep(POLL_PAUSE).await;
        } else {
            tracing::warn!(%mirror, ?response, "the controller has not confirmed the failover");
        }
    }

    fn log(&self, before: &Status, after: &Status) {
        let (mirror, reason) = (&self.shared.name, after.reason.as_ref().map(ToString::to_string));
        if after.state == State::Refused {
            tracing::warn!(
                %mirror, reason,
                "the source is silent, but failing over is not known to be safe. If the source is \
                 lost, run 'heliograph standby failover'"
            );
        } else {
            let (old, new) = (before.state.name(), after.state.name());
            tracing::info!(%mirror, reason, "automatic failover: {old} → {new}");
        }
    }
}

fn unfenced(image: &MetadataImage) -> Vec<NodeId> {
    image.cluster.unfenced().map(|broker| broker.id).collect()
}
