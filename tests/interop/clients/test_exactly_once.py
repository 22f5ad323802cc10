"""Applications with transactions process each record exactly once, while coordinators, leaders,
whole server processes and the applications themselves are killed.

The read-process-write loops are in loops/ and java/CopyLoop.java.
"""

import contextlib
import re
import sys
from collections import Counter
from pathlib import Path

import harness
import pytest
from confluent_kafka import Consumer, TopicPartition
from harness.clients import load
from harness.clients.workload import CLIENT_SETTINGS, TIMEOUT_S
from harness.clusters import servers
from harness.packages.package_sources import build_go

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600),
              pytest.mark.promise_acknowledged_is_kept]

LOOPS = Path(__file__).resolve().parent / "loops"
PARTITIONS = 3
SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 5,
            "group.streams.num.standby.replicas": 1,
            **{f"group.{protocol}.{bound}{name}": value
               for protocol in ("consumer", "streams") for bound in ("", "min.")
               for name, value in (("session.timeout.ms", 6000), ("heartbeat.interval.ms", 300))}}
# An application starts over after a timeout, or when it was fenced. These errors mean a bug.
BUGS = re.compile(r"(?i)out.?of.?order.?sequence|unknown.?server|invalid.?producer.?id.?mapping"
                  r"|InvalidPidMapping|unsupported")


class Application:
    """Two instances of an application in one group, and a producer that feeds them."""

    def __init__(self, cluster, group, topic, command, directory):
        self.command, self.directory = command, directory
        self.input = load.Load(cluster.bootstrap, topic, 100, size=1, **CLIENT_SETTINGS,
                               **{"message.timeout.ms": 0, "request.timeout.ms": 2000})
        self.partitions = [TopicPartition(topic, at) for at in range(PARTITIONS)]
        self.observer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                                  "isolation.level": "read_uncommitted", **CLIENT_SETTINGS})
        self.instances = {}

    def __enter__(self):
        self.input.__enter__()
        for number in range(2):
            self.restart(number)
        return self

    def __exit__(self, _kind, error, _trace):
        self.input.__exit__()
        self.observer.close()
        for instance in self.instances.values():
            instance.kill()
            if error is not None:
                error.add_note(instance.tail())
        failures = [line for instance in self.instances.values()
                    for line in instance.log.read_text().splitlines() if line.startswith("failed")]
        print(*failures, sep="\n")
        assert error is not None or not list(filter(BUGS.search, failures))

    def restart(self, number):
        """Starts an instance, after a kill -9 if it runs."""
        if number in self.instances:
            self.instances[number].kill()
        command = [str(part) for part in self.command(number)]
        log = self.directory / f"instance-{number}.log"
        self.instances[number] = harness.Process(command, log)

    def wait_progress(self):
        """Waits until the group has committed what is written by now, and more."""
        def written():
            # For this call, librdkafka never refreshes metadata in which a leader is missing.
            self.observer.list_topics(self.partitions[0].topic, 3)
            return [self.observer.get_watermark_offsets(at, 3)[1] for at in self.partitions]
        ends = harness.eventually(written, TIMEOUT_S, "the ends of the input")
        self._wait_committed([end + 1 for end in ends])

    def finish(self):
        """Ends the input, and waits until the group has committed all of it."""
        self.input.stop()
        assert not self.input.failed, self.input.failed[:3]
        ends = Counter(partition for partition, _ in self.input.acknowledged.values())
        self._wait_committed([ends[at] for at in range(PARTITIONS)])

    def _wait_committed(self, wanted):
        def reached():
            offsets = [one.offset for one in self.observer.committed(self.partitions, 3)]
            assert all(offset >= end for offset, end in zip(offsets, wanted)), offsets
            return True
        harness.eventually(reached, TIMEOUT_S, f"commits up to {wanted}", interval=0.1)


def kill_coordinators(cluster, application):
    application.wait_progress()
    assert cluster.chaos("kill", actors="node/*/coordinators")
    application.wait_progress()


def kill_everything(cluster, application):
    """Kills the coordinators and leaders as actors, and then with each process in turn."""
    kill_coordinators(cluster, application)
    assert cluster.chaos("kill", actors="node/*/partition/*")
    for node in cluster.nodes:
        application.wait_progress()
        cluster.wait_in_sync()
        cluster.kill(node)
        application.restart(node % 2)
        application.wait_progress()
        cluster.start(node)
    cluster.wait_in_sync()
    cluster.kill()
    cluster.start()
    application.wait_progress()


def records(cluster, topic, isolation="read_committed"):
    """The partition, key and value of each record, in the order of each partition."""
    found = sorted(load.read_all(cluster.bootstrap, topic, PARTITIONS, isolation))
    return [(partition, key, value) for partition, _, key, value in found]


def copy_exactly_once(cluster, name, program, protocol, faults, directory):
    for topic in (f"{name}-in", f"{name}-out"):
        harness.create_topic(cluster, topic, PARTITIONS)

    def command(number):
        return [*program, cluster.bootstrap, name, f"{name}-{number}", protocol]
    with Application(cluster, name, f"{name}-in", command, directory) as application:
        faults(cluster, application)
        application.finish()
        written = records(cluster, f"{name}-in")
        # The last markers may still be on their way; the assertion says better what is wrong.
        with contextlib.suppress(AssertionError):
            harness.eventually(lambda: len(records(cluster, f"{name}-out")) >= len(written))
        assert records(cluster, f"{name}-out") == written
        assert len(records(cluster, f"{name}-out", "read_uncommitted")) > len(written)


def program_of(client, directory):
    if client == "java":
        return harness.java_command("CopyLoop")
    if client == "librdkafka":
        return [sys.executable, LOOPS / "copy_loop.py"]
    return [build_go(directory / "copy_loop", LOOPS / "copy_loop.go")]


def test_loop_copies_exactly_once_while_a_node_crashes(tmp_path):
    def faults(cluster, application):
        kill_coordinators(cluster, application)
        cluster.chaos("crash", node="coordinator:short")
        application.wait_progress()
        cluster.chaos("undo-all")
    with harness.Heliograph(overrides=SETTINGS) as cluster:
        program = program_of("java", tmp_path)
        copy_exactly_once(cluster, "short", program, "consumer", faults, tmp_path)


@pytest.fixture
def processes():
    with servers.Cluster(overrides={**SETTINGS, **servers.CHAOS}) as cluster:
        yield cluster


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("client", ["java", "librdkafka", "franz-go"])
def test_loop_copies_exactly_once_while_everything_is_killed(processes, client, protocol,
                                                             tmp_path):
    program = program_of(client, tmp_path)
    copy_exactly_once(processes, "copy", program, protocol, kill_everything, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "streams"])
def test_streams_count_exactly_while_everything_is_killed(processes, protocol, tmp_path):
    for topic in ("lines", "counts"):
        harness.create_topic(processes, topic, PARTITIONS)

    def command(number):
        return harness.java_command(
            "WordCount", processes.bootstrap, tmp_path / f"state-{number}",
            "processing.guarantee=exactly_once_v2", "statestore.cache.max.bytes=0",
            "heartbeat.interval.ms=300", "request.timeout.ms=5000", f"group.protocol={protocol}")

    def counts():
        found = {}
        for _, word, count in records(processes, "counts"):
            found.setdefault(word, []).append(int(count))
        return found
    with Application(processes, "word-count", "lines", command, tmp_path) as application:
        kill_everything(processes, application)
        application.finish()
        lines = [value.decode() for _, _, value in records(processes, "lines")]
        words = Counter(word for line in lines for word in line.split())
        with contextlib.suppress(AssertionError):
            harness.eventually(lambda: sum(map(len, counts().values())) >= words.total(),
                               TIMEOUT_S, interval=0.5)
        # Without a cache, each step of each count is written: none may be missing or repeated.
        assert counts() == {word: list(range(1, total + 1)) for word, total in words.items()}
