//! Gives the partitions of mirror topics access to the mirrors on this node, the mirror
//! coordinators on any node, and the controller. Every request has a timeout.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use mirror::problem::Problem;
use mirror::truncation::CommonPrefix;
use mirror::{MirroringState, SourceError, SourceFacts, StoredState};
use protocol::api::{Request, Response};
use protocol::batch::RecordBatch;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition, TopicName};
use protocol::messages::bump_leader_epochs_request::{BumpPartition, BumpTopic};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::record_mirror_stops_request::{StoppedPartition, StoppedTopic};
use protocol::messages::{
    BumpLeaderEpochsRequest, RecordMirrorEventsRequest, RecordMirrorStopsRequest,
};
use raft::MirrorName;
use storage::ReadView;
use uuid::Uuid;

use super::source_reader::SourceReader;
use super::{MirrorHandle, RunningMirrors};
use crate::coordinators::{Shards, mirror_states};
use crate::error::Error;
use crate::host::{Host, controller_client};
use crate::partition::mirror::services::{LogReader, MirrorServices, SourcePartition, StoreError};
use crate::runtime::batcher::{Batcher, RequestBatch};

/// Timeout for finding and calling a coordinator; the state machine retries after a failure.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for one request to the source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for finding and calling the controller.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a fetcher to release a partition.
const STOP_FETCHING_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause before checking again whether a mirror's actor runs.
const MIRROR_RETRY: Duration = Duration::from_millis(50);

/// The services that a node's mirror partitions use.
#[derive(Debug, Clone)]
pub struct NodeMirrorServices {
    host: Arc<Host>,
    /// The coordinators, which store the partitions' states.
    shards: Shards,
    /// The mirrors that run here.
    mirrors: RunningMirrors,
    // Each batcher combines the concurrent calls of many partitions into one request.
    truncations: Batcher<(), PartitionEvent, Result<(), Error>>,
    epoch_bumps: Batcher<(), BumpPartition, Result<(), Error>>,
    stops: Batcher<MirrorName, StoppedPartition, Result<(), Error>>,
}

impl NodeMirrorServices {
    /// The services of the node that `shards` belongs to.
    pub fn new(shards: &Shards, mirrors: &RunningMirrors) -> NodeMirrorServices {
        NodeMirrorServices {
            host: Arc::clone(&shards.host),
            shards: shards.clone(),
            mirrors: mirrors.clone(),
            truncations: Batcher::default(),
            epoch_bumps: Batcher::default(),
            stops: Batcher::default(),
        }
    }

    fn mirror(&self, name: &MirrorName) -> Result<MirrorHandle, SourceError> {
        self.mirrors.get(name).ok_or_else(|| SourceError::Other {
            reason: format!("mirror {name} is not running on this node yet"),
        })
    }
}

impl MirrorServices for NodeMirrorServices {
    fn read_state(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
    ) -> BoxFuture<'static, Result<Option<StoredState>, StoreError>> {
        let shards = self.shards.clone();
        let mirror = mirror.clone();
        Box::pin(async move {
            let read = mirror_states::read(&shards, &mirror, [partition], STORE_TIMEOUT).await;
            let row = read.into_values().next().and_then(Result::ok);
            let row = row.ok_or(StoreError::Unavailable)?;
            Ok((!is_unwritten(&row)).then_some(row))
        })
    }

    fn write_state(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
        state: StoredState,
    ) -> BoxFuture<'static, Result<(), StoreError>> {
        let shards = self.shards.clone();
        let mirror = mirror.clone();
        Box::pin(async move {
            let rows = [(partition, state)];
            let written = mirror_states::write(&shards, &mirror, rows, STORE_TIMEOUT).await;
            match written.into_values().next() {
                Some(Ok(())) => Ok(()),
                Some(Err(ErrorCode::FencedLeaderEpoch)) => Err(StoreError::Fenced),
                Some(Err(_)) | None => Err(StoreError::Unavailable),
            }
        })
    }

    fn source_facts(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> BoxFuture<'static, Result<SourceFacts, SourceError>> {
        let mirror = self.mirror(mirror);
        Box::pin(async move { mirror?.source_facts(partition, SOURCE_TIMEOUT).await })
    }

    fn compare_logs(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
        log: Arc<ReadView>,
    ) -> BoxFuture<'static, Result<CommonPrefix, SourceError>> {
        let mirror = self.mirror(mirror);
        // Each of its requests times out if the source is silent.
        let timeout = net::SLOW_CALL_MAX;
        Box::pin(async move {
            mirror?.compare_logs(partition, epoch, backfilled_epoch, log, timeout).await
        })
    }

    fn fetch_again(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        damaged: Vec<Range<Offset>>,
    ) -> BoxFuture<'static, Result<Vec<RecordBatch>, SourceError>> {
        let mirror = self.mirror(mirror);
        Box::pin(async move {
            let copies = mirror?.fetch_again(partition, &damaged, SOURCE_TIMEOUT).await?;
            Ok(copies.batches)
        })
    }

    fn source_reader(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> Option<Box<dyn LogReader>> {
        let mirror = self.mirrors.get(mirror)?;
        let host = Arc::clone(&self.host);
        Some(Box::new(SourceReader { host, mirror, partition, log: None, leader: None }))
    }

    fn tombstone_retention_ms(
        &self,
        mirror: &MirrorName,
        topic: TopicName,
    ) -> BoxFuture<'static, Result<Option<i64>, Problem>> {
        let mirror = self.mirrors.get(mirror);
        Box::pin(async move {
            let mirror = mirror.ok_or(Problem::Restarting)?;
            let found = mirror.topic_configs(vec![topic.clone()], SOURCE_TIMEOUT).await;
            let found = found.and_then(|mut found| found.remove(&topic).transpose());

            match found {
                Ok(settings) => Ok(settings.and_then(|settings| {
                    settings.effective.get("delete.retention.ms")?.parse().ok()
                })),
                Err(SourceError::NotAuthorized { .. } | SourceError::SettingsNotDescribed) => {
                    Ok(None)
                }
                Err(error) => Err(error.problem()),
            }
        })
    }

    fn record_truncation(
        &self,
        id: TopicIdPartition,
        event: PartitionEvent,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let host = Arc::clone(&self.host);
        let truncations = self.truncations.clone();
        Box::pin(async move {
            let send = move |(), batch| send_truncations(Arc::clone(&host), batch);
            truncations.submit((), id, event, send).await.ok_or(Error::ControllerSilent)?
        })
    }

    fn probe_source(&self, mirror: &MirrorName) -> BoxFuture<'static, Result<(), SourceError>> {
        let mirror = self.mirror(mirror);
        Box::pin(async move { mirror?.probe_source(SOURCE_TIMEOUT).await })
    }

    fn start_fetching(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        leader_epoch: LeaderEpoch,
    ) -> BoxFuture<'static, ()> {
        let mirrors = self.mirrors.clone();
        let mirror = mirror.clone();
        Box::pin(async move {
            loop {
                if let Some(mirror) = mirrors.get(&mirror) {
                    return mirror.start_fetching(partition, leader_epoch);
                }
                tokio::time::sleep(MIRROR_RETRY).await;
            }
        })
    }

    fn stop_fetching(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let mirror = self.mirror(mirror);
        Box::pin(async move {
            match mirror {
                Ok(mirror) => mirror.stop_fetching(partition, STOP_FETCHING_TIMEOUT).await,
                // A mirror that is not running has no fetcher to stop.
                Err(_not_running) => Ok(()),
            }
        })
    }

    fn bump_leader_epoch(
        &self,
        partition: TopicIdPartition,
        min: LeaderEpoch,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let host = Arc::clone(&self.host);
        let bumped =
            BumpPartition { partition_index: partition.partition.0, min_leader_epoch: min.0 };
        let bumps = self.epoch_bumps.clone();
        Box::pin(async move {
            let send = move |(), batch| send_bumps(Arc::clone(&host), batch);
            bumps.submit((), partition, bumped, send).await.ok_or(Error::ControllerSilent)?
        })
    }

    fn record_stop(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
        mut stopped: StoppedPartition,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let host = Arc::clone(&self.host);
        let copied_end = Offset(stopped.last_mirrored_offset + 1);
        let lag = self
            .mirrors
            .get(mirror)
            .map(|mirror| mirror.lag(&host.image(), partition, copied_end));
        stopped.source_end = lag.map_or(-1, |lag| lag.source_offset);
        let stops = self.stops.clone();
        let mirror = mirror.clone();
        Box::pin(async move {
            let send = move |mirror, batch| send_stops(Arc::clone(&host), mirror, batch);
            stops.submit(mirror, partition, stopped, send).await.ok_or(Error::ControllerSilent)?
        })
    }
}

/// A batch of several partitions' requests to the controller.
type ControllerBatch<T> = RequestBatch<T, Result<(), Error>>;

async fn send_bumps(host: Arc<Host>, batch: ControllerBatch<BumpPartition>) {
    send_to_controller(&host, batch, |topics| {
        let topics =
            topics.into_iter().map(|(topic_id, partitions)| BumpTopic { topic_id, partitions });
        BumpLeaderEpochsRequest { topics: topics.collect() }.into()
    })
    .await;
}

async fn send_truncations(host: Arc<Host>, batch: ControllerBatch<PartitionEvent>) {
    let broker_id = host.node_id().0;
    send_to_controller(&host, batch, |topics| {
        let events = topics.into_iter().flat_map(|(_, events)| events).collect();
        RecordMirrorEventsRequest { broker_id, events }.into()
    })
    .await;
}

async fn send_stops(
    host: Arc<Host>,
    mirror: MirrorName,
    batch: ControllerBatch<StoppedPartition>,
) {
    let mirror = mirror.to_string();
    let broker_id = host.node_id().0;
    send_to_controller(&host, batch, |topics| {
        let topics =
            topics.into_iter().map(|(topic_id, partitions)| StoppedTopic { topic_id, partitions });
        RecordMirrorStopsRequest { mirror, topics: topics.collect(), broker_id }.into()
    })
    .await;
}

/// Sends a batch to the controller in one request, and passes each partition its result.
/// `request_for` builds that request from the batch's items, grouped by topic id.
async fn send_to_controller<T: Clone>(
    host: &Arc<Host>,
    mut batch: ControllerBatch<T>,
    request_for: impl FnOnce(Vec<(Uuid, Vec<T>)>) -> Request,
) {
    let items = batch.items();
    let request = request_for(group_by_topic(&items));
    let response = tokio::select! {
        biased;
        () = batch.abandoned() => return,
        result = controller_client::call(host, request, CONTROLLER_TIMEOUT) => result,
    };
    match response.and_then(partition_codes) {
        Ok(codes) => {
            for ((partition, _), code) in items.into_iter().zip(codes) {
                batch.reply(partition, check_code(code, None));
            }
        }
        Err(error) => batch.reply_to_all(&Err(error)),
    }
}

/// Groups items that are sorted by partition, and keeps their order.
fn group_by_topic<T: Clone>(items: &[(TopicIdPartition, T)]) -> Vec<(Uuid, Vec<T>)> {
    let runs = items.chunk_by(|left, right| left.0.topic_id == right.0.topic_id);
    runs.map(|run| {
        let (first, _) = &run[0];
        let values: Vec<T> = run.iter().map(|(_, item)| item.clone()).collect();
        (first.topic_id.0, values)
    })
    .collect()
}

/// The code of each partition. The controller keeps the order of the request.
fn partition_codes(response: Response) -> Result<Vec<i16>, Error> {
    match response {
        Response::BumpLeaderEpochs(response) => {
            check_code(response.error_code, None)?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(partitions.map(|partition| partition.error_code).collect())
        }
        Response::RecordMirrorEvents(response) => {
            check_code(response.error_code, None)?;
            Ok(response.results.iter().map(|result| result.error_code).collect())
        }
        Response::RecordMirrorStops(response) => {
            check_code(response.error_code, response.error_message)?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(partitions.map(|partition| partition.error_code).collect())
        }
        other => Err(crate::host::peers::unexpected_response(&other)),
    }
}

/// A row that was never written reads as UNKNOWN at transition 0.
fn is_unwritten(row: &StoredState) -> bool {
    row.state == MirroringState::Unknown && row.transition == 0
}

fn check_code(code: i16, message: Option<String>) -> Result<(), Error> {
    if code == 0 {
        return Ok(());
    }
    let code = ErrorCode::from_code(code);
    let message = message.unwrap_or_else(|| code.message().to_string());
    Err(Error::with_message(code, format!("the controller refused: {message}")))
}
