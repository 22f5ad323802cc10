"""Sets up Apache Kafka and MirrorMaker 2 so that a comparison with them is fair.

The harness gives the tests a Kafka that is cheap to start, but slow. The benchmarks start theirs
from here instead, and call `warm_up` before they compare anything with it. The settings are
published in src/guides/reference/benchmarks.md, and a test keeps that page equal to this file.
"""

import contextlib
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self

import harness
from harness.hosts import distance
from harness.standby.backfill import write_properties
from measure import compiler_seconds

HEAP = "1g"
JVM_FLAGS = [
    # The heap and the collector of Kafka's start script.
    f"-Xms{HEAP}", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
    # Kafka's documentation recommends this. With small regions, large batches are costly to G1.
    "-XX:G1HeapRegionSize=16M",
    # If a compiler's thread ended, its CPU time could no longer be told from the broker's.
    "-XX:-UseDynamicNumberOfCompilerThreads",
]
# Frees the disk space of one run before the next. With a delay of 0, an idle Kafka would check for
# deleted files every millisecond.
PROMPT_DELETION = {"log.segment.delete.delay.ms": 1000}
KAFKA_SETTINGS = {
    # Kafka's defaults.
    "num.network.threads": 3, "num.io.threads": 8,
    # The kernel sizes the buffers, as it does for Heliograph.
    "socket.send.buffer.bytes": -1, "socket.receive.buffer.bytes": -1,
    "replica.socket.receive.buffer.bytes": -1,
    # By default, a transaction waits for 20 ms if the previous one is not yet complete.
    "add.partitions.to.txn.retry.backoff.ms": 1,
    **PROMPT_DELETION, "log.initial.task.delay.ms": 1000,
}
MIRRORMAKER_SETTINGS = {
    "tasks.max": 2,
    # Large batches and buffers, and no waiting for them to fill.
    "from.consumer.max.poll.records": 2000, "from.consumer.receive.buffer.bytes": -1,
    "to.producer.batch.size": 524288, "to.producer.send.buffer.bytes": -1,
    "to.producer.linger.ms": 0,
    # By default, Kafka Connect has only one request in flight.
    "to.producer.enable.idempotence": "true",
    "to.producer.max.in.flight.requests.per.connection": 5,
}
# Copies in one direction between clusters of one node, and keeps the names of the topics.
MIRRORMAKER_FLOW = {
    "clusters": "from,to", "from->to.enabled": "true",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "emit.heartbeats.enabled": "false", "sync.topic.acls.enabled": "false",
    "offset.storage.partitions": 1, "status.storage.partitions": 1,
    **{f"{kind}replication.factor": 1 for kind in (
        "", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.",
        "status.storage.", "config.storage.")},
    # So that its worker keeps its tasks while it is frozen.
    "to.session.timeout.ms": 120_000, "to.rebalance.timeout.ms": 120_000,
}

# The compilers of a JVM are quiet if they use less than this share of one core.
QUIET_PERCENT = 3
WARM_UP_SECONDS_PER_JVM = int(os.environ.get("BENCH_WARM_UP_SECONDS", 300))


class Kafka(harness.Kafka):
    heap = HEAP
    tuning = KAFKA_SETTINGS

    def start_node(self, node, wait=True):
        self.java_options = JVM_FLAGS
        super().start_node(node, wait)


class DistantKafka(Kafka, distance.DistantKafka):
    """The same Kafka behind a relay."""


class Counterpart(harness.Kafka):
    """A node of `heliograph server` that starts from the properties file of such a Kafka."""

    name = "heliograph-server"
    tuning = PROMPT_DELETION
    binary: Path | None = None

    def start(self) -> Self:
        file = self.directory / "server.properties"
        file.write_text(self._settings(1))
        self.processes[1] = harness.Process(
            [str(self.binary or harness.heliograph_binary()), "server", "--format", str(file)],
            self.directory / "server.log")
        self.wait_ready()
        return self


@contextlib.contextmanager
def mirrormaker(source, target, topics, **settings):
    """Yields the process of a MirrorMaker between two bootstrap addresses."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "mm2.properties"
        write_properties(file, {**MIRRORMAKER_FLOW, **MIRRORMAKER_SETTINGS, **settings,
                                "from.bootstrap.servers": source, "to.bootstrap.servers": target,
                                "from->to.topics": topics})
        command = harness.java_command(
            *JVM_FLAGS, "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "to",
            heap=HEAP, level="INFO", libs=harness.download("mirrormaker"))
        process = harness.Process(command, file.with_suffix(".log"))
        try:
            yield process
        except AssertionError as error:
            error.add_note(process.tail())
            raise
        finally:
            process.kill()


def jvms(cluster):
    """The Java processes of a cluster. Heliograph has none."""
    return list(cluster.processes.values()) if cluster.name == "kafka" else []


def compiler_percent(workload, processes):
    """Runs the workload, and returns the highest share of a core that a JVM spent on compiling."""
    began, before = time.monotonic(), [compiler_seconds(it) for it in processes]
    workload()
    used = max(compiler_seconds(it) - earlier for it, earlier in zip(processes, before))
    return 100 * used / (time.monotonic() - began)


def repeat_until_quiet(workload: Callable[[], object], processes: list[harness.Process],
                       timeout: float) -> list[float]:
    """Repeats the workload until the compilers of these JVMs stay quiet for a whole repetition,
    or until the time is up. Returns their percent of a core in each repetition."""
    began = time.monotonic()
    percents = [compiler_percent(workload, processes)]
    while percents[-1] >= QUIET_PERCENT and time.monotonic() - began < timeout:
        percents.append(compiler_percent(workload, processes))
    return percents


def warm_up(workload, processes):
    """Warms up these JVMs, and prints how that went. Without JVMs, it runs the workload once."""
    if not processes:
        workload()
        return
    began = time.monotonic()
    percents = repeat_until_quiet(workload, processes, WARM_UP_SECONDS_PER_JVM * len(processes))
    verdict = "quiet" if percents[-1] < QUIET_PERCENT else "STILL NOT QUIET"
    print(f"Java's compilers are {verdict} after a warm-up of {time.monotonic() - began:.0f} s.",
          "Percent of a core in each round:", *(f"{it:.1f}" for it in percents), flush=True)


def warm_runs(workload, processes, runs=1):
    """Warms up, and then returns the workload's result in each run."""
    warm_up(workload, processes)
    return [workload() for _ in range(runs)]
