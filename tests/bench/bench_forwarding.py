"""Measures writes and transactions through the standby against direct ones to its Kafka, and how
long writes stand still until the standby has failed over by itself.

The client is beside the standby, so both kinds of write cross the link. Without a delay, nothing
passes through the relay, whose own cost would flatter the comparison.
"""

import contextlib
import os
import time
from types import SimpleNamespace

import harness
import rival
from harness.clients import steady_producers
from measure import RECORD_BYTES, perf
from standard_case import MeasuredStandby

ROUND_TRIPS_MS = (0, 10)
PRODUCERS = (1, 100)
RECORDS = int(os.environ.get("BENCH_FORWARD_RECORDS", 500_000))
SECONDS = int(os.environ.get("BENCH_FORWARD_SECONDS", 8))
FAILOVER_AFTER_MS = 3000


def latency_us(bootstrap, topic):
    """The median."""
    return int(harness.java("WriteLatency", bootstrap, topic, SECONDS, SECONDS).split()[0])


def throughput(bootstrap, topic, records=RECORDS):
    """MB/s"""
    seconds = perf(SimpleNamespace(bootstrap=bootstrap), topic, records)
    return records * RECORD_BYTES / 1e6 / seconds


def transaction_ms(bootstrap, topic, producers):
    """(median, mean). They differ, because Kafka pauses whenever a transaction begins before
    the markers of the previous one are written."""
    printed = harness.java("TransactionLatency", bootstrap, topic, producers, SECONDS)
    return [int(micros) / 1000 for micros in printed.split()]


@contextlib.contextmanager
def forwarding(kafka, source, topic):
    """Yields the address of a standby that forwards a new topic and its transactions."""
    harness.create_topic(kafka, topic, 1)
    with harness.Heliograph(nodes=1) as standby:
        cli = standby.mirrors()
        cli.create("bench", source, **{"mirror.writes": "forward",
                                       "mirror.transactional.ids": f"{topic}-.*"})
        cli.must("--start", "--mirror", "bench", "--topics", topic, "--wait")
        yield standby.bootstrap


def warm_up(kafka):
    """Goes through a standby, so that Java compiles Kafka's code for fetches too. It would
    otherwise do that during the first measurement of forwarded writes."""
    def workload():
        throughput(standby, "warm-up", RECORDS // 5)
        transaction_ms(standby, "warm-up", 10)
        latency_us(standby, "warm-up")
    with forwarding(kafka, kafka.bootstrap, "warm-up") as standby:
        rival.warm_up(workload, rival.jvms(kafka))


def measure_link(report, kafka, round_trip_ms):
    kafka.relay.round_trip = round_trip_ms / 1000
    source = kafka.far if round_trip_ms else kafka.bootstrap
    direct, forwarded = f"direct-{round_trip_ms}", f"forwarded-{round_trip_ms}"
    harness.create_topic(kafka, direct, 1)

    def compare(what, unit, figures, **target):
        ours, theirs = figures
        report.line(f"forwarded, {round_trip_ms} ms: {what}", ours, unit, theirs)
        report.line("the same, of a direct one's", 100 * ours / theirs, "%", **target)

    with forwarding(kafka, source, forwarded) as standby:
        paths = [(standby, forwarded), (source, direct)]
        compare("write", "µs", [latency_us(*path) for path in paths], target=250, at_most=True)
        for producers in PRODUCERS:
            times = [transaction_ms(*path, producers) for path in paths]
            medians, means = zip(*times, strict=True)
            compare(f"transaction, {producers} at once", "ms", medians, target=300, at_most=True)
            report.line("the same, on average", means[0], "ms", means[1])
        for path in paths:
            # Otherwise the first path would pay while Java compiles Kafka's code for large writes.
            throughput(*path, RECORDS // 2)
        compare("throughput", "MB/s", [throughput(*path) for path in paths],
                target=90 if round_trip_ms else 70)


@contextlib.contextmanager
def automatic_standby(kafka):
    """Yields a standby for the topic "orders" that fails over by itself."""
    harness.create_topic(kafka, "orders", steady_producers.PARTITIONS)
    with MeasuredStandby(1) as standby:
        standby.run("create", "--from", kafka.bootstrap, "--topics", "orders", "--forward",
                    "--failover-after", f"{FAILOVER_AFTER_MS // 1000}s", "--yes")
        yield standby


def measure_failover(report, kafka, standby):
    """Kills Kafka. The producer has Java's default settings, so its own backoff counts."""
    producer = steady_producers.SteadyProducer(
        harness.java_command("SteadyProducer"), standby.bootstrap, "java", standby.directory)
    try:
        producer.write_to("orders")
        producer.wait_for_more()
        standby.wait_armed()
        killed_at = time.monotonic()
        kafka.kill()
        # Writes that were copied before the kill are still acknowledged after it.
        time.sleep(FAILOVER_AFTER_MS / 3000)
        before = len(producer.acknowledged())
        harness.eventually(lambda: len(producer.acknowledged()) > before, 60, "a write", 0.02)
        took_ms = (time.monotonic() - killed_at) * 1000
        producer.flush()
        steady_producers.assert_stored_once_in_order(standby, "orders", [producer])
    finally:
        producer.kill()
    report.line(f"Kafka's death to a write, {FAILOVER_AFTER_MS} ms configured", took_ms, "ms",
                target=FAILOVER_AFTER_MS + 2000, at_most=True)


def measure(report):
    # The idle standby is created first, because it has to watch Kafka for a while to be armed.
    with rival.DistantKafka() as kafka, automatic_standby(kafka) as standby:
        warm_up(kafka)
        for round_trip_ms in ROUND_TRIPS_MS:
            measure_link(report, kafka, round_trip_ms)
        measure_failover(report, kafka, standby)
