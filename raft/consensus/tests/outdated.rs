//! A member whose store lost its last entries, through a damaged file or an older copy of the
//! directory, must not help to elect a leader that lacks what the member had acknowledged.

use std::path::PathBuf;
use std::time::Duration;

use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use crate::consensus::test_cluster::*;
use crate::consensus::type_config::{CommittedLeader, LogId, QuorumEntry, Vote};
use crate::consensus::*;

/// Longer than several elections take.
const ELECTIONS: Duration = Duration::from_secs(2);

async fn propose(leader: &Consensus, value: i16) {
    leader.propose(vec![record("kept", value)]).await.unwrap();
}

fn backup(cluster: &TestCluster, node: NodeId) -> StoreLocation {
    let StoreLocation::Memory(store) = &cluster.stores[&node] else { panic!("a memory store") };
    StoreLocation::Memory(store.backup())
}

#[tokio::test]
async fn an_only_voter_with_an_older_store_is_refused() {
    let mut cluster = TestCluster::new(On::Memory, 1);
    let nodes = cluster.form().await;
    let leader = cluster.leader(&nodes).await;
    propose(&leader, 1).await;
    let older = backup(&cluster, node(1));
    propose(&leader, 2).await;
    drop(nodes);
    stop(&cluster, leader).await;
    let newest = cluster.stores.insert(node(1), older).unwrap();
    let refused = cluster.try_start(node(1)).await.unwrap_err();
    assert!(matches!(refused, Error::Outdated { .. }), "{refused}");
    assert!(refused.to_string().contains("Bring the newest copy"), "{refused}");
    cluster.stores.insert(node(1), newest);
    let again = cluster.start(node(1)).await;
    until(&again, "kept = 2", |image| level(image, "kept") == Some(2)).await;
}

/// The leader and one follower commit an entry while the other follower is down. Then the leader
/// stops, the first follower returns with an older store, and the other returns too: the two are a
/// majority, and neither has the entry.
#[tokio::test]
async fn an_outdated_voter_elects_nobody_until_it_has_caught_up() {
    let mut cluster = TestCluster::new(On::Memory, 3);
    let mut nodes = cluster.form().await;
    let leader = cluster.leader(&nodes).await;
    propose(&leader, 1).await;
    let leading = leader.node_id();
    drop(leader);
    let mut followers = nodes.keys().copied().filter(|id| *id != leading);
    let outdated = followers.next().unwrap();
    let absent = followers.next().unwrap();
    drop(followers);
    until(&nodes[&outdated], "kept = 1", |image| level(image, "kept") == Some(1)).await;
    let older = backup(&cluster, outdated);
    stop(&cluster, nodes.remove(&absent).unwrap()).await;
    propose(&nodes[&leading], 2).await;
    for id in [leading, outdated] {
        stop(&cluster, nodes.remove(&id).unwrap()).await;
    }
    cluster.stores.insert(outdated, older);
    for id in [outdated, absent] {
        nodes.insert(id, cluster.start(id).await);
    }
    assert!(nodes[&outdated].is_outdated());
    tokio::time::sleep(ELECTIONS).await;
    for consensus in nodes.values() {
        assert!(
            !consensus.leadership().borrow().am_leader,
            "{consensus:?} leads without kept = 2"
        );
    }
    nodes.insert(leading, cluster.start(leading).await);
    for consensus in nodes.values() {
        until(consensus, "kept = 2", |image| level(image, "kept") == Some(2)).await;
    }
    assert!(!nodes[&outdated].is_outdated());
    // It votes again: without the leader, the other two are a majority that has everything.
    let leader = cluster.leader(&nodes).await.node_id();
    if leader != outdated {
        stop(&cluster, nodes.remove(&leader).unwrap()).await;
    }
    let leader = cluster.leader(&nodes).await;
    propose(&leader, 3).await;
}

/// Two of three nodes return with older stores: the third one has everything they lost.
#[tokio::test]
async fn outdated_voters_elect_who_has_what_they_lost() {
    let mut cluster = TestCluster::new(On::Memory, 3);
    let mut nodes = cluster.form().await;
    let leader = cluster.leader(&nodes).await;
    propose(&leader, 1).await;
    let outdated: Vec<NodeId> = nodes.keys().copied().take(2).collect();
    let older = outdated.iter().map(|id| (*id, backup(&cluster, *id))).collect::<Vec<_>>();
    propose(&leader, 2).await;
    drop(leader);
    for consensus in nodes.values() {
        until(consensus, "kept = 2", |image| level(image, "kept") == Some(2)).await;
    }
    while let Some((_, consensus)) = nodes.pop_first() {
        stop(&cluster, consensus).await;
    }
    cluster.stores.extend(older);
    for id in [1, 2, 3].map(node) {
        nodes.insert(id, cluster.start(id).await);
    }
    assert!(outdated.iter().all(|id| nodes[id].is_outdated()));
    assert_eq!(cluster.leader(&nodes).await.node_id(), node(3));
    for consensus in nodes.values() {
        until(consensus, "kept = 2", |image| level(image, "kept") == Some(2)).await;
        assert!(!consensus.is_outdated());
    }
}

async fn open(store: &StoreLocation, progress: &ProgressPath) -> LogStorage {
    let opened = StoreHandle::open(store, Some(progress)).await.unwrap();
    LogStorage::open(opened.handle, RaftId(1), PathBuf::new(), opened.last_progress).await.unwrap()
}

fn entry(term: u64, index: u64) -> QuorumEntry {
    QuorumEntry::new_blank(LogId { leader_id: CommittedLeader::new(term), index })
}

#[tokio::test]
async fn a_lost_vote_is_remembered_and_a_legal_truncation_is_no_loss() {
    let memory = MemoryStore::new();
    let disk = storage::disk::Disk::memory();
    let progress = ProgressPath { disk, path: PathBuf::from("/progress") };
    let store = StoreLocation::Memory(memory.clone());
    let mut log = open(&store, &progress).await;
    let before = memory.backup();
    let vote = Vote::new(4, RaftId(2));
    log.save_vote(&vote).await.unwrap();
    log.blocking_append((0..5).map(|index| entry(1, index))).await.unwrap();
    log.truncate_after(Some(entry(1, 2).log_id)).await.unwrap();
    drop(log);
    let log = open(&store, &progress).await;
    assert!(!log.is_outdated());
    drop(log);
    let mut log = open(&StoreLocation::Memory(before), &progress).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.lost(), Some((None, 2)));
    log.blocking_append((0..2).map(|index| entry(1, index))).await.unwrap();
    assert!(log.is_outdated());
    // Another leader's log is shorter: the lost entries had not been committed.
    log.blocking_append([entry(3, 2)]).await.unwrap();
    assert!(!log.is_outdated());
}
