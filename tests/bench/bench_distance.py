"""Mirrors from a Kafka that is 80 ms away, with MirrorMaker 2 in the second column.

The delay comes from a relay that limits no bandwidth and shares the machine. That leaves out TCP's
own window, so the figures presume large socket buffers. MirrorMaker runs beside its target. Rates
count from the first copied record, so no start is included, but the JVMs' warm-up is.
"""

import contextlib
import os
import time

import harness
from bench_mirroring import LAG_METER_FLAGS
from bench_mirrormaker import SAME_NAMES, TUNING, mirrormaker
from harness.clients import confluent, load, transactions
from harness.hosts.distance import DistantKafka
from harness.mirroring.backfill import RoundTrip, assert_ends, ends, output
from measure import RECORD_BYTES, create, perf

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
TUNED = {**TUNING, "from.consumer.max.partition.fetch.bytes": 50 << 20}


@contextlib.contextmanager
def ours(source, topic, settings):
    with harness.Heliograph(nodes=1) as standby:
        standby.mirrors().create("bench", source.far, **settings)
        standby.mirrors().start("bench", topic)
        yield standby


@contextlib.contextmanager
def theirs(source, topic, tuning):
    with (harness.Kafka() as standby,
          mirrormaker(source, standby, topic, tuning, "1g", **SAME_NAMES,
                      **{"from.bootstrap.servers": source.far})):
        yield standby


def catch_up(copier, source, partitions, settings):
    """MB/s"""
    topic = f"history-{partitions}"
    os.sync()
    with copier(source, topic, settings) as standby:
        harness.eventually(lambda: sum(ends(standby, topic, partitions)) > 0, 120)
        first = copied = sum(ends(standby, topic, partitions))
        began = time.monotonic()
        while copied < RECORDS and time.monotonic() < began + COPY_SECONDS:
            time.sleep(0.05)
            copied = sum(ends(standby, topic, partitions))
        return (copied - first) * RECORD_BYTES / 1e6 / (time.monotonic() - began)


def lag(copier, source, settings):
    """The median and the 99th percentile in ms, with one partition."""
    topic = f"live-{copier.__name__}"
    create(source, topic, 1)
    os.sync()
    with copier(source, topic, settings) as standby:
        harness.eventually(lambda: ends(standby, topic, 1) == [0], 120)
        text = harness.java(*LAG_METER_FLAGS, "LagMeter", source.bootstrap, standby.bootstrap,
                            topic, LAG_MB_PER_S, LAG_SECONDS)
    return [int(number) / 1000 for number in text.split()[:2]]


def measure_catch_up(report, source, partitions):
    create(source, f"history-{partitions}", partitions)
    perf(source, f"history-{partitions}", RECORDS)
    fixed, rate, default, tuned = (
        catch_up(copier, source, partitions, settings)
        for copier, settings in ((ours, FIXED_SIZES), (ours, {}), (theirs, {}), (theirs, TUNED)))
    what = "one partition" if partitions == 1 else f"{partitions} partitions"
    report.line(f"catch-up of {what}, defaults", rate, "MB/s", default, GAINS[partitions] * fixed)
    report.line("the same, MirrorMaker tuned", rate, "MB/s", tuned)
    report.line("the same, with fetches of fixed sizes", fixed, "MB/s")


def measure_lag(report, source):
    """With its defaults, MirrorMaker falls ever further behind at this rate."""
    (median, rare), tuned = lag(ours, source, {}), lag(theirs, source, TUNED)
    report.line(f"lag at {LAG_MB_PER_S} MB/s, MirrorMaker tuned, median", median, "ms", tuned[0])
    report.line("the same, 99th percentile", rare, "ms", tuned[1], 2 * ROUND_TRIP_MS, True)


def measure(report):
    print(f"At {ROUND_TRIP_MS} ms without TCP's window, beside Kafka with MirrorMaker 2:")
    with DistantKafka(ROUND_TRIP_MS / 1000, {"socket.send.buffer.bytes": -1}) as source:
        for partitions in GAINS:
            measure_catch_up(report, source, partitions)
        measure_lag(report, source)


def measure_backfill(report):
    """The time is that of the whole backfill, including its start and its checks."""
    with DistantKafka(ROUND_TRIP_MS / 1000) as kafka, harness.Heliograph(nodes=1) as standby:
        trip = RoundTrip(kafka, standby, "failback", standby.directory)
        trip.fail_over()
        producer = transactions.producer(standby, trip.topic)
        for _ in range(FAILBACK_TRANSACTIONS):
            producer.begin_transaction()
            trip.send(producer, 3)
            producer.commit_transaction(30)
        trip.wait_stable(standby)
        trip.connect(kafka.far)
        began = time.monotonic()
        trip.fail_back("--until", "copied", timeout=600)
        rate = FAILBACK_TRANSACTIONS / (time.monotonic() - began)
        trip.assert_equal()
    report.line(f"failback at {ROUND_TRIP_MS} ms with equal offsets", rate, "transactions/s",
                target=40)


def failback_pause(megabytes):
    """Seconds from the applications' stop until they may start again, with default options. A
    producer runs until the command asks to stop it, and a group has read half of the records."""
    def wait_for(text):
        harness.eventually(lambda: text in output(run) or not run.alive(), 600, text)
        assert text in output(run), run.tail()

    with (DistantKafka(ROUND_TRIP_MS / 1000) as kafka, harness.Heliograph(nodes=1) as standby,
          contextlib.closing(RoundTrip(kafka, standby, "pause", standby.directory)) as trip):
        kafka.relay.bandwidth = LINK_MB_PER_S * 1e6
        trip.connect(kafka.far)
        trip.fail_over(OUTAGE_PARTITIONS,
                       settings={"bootstrap.servers": kafka.far, "mirror.writes": "forward"})
        # Kafka usually has records of its own after a crash, so offsets must be translated.
        trip.write(kafka, 5)
        for _ in range(megabytes // OUTAGE_PARTITIONS):
            trip.write(standby, 1000, size=1000)
        halfway = [end // 2 for end in ends(standby, trip.topic, OUTAGE_PARTITIONS)]
        confluent.commit(standby, "readers", trip.topic, halfway)
        with load.Load(standby.bootstrap, trip.topic, rate=100) as application:
            run = trip.spawn_failback()
            wait_for("Stop your applications")
            application.stop()
        stopped = time.monotonic()
        wait_for("Start your applications")
        pause = time.monotonic() - stopped
        assert_ends(run, 0)
        trip.assert_equal()
    return pause


def measure_failback(report):
    measure_backfill(report)
    for megabytes in OUTAGES_MB:
        report.line(f"pause of a failback of {megabytes} MB at {LINK_MB_PER_S} MB/s",
                    failback_pause(megabytes), "s", target=10, at_most=True)
