//! Reacts to changes of the source and of the mirror's settings: records the cluster id, connects
//! to new addresses, and starts the periodic sync. It serves no queries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Problem;
use mirror::{SourceError, SourceEvent};
use protocol::api::Response;
use protocol::ids::LeaderEpoch;
use protocol::messages::RecordSourceClusterIdRequest;
use ractor::RpcReplyPort;
use tokio::time::Instant;

use super::{HiddenSettings, MirrorMsg, MirrorState, desired_states, hide_secrets, new_client};
use crate::host::Host;
use crate::host::controller_client;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::offsets::copy::copy_offsets;
use crate::mirrors::source::check_cluster;
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::sync;
use crate::mirrors::sync_status::{OffsetSyncReason, UncopiedOffsets};
use crate::partition::RunningPartitions;
use crate::partition::mirror::MirrorInput;
use crate::runtime::mailbox::respond;

/// The pause before the first sync after a start.
const EARLY_SYNC_PAUSE: Duration = Duration::from_millis(500);

/// Timeout for recording a cluster id at the controller.
const RECORD_TIMEOUT: Duration = Duration::from_secs(20);

/// A change of a mirror's settings that has been applied.
pub(super) struct Reconfiguration {
    /// The settings that were added, changed or removed.
    pub(super) changed: BTreeSet<String>,
    /// Whether the mirror may now reach another source, or the same one in another way.
    pub(super) changes_connection: bool,
    /// Whether the client was replaced, as also happens for other settings of the KIP.
    pub(super) has_new_client: bool,
}

impl MirrorState {
    /// Applies a change of this mirror in the image. Returns `None` if its settings are the same.
    pub(super) fn apply_image(&mut self) -> Option<Reconfiguration> {
        self.shared.check.changed.notify_one();
        self.release_partitions_not_led();
        self.reassign_misplaced();

        let image = self.host.image();
        let topics = desired_states(&image, &self.shared.name);
        super::last_known::forget_started(self, &topics);
        self.shared.syncs.retain_topics(|id| topics.contains_key(&id));
        let stopped_patterns = image.mirrors.stopped_patterns(&self.shared.name);
        let is_start_or_stop = topics != self.topics || stopped_patterns != self.stopped_patterns;
        self.stopped_patterns = stopped_patterns.to_vec();
        if topics.len() < self.topics.len() && image.tracks_losses(&self.shared.name) {
            // A new topic of the source may be waiting for the name of a dropped copy.
            self.schedule_early_sync(EARLY_SYNC_PAUSE);
        }
        self.topics = topics;

        // The supervisor stops deleted mirrors.
        let settings = hide_secrets(image.configs.mirror(&self.shared.name)?);
        let requires_topic_names = image.requires_topic_names(&self.shared.name);
        let cluster_id = image.mirrors.source_cluster_id(&self.shared.name).map(str::to_owned);
        let is_rebound = self.cluster_id.is_some() && self.cluster_id != cluster_id;
        self.cluster_id = cluster_id;
        let is_client_outdated = is_rebound || requires_topic_names != self.requires_topic_names;
        if self.settings == settings && !is_client_outdated {
            return None;
        }

        let changed = changed_names(&self.settings, &settings);
        let changes_connection =
            is_client_outdated || changed.iter().any(|name| config::is_connection_setting(name));
        // In KIP-1279 every change reconnects. But starting or stopping topics also rewrites the
        // patterns, and must not interrupt the writes that the mirror is forwarding.
        let is_side_effect = |name: &str| is_start_or_stop && name.starts_with("mirror.topics.");
        let reconnect = changes_connection
            || changed.iter().any(|name| config::is_kip_setting(name) && !is_side_effect(name));

        self.requires_topic_names = requires_topic_names;
        self.settings = settings;
        self.schedule_offset_copy();
        if let Some(sync) = self.sync.take() {
            // The running sync uses the old settings.
            sync.abort();
        }

        let has_new_client = reconnect && self.reconnect();
        Some(Reconfiguration { changed, changes_connection, has_new_client })
    }

    /// Replaces the client, and returns whether the settings have allowed that.
    fn reconnect(&mut self) -> bool {
        match new_client(&self.host, &self.shared) {
            Ok(client) => {
                tracing::info!(mirror = %self.shared.name, "reconnecting to the source");
                self.client.disconnect();
                self.client = client;
                self.drop_fetchers();

                super::checks::restart_probes(self);
                self.scans.forget();
                self.shared.set_refusal(None);
                self.request_scan();
                // Partitions that failed permanently may work with the new settings.
                notify_partitions(&self.host, &self.partitions, &self.shared.name, |_| {
                    MirrorInput::RetryNow
                });
                true
            }
            Err(error) => {
                tracing::error!(mirror = %self.shared.name, %error, "invalid mirror settings");
                false
            }
        }
    }

    /// Handles a response of the source. If it was unreachable, all partitions are notified,
    /// including those that are FAILED because of it.
    pub(super) fn on_source_reached(&mut self) {
        if self.shared.unreachable_since().is_none() {
            return;
        }
        tracing::info!(mirror = %self.shared.name, "the source answers again");
        self.shared.set_unreachable_since(None);
        self.fetching.end_outage();
        self.announce_reached();
    }

    /// Handles the first response to a fetch after failures. If the source was unreachable, the
    /// scans and syncs need not find out by themselves that it is back.
    pub(super) fn on_fetch_responded(&mut self) {
        if self.shared.unreachable_since().is_none() {
            return;
        }
        self.on_source_reached();
        self.scans.abandon();
        self.request_scan();
        self.refresh();
    }

    /// Notifies all partitions led here, fetched or not, that the source responds.
    pub(super) fn announce_reached(&self) {
        notify_partitions(&self.host, &self.partitions, &self.shared.name, |leader_epoch| {
            MirrorInput::Event { leader_epoch, event: SourceEvent::Reached.into() }
        });
    }

    /// Checks the source's cluster id, and sends it to the controller at the first contact.
    pub(super) fn check_and_record_cluster_id(
        &mut self,
        scan: &MetadataScan,
    ) -> Result<(), SourceError> {
        check_cluster(&self.host, &self.shared.name, scan.cluster_id.as_deref())?;
        let Some(found) = &scan.cluster_id else {
            return Ok(());
        };
        let image = self.host.image();
        let known = image.mirrors.source_cluster_id(&self.shared.name).is_some();
        if known || self.recorded_cluster_id.as_ref() == Some(found) {
            return Ok(());
        }
        self.recorded_cluster_id = Some(found.clone());
        let request = RecordSourceClusterIdRequest {
            mirror: self.shared.name.to_string(),
            cluster_id: found.clone(),
            is_rebuilt: false,
        };
        let host = Arc::clone(&self.host);
        let mirror = self.shared.name.clone();
        self.tasks.spawn_background(async move {
            let response = controller_client::call(&host, request.into(), RECORD_TIMEOUT).await;
            if let Ok(Response::RecordSourceClusterId(response)) = &response
                && response.error_code == 0
            {
                return;
            }
            tracing::warn!(%mirror, ?response, "the source's cluster id was not recorded");
        });
        Ok(())
    }

    /// Syncs soon, and then at growing intervals: group offsets can only be copied as far as the
    /// records have been.
    pub(super) fn on_topics_started(&mut self) {
        self.starts += 1;
        self.schedule_early_sync(EARLY_SYNC_PAUSE);
    }

    fn schedule_early_sync(&self, pause: Duration) {
        let start = self.starts;
        self.tasks.send_after(pause, MirrorMsg::EarlySyncTimeout { start, pause });
    }

    pub(super) fn on_early_sync_timeout(&mut self, start: u64, pause: Duration) {
        // A source that is down is probed at its own pace.
        if start != self.starts || self.shared.unreachable_since().is_some() {
            return;
        }
        self.refresh();
        if pause * 2 < self.host.config.mirror.metadata_refresh_interval {
            self.schedule_early_sync(pause * 2);
        }
    }

    /// Starts the periodic sync if this broker coordinates the mirror. Other brokers query the
    /// source only about what they fetch.
    pub(super) fn refresh(&mut self) {
        if !self.shared.is_coordinated_by(&self.host) {
            self.shared.set_inventory(None);
            return self.shared.syncs.clear();
        }
        self.request_scan();
        if self.sync.as_ref().is_some_and(|sync| !sync.is_finished()) {
            return;
        }
        self.sync = Some(self.tasks.spawn_background(sync::run(self.context())));
    }

    /// Schedules a copy of the groups' offsets, and cancels a periodic one that still runs.
    pub(super) fn schedule_offset_copy(&mut self) {
        self.begin_offset_interval(None);
    }

    pub(super) fn on_offset_copy_timeout(&mut self) {
        // A source that is down or refuses the login is probed at its own pace.
        let copies = self.shared.is_source_usable() && self.shared.is_coordinated_by(&self.host);
        self.begin_offset_interval(copies.then(|| self.context()));
    }

    /// Copies the offsets if `copy` has a context for that, and then waits until the next copy is
    /// due. Does nothing if the periodic sync comes often enough.
    fn begin_offset_interval(&mut self, copy: Option<MirrorContext>) {
        if let Some(task) = self.offset_copy.take() {
            task.abort();
        }
        let image = self.host.image();
        let sync_interval =
            self.host.config.mirror.metadata_refresh_interval.max(super::REFRESH_MIN);
        if let Some(settings) = image.configs.mirror(&self.shared.name)
            && let Some(interval) = config::groups_sync_interval(settings)
            && interval < sync_interval
        {
            self.offset_copy = Some(self.tasks.spawn(async move {
                let began_at = Instant::now();
                if let Some(context) = copy {
                    drop(copy_offsets(&context, &OffsetSyncReason::Periodic).await);
                    let pause = context.shared.syncs.pause_after_offset_copy(began_at.elapsed());
                    tokio::time::sleep(pause.min(sync_interval)).await;
                }
                tokio::time::sleep_until(began_at + interval).await;
                MirrorMsg::OffsetCopyTimeout
            }));
        }
    }

    pub(super) fn on_copy_offsets(
        &mut self,
        purpose: OffsetSyncReason,
        reply: RpcReplyPort<Result<UncopiedOffsets, Error>>,
    ) {
        if !self.shared.is_coordinated_by(&self.host) {
            return respond(reply, Err(Problem::NotCoordinator.into()));
        }
        let context = self.context();
        self.tasks.spawn_background(async move {
            // Requests whose callers have given up must not pile up behind a slow source.
            drop(context.shared.offset_copies.acquire().await);
            if !reply.is_closed() {
                respond(reply, sync::before_stop(&context, &purpose).await);
            }
        });
    }
}

/// The settings that were added, changed or removed.
fn changed_names(before: &HiddenSettings, after: &HiddenSettings) -> BTreeSet<String> {
    let names = before.keys().chain(after.keys());
    names.filter(|name| before.get(*name) != after.get(*name)).cloned().collect()
}

/// Sends each partition of a mirror that is led here the input for its leader epoch.
pub(in crate::mirrors) fn notify_partitions(
    host: &Host,
    partitions: &RunningPartitions,
    mirror: &str,
    input: fn(LeaderEpoch) -> MirrorInput,
) {
    let image = host.image();
    let me = host.node_id();
    let replacements = image.logs().replacements().filter(|topic| topic.is_active_in(mirror));
    for topic in image.mirror_topics(mirror).chain(replacements) {
        for (id, registration) in topic.led_by(me) {
            if let Some(partition) = partitions.get(&id) {
                partition.mirror(input(registration.leader_epoch));
            }
        }
    }
}
