//! `heliograph::Cluster` as its users call it, from plain and from async tests.

use actors::host::peers::LinkMode;
use heliograph::{
    ChaosErrorKind, Cluster, DiskFault, Effect, Error, MirroringState, NodeState, Rule,
    StartOptions,
};
use protocol::error_code::{ErrorCode, MirrorErrorCode};

use crate::fixture::{Fixture, builder, eventually};

fn chaos_error<T: std::fmt::Debug>(result: heliograph::Result<T>) -> ChaosErrorKind {
    match result {
        Err(Error::Chaos(error)) => error.kind,
        other => panic!("{other:?}"),
    }
}

fn refusal<T: std::fmt::Debug>(result: heliograph::Result<T>) -> i16 {
    match result {
        Err(Error::Refused { code, .. }) => code,
        other => panic!("{other:?}"),
    }
}

#[test]
fn secured_clusters_mirror_with_the_generated_client_file() {
    let secured = |name| builder(name, 1).tls(true).user("admin", "secret").acls(true);
    let source = secured("secured-source").topic("orders", 1).start().unwrap();
    let listeners = &source.nodes.brokers().values().next().unwrap().host.config.listeners;
    assert!(listeners.iter().all(|listener| listener.protocol.name() == "SASL_SSL"));
    assert!(source.http_token().is_some() && source.ca_certificate().unwrap().exists());
    let text = std::fs::read_to_string(&source.client_files_of("admin").unwrap().java).unwrap();
    let settings: Vec<_> = text.lines().filter_map(|line| line.split_once('=')).collect();
    let standby = secured("secured-standby").start().unwrap();
    standby.create_mirror_with("dr", &settings).unwrap();
    standby.start_mirror_topics("dr", &["orders"]).unwrap();
    standby.await_mirror("dr", |partition| partition.state == MirroringState::Mirroring).unwrap();
    assert!(matches!(builder("nobody", 1).acls(true).start(), Err(Error::Start(_))));
}

#[test]
fn single_node_grows_moves_its_leaders_and_resets() {
    let cluster = builder("grown", 1).kafka_version("3.9").topic("orders", 1).start().unwrap();
    assert_eq!([cluster.add_node(), cluster.add_node()], [Ok(2), Ok(3)]);
    cluster.move_leader("orders", 0, 2).unwrap();
    let moved = cluster.move_coordinator("billing", 3).unwrap();
    assert!(moved.warnings[0].contains("there is no group 'billing'"), "{moved:?}");
    assert_eq!(cluster.node_id("leader:orders-0"), Ok(2));
    assert_eq!(moved.hit, ["node/3"]);
    assert_eq!(chaos_error(cluster.node_id("coordinator:billing")), ChaosErrorKind::NoMatch);
    cluster.create_topic("later", 1).unwrap();
    assert_eq!(cluster.reset().unwrap().hit, ["topic/later", "topic/orders"]);
    assert_eq!(cluster.run_retention(None).unwrap().hit, ["orders-0"]);
    assert_eq!(chaos_error(cluster.run_compaction("orders")), ChaosErrorKind::NoMatch);
    assert!(matches!(builder("old", 1).kafka_version("3").start(), Err(Error::Start(_))));
}

#[test]
fn controls_work_without_a_runtime() {
    let cluster = builder("plain", 1).topic("orders", 2).start().unwrap();
    assert_eq!(cluster.node_id("leader:orders-1"), Ok(1));
    assert_eq!(cluster.crash("leader:orders-1").unwrap().hit, ["node/1"]);
    assert_eq!(cluster.status().nodes[0].state, NodeState::Down);
    assert!(matches!(cluster.create_topic("later", 1), Err(Error::Unavailable(_))));
    assert_eq!(chaos_error(cluster.crash(7)), ChaosErrorKind::NoMatch);
    assert_eq!(chaos_error(cluster.crash("leader")), ChaosErrorKind::Invalid);
    cluster.undo_all().unwrap();
    cluster.create_topic("later", 1).unwrap();
    assert_eq!(refusal(cluster.create_topic("later", 1)), ErrorCode::TopicAlreadyExists.code());

    let rule = cluster.inject(Rule::new("ListMirrors", Effect::DelayMs(1))).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.list_mirrors().unwrap());
        cluster.await_rule(&rule).unwrap();
    });
    assert_eq!(chaos_error(cluster.cut_dial(1, "clients")), ChaosErrorKind::Invalid);
    assert_eq!(cluster.cut_one_way(1, "clients").unwrap().hit, ["1 -> clients"]);
    cluster.heal(1, "clients").unwrap();
    assert_eq!(cluster.status().faults, [""; 0]);
}

#[test]
fn invalid_options_fail_the_start() {
    let one = || Cluster::builder().nodes(1);
    for (options, word) in [
        (one().nodes(0), "not 0"),
        (one().nodes(2).port(u16::MAX), "no room"),
        (one().setting("no.such.setting", 1), "no.such.setting"),
        (one().setting("node.id", 5), "node.id"),
        (one().topic("empty", 0), "'empty'"),
    ] {
        let message = options.start().unwrap_err().to_string();
        assert!(message.contains(word), "{message}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn dropping_a_broken_cluster_in_async_code_leaves_no_threads_or_files() {
    let entries = |path| std::fs::read_dir(path).unwrap().flatten().map(|entry| entry.path());
    let cluster = builder("dropped", 3).topic("orders", 3).start().unwrap();
    let dir = cluster.dir().to_owned();
    let has_threads = || {
        let names = entries("/proc/self/task").map(|task| std::fs::read(task.join("comm")));
        names.flatten().any(|name| name.starts_with(b"dropped-"))
    };
    let has_files =
        || entries("/proc/self/fd").flat_map(std::fs::read_link).any(|to| to.starts_with(&dir));
    cluster.restart(1).unwrap();
    cluster.pause("node/3/replicas").unwrap();
    cluster.disk(3, DiskFault::Failing).unwrap();
    cluster.freeze(2).unwrap();
    assert!(has_threads() && has_files());
    drop(cluster);
    eventually("its threads end", async || !has_threads()).await;
    eventually("its files are closed", async || !has_files()).await;
    assert!(!dir.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_api_covers_the_mirror_lifecycle() {
    let source = builder("origin", 1).topic("orders", 1).topic("other", 1).start().unwrap();
    let settings = [("mirror.topic.num.partitions", "1")];
    let fixture = Fixture::start("typed", 1, LinkMode::Local, &settings).await;
    let standby = &fixture.cluster.0;
    let reach = |state| standby.await_mirror("m", |partition| partition.state == state).unwrap();
    assert_eq!(refusal(standby.describe_mirrors(&["m"])), MirrorErrorCode::UnknownMirror.code());
    standby.create_mirror("m", source.bootstrap()).unwrap();
    let absent = standby.start_mirror_topics("m", &["absent"]);
    assert_eq!(refusal(absent), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(standby.start_mirror_topics("m", &["ord.+"]).unwrap(), ["orders"]);
    reach(MirroringState::Mirroring);
    let listed = standby.list_mirrors().unwrap();
    assert_eq!((listed[0].name.as_str(), listed[0].topic_count), ("m", 1));
    assert_eq!(listed[0].source_cluster_id, source.status().cluster_id);
    standby.pause_mirror_topics("m", &["orders"]).unwrap();
    reach(MirroringState::Paused);
    assert_eq!(standby.list_mirrors().unwrap()[0].topic_count, 1, "a paused topic counts");
    standby.resume_mirror_topics("m", &["orders"]).unwrap();
    reach(MirroringState::Mirroring);
    standby.stop_mirror_topics("m", &["orders"]).unwrap();
    reach(MirroringState::Stopped);
    assert_eq!(standby.list_mirrors().unwrap()[0].topic_count, 1, "a stopped topic counts");

    fixture.produce(fixture.id("orders", 0), "local").await;
    let refused = standby.start_mirror_topics("m", &["orders"]);
    assert!(matches!(refused, Err(Error::Refused { code: 44, .. })), "{refused:?}");
    let options = StartOptions { discard_local_records: true, ..StartOptions::default() };
    standby.start_mirror_topics_with("m", &["orders"], &options).unwrap();
    assert_eq!(reach(MirroringState::Mirroring)[0].destination_offset, Some(0));
    standby.stop_mirror_topics("m", &["ord.*"]).unwrap();
    reach(MirroringState::Stopped);
    standby.delete_mirror("m").unwrap();
    assert_eq!(standby.list_mirrors(), Ok(Vec::new()));
}
