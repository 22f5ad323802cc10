//! An operator who reassigns partitions, those of internal topics too, and cancels reassignments.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use raft::MetadataImage;
use tokio::time::{Instant, sleep};

use crate::harness::clients::client::Client;
use crate::harness::simulation::{Running, Simulation, WAIT_TIMEOUT};

/// The operator.
pub struct Mover {
    client: Client,
    running: Running,
    nodes: Vec<NodeId>,
}

impl Mover {
    /// An operator of this cluster.
    pub fn new(simulation: &Simulation) -> Mover {
        let running = simulation.running.clone();
        let nodes = simulation.nodes();
        let random = Entropy::seeded(simulation.random.next_u64());
        Mover { client: Client::new("mover", &running, random, &simulation.trace), running, nodes }
    }

    /// Gives a partition two or three random replicas, or cancels that, again and again. It does
    /// not wait for completion, so a new target often replaces a running one.
    pub async fn move_at_random(&self) {
        loop {
            sleep(Duration::from_millis(self.client.random.next_u64() % 400)).await;
            let all = partitions(&self.client.any_node().await.host.image());
            let Some(partition) = all.get(self.below(all.len().max(1))) else { continue };
            let mut target = self.nodes.clone();
            target.sort_by_cached_key(|_| self.client.random.next_u64());
            target.truncate(2 + self.below(2));
            self.request(std::slice::from_ref(partition), Some(&target)).await;
            if self.below(3) == 0 {
                self.request(std::slice::from_ref(partition), None).await;
            }
        }
    }

    /// Moves all partitions to `target`, and waits until every running node has seen them arrive.
    pub async fn move_everything(&self, target: &[NodeId]) {
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            let nodes: Vec<_> = self.running.lock().unwrap().values().cloned().collect();
            let images: Vec<_> = nodes.iter().map(|node| node.host.image()).collect();
            let mut all = images.iter().flat_map(|image| image.topics.partitions());
            let pending = all.find(|(_, partition)| {
                partition.replicas != target || partition.reassignment.is_some()
            });
            let Some(pending) = pending.map(|pending| format!("{pending:?}")) else { return };
            assert!(Instant::now() < until, "not moved to {target:?}: {pending}");
            self.start_moving_everything(Some(target)).await;
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Requests `target` for all partitions, or cancels their reassignments. Returns whether all
    /// of that was accepted.
    pub async fn start_moving_everything(&self, target: Option<&[NodeId]>) -> bool {
        let all = partitions(&self.client.any_node().await.host.image());
        self.request(&all, target).await
    }

    async fn request(&self, partitions: &[(String, i32)], target: Option<&[NodeId]>) -> bool {
        let replicas = target.map(|target| target.iter().map(|id| id.0).collect::<Vec<_>>());
        let topics = partitions.iter().map(|(name, index)| ReassignableTopic {
            name: name.clone(),
            partitions: vec![ReassignablePartition {
                partition_index: *index,
                replicas: replicas.clone(),
            }],
        });
        let request =
            AlterPartitionReassignmentsRequest { topics: topics.collect(), ..Default::default() };
        let node = self.client.any_node().await.host.node_id();
        let response = Box::pin(self.client.call(node, request)).await;
        let is_accepted = response.is_some_and(|response| {
            let response = AlterPartitionReassignmentsResponse::try_from(response).unwrap();
            let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
            response.error_code == 0 && results.all(|result| result.error_code == 0)
        });
        self.client.note(&format!("{partitions:?} to {replicas:?}: accepted {is_accepted}"));
        is_accepted
    }

    fn below(&self, limit: usize) -> usize {
        usize::try_from(self.client.random.next_u64() % u64::try_from(limit).unwrap()).unwrap()
    }
}

fn partitions(image: &MetadataImage) -> Vec<(String, i32)> {
    let topics = image.topics.iter_by_name();
    topics
        .flat_map(|topic| topic.partitions.keys().map(|index| (topic.name.to_string(), index.0)))
        .collect()
}
