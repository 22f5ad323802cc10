"""Mirrors from a Kafka that is 80 ms away, with MirrorMaker 2 in the second column.

The delay comes from a relay that limits no bandwidth and shares the machine. That leaves out TCP's
own window, so the figures presume large socket buffers. MirrorMaker runs beside its target. Rates
count from the first copied record, so no start is included.
"""

import contextlib
import os
import time

import harness
import rival
from bench_mirrormaker import lag, their_rate
from harness.clients import confluent, load, transactions
from harness.standby.backfill import RoundTrip, assert_ends, ends
from measure import RECORD_BYTES, WarmClient, temporary_topic

ROUND_TRIP_MS = 80
RECORDS = int(float(os.environ.get("BENCH_DISTANCE_GB", 2)) * 1e9 / RECORD_BYTES)
# A slow copy is measured for this long, and not to its end.
COPY_SECONDS = 20
# By the number of partitions: how many times as fast as with fixed sizes a copy should be.
GAINS = {1: 10, 12: 3}
FIXED_SIZES = {"mirror.fetch.max.bytes": 1 << 20, "mirror.fetch.response.max.bytes": 10 << 20}
LAG_MB_PER_S = 50
LAG_SECONDS = 24
FAILBACK_TRANSACTIONS = 1000
OUTAGES_MB = (20, 200)
OUTAGE_PARTITIONS = 4
LINK_MB_PER_S = 4
LARGE_FETCHES = {"from.consumer.max.partition.fetch.bytes": 50 << 20}


@contextlib.contextmanager
def ours(source, topic, settings):
    with harness.Heliograph(nodes=1) as standby:
        standby.mirrors().create("bench", source.far, **settings)
        standby.mirrors().start("bench", topic)
        yield standby


def theirs(source, topic, measure_once):
    """Calls `measure_once` with MirrorMaker's process and its target until both are warm."""
    with (rival.Kafka() as standby,
          rival.mirrormaker(source.far, standby.bootstrap, topic, **LARGE_FETCHES) as process):
        jvms = [process, *rival.jvms(source), *rival.jvms(standby)]
        return rival.warm_runs(lambda: measure_once(process, standby), jvms)[0]


def catch_up(source, topic, partitions, settings):
    """MB/s"""
    os.sync()
    with ours(source, topic, settings) as standby:
        harness.eventually(lambda: sum(ends(standby, topic, partitions)) > 0, 120)
        first = copied = sum(ends(standby, topic, partitions))
        began = time.monotonic()
        while copied < RECORDS and time.monotonic() < began + COPY_SECONDS:
            time.sleep(0.05)
            copied = sum(ends(standby, topic, partitions))
        return (copied - first) * RECORD_BYTES / 1e6 / (time.monotonic() - began)


def measure_catch_up(report, client, source, partitions):
    with temporary_topic(source, partitions) as topic:
        other = theirs(source, topic, lambda process, standby: their_rate(
            client, process, source, standby, topic, RECORDS, partitions))
    with temporary_topic(source, partitions) as topic:
        client.produce(source, topic, RECORDS)
        fixed, rate = (catch_up(source, topic, partitions, it) for it in (FIXED_SIZES, {}))
    what = "one partition" if partitions == 1 else f"{partitions} partitions"
    report.line(f"catch-up of {what}", rate, "MB/s", other, GAINS[partitions] * fixed)
    report.line("the same, with fetches of fixed sizes", fixed, "MB/s")


def measure_lag(report, source):
    with temporary_topic(source, 1) as topic:
        other = theirs(source, topic, lambda _, standby: lag(source, standby, topic, LAG_MB_PER_S,
                                                             LAG_SECONDS))
    os.sync()
    with temporary_topic(source, 1) as topic, ours(source, topic, {}) as standby:
        median, rare = lag(source, standby, topic, LAG_MB_PER_S, LAG_SECONDS)
    report.line(f"lag at {LAG_MB_PER_S} MB/s, median", median, "ms", other[0])
    report.line("the same, 99th percentile", rare, "ms", other[1], 2 * ROUND_TRIP_MS, True)


def measure(report):
    print(f"At {ROUND_TRIP_MS} ms without TCP's window, beside Kafka with MirrorMaker 2:")
    with WarmClient() as client, rival.DistantKafka(ROUND_TRIP_MS / 1000) as source:
        for partitions in GAINS:
            measure_catch_up(report, client, source, partitions)
        measure_lag(report, source)


def measure_backfill(report):
    """The time is that of the whole backfill, including its start and its checks."""
    with rival.DistantKafka(ROUND_TRIP_MS / 1000) as kafka, harness.Heliograph(nodes=1) as standby:
        trip = RoundTrip(kafka, standby, "failback", standby.directory)
        trip.fail_over()
        producer = transactions.producer(standby, trip.topic)
        for _ in range(FAILBACK_TRANSACTIONS):
            producer.begin_transaction()
            trip.send(producer, 3)
            producer.commit_transaction(30)
        trip.wait_stable(standby)
        trip.connect(kafka.far)
        trip.remember()
        began = time.monotonic()
        trip.fail_back("--until", "copied", timeout=600)
        rate = FAILBACK_TRANSACTIONS / (time.monotonic() - began)
        trip.assert_equal()
    report.line(f"failback at {ROUND_TRIP_MS} ms with equal offsets", rate, "transactions/s",
                target=40)


def failback_pause(megabytes):
    """Seconds from the applications' stop until they may start again, with default options. A
    producer runs until the command asks to stop it, and a group has read half of the records."""
    with (rival.DistantKafka(ROUND_TRIP_MS / 1000) as kafka,
          harness.Heliograph(nodes=1) as standby,
          contextlib.closing(RoundTrip(kafka, standby, "pause", standby.directory)) as trip):
        kafka.relay.bandwidth = LINK_MB_PER_S * 1e6
        trip.connect(kafka.far)
        trip.fail_over(OUTAGE_PARTITIONS,
                       settings={"bootstrap.servers": kafka.far, "mirror.writes": "forward"})
        # Kafka usually has records of its own after a crash, so offsets must be translated.
        history = trip.read(kafka)
        trip.write(kafka, 5)
        own = [it for it in trip.read(kafka) if it not in history]
        for _ in range(megabytes // OUTAGE_PARTITIONS):
            trip.write(standby, 1000, size=1000)
        halfway = [end // 2 for end in ends(standby, trip.topic, OUTAGE_PARTITIONS)]
        confluent.commit(standby, "readers", trip.topic, halfway)
        # Reading all records during the pause would prolong it, and could end after the swap.
        trip.remember()
        with load.Load(standby.bootstrap, trip.topic, rate=100) as application:
            run = trip.spawn_failback()
            run.wait_output("Stop your applications", 600)
            acknowledged = application.stop()
        stopped = time.monotonic()
        run.wait_output("Start your applications", 600, may_end=True)
        pause = time.monotonic() - stopped
        assert_ends(run, 0)
        # The producer's records were not remembered. Only they have no headers.
        produced = [it for it in trip.read(kafka) if not it.headers]
        assert sorted(it.key.decode() for it in produced) == sorted(acknowledged)
        trip.assert_shifted(sorted(own + produced, key=lambda it: it[:2]))
        trip.assert_copy_equal()
    return pause


def measure_failback(report):
    measure_backfill(report)
    for megabytes in OUTAGES_MB:
        report.line(f"pause of a failback of {megabytes} MB at {LINK_MB_PER_S} MB/s",
                    failback_pause(megabytes), "s", target=10, at_most=True)
