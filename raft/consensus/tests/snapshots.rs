//! Forces the order in which a build and an installation of snapshots end.

use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;

use crate::consensus::snapshot::SnapshotBuilder;
use crate::consensus::test_cluster::*;
use crate::consensus::type_config::{CommittedLeader, Snapshot, SnapshotMeta, StoredMembership};
use crate::consensus::*;

async fn open(store: &StoreLocation) -> (StateMachine, StoreGuard) {
    let OpenStore { handle, guard, .. } = StoreHandle::open(store, None).await.unwrap();
    (StateMachine::new(Arc::new(Publisher::new()), handle), guard)
}

/// A leader's snapshot that ends at `index`.
async fn snapshot_at(index: u64) -> Snapshot {
    let store = StoreLocation::Memory(MemoryStore::new());
    let store = StoreHandle::open(&store, None).await.unwrap().handle;
    let meta = SnapshotMeta {
        last_log_id: Some(LogId::new(CommittedLeader::new(1), index)),
        last_membership: StoredMembership::default(),
    };
    SnapshotBuilder::new(store, Arc::default(), meta).build_snapshot().await.unwrap()
}

#[tokio::test]
async fn snapshot_that_is_built_late_does_not_replace_an_installed_one() {
    for on in [On::Memory, On::Sled] {
        let cluster = TestCluster::new(on, 1);
        let store = &cluster.stores[&node(1)];
        let (mut machine, guard) = open(store).await;
        let older = snapshot_at(10).await;
        let newer = snapshot_at(20).await;
        machine.install_snapshot(&older.meta, older.snapshot).await.unwrap();

        let mut builder = machine.get_snapshot_builder().await;
        machine.install_snapshot(&newer.meta, newer.snapshot).await.unwrap();
        builder.build_snapshot().await.unwrap();
        drop((machine, builder));
        closed(guard).await;

        let (mut machine, _guard) = open(store).await;
        let current = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta, newer.meta, "{on:?}");
    }
}
