//! The commands for a failback's staging topics. `by=` names the run, and `seed=` the seal.

use mirror::standby::positions::Translation;
use mirror::standby::staging::StagingAction;
use protocol::ids::TimestampMs;
use protocol::messages::freeze_mirror_topics_request::TopicToFreeze;
use protocol::messages::stage_mirror_topics_request::{PartitionToStage, TopicToStage};
use protocol::messages::swap_mirror_topics_request::{PartitionToSwap, TopicToSwap, Verification};
use protocol::messages::{
    BindMirrorSourceRequest, FreezeMirrorTopicsRequest, StageMirrorTopicsRequest,
    SwapMirrorTopicsRequest,
};
use uuid::Uuid;

use super::Script;
use super::arguments::{Arguments, numbers};
use super::commands::finish;
use crate::{MetadataDelta, MetadataImage};

/// Where the logs diverge, unless a command says otherwise.
const DIVERGENCE: i64 = 10;

/// For each partition of a topic, `version=`, or else that of its checkpoint.
fn versions(image: &MetadataImage, topic: &str, args: &Arguments<'_>) -> Vec<i32> {
    let partitions = image.topics.by_name(topic).into_iter().flat_map(|it| it.partitions.values());
    let stored = partitions.map(|it| Some(it.backfill()?.version));
    stored.map(|stored| args.get("version").or(stored).unwrap_or(0)).collect()
}

/// `bind MIRROR CLUSTER-ID [ADDRESS]`.
pub(super) fn bind(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let request = BindMirrorSourceRequest {
        mirror_name: args.word(0).to_owned(),
        cluster_id: args.word(1).to_owned(),
        address: args.words.get(2).map(|address| (*address).to_owned()),
        validate_only: false,
    };
    let decision = script.image.decide_bind_mirror_source(&request);
    finish(script, decision, |_| vec!["= ok".to_owned()])
}

/// `freeze MIRROR TOPIC…` and `unfreeze MIRROR TOPIC…`.
pub(super) fn freeze(script: &mut Script, args: &Arguments<'_>, unfreeze: bool) -> Vec<String> {
    let topics =
        args.words[1..].iter().map(|name| TopicToFreeze { topic_name: (*name).to_owned() });
    let request = FreezeMirrorTopicsRequest {
        mirror_name: args.word(0).to_owned(),
        topics: topics.collect(),
        unfreeze,
    };
    let decision = script.image.decide_freeze_mirror_topics(&request);
    finish(script, decision, |_| vec!["= ok".to_owned()])
}

/// `staging ACTION MIRROR [TOPIC…] [offset=DIVERGENCE] [source=END] [id=SOURCE-ID]`.
pub(super) fn act(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let action = match args.word(0) {
        "renew" => StagingAction::Renew,
        "stage" => StagingAction::Stage,
        "seal" => StagingAction::Seal,
        "unseal" => StagingAction::Unseal,
        "release" => StagingAction::Release,
        other => panic!("no action '{other}'"),
    };
    let divergence = args.get("offset").unwrap_or(DIVERGENCE);
    let partition = |checkpoint_version| PartitionToStage {
        checkpoint_version,
        divergence,
        first_offset: 0,
        is_caught_up: args.get("source") == Some(divergence),
    };
    let topics = args.words[2..].iter().map(|name| TopicToStage {
        must_recreate: false,
        topic_name: (*name).to_owned(),
        source_topic_id: Uuid::from_u128(args.get("id").unwrap_or(0)),
        partitions: versions(&script.image, name, args).into_iter().map(partition).collect(),
    });
    let request = StageMirrorTopicsRequest {
        mirror_name: args.word(1).to_owned(),
        run_id: args.get("by").unwrap_or(1),
        action: action as i8,
        topics: topics.collect(),
    };
    let (ids, seed) = (script.fresh_ids(request.topics.len()), args.get("seed").unwrap_or(1));
    let decision =
        script.image.decide_stage_mirror_topics(&request, &ids, seed, TimestampMs(8_000));
    finish(script, decision, |_| vec!["= ok".to_owned()])
}

/// `swap MIRROR TOPIC… [isr=VERIFIED] [partition_epoch=N] [offset=END]`.
pub(super) fn swap(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let before = script.image.clone();
    let topics = args.words[1..].iter().map(|name| TopicToSwap {
        topic_name: (*name).to_owned(),
        partitions: verified_partitions(&before, name, args),
    });
    let request = SwapMirrorTopicsRequest {
        mirror_name: args.word(0).to_owned(),
        run_id: args.get("by").unwrap_or(1),
        seal_number: args.get("seed").unwrap_or(1),
        topics: topics.collect(),
    };
    let decision = before.decide_swap_mirror_topics(&request, TimestampMs(9_000));
    if let Ok(decision) = &decision {
        let mut after = before.clone();
        let delta = after.replay_batch(&decision.records).expect("a swap replays");
        assert_eq!(delta, MetadataDelta::between(&before, &after), "a snapshot shows the same");
        let mut removed = delta.removed_topics.values();
        assert!(removed.all(|name| crate::is_staging_name(name)), "no live topic looks deleted");
    }
    finish(script, decision, |_| vec!["= swapped".to_owned()])
}

fn verified_partitions(
    image: &MetadataImage,
    name: &str,
    args: &Arguments<'_>,
) -> Vec<PartitionToSwap> {
    let Some(topic) = image.staged_topic(name) else { return Vec::new() };
    let partitions = topic.staged.partitions.values().zip(versions(image, name, args));
    let partitions = partitions.map(|(staged, checkpoint_version)| PartitionToSwap {
        checkpoint_version,
        end_offset: args.get("offset").unwrap_or(30),
        translation: Translation::equal_up_to(DIVERGENCE).encode(),
        verification: Verification {
            staging_id: topic.staged.id.0,
            partition_epoch: args.get("partition_epoch").unwrap_or(staged.partition_epoch.0),
            replicas: numbers(args.text("isr").unwrap_or("1,2,3,4")),
            ..Verification::default()
        },
        ..PartitionToSwap::default()
    });
    partitions.collect()
}

#[test]
fn scripts_give_what_they_say() {
    super::check_scripts("metadata/standby");
}
