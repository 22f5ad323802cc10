"""Measures what an idle standby costs Kafka in the standard case.

The bytes are those of requests and responses together. BENCH_IDLE_SECONDS sets the length of the
measurement; the default covers the mirror's longest interval.
"""

import os
import time

import standard_case
from measure import cluster_cpu_seconds

SECONDS = float(os.environ.get("BENCH_IDLE_SECONDS", 300))
KB_PER_S_MAX = 100


def processor_share(kafka, seconds):
    """Waits, and returns how much of one core Kafka has used meanwhile, in percent."""
    before = cluster_cpu_seconds(kafka)
    time.sleep(seconds)
    return 100 * (cluster_cpu_seconds(kafka) - before) / seconds


def measure(report):
    case = standard_case.shared()
    with case.standby("--forward") as standby:
        # A new mirror syncs more often at first.
        time.sleep(SECONDS / 10)
        with case.link.recording() as traffic:
            mirrored = processor_share(case.kafka, SECONDS)
        # A standby that has lost Kafka would cause little traffic too.
        standby.run("status")
    print(traffic)
    report.line("idle standby: traffic with Kafka", traffic.bytes / 1000 / SECONDS, "kB/s",
                target=KB_PER_S_MAX, at_most=True)
    report.line("the same: requests", len(traffic) / SECONDS, "per second")
    report.line("the same: Kafka's CPU time", mirrored, "% of a core")
    report.line("Kafka's CPU time without a standby", processor_share(case.kafka, SECONDS / 5),
                "% of a core")
