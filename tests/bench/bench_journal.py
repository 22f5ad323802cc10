"""Measures what the journal costs `heliograph dev`, by comparing it with a cluster on which chaos
is off. Each write is a request with one small record, which is the worst case for the journal.

BENCH_JOURNAL_ROUNDS and BENCH_JOURNAL_WRITES set the number and the length of the rounds.
"""

import contextlib
import json
import os
import statistics
import time
import urllib.request

import harness
from harness.clients import transactions
from harness.protocol import batches, wire

ROUNDS = int(os.environ.get("BENCH_JOURNAL_ROUNDS", 40))
WRITES = int(os.environ.get("BENCH_JOURNAL_WRITES", 5_000))
CPU_PERCENT_MAX, MEMORY_MB_MAX = 5, 32
TOPIC, EMPTY_TOPIC = "orders", "empty"

# How often a filling load runs between two queries of the journal.
FILL_STEP = 500


class Workload:
    """A cluster, and the loads that fill the parts of its journal. Node 1 leads both topics."""

    def __init__(self, cluster, connection):
        self.cluster, self.connection = cluster, connection
        for topic in (TOPIC, EMPTY_TOPIC):
            harness.create_topic(cluster, topic, 1, [list(range(1, cluster.nodes + 1))])
        self.batch = batches.batch([batches.record(0, value=b"v" * 100)])

    def write(self, count):
        for _ in range(count):
            assert batches.produce(self.connection, TOPIC, 0, self.batch)[0] == 0

    def fetch_nothing(self, count):
        session = wire.FetchSession(self.connection)
        for _ in range(count):
            session.fetch({EMPTY_TOPIC: [(0, 0)]}, wait_ms=0)

    def commit(self, count):
        producer = transactions.producer(self.cluster, "payer")
        for _ in range(count):
            producer.begin_transaction()
            producer.produce(TOPIC, b"v", partition=0)
            producer.commit_transaction(20)

    def add_and_remove_rule(self, count):
        for _ in range(count):
            self.cluster.chaos("inject", name="unused", api="DeleteTopics", effect="close")
            self.cluster.chaos("remove-rule", rule="unused")

    def cpu_us_per_write(self):
        # Linux's CPU clock of another process. /proc counts in steps of 10 ms, which is coarse.
        clock = ~self.cluster.process.pid << 3 | 2
        before = time.clock_gettime(clock)
        self.write(WRITES)
        return 1e6 * (time.clock_gettime(clock) - before) / WRITES

    def fill(self, load, route):
        """Runs a load until the journal drops one of its entries, and returns how often it ran."""
        def page(after):
            url = f"{self.cluster.http}/api/{route}?all=true&last=0&after={after}"
            with urllib.request.urlopen(url) as response:
                return json.load(response)

        start, count = page(0)["next"], 0
        while not page(start)["dropped"]:
            load(self, FILL_STEP)
            count += FILL_STEP
        return count


@contextlib.contextmanager
def workloads(nodes):
    """Yields one with a journal, and one without."""
    with (harness.Heliograph(nodes) as on,
          harness.Heliograph(nodes, overrides={"chaos.enable": "false"}) as off,
          wire.Connection(on.ready["nodes"][0]["address"]) as to_on,
          wire.Connection(off.ready["nodes"][0]["address"]) as to_off):
        yield Workload(on, to_on), Workload(off, to_off)


def measure_cpu(report, nodes, name):
    with workloads(nodes) as (on, off):
        # In a full journal, each new entry also frees an old one.
        off.write(on.fill(Workload.write, "requests"))
        rounds = []
        for number in range(ROUNDS):
            order = (on, off) if number % 2 else (off, on)
            times = {workload: workload.cpu_us_per_write() for workload in order}
            rounds.append((times[on], times[off]))
    with_journal, without = map(statistics.median, zip(*rounds, strict=True))
    added = statistics.median(100 * (one / other - 1) for one, other in rounds)
    report.line(f"{name}: CPU time of a small write", with_journal, "µs")
    report.line("the same, without a journal", without, "µs")
    report.line("the same, added by the journal", added, "%", None, CPU_PERCENT_MAX, True)


def measure_memory(report):
    with workloads(1) as (on, off):
        for load, route in [(Workload.fetch_nothing, "requests"), (Workload.commit, "events"),
                            (Workload.write, "requests")]:
            load(off, on.fill(load, route))
        # Without chaos there are no rules, so all memory that this load takes counts.
        on.fill(Workload.add_and_remove_rule, "events")
        added = (on.cluster.memory() - off.cluster.memory()) / 1e6
    report.line("memory that a full journal adds", added, "MB", None, MEMORY_MB_MAX, True)


def measure(report):
    measure_cpu(report, 1, "one node")
    measure_cpu(report, 3, "three nodes")
    measure_memory(report)
