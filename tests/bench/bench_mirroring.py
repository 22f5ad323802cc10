"""Measures mirroring: throughput, lag, failover, failback, and a large catch-up.

Throughput counts the bytes of the log as it is stored, so after compression.
"""

import contextlib
import os
import re
import statistics
import tempfile
import threading
import time
from pathlib import Path

import harness
import rival
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.clients.running_clients import Failover
from measure import cpu_seconds, create, delete, perf

GIGABYTES = float(os.environ.get("BENCH_MIRROR_GB", 2))
# The best of some rounds counts: on a virtual machine, memory that the host has yet to provide
# costs more than the copy.
ROUNDS = 3
# Record bytes, compression, and what one CPU second of the destination should copy.
LOADS = [(1024, "none", 1000), (1024, "lz4", None), (100, "none", 500), (100, "lz4", None)]
LAG_MB_PER_S = 20
LAG_SECONDS = 15
# Java's optimizing compiler and concurrent collector would compete with both clusters for the CPU.
LAG_METER_FLAGS = [*harness.QUICK_START, "-Xms256m", "-Xmn32m", "-XX:+AlwaysPreTouch"]
CATCH_UP_GIGABYTES = 5
CATCH_UP_PARTITIONS = 500
LOCAL_RECORDS_PER_S = 1000
# Targets by client and settings. By default, franz-go waits 5 s between requests for metadata.
FIRST_WRITE_MS = {("Java 4.4", "default"): 3000, ("librdkafka 2.16", "default"): 3000,
                  ("franz-go 1.22", "default"): None, ("franz-go 1.22", "sample"): 3000}


def log_bytes(cluster, topic):
    directories = Path(cluster.data()).rglob(f"{topic}-*")
    return sum(file.stat().st_size for directory in directories
               for file in directory.glob("*.log"))


def wait_caught_up(cli, mirror, offsets, timeout=240):
    """Waits until the copies have this many offsets in all, and no lag."""
    def caught_up():
        rows = cli.describe(mirror)
        copied = sum(row["destinationOffset"] for row in rows)
        return copied >= offsets and all(row["lag"] == 0 for row in rows)
    harness.eventually(caught_up, timeout, "lag zero", interval=0.1)


def copy(source, record_bytes, compression):
    """(MB/s, MB per CPU second of the destination), each in its best round"""
    topic = f"copied-{record_bytes}-{compression}"
    records = int(GIGABYTES * 1e9 / record_bytes)
    create(source, topic, 4)
    perf(source, topic, records, record_bytes, **{"compression.type": compression})
    rounds = [copy_once(source, topic, records) for _ in range(ROUNDS)]
    delete(source, topic)
    return [max(figures) for figures in zip(*rounds)]


def copy_once(source, topic, records):
    with harness.Heliograph(nodes=1) as cluster:
        cli = cluster.mirrors()
        cli.create("bench", source.bootstrap)
        before, began = cpu_seconds(cluster.process), time.monotonic()
        cli.start("bench", topic)
        wait_caught_up(cli, "bench", records)
        seconds = time.monotonic() - began
        used = cpu_seconds(cluster.process) - before
        megabytes = log_bytes(cluster, topic) / 1e6
    return megabytes / seconds, megabytes / used


def lag():
    """The median and 99th percentile, in ms, from an acknowledgement at a Heliograph source to the
    client's read here; then the same for the meter's two controls."""
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as cluster:
        create(source, "lag", 1)
        cli = cluster.mirrors()
        cli.create("bench", source.bootstrap)
        cli.start("bench", "lag")
        cli.wait_state("bench", "lag", "MIRRORING")
        text = harness.java(*LAG_METER_FLAGS, "LagMeter", source.bootstrap, cluster.bootstrap,
                            "lag", LAG_MB_PER_S, LAG_SECONDS)
    return [[int(number) / 1000 for number in line.split()] for line in text.splitlines()]


def write_once(cluster, topics):
    """Writes a record to each topic, without a retry."""
    errors = []
    client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0})
    for topic in topics:
        client.produce(topic, value=b"first", on_delivery=lambda error, _: errors.append(error))
    assert client.flush(30) == 0 and not any(errors), errors[:3]


def fail_over(count, destination):
    """ms until that many topics, whose source is dead, are writable."""
    topics = [f"small-{at}" for at in range(count)]
    with harness.Heliograph(nodes=1) as source, destination as cluster:
        admin = harness.admin(source.bootstrap)
        for created in admin.create_topics([NewTopic(topic, 1, 1) for topic in topics]).values():
            created.result(60)
        write_once(source, topics)
        cli = cluster.mirrors()
        cli.create("bench", source.bootstrap)
        cli.start("bench", "small-.*")
        wait_caught_up(cli, "bench", count)
        source.kill()
        began = time.monotonic()
        cli.stop("bench", "small-.*")
        seconds = time.monotonic() - began
        write_once(cluster, topics)
    return seconds * 1000


def first_writes(rows):
    """For each running producer: ms from the stop until each of its partitions has acknowledged a
    write. The source has refused connections for five seconds by the time of the stop."""
    with (tempfile.TemporaryDirectory() as directory, rival.Kafka() as source,
          harness.Heliograph(nodes=1) as standby,
          Failover(source, standby, rows, Path(directory)) as failover):
        failover.start()
        failover.lose_source("killed")
        failover.wait_noticed()
        failover.stop()
        assert not failover.wait_followed([(row, "producer") for row in rows], 60)
        return {row: failover.delay(row, "producer") * 1000 for row in rows}


def fail_back(records, new_records):
    """Seconds until a primary has what its standby wrote after a failover."""
    with harness.Heliograph(nodes=1) as primary, harness.Heliograph(nodes=1) as standby:
        create(primary, "home", 4)
        perf(primary, "home", records)
        forth, back = standby.mirrors(), primary.mirrors()
        forth.create("there", primary.bootstrap)
        forth.start("there", "home")
        wait_caught_up(forth, "there", records)
        forth.stop("there", "home")
        perf(standby, "home", new_records)
        back.create("back", standby.bootstrap)
        began = time.monotonic()
        back.start("back", "home")
        wait_caught_up(back, "back", records + new_records)
        return time.monotonic() - began


def local_latency(cluster, seconds):
    """The 99th percentile in ms of a local client's writes."""
    text = harness.java(
        harness.TOOLS + "ProducerPerformance", "--topic", "local", "--num-records",
        LOCAL_RECORDS_PER_S * seconds, "--record-size", 100, "--throughput", LOCAL_RECORDS_PER_S,
        "--command-property", f"bootstrap.servers={cluster.bootstrap}", "acks=all", timeout=300)
    return int(re.findall(r"(\d+) ms 99th", text)[-1])


@contextlib.contextmanager
def eager_writes(cluster):
    """Yields a list that gets the latencies, in ms, of a connected client without a linger. Those
    of `local_latency` include the start of its JVM, and the time after a short catch-up."""
    client = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0, "log_level": 0})
    client.produce("local", b"first")
    assert client.flush(30) == 0
    latencies, done = [], threading.Event()

    def write():
        while not done.wait(1 / LOCAL_RECORDS_PER_S):
            client.produce("local", b"x" * 100,
                           on_delivery=lambda _, record: latencies.append(record.latency() * 1000))
            client.poll(1 / LOCAL_RECORDS_PER_S)
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield latencies
    finally:
        done.set()
        thread.join()
    assert client.flush(30) == 0


def measure_catch_up(report):
    records = int(CATCH_UP_GIGABYTES * 1e9 / 1024)
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as cluster:
        create(source, "large", CATCH_UP_PARTITIONS)
        perf(source, "large", records, **{"partitioner.ignore.keys": "true"})
        create(cluster, "local", 1)
        with eager_writes(cluster) as eager_alone:
            alone = local_latency(cluster, 10)
        cli = cluster.mirrors()
        cli.create("bench", source.bootstrap)
        memory, meanwhile = [cluster.memory()], []
        client = threading.Thread(target=lambda: meanwhile.append(local_latency(cluster, 10)))

        def is_copied():
            memory.append(cluster.memory())
            return sum(row["destinationOffset"] for row in cli.describe("bench")) >= records
        with eager_writes(cluster) as eager_meanwhile:
            began = time.monotonic()
            client.start()
            cli.start("bench", "large")
            harness.eventually(is_copied, 300, "the catch-up", interval=0.1, retry_on=())
            seconds = time.monotonic() - began
        client.join()
    what = f"{CATCH_UP_GIGABYTES} GB in {CATCH_UP_PARTITIONS} partitions"
    report.line(f"catch-up of {what}", records * 1024 / 1e6 / seconds, "MB/s")
    report.line("the same: memory it took", (max(memory) - memory[0]) / 1e6, "MB", None, 200, True)
    for when, java, eager, target in (("before", alone, eager_alone, None),
                                      ("meanwhile", meanwhile[0], eager_meanwhile, 3 * alone)):
        report.line(f"local writes {when}, 99th percentile", java, "ms", None, target, True)
        report.line("the same, connected and without linger",
                    statistics.quantiles(eager, n=100)[-1], "ms")


def measure_latencies(report):
    (median, rare), *controls = lag()
    report.line(f"lag at {LAG_MB_PER_S} MB/s, median", median, "ms", None, 1, True)
    report.line(f"lag at {LAG_MB_PER_S} MB/s, 99th percentile", rare, "ms", None, 2, True)
    report.line("the same, in medians", rare / max(median, 0.001), "", None, 3, True)
    for what, (median, rare) in zip(("a plain write", "meter's own delay"), controls, strict=True):
        report.line(f"control: {what}, median", median, "ms")
        report.line(f"control: {what}, 99th percentile", rare, "ms")
    for count in (1, 100, 1000):
        target = 500 if count == 1000 else None
        took = fail_over(count, harness.Heliograph(nodes=1))
        report.line(f"failover of {count} topics, source dead", took, "ms", None, target, True)
    for row, took in first_writes(FIRST_WRITE_MS).items():
        what = f"stop to first write, {' '.join(row)}"
        report.line(what, took, "ms", None, FIRST_WRITE_MS[row], True)


def measure(report):
    with rival.Kafka() as source:
        for record_bytes, compression, target in LOADS:
            rate, per_cpu = copy(source, record_bytes, compression)
            what = f"mirroring {record_bytes} B, {compression}"
            report.line(f"{what}, from Kafka", rate, "MB/s")
            report.line(f"{what}, per CPU second", per_cpu, "MB/CPU s", None, target)
    for new_records in (10_000, 500_000):
        took = fail_back(1_000_000, new_records)
        report.line(f"failback of 1 GB and {new_records // 1000} new MB", took, "s")
    measure_catch_up(report)
