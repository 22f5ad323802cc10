//! openraft's own suite for logs and state machines, on both stores.

use std::path::PathBuf;
use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use storage::disk::Disk;
use tempfile::TempDir;

use crate::consensus::*;

struct Memory;

impl StoreBuilder<TypeConfig, LogStorage, StateMachine, ()> for Memory {
    async fn build(&self) -> Result<((), LogStorage, StateMachine), StorageError<TypeConfig>> {
        let (log, state_machine) = open(&StoreLocation::Memory(MemoryStore::new())).await;
        Ok(((), log, state_machine))
    }
}

struct Sled;

impl StoreBuilder<TypeConfig, LogStorage, StateMachine, TempDir> for Sled {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStorage, StateMachine), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let (log, state_machine) =
            open(&StoreLocation::Sled { dir: dir.path().to_owned(), sync: false }).await;
        Ok((dir, log, state_machine))
    }
}

async fn open(store: &StoreLocation) -> (LogStorage, StateMachine) {
    let progress = ProgressPath { disk: Disk::memory(), path: PathBuf::from("/progress") };
    let OpenStore { handle, last_progress, .. } =
        StoreHandle::open(store, Some(&progress)).await.unwrap();
    let log =
        LogStorage::open(handle.clone(), RaftId(0), PathBuf::new(), last_progress).await.unwrap();
    (log, StateMachine::new(Arc::new(Publisher::new()), handle))
}

#[tokio::test]
async fn memory_store_passes_openrafts_suite() {
    Runtime::scope(1, Box::pin(Suite::test_all(Memory))).await.unwrap();
}

#[tokio::test]
async fn sled_store_passes_openrafts_suite() {
    Runtime::scope(1, Box::pin(Suite::test_all(Sled))).await.unwrap();
}
