//! Watches a mirror while nobody else does. Its coordinator has the controller remember when
//! protection ended, and runs a check from time to time, so that both are known after a disaster.
//!
//! A description involves every partition, so it is made as rarely as a sync, and more often only
//! after a change that this broker can see by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::protection::{Protection, ProtectionState};
use mirror::push_back::PushPhase;
use mirror::readiness::Readiness;
use protocol::api::{Request, Response};
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::{
    CheckMirrorRequest, CheckMirrorSourceRequest, CheckMirrorSourceResponse,
    DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse, RecordMirrorStatusRequest,
};
use tokio::time::{Instant, sleep, timeout};

use super::shared::MirrorShared;
use crate::coordinators::locate::mirror_coordinator;
use crate::host::{Host, controller_client, leader_client};

/// The pause after a change; it doubles from there.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A check is made once in this many intervals of the sync.
const SYNCS_PER_CHECK: u32 = 10;

/// How long the source may take.
const SOURCE_TIMEOUT_MS: i32 = 10_000;

/// Deadline for a description, including a check.
const DEADLINE: Duration = Duration::from_secs(30);

/// Deadline for finding and calling the controller.
const RECORD_DEADLINE: Duration = Duration::from_secs(2);

struct Watcher {
    host: Arc<Host>,
    shared: Arc<MirrorShared>,
    /// The source's high watermarks at the last look since a failover, by topic and partition.
    source_ends: BTreeMap<(String, i32), i64>,
}

/// Runs as long as the mirror's actor.
pub(super) async fn run(host: Arc<Host>, shared: Arc<MirrorShared>) {
    let interval = host.config.mirror.metadata_refresh_interval.max(PAUSE_MIN);
    let mut watcher = Watcher { host, shared, source_ends: BTreeMap::new() };
    let (mut pause, mut check_at) = (PAUSE_MIN, Instant::now());
    loop {
        if timeout(pause, watcher.shared.changed.notified()).await.is_ok() {
            sleep(PAUSE_MIN).await;
            (pause, check_at) = (PAUSE_MIN, Instant::now());
        }
        pause = (pause * 2).min(interval);
        let coordinator = mirror_coordinator(&watcher.host.image(), &watcher.shared.name);
        if coordinator != Some(watcher.host.node_id()) {
            continue;
        }
        let Some(protection) = watcher.observe().await else { continue };
        let is_standby = protection.topics > 0 && protection.state != ProtectionState::FailedOver;
        let is_due = is_standby && watcher.is_source_usable() && Instant::now() >= check_at;
        if is_due && watcher.check().await.is_some_and(|it| it.source_error.is_none()) {
            check_at = Instant::now() + interval * SYNCS_PER_CHECK;
        }
    }
}

/// Best effort: the next observation or check is recorded again.
pub async fn record(host: &Arc<Host>, status: RecordMirrorStatusRequest) {
    if let Err(error) = controller_client::call(host, status.into(), RECORD_DEADLINE).await {
        tracing::debug!(%error, "could not record the status of a mirror");
    }
}

impl Watcher {
    fn is_source_usable(&self) -> bool {
        self.shared.unreachable_since().is_none() && self.shared.refusal.load().is_none()
    }

    /// The source then grows by design, and the tool notices other writers.
    fn is_pushing_back(&self) -> bool {
        self.host.image().mirror_topics(&self.shared.name).any(|topic| {
            let mut roles = topic.partitions.values().map(|it| topic.mirror_role(it));
            roles.any(|role| role.push_phase().is_some_and(|it| it != PushPhase::Finished))
        })
    }

    /// Finds the mirror's state, and brings its timeline up to date.
    async fn observe(&mut self) -> Option<Protection> {
        let request = DescribeMirrorDetailsRequest {
            mirror_names: vec![self.shared.name.to_string()],
            only_protection: true,
            ..DescribeMirrorDetailsRequest::default()
        };
        let mut response: DescribeMirrorDetailsResponse = self.call(request.into()).await?;
        let described = response.mirrors.pop()?;
        let protection = Protection::from_wire(described.protection?)?;
        let ends = std::mem::take(&mut self.source_ends);
        if protection.state == ProtectionState::FailedOver
            && self.is_source_usable()
            && !self.is_pushing_back()
        {
            self.source_ends = self.query_ends().await.unwrap_or_default();
        }
        let has_grown = ends.iter().any(|(at, end)| self.source_ends.get(at) > Some(end));
        let before = self.host.image().mirrors.timeline(&self.shared.name);
        let after = before.after(&protection, has_grown, self.host.clock.wall_time().0);
        if after != before {
            let status = RecordMirrorStatusRequest {
                mirror: described.mirror_name,
                protected_ms: after.protected_ms.unwrap_or(-1),
                lapsed_ms: after.lapsed_ms.unwrap_or(-1),
                source_written_ms: after.source_written_ms.unwrap_or(-1),
                ..RecordMirrorStatusRequest::default()
            };
            record(&self.host, status).await;
        }
        Some(protection)
    }

    async fn check(&self) -> Option<Readiness> {
        let mirror_name = self.shared.name.to_string();
        let request = CheckMirrorRequest { mirror_name, timeout_ms: SOURCE_TIMEOUT_MS };
        Readiness::from_wire(self.call(request.into()).await?)
    }

    async fn query_ends(&self) -> Option<BTreeMap<(String, i32), i64>> {
        let source_check = SourceCheck {
            timeout_ms: SOURCE_TIMEOUT_MS,
            patterns: vec![".*".to_owned()],
            except_mirrored_back: true,
            ..SourceCheck::default()
        };
        let mirror_name = self.shared.name.to_string();
        let request = CheckMirrorSourceRequest { mirror_name, is_relayed: false, source_check };
        let response: CheckMirrorSourceResponse = self.call(request.into()).await?;
        let partitions = response.source.partitions.into_iter();
        let known = partitions.filter(|it| it.high_watermark >= 0);
        Some(known.map(|it| ((it.topic_name, it.partition_index), it.high_watermark)).collect())
    }

    /// Sends this broker the request that a tool would.
    async fn call<R: TryFrom<Response>>(&self, request: Request) -> Option<R> {
        let host = &self.host;
        let response =
            leader_client::call(host, host.node_id(), request, DEADLINE, |_| true).await;
        R::try_from(response.ok()?).ok()
    }
}
