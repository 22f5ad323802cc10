"""Compares a mirror and a backfill with MirrorMaker 2, whose figures are in the second column.

Each cluster has one node. MirrorMaker is warmed up once for each direction, and then serves all
runs. Each of our runs has a new standby, and our commands count in full. The Kafka that both tools
copy from and back to becomes warm during MirrorMaker's first warm-up.

One row has Kafka's own replication in the second column instead: a warm broker copies the same
topic as our mirror, by becoming a new replica. It is timed from the request for the reassignment.
"""

import os
import signal
import time

import harness
import rival
from bench_mirroring import LAG_METER_FLAGS
from confluent_kafka import OFFSET_END, TopicPartition
from features import data, mirrors, stages
from features.rows import Trial
from harness.standby.backfill import ends, write_properties
from measure import RECORD_BYTES, Comparison, WarmClient, create, temporary_topic

GIGABYTES = float(os.environ.get("BENCH_MIRRORMAKER_GB", 1))
PARTITIONS = 4
RECORDS_PER_PARTITION = int(GIGABYTES * 1e9 / RECORD_BYTES / PARTITIONS)
RECORDS = PARTITIONS * RECORDS_PER_PARTITION
LAG_MB_PER_S = 5
LAG_SECONDS = 9
# Frees the disk space of deleted records within a run.
PROMPT_RETENTION = {"log.retention.check.interval.ms": 1000}

ROWS = [
    Comparison(f"catch-up of {GIGABYTES:g} GB", "MB/s"),
    Comparison("memory of the standby after it", "MB"),
    Comparison(f"lag at {LAG_MB_PER_S} MB/s, median", "ms"),
    Comparison(f"lag at {LAG_MB_PER_S} MB/s, 99th percentile", "ms"),
    Comparison(f"backfill {GIGABYTES:g} GB", "MB/s", 2),
    Comparison(f"catch-up of {GIGABYTES:g} GB, beside a new replica", "MB/s"),
]


def wait_records(cluster, topic, count, partitions=PARTITIONS):
    """Returns the time at which the topic exists and has that many offsets."""
    harness.eventually(lambda: sum(ends(cluster, topic, partitions)) >= count, 240,
                       f"{count} records in {topic}")
    return time.monotonic()


def our_rate(target, topic, began):
    return GIGABYTES * 1000 / (wait_records(target, topic, RECORDS) - began)


def delete_records(cluster, topic, partitions):
    """Otherwise a long warm-up could fill the disk."""
    admin = harness.admin(cluster.bootstrap)
    everything = [TopicPartition(topic, index, OFFSET_END) for index in range(partitions)]
    for deleted in admin.delete_records(everything).values():
        deleted.result(30)


def their_rate(client, process, source, target, topic, records=RECORDS, partitions=PARTITIONS):
    """MB/s from the first copied record on. MirrorMaker is frozen while its source is filled."""
    # A first record in each partition shows that all of its tasks run.
    client.produce(source, topic, partitions)
    before = sum(ends(source, topic, partitions))
    wait_records(target, topic, before, partitions)
    for cluster in (source, target):
        delete_records(cluster, topic, partitions)
    os.kill(process.pid, signal.SIGSTOP)
    client.produce(source, topic, records)
    os.sync()
    os.kill(process.pid, signal.SIGCONT)
    began = wait_records(target, topic, before + 1, partitions)
    ended = wait_records(target, topic, before + records, partitions)
    return records * RECORD_BYTES / 1e6 / (ended - began)


def lag(source, standby, topic, mb_per_s, seconds):
    """The median and the 99th percentile in ms, for a topic of one partition."""
    wait_records(standby, topic, 0, partitions=1)
    text = harness.java(*LAG_METER_FLAGS, "LagMeter", source.bootstrap, standby.bootstrap, topic,
                        mb_per_s, seconds)
    return [int(number) / 1000 for number in text.split()[:2]]


def their_copies(client, source, runs):
    """For each run: MB/s, MB of memory, and the lag."""
    def workload():
        return (their_rate(client, process, source, standby, "theirs"),
                (standby.memory() + process.memory()) / 1e6,
                *lag(source, standby, "live", LAG_MB_PER_S, LAG_SECONDS))
    create(source, "theirs", PARTITIONS)
    create(source, "live", 1)
    with (rival.Kafka(overrides=PROMPT_RETENTION) as standby,
          rival.mirrormaker(source.bootstrap, standby.bootstrap, "theirs,live") as process):
        return rival.warm_runs(workload, [process, *rival.jvms(standby)], runs)


def our_copy(source, topic):
    """MB/s, MB of memory, and the lag."""
    with temporary_topic(source, 1) as live, harness.Heliograph(nodes=1) as standby:
        standby.mirrors().create("bench", source.bootstrap)
        os.sync()
        began = time.monotonic()
        standby.mirrors().start("bench", topic, live)
        return (our_rate(standby, topic, began), standby.memory() / 1e6,
                *lag(source, standby, live, LAG_MB_PER_S, LAG_SECONDS))


def replica_copies(source, topic, runs):
    """MB/s in each run."""
    def workload():
        os.sync()
        trial.meter.start()
        copy()
        return GIGABYTES * 1000 / trial.meter.wait

    filled = data.Topic(topic, identity=0, partitions=PARTITIONS), RECORDS_PER_PARTITION
    with stages.SecondBroker(source) as broker:
        with Trial(stages.Side(stages.PEER, broker, source=source), RECORDS, filled) as trial:
            copy = mirrors.first_copy(trial)
            rates = rival.warm_runs(workload, [*rival.jvms(broker), *rival.jvms(source)], runs)
        # A broker that is killed stays in the cluster for a while, and would get new partitions.
        broker.stop_node(1)

    source.wait_ready()
    return rates


def their_backfills(client, kafka, runs):
    """MB/s from Heliograph to Kafka in each run."""
    with harness.Heliograph(nodes=1, overrides=PROMPT_RETENTION) as standby:
        create(standby, "back", PARTITIONS)
        with rival.mirrormaker(standby.bootstrap, kafka.bootstrap, "back") as process:
            return rival.warm_runs(lambda: their_rate(client, process, standby, kafka, "back"),
                                   [process], runs)


def our_backfill(client, kafka):
    """MB/s from Heliograph to Kafka."""
    with temporary_topic(kafka, PARTITIONS) as topic, harness.Heliograph(nodes=1) as standby:
        cli, config = standby.mirrors(), standby.directory / "kafka.properties"
        write_properties(config, {"bootstrap.servers": kafka.bootstrap})
        cli.create("bench", kafka.bootstrap)
        for action in ("--start", "--stop"):
            cli.must(action, "--mirror", "bench", "--topics", topic, "--wait")
        client.produce(standby, topic, RECORDS)
        os.sync()
        began = time.monotonic()
        cli.fail_back("bench", config, "--until", "copied", timeout=240)
        return our_rate(kafka, topic, began)


def measure(report, runs):
    print("Beside Kafka with MirrorMaker 2:")
    with WarmClient() as client, rival.Kafka(overrides=PROMPT_RETENTION) as kafka:
        theirs = their_copies(client, kafka, runs)
        with temporary_topic(kafka, PARTITIONS) as topic:
            client.produce(kafka, topic, RECORDS)
            ours = [our_copy(kafka, topic) for _ in range(runs)]
            replicas = replica_copies(kafka, topic, runs)

        backfills = their_backfills(client, kafka, runs)
        theirs = [(*run, *rates) for run, *rates in zip(theirs, backfills, replicas)]
        ours = [(*run, our_backfill(client, kafka), run[0]) for run in ours]

    report.compare(ROWS, ours, theirs)
