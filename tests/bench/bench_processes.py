"""Compares a failover to three `heliograph server` processes with one to a single process.

Both have three nodes, three replicas and Kafka's default timing.
"""

import os
import statistics

from bench_mirroring import fail_over
from harness.clusters import servers

FAILOVER_TOPICS = int(os.environ.get("BENCH_FAILOVER_TOPICS", 1000))
# Single rounds differ by a third.
FAILOVER_ROUNDS = 7
SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2}


def three_nodes(together=()):
    return servers.Cluster(overrides=SETTINGS, timeouts=servers.DEFAULT_TIMEOUTS,
                           together=together)


def measure(report):
    rounds = [[fail_over(FAILOVER_TOPICS, three_nodes(together)) for together in ([(1, 2, 3)], [])]
              for _ in range(FAILOVER_ROUNDS)]
    one, three = map(statistics.median, zip(*rounds))
    what = f"failover of {FAILOVER_TOPICS} topics, RF 3"
    report.line(f"{what}, 1 process", one, "ms")
    report.line(f"{what}, 3 processes", three, "ms", None, 1.5 * one, True)
