"""Measures writes through the standby against direct writes to its Kafka.

The client is beside the standby, so both kinds of write cross the link. Without a delay, nothing
passes through the relay, whose own cost would flatter the comparison.
"""

import os
from types import SimpleNamespace

import harness
from harness.distance import DistantKafka
from measure import RECORD_BYTES, create, perf

ROUND_TRIPS_MS = (0, 10)
RECORDS = int(os.environ.get("BENCH_FORWARD_RECORDS", 500_000))
SECONDS = int(os.environ.get("BENCH_FORWARD_SECONDS", 8))


def latency_ms(bootstrap, topic):
    """The median."""
    return int(harness.java("WriteLatency", bootstrap, topic, SECONDS, SECONDS).split()[0]) / 1000


def throughput(bootstrap, topic):
    """MB/s"""
    seconds = perf(SimpleNamespace(bootstrap=bootstrap), topic, RECORDS)
    return RECORDS * RECORD_BYTES / 1e6 / seconds


def measure_link(report, kafka, round_trip_ms):
    kafka.relay.round_trip = round_trip_ms / 1000
    source = kafka.far if round_trip_ms else kafka.bootstrap
    direct, forwarded = f"direct-{round_trip_ms}", f"forwarded-{round_trip_ms}"
    for topic in (direct, forwarded):
        harness.create_topic(kafka, topic, 1)
    with harness.Heliograph(nodes=1) as standby:
        cli = standby.mirrors()
        cli.create("bench", source, **{"mirror.writes": "forward"})
        cli.must("--start", "--mirror", "bench", "--topics", forwarded, "--wait")
        for what, unit, meter, percent in [("latency", "ms", latency_ms, 250),
                                           ("throughput", "MB/s", throughput, 70)]:
            ours, theirs = meter(standby.bootstrap, forwarded), meter(source, direct)
            report.line(f"forwarded, {round_trip_ms} ms round trip: {what}", ours, unit, theirs)
            report.line("the same, of a direct write's", 100 * ours / theirs, "%",
                        target=percent, at_most=meter is latency_ms)


def measure(report):
    with DistantKafka() as kafka:
        create(kafka, "warm-up", 1)
        perf(kafka, "warm-up", RECORDS // 5)
        latency_ms(kafka.bootstrap, "warm-up")
        for round_trip_ms in ROUND_TRIPS_MS:
            measure_link(report, kafka, round_trip_ms)
