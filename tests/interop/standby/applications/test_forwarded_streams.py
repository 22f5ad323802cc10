"""Kafka Streams counts exactly through a forwarding standby, while either cluster is lost again
and again under load. KAFKA_LOSSES and STANDBY_LOSSES set the numbers of rounds."""

import contextlib
import os
import re
import shutil
import time
from collections import Counter

import harness
import pytest
from harness.clients import load
from harness.standby.forwarding import KAFKA_SETTINGS, TIMEOUT_S, ForwardingStandby

pytestmark = [pytest.mark.mirroring, pytest.mark.promise_acknowledged_is_kept]

KAFKA_LOSSES = int(os.environ.get("KAFKA_LOSSES", 20))
STANDBY_LOSSES = int(os.environ.get("STANDBY_LOSSES", 5))
PARTITIONS = 2
LINES_PER_SECOND = 10
# Each line has its number and these words, whose counts depend on the whole history of the store.
COMMON_WORDS = "a b c d"


class WordCount:
    """Runs Streams with two threads, and so two transactional ids, and a producer of its input."""

    def __init__(self, running, state):
        self.running, self.state = running, state
        self.cluster = self.streams = self.input = None
        self.acknowledged = set()

    @contextlib.contextmanager
    def on(self, cluster):
        command = harness.java_command(
            "WordCount", cluster.bootstrap, self.state, "processing.guarantee=exactly_once_v2",
            "statestore.cache.max.bytes=0", "num.stream.threads=2", "heartbeat.interval.ms=500",
            "repartition.purge.interval.ms=5000", level="WARN")
        lines = load.Load(cluster.bootstrap, "lines", LINES_PER_SECOND,
                          **{"message.timeout.ms": 0})
        lines.padding, lines.sent = COMMON_WORDS, self.input.sent if self.input else 0
        self.cluster = cluster
        with self.running(command) as self.streams, lines as self.input:
            self.wait_progress()
            yield
        self.acknowledged.update(lines.acknowledged)

    def stop(self):
        self.input.stop()
        assert not self.input.failed, self.input.failed[:3]
        self.assert_running()
        self.streams.stop()

    def assert_running(self):
        # WordCount replaces a thread that fails. By default, Streams would have shut down.
        assert not re.findall("^failed: .*", self.streams.log.read_text(), re.MULTILINE)
        assert self.streams.alive()

    def wait_progress(self):
        """Waits until lines are counted that have not been sent yet."""
        self.wait_counted(range(self.input.sent + 1, self.input.sent + LINES_PER_SECOND))

    def wait_counted(self, numbers):
        """Fails at once if a count is wrong or Streams has failed."""
        def are_counted():
            missing = set(map(str, numbers)) - counts(self.cluster).keys()
            self.assert_running()
            if missing:
                raise LookupError(f"not counted: {sorted(missing)[:20]}")
            return True
        harness.eventually(are_counted, TIMEOUT_S, "the counts", 0.5, retry_on=LookupError)


def counts(cluster):
    """The count of each word. Fails if a step of a count is missing or repeated, or if a line was
    counted twice."""
    found = Counter()
    for partition, offset, word, count in load.read_all(cluster.bootstrap, "counts", PARTITIONS):
        found[word] += 1
        where = f"the word {word} at offset {offset} of counts-{partition} on {cluster.name}"
        assert int(count) == found[word], where
        assert not word.isdigit() or found[word] == 1, where
    return found


def assert_exact(cluster, numbers):
    """The output comes to count exactly the lines with these numbers."""
    expected = Counter(word for number in numbers for word in f"{number} {COMMON_WORDS}".split())

    def is_exact():
        found = counts(cluster)
        assert (found - expected, expected - found) == ({}, {})
        return True
    harness.eventually(is_exact, TIMEOUT_S, f"exact counts on {cluster.name}", interval=0.5)


@pytest.fixture
def kafka(tmp_path):
    with harness.Kafka(overrides=KAFKA_SETTINGS, directory=tmp_path / "kafka") as cluster:
        for topic in ("lines", "counts"):
            harness.create_topic(cluster, topic, PARTITIONS)
        yield cluster


@pytest.fixture
def application(running, tmp_path):
    return WordCount(running, tmp_path / "state")


@pytest.mark.timeout(600)
def test_streams_counts_exactly_through_one_failover_without_a_restart(kafka, application):
    with ForwardingStandby(nodes=1) as standby:
        standby.create(kafka, "--failover-after", "3s")
        with application.on(standby):
            standby.wait_armed()
            kafka.kill()
            application.wait_progress()
            application.input.stop()
            assert_exact(standby, range(application.input.sent))
            application.stop()


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_streams_keeps_running_and_counts_exactly_when_kafka_is_killed(kafka, application):
    with ForwardingStandby(nodes=3) as standby:
        for number in range(KAFKA_LOSSES):
            # The longer outage outlasts the timeout of Streams' transactions, which is 10 s.
            delay = "15s" if number % 5 == 1 else "3s"
            standby.create(kafka, "--failover-after", delay)
            with application.on(standby):
                standby.wait_armed()
                kafka.kill()
                killed = time.monotonic()
                application.wait_progress()
                print(f"round {number + 1}: failover after {delay}, "
                      f"new counts after {time.monotonic() - killed:.1f} s")
                application.wait_counted(range(application.input.sent))
                kafka.restart()
                # Kafka may have stored records just before the kill that the standby never got.
                printed = standby.fail_back(application.stop, "--offsets", "standby")
                if "state directories" in printed:
                    shutil.rmtree(application.state)
            assert counts(kafka) == counts(standby)
        with application.on(standby):
            application.input.stop()
            for cluster in (standby, kafka):
                assert_exact(cluster, range(application.input.sent))
            application.stop()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_streams_counts_exactly_after_a_power_cut_of_the_standby(kafka, application):
    with ForwardingStandby(nodes=3) as standby:
        standby.create(kafka)
        with application.on(standby):
            with standby.lost_in_a_power_cut():
                application.wait_progress()
            application.streams.kill()
        standby.restart()
        with application.on(standby):
            application.input.stop()
            stored = {key for _, _, key, _ in load.read_all(kafka.bootstrap, "lines", PARTITIONS)}
            assert stored >= application.acknowledged
            for cluster in (kafka, standby):
                assert_exact(cluster, stored)
            application.stop()


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_streams_resumes_on_kafka_and_counts_exactly_when_the_standby_is_lost(kafka, application):
    for _ in range(STANDBY_LOSSES):
        with ForwardingStandby(nodes=3) as standby:
            standby.create(kafka)
            with application.on(standby):
                visible = counts(standby)
                standby.kill()
                application.streams.kill()
        assert counts(kafka) >= visible
        with application.on(kafka):
            application.input.stop()
            # Kafka may also have lines that were never acknowledged.
            stored = {key for _, _, key, _ in load.read_all(kafka.bootstrap, "lines", PARTITIONS)}
            assert stored >= application.acknowledged
            assert_exact(kafka, stored)
            application.stop()
