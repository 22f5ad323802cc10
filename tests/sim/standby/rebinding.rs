//! How the brokers treat a source that has lost a topic, or was rebuilt. These tests send the
//! requests of a restore themselves, and backfill nothing.

use std::time::Duration;

use client::admin::{Admin, TIMEOUT};
use mirror::problem::Problem;
use mirror::standby::backfill::BackfillPhase;
use operations::admin::MirrorAdmin;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::update_backfill_request::BackfillUpdate;
use standby::requests::binding::{self, SourceContact};
use standby::requests::checkpoints;
use standby::requests::staging::is_fenced;
use tokio::time::sleep;

use super::staging_copy::{stage_from, swap};
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::seeds::seeds;
use crate::harness::simulation::Crash;

/// Long enough for several fetches, syncs and probes.
const QUIET: Duration = Duration::from_secs(5);

async fn recreate_topic(pair: &Pair) {
    let admin = Admin::new(pair.source.client.clone(), TIMEOUT);
    admin.delete_topics(&[TOPIC.to_owned()]).await.unwrap().remove(0).unwrap();
    pair.source.create_topic(TOPIC, 1).await;
}

/// Gives the frozen topic the log of the source's new one.
async fn stage_and_swap(pair: &Pair) {
    stage_from(&pair.standby, pair.source.topic_id().unwrap(), 0, 0).await;
    swap(&pair.standby, &pair.source.records(0).await).await;
}

#[test]
fn restored_topic_fetches_forwards_and_copies_offsets_under_its_new_source_id() {
    for seed in seeds(3) {
        pair::run(seed, async |pair| {
            pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.writes", "forward").await;
            pair.write(3).await;
            let admin = MirrorAdmin::new(pair.standby.client.clone());
            // In the second round, the lost topic already had another id than the copy.
            for count in [5, 8] {
                let copy = pair.converge().await;
                recreate_topic(pair).await;
                pair.write(count).await;
                let row = pair.row("FAILED", |row| row.state == "FAILED").await;
                let reason = row.reason.map(Problem::decode);
                assert!(!matches!(reason, Some(Problem::Diverged { .. })), "{reason:?}");
                binding::freeze(&admin, MIRROR, &[TOPIC.to_owned()]).await.unwrap();
                pair.standby_holds(&copy).unwrap();
                stage_and_swap(pair).await;

                let offset = Producer::default().write(&pair.standby, 0, &[1_000 + count]).await;
                assert_eq!(pair.source.records(0).await[&offset], 1_000 + count);
                pair.source.commit(0, offset).await;
                retry("the copied offset", async || match pair.standby.committed(0).await {
                    Some(copied) if copied == offset => Ok(()),
                    other => Err(format!("{other:?}")),
                })
                .await;
                pair::restart_leader(&mut pair.standby).await;
                pair.write(1).await;
            }
            pair.converge().await;
        });
    }
}

#[test]
fn rebinding_keeps_the_copy_until_the_swap_even_if_the_mirror_follows_truncations() {
    pair::run(1, async |pair| {
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.follow.truncation", "true").await;
        pair.write(5).await;
        let copy = pair.converge().await;
        let admin = MirrorAdmin::new(pair.standby.client.clone());
        let former_id = admin.list().await.unwrap().remove(0).source_cluster_id;
        pair.source.cluster.rebuild(None).await;
        pair.source.create_topic(TOPIC, 1).await;
        pair.write(2).await;

        let contact = binding::contact_source(&admin, MIRROR, None).await.unwrap();
        let SourceContact::Reached { cluster_id } = contact else { panic!("{contact:?}") };
        let refusal = binding::rebind(&admin, MIRROR, "mistyped", None).await.unwrap_err();
        assert_eq!(refusal.code(), Some(ErrorCode::InconsistentClusterId));
        assert_eq!(admin.list().await.unwrap()[0].source_cluster_id, former_id);

        binding::rebind(&admin, MIRROR, &cluster_id, None).await.unwrap();
        pair::restart(&mut pair.standby, Crash::Kill).await;
        sleep(QUIET).await;
        assert!(admin.describe(Some(MIRROR)).await.unwrap()[0].is_frozen());
        pair.standby_holds(&copy).unwrap();
        stage_and_swap(pair).await;
        pair.write(2).await;
        pair.converge().await;
    });
}

#[test]
fn mirror_is_not_bound_to_a_source_that_the_brokers_cannot_reach() {
    pair::run(1, async |pair| {
        let admin = MirrorAdmin::new(pair.standby.client.clone());
        pair.standby.cluster.to_source.cut();
        let contact = binding::contact_source(&admin, MIRROR, None).await.unwrap();
        assert!(matches!(contact, SourceContact::Unreachable(_)), "{contact:?}");
        binding::rebind(&admin, MIRROR, "other", None).await.unwrap_err();
        pair.standby.cluster.to_source.heal();
        pair.write(2).await;
        pair.converge().await;
    });
}

#[test]
fn frozen_topic_ignores_its_retention_and_its_source_until_it_is_unfrozen() {
    pair::run(1, async |pair| {
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.local.retention", "true").await;
        pair.write(5).await;
        let copy = pair.converge().await;
        let admin = MirrorAdmin::new(pair.standby.client.clone());
        let topics = [TOPIC.to_owned()];
        binding::freeze(&admin, MIRROR, &topics).await.unwrap();
        let image = pair.standby.brokers()[0].host.image();
        assert!(image.suspends_retention(pair.standby.topic_id().unwrap()));
        pair.write(2).await;
        pair.source.delete_records(0, 3).await;
        sleep(QUIET).await;
        pair.standby_holds(&copy).unwrap();
        binding::unfreeze(&admin, MIRROR, &topics).await.unwrap();
        pair.converge().await;
    });
}

#[test]
fn failover_fences_a_restore_that_has_no_checkpoint_yet() {
    pair::run(1, async |pair| {
        pair.converge().await;
        let admin = MirrorAdmin::new(pair.standby.client.clone());
        binding::freeze(&admin, MIRROR, &[TOPIC.to_owned()]).await.unwrap();
        pair.standby.stop().await;
        pair.row("STOPPED", |row| row.state == "STOPPED").await;
        let phase = BackfillPhase::ReadOnly.code();
        let first = BackfillUpdate { version: 1, phase, is_restore: true, ..Default::default() };
        let stored = checkpoints::update_backfill(
            &admin,
            MIRROR,
            &[(TopicPartition::new(TOPIC, 0), first)],
        )
        .await;
        assert!(is_fenced(&stored.unwrap_err()));
        Producer::default().write(&pair.standby, 0, &[1_000]).await;
    });
}
