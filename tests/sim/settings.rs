//! Settings that can change while nodes run: setting one later has the same effect as starting
//! with it, for a topic and for all brokers. One workload shows the effects of all settings.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use actors::host::controller_client::{ForwardingInfo, forward};
use actors::runtime::entropy::Entropy;
use bytes::Bytes;
use config::schema::Function;
use protocol::api::{Request, Response};
use protocol::batch::{BatchBuilder, TimestampType};
use protocol::compression::Compression;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::{IncrementalAlterConfigsRequest, ProduceRequest};
use storage::disk::Disk;
use storage::{ReadMode, ReadUpTo};

use crate::harness::clients::client::{Client, partition_id};
use crate::harness::simulation::{self, Simulation};

/// A setting's name for a topic, its name for all brokers, and a value whose effect shows.
const SETTINGS: [(Option<&str>, &str, &str); 22] = [
    (Some("cleanup.policy"), "log.cleanup.policy", "compact"),
    (Some("compression.type"), "compression.type", "gzip"),
    (Some("delete.retention.ms"), "log.cleaner.delete.retention.ms", "0"),
    (Some("file.delete.delay.ms"), "log.segment.delete.delay.ms", "600000"),
    (Some("flush.messages"), "log.flush.interval.messages", "1"),
    (Some("flush.ms"), "log.flush.interval.ms", "5"),
    (Some("index.interval.bytes"), "log.index.interval.bytes", "0"),
    (Some("max.compaction.lag.ms"), "log.cleaner.max.compaction.lag.ms", "1000"),
    (Some("max.decompressed.message.bytes"), "max.decompressed.message.bytes", "2000"),
    (Some("max.message.bytes"), "message.max.bytes", "2000000"),
    (Some("message.timestamp.after.max.ms"), "log.message.timestamp.after.max.ms", "1000"),
    (Some("message.timestamp.before.max.ms"), "log.message.timestamp.before.max.ms", "1000"),
    (Some("message.timestamp.type"), "log.message.timestamp.type", "LogAppendTime"),
    (Some("min.cleanable.dirty.ratio"), "log.cleaner.min.cleanable.ratio", "1"),
    (Some("min.compaction.lag.ms"), "log.cleaner.min.compaction.lag.ms", "2592000000"),
    (Some("retention.bytes"), "log.retention.bytes", "0"),
    (Some("retention.ms"), "log.retention.ms", "-1"),
    (Some("segment.bytes"), "log.segment.bytes", "1048576"),
    (Some("segment.index.bytes"), "log.index.size.max.bytes", "24"),
    (Some("segment.jitter.ms"), "log.roll.jitter.ms", "691200000"),
    (Some("segment.ms"), "log.roll.ms", "1000"),
    (None, "producer.id.expiration.ms", "1000"),
];

/// Settings without an effect on this workload. Controllers read the first from the metadata at
/// each election. The second needs several replicas: actors/partition/min_isr/tests.rs changes it.
/// The others limit mirrors and connections: tests/interop/mirroring/test_throttles.py,
/// tests/interop/tools/test_configs_tool.py and tests/interop/security/test_quotas.py change them.
/// The next needs transactions: tests/it/transactions/writes.rs changes it. The next five limit
/// replication: tests/sim/replication/throttles.rs changes them. The last three are changed by
/// tests/interop/server/test_broker_settings.py.
const OTHERS: [&str; 16] = [
    "unclean.leader.election.enable",
    "min.insync.replicas",
    "mirror.replication.throttled.rate",
    "mirror.replication.throttled.replicas",
    "max.connections",
    "max.connections.per.ip",
    "max.connections.per.ip.overrides",
    "transaction.partition.verification.enable",
    "leader.replication.throttled.rate",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.rate",
    "follower.replication.throttled.replicas",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "compression.gzip.level",
    "compression.zstd.level",
    "max.connection.creation.rate",
];

/// Codes of a topic and of a broker in AlterConfigs.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// The only node.
const NODE: NodeId = NodeId(1);

/// Long enough for a change to reach a log.
const SETTLED: Duration = Duration::from_millis(100);

const SMALL_BATCHES: u8 = 12;
const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Longer than it takes to delete and to compact what is due.
const CLEANED: Duration = Duration::from_secs(5);

/// What some settings need to show an effect. Most of it takes long.
#[derive(Clone, Copy)]
struct Extra {
    /// Other settings of the topic.
    given: &'static [(&'static str, &'static str)],
    /// Whether to wait until old segments are deleted.
    expires: bool,
    /// Whether to write records with keys, and to wait until they are compacted.
    compacts: bool,
    /// Batches of a megabyte.
    large: bool,
    /// Whether to wait until idle producers expire.
    idle: bool,
    /// Time between the first batches.
    pause: Duration,
}

impl Extra {
    fn of(setting: &str) -> Extra {
        let given: &[(&str, &str)] = match setting {
            "log.cleaner.delete.retention.ms"
            | "log.cleaner.min.cleanable.ratio"
            | "log.cleaner.min.compaction.lag.ms" => {
                &[("cleanup.policy", "compact"), ("segment.ms", "1000")]
            }
            "log.cleaner.max.compaction.lag.ms" => &[
                ("cleanup.policy", "compact"),
                ("segment.ms", "1000"),
                ("min.cleanable.dirty.ratio", "1"),
            ],
            // The workload leaves a gap of 8 days.
            "log.roll.jitter.ms" => &[("retention.ms", "-1"), ("segment.ms", "691300000")],
            "log.retention.bytes" | "log.retention.ms" | "log.segment.delete.delay.ms" => &[],
            _ => &[("retention.ms", "-1")],
        };
        Extra {
            given,
            expires: given.is_empty(),
            compacts: given.contains(&("cleanup.policy", "compact")),
            large: ["log.segment.bytes", "message.max.bytes"].contains(&setting),
            pause: if setting == "log.flush.interval.ms" { SETTLED } else { Duration::ZERO },
            idle: setting == "producer.id.expiration.ms",
        }
    }
}

/// The results of the workload that a setting can change.
#[derive(Debug, PartialEq, Eq)]
struct Effects {
    codes: Vec<ErrorCode>,
    /// Whether each of the first batches was synced.
    synced: bool,
    /// Timestamp type, compression and size of each batch.
    batches: Vec<(TimestampType, Compression, usize)>,
    /// Segments and their indexes, with their sizes.
    files: Vec<(String, u64)>,
    producers: usize,
}

struct Bench<'a> {
    simulation: &'a Simulation,
    client: Client,
}

impl Bench<'_> {
    async fn create(&self, topic: &str, extra: Extra, setting: Option<(&str, &str)>) {
        let settings = [extra.given, setting.as_slice()].concat();
        self.client.create(topic, 1, 1, &settings).await;
        tokio::time::sleep(SETTLED).await;
    }

    async fn alter(&self, resource_type: i8, resource: &str, name: &str, value: Option<&str>) {
        let config = AlterableConfig {
            name: name.to_owned(),
            config_operation: i8::from(value.is_none()),
            value: value.map(str::to_owned),
        };
        let resources = vec![AlterConfigsResource {
            resource_type,
            resource_name: resource.to_owned(),
            configs: vec![config],
        }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        match self.forward(request).await {
            Response::IncrementalAlterConfigs(done) => {
                assert_eq!(done.responses[0].error_code, 0, "{name}: {done:?}");
            }
            other => panic!("the response is not for this request: {:?}", other.api_key()),
        }
        tokio::time::sleep(SETTLED).await;
    }

    async fn forward(&self, request: impl Into<Request>) -> Response {
        let node = self.client.any_node().await;
        Box::pin(forward(&node.host, ForwardingInfo::default(), &request.into())).await.unwrap()
    }

    async fn produce(&self, topic: &str, batch: Bytes) -> ErrorCode {
        let node = self.client.any_node().await;
        let topic_id = partition_id(&node, topic, 0).topic_id;
        let request = ProduceRequest::for_partition(topic, topic_id, 0, batch, 1_000);
        match self.client.call(NODE, request).await {
            Some(Response::Produce(response)) => {
                let written = &response.responses[0].partition_responses[0];
                ErrorCode::from_code(written.error_code)
            }
            other => panic!("no response: {:?}", other.map(|other| other.api_key())),
        }
    }

    /// Writes batches that some setting refuses, changes or counts.
    async fn effects(&self, topic: &str, extra: Extra) -> Effects {
        if extra.compacts {
            return self.effects_on_compaction(topic).await;
        }
        let node = self.client.any_node().await;
        let now = node.host.clock.wall_time().0;
        let disk = self.simulation.disk(NODE);
        let syncs = disk.syncs();
        let mut codes = Vec::new();
        for at in 0..SMALL_BATCHES {
            // The default segment.ms lies between these and the rest.
            let then = now - 8 * DAY_MS + i64::from(at) * 2_000;
            codes.push(self.produce(topic, batch(then, 500).build()).await);
            tokio::time::sleep(extra.pause).await;
        }
        let synced = disk.syncs() - syncs >= u64::from(SMALL_BATCHES);
        let mut others = vec![
            batch(now + 60_000, 500),
            batch(now, 3_000).compression(Compression::Gzip),
            batch(now, 500).producer(ProducerId(7), ProducerEpoch(0), Sequence(0)),
        ];
        if extra.large {
            // The first is above the smallest segment.bytes and within the default
            // max.message.bytes, the second above both.
            others.extend([batch_of(now, 1_048_580), batch_of(now, 1_048_600)]);
        }
        for batch in others {
            codes.push(self.produce(topic, batch.build()).await);
        }
        if extra.idle {
            // It takes two checks, a minute apart: the first only notes that they were active.
            tokio::time::sleep(Duration::from_secs(125)).await;
        }
        if extra.expires {
            tokio::time::sleep(CLEANED).await;
        }
        self.result(topic, codes, synced).await
    }

    /// Writes several records and a tombstone for each key, in two rounds.
    async fn effects_on_compaction(&self, topic: &str) -> Effects {
        let now = self.client.any_node().await.host.clock.wall_time().0;
        let mut codes = Vec::new();
        for round in 0..2 {
            for at in 0..i64::from(SMALL_BATCHES) {
                let then = now - DAY_MS + round * 60_000 + at * 2_000;
                let key = format!("key {}", at % 4);
                let value = [b'x'; 500];
                let value = (at != i64::from(SMALL_BATCHES) - 3).then_some(&value[..]);
                let record =
                    BatchBuilder::new().record(TimestampMs(then), Some(key.as_bytes()), value);
                codes.push(self.produce(topic, record.build()).await);
            }
            tokio::time::sleep(CLEANED).await;
        }
        self.result(topic, codes, false).await
    }

    async fn result(&self, topic: &str, codes: Vec<ErrorCode>, synced: bool) -> Effects {
        let node = self.client.any_node().await;
        let partition = node.partitions.get(&partition_id(&node, topic, 0)).expect("it runs here");
        let view = partition.shared().view().expect("it has a log");
        let mut batches = Vec::new();
        let mut next = view.log_start();
        while next < view.log_end() {
            let read = view.read(next, 1, ReadUpTo::LogEnd, ReadMode::MayBlock).unwrap();
            next = read.next_offset;
            let header = protocol::batch::BatchHeader::parse(&read.bytes).unwrap();
            let compression = header.compression().unwrap();
            batches.push((header.timestamp_type(), compression, read.bytes.len()));
        }
        let producers = view.producers().len();
        Effects { codes, synced, batches, files: self.files(topic), producers }
    }

    fn files(&self, topic: &str) -> Vec<(String, u64)> {
        let disk = Disk::Memory(self.simulation.disk(NODE).clone());
        let directory = Path::new("/simulated/node-1/data").join(format!("{topic}-0"));
        let names = disk.list(&directory).unwrap().into_iter().map(|entry| entry.name);
        let suffixes = [".log", ".index", ".deleted"];
        let shown = names.filter(|name| suffixes.iter().any(|suffix| name.ends_with(suffix)));
        shown.map(|name| (name.clone(), disk.size(&directory.join(name)).unwrap())).collect()
    }
}

fn batch(timestamp: i64, bytes: usize) -> BatchBuilder {
    BatchBuilder::new().record(TimestampMs(timestamp), None, Some(&vec![b'x'; bytes]))
}

/// A batch of `size` bytes, or two fewer.
fn batch_of(timestamp: i64, size: usize) -> BatchBuilder {
    let overhead = batch(timestamp, size).build().len() - size;
    batch(timestamp, size - overhead)
}

async fn compare_all(simulation: &Simulation) {
    let random = Entropy::seeded(simulation.random.next_u64());
    let client = Client::new("admin", &simulation.running, random, &simulation.trace);
    let bench = Bench { simulation, client };
    let known = known_settings(&bench).await;
    let tested = SETTINGS.iter().flat_map(|(topic, broker, _)| [*topic, Some(*broker)]);
    let tested: BTreeSet<String> = tested.flatten().map(str::to_owned).collect();
    assert_eq!(tested, known, "every setting that can change is in the table");
    for (at, (topic_name, broker_name, value)) in SETTINGS.into_iter().enumerate() {
        let extra = Extra::of(broker_name);
        let [default, created, changed, inherited, inherited_later] =
            ["default", "created", "changed", "inherited", "inherited-later"]
                .map(|name| format!("{name}-{at}"));
        bench.create(&default, extra, None).await;
        let default = bench.effects(&default, extra).await;
        if let Some(name) = topic_name {
            bench.create(&created, extra, Some((name, value))).await;
            let created = bench.effects(&created, extra).await;
            assert_ne!(created, default, "{name}={value} shows no effect");
            bench.create(&changed, extra, None).await;
            bench.alter(TOPIC, &changed, name, Some(value)).await;
            assert_eq!(bench.effects(&changed, extra).await, created, "{name} set later");
        }
        bench.create(&inherited_later, extra, None).await;
        bench.alter(BROKER, "", broker_name, Some(value)).await;
        bench.create(&inherited, extra, None).await;
        let inherited = bench.effects(&inherited, extra);
        let later = bench.effects(&inherited_later, extra);
        let (inherited, later) = if extra.idle {
            tokio::join!(inherited, later)
        } else {
            (inherited.await, later.await)
        };
        assert_ne!(inherited, default, "{broker_name}={value} shows no effect");
        assert_eq!(later, inherited, "{broker_name} set later");
        bench.alter(BROKER, "", broker_name, None).await;
    }
}

/// All settings that can change while nodes run and that a running part acts on.
async fn known_settings(bench: &Bench<'_>) -> BTreeSet<String> {
    let node = bench.client.any_node().await;
    let of_topics = config::topic_keys().iter().filter(|key| key.function == Function::Built);
    let of_brokers = config::describe_broker(node.host.settings().broker()).into_iter();
    let of_brokers = of_brokers.filter(|described| !described.read_only);
    of_topics
        .map(|key| key.name.to_owned())
        .chain(of_brokers.map(|described| described.name.into_owned()))
        .filter(|name| !OTHERS.contains(&name.as_str()))
        .collect()
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn setting_has_the_same_effect_at_startup_and_at_run_time() {
    simulation::run(1, 1, async |simulation| Box::pin(compare_all(simulation)).await);
}
