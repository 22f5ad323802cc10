"""Measures a release build, with Apache Kafka beside it in the same run.

Client and broker share the machine, so only MB per CPU second of the broker is comparable between
machines. scripts/bench.sh builds the binary and runs this file. That script's header lists the
parts and the options.
"""

import argparse
import os
import statistics
import sys
import time
from pathlib import Path

# The benchmarks start their clusters with the harness of the interop tests.
sys.path.append(str(Path(__file__).resolve().parents[1] / "interop"))

import bench_attacks
import bench_chaos
import bench_commands
import bench_commits
import bench_coordinators
import bench_chaos_test
import bench_copying
import bench_distance
import bench_file
import bench_forwarding
import bench_idle
import bench_idle_dev
import bench_journal
import bench_mirroring
import bench_mirrormaker
import bench_processes
import bench_restore
import bench_round_trips
import bench_scale
import bench_security
import bench_soak
import bench_spring
import bench_throughput
import features
import harness
import results
import rival
import standard_case
from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from measure import RECORD_BYTES, Report, create, perf, temporary_topic

WARM_UP_RECORDS = 100_000
PRODUCE_RECORDS = int(os.environ.get("BENCH_PRODUCE_RECORDS", 1_000_000))
COMPACT_RECORDS = int(os.environ.get("BENCH_COMPACT_RECORDS", 500_000))
RECORDS_PER_KEY = 10
COMPACT_AT_ONCE = {"log.cleaner.backoff.ms": 200}
COMPACT_SEGMENT_BYTES = 50_000_000
COMPACT_LATER = {"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000",
                 "segment.bytes": str(COMPACT_SEGMENT_BYTES)}
STARTS = 5


class TemporaryCluster(harness.Heliograph):
    """Without --dir: its data is deleted at exit, so it does not sync its metadata."""

    def command(self, ready_file):
        command = super().command(ready_file)
        at = command.index("--dir")
        return command[:at] + command[at + 2:]

    def start(self):
        return super().start(environment={"TMPDIR": str(self.directory)})


def starts(kind):
    """Medians: ready_ms, wall ms from spawn to the ready file, idle bytes, the anonymous ones."""
    ready, wall, idle, anonymous = [], [], [], []
    for _ in range(STARTS):
        cluster = kind(nodes=3)
        began = time.monotonic()
        cluster.start()
        wall.append((time.monotonic() - began) * 1000)
        ready.append(cluster.ready["ready_ms"])
        time.sleep(1)
        idle.append(cluster.memory())
        anonymous.append(cluster.process.memory("RssAnon"))
        cluster.close()
    return map(statistics.median, (ready, wall, idle, anonymous))


def kafka_start():
    """(ms from spawn to a Metadata response with three nodes, idle bytes), format included."""
    began = time.monotonic()
    with rival.Kafka(nodes=3) as kafka:
        wall = (time.monotonic() - began) * 1000
        time.sleep(1)
        return wall, kafka.memory()


def fill_keyed(cluster, topic, records=COMPACT_RECORDS):
    """Writes several records of each key."""
    client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "1", "linger.ms": 5,
                       "batch.size": 131072, "queue.buffering.max.kbytes": 65536})
    value, keys = b"v" * (RECORD_BYTES - 20), records // RECORDS_PER_KEY
    for at in range(records):
        while True:
            try:
                client.produce(topic, key=b"%012d" % (at % keys), value=value)
                break
            except BufferError:
                client.poll(0.01)
        client.poll(0)
    assert client.flush(60) == 0


def start_compaction(cluster, topic):
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[ConfigEntry(
        "min.compaction.lag.ms", "0", incremental_operation=AlterConfigOpType.SET)])
    admin = harness.admin(cluster.bootstrap)
    admin.incremental_alter_configs([resource])[resource].result(20)


def is_compacted(cluster, topic, records=COMPACT_RECORDS):
    """Whether little more is left than a record per key and the last segment."""
    directory = next(Path(cluster.data()).rglob(f"{topic}-0"))
    left = 0
    for file in directory.glob("*.log"):
        try:
            left += file.stat().st_size
        except FileNotFoundError:
            return False
    live = records // RECORDS_PER_KEY * RECORD_BYTES
    return left < 1.2 * live + COMPACT_SEGMENT_BYTES


def compact(cluster, records=COMPACT_RECORDS):
    """(MB/s, MB of memory that a compaction took)"""
    def is_done():
        memory.append(cluster.memory())
        return is_compacted(cluster, topic, records)

    with temporary_topic(cluster, 1, **COMPACT_LATER) as topic:
        fill_keyed(cluster, topic, records)
        memory = [cluster.memory()]
        start_compaction(cluster, topic)
        began = time.monotonic()
        harness.eventually(is_done, 600, "the compaction", interval=0.01, retry_on=())
        seconds = time.monotonic() - began
    return records * RECORD_BYTES / 1e6 / seconds, (max(memory) - memory[0]) / 1e6


def produce_while_compacting(cluster):
    """Produce throughput while compactions run, in percent of that without."""
    topics = [f"busy-{at}" for at in range(12)]
    for topic in topics:
        create(cluster, topic, 1, **COMPACT_LATER)
        fill_keyed(cluster, topic)
    create(cluster, "alone", 1)
    create(cluster, "beside", 1)
    records = PRODUCE_RECORDS // 4
    perf(cluster, "alone", WARM_UP_RECORDS)
    alone = perf(cluster, "alone", records)
    for topic in topics:
        start_compaction(cluster, topic)
    beside = perf(cluster, "beside", records)
    if is_compacted(cluster, topics[-1]):
        print("the compactions ended before the producer", file=sys.stderr)
    return 100 * alone / beside


def measure_start(report):
    ready, wall, idle, anonymous = starts(harness.Heliograph)
    temporary, *_ = starts(TemporaryCluster)
    kafka_wall, kafka_idle = kafka_start()
    report.line("three nodes: start to topics creatable", ready, "ms", kafka_wall, 40, True)
    report.line("the same, seen from outside", wall, "ms", kafka_wall)
    report.line("the same, with temporary data", temporary, "ms", None, 40, True)
    report.line("three nodes: idle memory", idle / 1e6, "MB", kafka_idle / 1e6, 25, True)
    report.line("the same, without the program's files", anonymous / 1e6, "MB")


def measure_compaction(report):
    with rival.Kafka(overrides=COMPACT_AT_ONCE) as kafka:
        [(kafka_rate, _)] = rival.warm_runs(lambda: compact(kafka), rival.jvms(kafka))
    with harness.Heliograph(nodes=1, overrides=COMPACT_AT_ONCE) as cluster:
        rate, memory = compact(cluster)
        beside = produce_while_compacting(cluster)
    report.line("compaction, 10 records per key", rate, "MB/s", kafka_rate)
    report.line("compaction: memory it took", memory, "MB")
    report.line("produce while compacting, of that without", beside, "%")


# The rows of the standard case, which share one Kafka.
STANDARD = {
    "break": bench_copying.measure_break,
    "first-copy": bench_copying.measure_first_copy,
    "idle": bench_idle.measure,
    "failover": bench_commands.measure_failover,
    "drill": bench_commands.measure_drill,
    "large-failback": bench_commands.measure_failback,
}
# Latencies come early: a large copy leaves the disk busy for a while.
PARTS = {"start": measure_start, "file": bench_file.measure, "idle-dev": bench_idle_dev.measure,
         "latencies": bench_mirroring.measure_latencies,
         "chaos": bench_chaos.measure, "journal": bench_journal.measure,
         "chaos-test": bench_chaos_test.measure, "spring": bench_spring.measure,
         "produce": bench_throughput.measure_produce, "mirroring": bench_mirroring.measure,
         "compaction": measure_compaction, "processes": bench_processes.measure,
         "replication": bench_throughput.measure_replication,
         "mirrormaker": bench_mirrormaker.measure, "security": bench_security.measure,
         "distance": bench_distance.measure, "attacks": bench_attacks.measure,
         "forwarding": bench_forwarding.measure, "failback": bench_distance.measure_failback,
         "commits": bench_commits.measure,
         "first-transaction": bench_coordinators.measure_first_transaction,
         "share": bench_coordinators.measure_share, "round-trips": bench_round_trips.measure,
         "groups": bench_coordinators.measure_groups,
         "large-failover": bench_scale.measure_failovers,
         "restart": bench_scale.measure_restart, "scale": bench_scale.measure,
         "restore": bench_restore.measure, "features": features.measure, **STANDARD,
         "soak": bench_soak.measure}
# These parts take all their runs from the same JVMs, because a warm-up takes minutes.
SELF_REPEATING = {"produce", "replication", "mirrormaker"}


def repeat(part, arguments, report):
    """Returns the figures of all runs of a part, or none if they are incomplete."""
    runs, report.rows = arguments.runs, []
    if part == "features":
        # It prints its own table.
        PARTS[part](report, runs, arguments.rows, arguments.baseline)
        return results.combine(report.rows, runs)
    if part in SELF_REPEATING:
        PARTS[part](report, runs)
    else:
        for _ in range(runs):
            PARTS[part](report)
    rows = results.combine(report.rows, runs)
    if runs > 1:
        print(f"The median and the range of {runs} runs:")
        for row in rows:
            figures = (results.summary(row[it], row["unit"])
                       for it in ("heliograph", "other") if row[it])
            print(f"{row['what']:<44}", ", against ".join(figures), flush=True)
    return rows


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench.sh")
    parser.add_argument("parts", nargs="*", help=", ".join(PARTS))
    parser.add_argument("--runs", type=int, choices=range(1, 10), default=1, metavar="N",
                        help="run each part N times, and print the medians and ranges")
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--alone", action="store_true",
                        help="leave out Kafka in the parts produce, replication and features")
    either.add_argument("--save", action="store_true",
                        help="update tests/bench/results.json and the README's chart")
    parser.add_argument("--rows", type=features.select, default=features.ROWS, metavar="NAMES",
                        help="only these rows of the part features, such as 'tls-*,metadata'")
    parser.add_argument("--baseline", type=Path, metavar="FILE",
                        help="another Heliograph binary, to measure too in the part features")
    arguments = parser.parse_args()
    if arguments.save and arguments.rows != features.ROWS:
        parser.error("--save replaces all rows of a part, so it cannot be combined with --rows")
    if arguments.baseline and not arguments.baseline.is_file():
        parser.error(f"--baseline: there is no file {arguments.baseline}")
    parts = arguments.parts
    unknown = [part for part in parts if part not in PARTS]
    if unknown:
        print(f"unknown: {', '.join(unknown)}; known: {', '.join(PARTS)}", file=sys.stderr)
        return 2
    harness.compile_java()
    harness.archive_classes()
    harness.jvm_flags = []
    report = Report(arguments.alone)
    if parts != ["features"]:
        print(f"{'':<44} {'Heliograph':>10} {'Kafka 4.4':>10}")
    for part in parts or [part for part in PARTS if part != "soak"]:
        if part not in STANDARD:
            standard_case.close()
        rows = repeat(part, arguments, report)
        if arguments.save and rows:
            results.save(part, rows)
    return 1 if report.broken else 0


if __name__ == "__main__":
    sys.exit(main())
