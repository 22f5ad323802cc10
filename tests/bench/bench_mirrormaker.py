"""Compares a mirror and a backfill with MirrorMaker 2, whose figures are in the second column.

Each cluster has one node, and both copy the same topics from the same source. MirrorMaker is
tuned. It warms up by copying as much data as is then measured. Our commands count in full.
"""

import contextlib
import os
import signal
import tempfile
import time
from pathlib import Path

import harness
from bench_mirroring import LAG_METER_FLAGS
from harness.clients import confluent
from harness.mirroring.mirror_sync import committed
from harness.mirroring.backfill import ends, write_properties
from measure import RECORD_BYTES, create, perf

GIGABYTES = float(os.environ.get("BENCH_MIRRORMAKER_GB", 1))
RECORDS = int(GIGABYTES * 1e9 / RECORD_BYTES)
PARTITIONS = 4
LAG_MB_PER_S = 5
LAG_SECONDS = 12
# How many records the groups have left to read. They are idle, so only the translation of offsets
# is measured. With either tool, a running group also repeats what it has read since the last sync.
BEHIND = (100, 10_000)
SETTLE_SECONDS = 3

SETTINGS = {
    "clusters": "from,to", "from->to.enabled": "true",
    "emit.heartbeats.enabled": "false", "sync.topic.acls.enabled": "false",
    "offset.storage.partitions": 1, "status.storage.partitions": 1,
    **{f"{kind}replication.factor": 1 for kind in (
        "", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.",
        "status.storage.", "config.storage.")},
}
TUNING = {
    "tasks.max": 2,
    # Large batches and buffers, and no waiting for them to fill.
    "from.consumer.max.poll.records": 2000, "from.consumer.receive.buffer.bytes": -1,
    "to.producer.batch.size": 524288, "to.producer.send.buffer.bytes": -1,
    "to.producer.linger.ms": 0,
    # As often as a mirror. By default it is every minute.
    "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": 1,
    "emit.checkpoints.interval.seconds": 1, "to.offset.flush.interval.ms": 1000,
}
# So that its worker keeps its tasks while it is frozen.
LONG_SESSION = {"to.session.timeout.ms": 120_000, "to.rebalance.timeout.ms": 120_000}
SAME_NAMES = {
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy"}


@contextlib.contextmanager
def mirrormaker(source, target, topics, tuning=TUNING, heap="512m", **settings):
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "mm2.properties"
        write_properties(file, {**SETTINGS, **tuning, "from->to.topics": topics,
                                "from.bootstrap.servers": source.bootstrap,
                                "to.bootstrap.servers": target.bootstrap, **settings})
        command = harness.java_command(
            "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "to", heap=heap,
            level="INFO", libs=harness.download("mirrormaker"))
        process = harness.Process(command, file.with_suffix(".log"))
        try:
            yield process
        except AssertionError as error:
            error.add_note(process.tail())
            raise
        finally:
            process.kill()


def wait_records(cluster, topic, count):
    """Returns the time at which the topic has that many offsets."""
    harness.eventually(lambda: sum(ends(cluster, topic, PARTITIONS)) >= count, 240,
                       f"{count} records in {topic}")
    return time.monotonic()


def rate(cluster, topic, began=None):
    """MB/s until all records are there, by default from the first one on."""
    began = began or wait_records(cluster, topic, 1)
    return GIGABYTES * 1000 / (wait_records(cluster, topic, RECORDS) - began)


def warm_rate(process, source, topic, target, copy):
    """MB/s of a running MirrorMaker, which is frozen while the empty `topic` is filled."""
    os.kill(process.pid, signal.SIGSTOP)
    perf(source, topic, RECORDS)
    os.sync()
    os.kill(process.pid, signal.SIGCONT)
    return rate(target, copy)


def create_live(source, topic):
    create(source, topic, 1)
    for behind in BEHIND:
        confluent.commit(source, f"{topic}-{behind}", topic, [0])


def follow_live(source, standby, topic):
    """The median and 99th percentile of the lag in ms; then what each group would read again."""
    text = harness.java(*LAG_METER_FLAGS, "LagMeter", source.bootstrap, standby.bootstrap, topic,
                        LAG_MB_PER_S, LAG_SECONDS)
    groups = {f"{topic}-{behind}": behind for behind in BEHIND}
    for group, behind in groups.items():
        confluent.commit(source, group, topic, [ends(source, topic, 1)[0] - behind])
    harness.eventually(lambda: all(committed(standby, topic, it) > 0 for it in groups), 60,
                       "synced offsets", interval=0.5)
    time.sleep(SETTLE_SECONDS)
    (end,) = ends(standby, topic, 1)
    return [*(int(number) / 1000 for number in text.split()[:2]),
            *(end - committed(standby, topic, it) - behind for it, behind in groups.items())]


def our_standby(source):
    create_live(source, "ours")
    with harness.Heliograph(nodes=1) as standby:
        standby.mirrors().create("bench", source.bootstrap)
        os.sync()
        began = time.monotonic()
        standby.mirrors().start("bench", "history", "ours")
        return (rate(standby, "history", began), standby.memory() / 1e6,
                *follow_live(source, standby, "ours"))


def their_standby(source):
    create_live(source, "theirs")
    with (harness.Kafka() as standby,
          mirrormaker(source, standby, "warm-up,history,theirs", **SAME_NAMES,
                      **LONG_SESSION) as process):
        wait_records(standby, "warm-up", RECORDS)
        return (warm_rate(process, source, "history", standby, "history"),
                (standby.memory() + process.memory()) / 1e6,
                *follow_live(source, standby, "theirs"))


def delete(kafka, topic):
    admin = harness.admin(kafka.bootstrap)
    admin.delete_topics([topic])[topic].result(20)


def backfill(kafka):
    """MB/s of both from Heliograph to Kafka. There is no history, which MirrorMaker would copy."""
    create(kafka, "back", PARTITIONS)
    with harness.Heliograph(nodes=1) as standby:
        cli, config = standby.mirrors(), standby.directory / "kafka.properties"
        write_properties(config, {"bootstrap.servers": kafka.bootstrap})
        cli.create("bench", kafka.bootstrap)
        for action in ("--start", "--stop"):
            cli.must(action, "--mirror", "bench", "--topics", "back", "--wait")
        perf(standby, "back", RECORDS)
        os.sync()
        began = time.monotonic()
        cli.fail_back("bench", config, "--until", "copied", timeout=240)
        ours = rate(kafka, "back", began)
        delete(kafka, "back")
        os.sync()
        create(standby, "again", PARTITIONS)
        with mirrormaker(standby, kafka, "back,again", **LONG_SESSION) as process:
            wait_records(kafka, "from.back", RECORDS)
            return ours, warm_rate(process, standby, "again", kafka, "from.again")


def measure(report):
    rows = [(f"catch-up of {GIGABYTES:g} GB", "MB/s"), ("memory of the standby after it", "MB"),
            (f"lag at {LAG_MB_PER_S} MB/s, median", "ms"),
            (f"lag at {LAG_MB_PER_S} MB/s, 99th percentile", "ms"),
            *((f"read again by an idle group {it:,} behind", "records") for it in BEHIND)]
    print("Beside Kafka with MirrorMaker 2:")
    with harness.Kafka(overrides={"log.segment.delete.delay.ms": 0}) as kafka:
        create(kafka, "history", PARTITIONS)
        create(kafka, "warm-up", PARTITIONS)
        perf(kafka, "warm-up", RECORDS)
        # MirrorMaker comes first, because its measurement fills the history.
        figures = zip(rows, their_standby(kafka), our_standby(kafka), strict=True)
        for (what, unit), theirs, ours in figures:
            report.line(what, ours, unit, theirs)
        delete(kafka, "warm-up")
        delete(kafka, "history")
        ours, theirs = backfill(kafka)
    report.line(f"backfill {GIGABYTES:g} GB", ours, "MB/s", theirs, 2 * theirs)
