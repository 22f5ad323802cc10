"""Measures what an empty `heliograph dev` of three nodes costs while nobody uses it.

BENCH_IDLE_SECONDS (30) sets the length of the measurement.
"""

import contextlib
import os
import re
import time
from pathlib import Path

import harness
from measure import cpu_seconds

SECONDS = float(os.environ.get("BENCH_IDLE_SECONDS", 30))


def wake_ups(process):
    """For each thread, how often it has gone to sleep so far."""
    counts = {}
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        # A thread may end at any moment.
        with contextlib.suppress(OSError):
            status = (thread / "status").read_text()
            counts[thread.name] = int(re.search(r"\nvoluntary_ctxt_switches:\s+(\d+)", status)[1])
    return counts


def measure(report):
    with harness.TemporaryHeliograph(nodes=3) as cluster:
        # Lets the work of the start end.
        time.sleep(SECONDS / 5)
        cpu_before, before = cpu_seconds(cluster.process), wake_ups(cluster.process)
        time.sleep(SECONDS)
        used, after = cpu_seconds(cluster.process) - cpu_before, wake_ups(cluster.process)
    count = sum(after[thread] - before.get(thread, 0) for thread in after)
    report.line("idle dev: CPU time", used * 1000 / SECONDS, "ms per s")
    report.line("the same: wake-ups of its threads", count / SECONDS, "per second")
