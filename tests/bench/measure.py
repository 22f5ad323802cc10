"""What the benchmarks share: loads from Kafka's own clients, CPU time, and the report.

A figure below 80 % of its target is marked SHORT; one below half of it fails the run. MB is a
million bytes.
"""

import contextlib
import itertools
import re
import subprocess
import time
from collections import namedtuple
from pathlib import Path

import harness
from confluent_kafka.admin import NewTopic

RECORD_BYTES = 1024

Row = namedtuple("Row", "what value unit other")
# A row whose target, if it has one, is `factor` times the rival's figure.
Comparison = namedtuple("Comparison", "what unit factor at_most", defaults=(None, False))

topic_numbers = itertools.count()


def compiler_seconds(process):
    """The CPU time of a JVM's JIT compilers so far. It is 0 for any other process."""
    compilers, nanoseconds = [], 0
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        # Other threads may end at any moment.
        with contextlib.suppress(OSError):
            if re.match("C[12] Compiler", (thread / "comm").read_text()):
                compilers.append(thread)
    # After the search, so that the caller can read the process's clock at nearly the same moment.
    for thread in compilers:
        with contextlib.suppress(OSError):
            nanoseconds += int((thread / "schedstat").read_text().split()[0])
    return nanoseconds / 1e9


def cpu_seconds(process):
    """The CPU time of a process so far, without that of Java's JIT compilers."""
    # The id that clock_getcpuclockid(3) returns. The stat file would round to hundredths.
    clock = ~process.pid << 3 | 2
    return time.clock_gettime(clock) - compiler_seconds(process)


def cluster_cpu_seconds(cluster):
    processes = [cluster.process] if cluster.name == "heliograph" else cluster.processes.values()
    return sum(map(cpu_seconds, processes))


def create(cluster, topic, partitions, **config):
    admin = harness.admin(cluster.bootstrap)
    admin.create_topics([NewTopic(topic, partitions, 1, config=config)])[topic].result(30)


def delete(cluster, topic):
    admin = harness.admin(cluster.bootstrap)
    admin.delete_topics([topic])[topic].result(30)


@contextlib.contextmanager
def temporary_topic(cluster, partitions, **config):
    """Yields a new topic. Waits for the removal of its files, which would disturb what follows."""
    topic = harness.create_topic(cluster, f"temporary{next(topic_numbers)}", partitions, **config)
    yield topic
    delete(cluster, topic)
    harness.eventually(lambda: not any(cluster.directory.rglob(f"{topic}-*")), 90,
                       f"the removal of {topic}", interval=0.2)


def perf(cluster, topic, records, record_bytes=RECORD_BYTES, **settings):
    """Runs ProducerPerformance and returns its seconds."""
    properties = {"acks": "all", "batch.size": 131072, "linger.ms": 5,
                  "buffer.memory": 67108864, **settings}
    text = harness.java(
        harness.TOOLS + "ProducerPerformance", "--topic", topic, "--num-records", records,
        "--record-size", record_bytes, "--throughput", -1, "--command-property",
        f"bootstrap.servers={cluster.bootstrap}",
        *(f"{key}={value}" for key, value in properties.items()), timeout=300)
    last = [line for line in text.splitlines() if "records sent" in line][-1]
    rate = float(re.search(r"([\d.]+) records/sec", last).group(1))
    return records / rate


class WarmClient:
    """Runs Java programs one after another in the same JVM. A new JVM for each would spend much of
    a short measurement on compiling, and take that CPU time from the brokers."""

    def __enter__(self):
        # The serial collector has no threads that would compete with the brokers.
        command = harness.java_command("-XX:+UseSerialGC", "-Xms512m", "WarmClient", heap="512m",
                                       level="OFF")
        self.jvm = subprocess.Popen(command, text=True, bufsize=1, stdin=subprocess.PIPE,
                                    stdout=subprocess.PIPE)
        return self

    def __exit__(self, *_):
        self.jvm.kill()
        self.jvm.wait()

    def run(self, *arguments):
        """Takes a class and its arguments, and returns the numbers in the line that it prints."""
        print(*arguments, file=self.jvm.stdin)
        return self.read()

    def read(self):
        """Returns the numbers in the next line that the program prints."""
        line = self.jvm.stdout.readline()
        assert line, "the Java client has failed"
        return [float(number) for number in line.split()]

    def produce(self, cluster, topic, records):
        """Returns the seconds."""
        return self.run("Throughput", "produce", cluster.bootstrap, topic, records)[0]

    def fetch(self, cluster, topic, records, passes):
        """Returns the seconds."""
        return self.run("Throughput", "fetch", cluster.bootstrap, topic, records, passes)[0]


class Report:
    """If it is `alone`, the comparisons have no figures of Kafka."""

    def __init__(self, alone=False):
        self.alone = alone
        self.broken = False
        self.rows = []

    def line(self, what, value, unit, kafka=None, target=None, at_most=False):
        """Prints a row. The target is a minimum, or a maximum if `at_most`."""
        self.rows.append(Row(what, value, unit, kafka))
        verdict = ""
        if target is not None:
            share = target / max(value, target) if at_most else value / target
            verdict = f"{'at most' if at_most else 'at least'} {target:.0f}: "
            verdict += "ok" if share >= 1 else "nearly" if share >= 0.8 else "SHORT"
            if share < 0.5:
                verdict += ", below half"
                self.broken = True
        beside = "" if kafka is None else f"{kafka:10.1f}"
        print(f"{what:<44} {value:10.1f} {beside:>10} {unit:<14} {verdict}", flush=True)

    def compare(self, comparisons, our_runs, their_runs):
        """Prints the rows of each run. A run has one figure for each comparison."""
        if self.alone:
            their_runs = [[None] * len(comparisons)] * len(our_runs)
        for run in zip(our_runs, their_runs, strict=True):
            for row, ours, theirs in zip(comparisons, *run, strict=True):
                target = row.factor and theirs and row.factor * theirs
                self.line(row.what, ours, row.unit, theirs, target, row.at_most)
