"""Shows whether memory, files, descriptors and metric series level off under hours of churn.

A source and a standby of two nodes run the load of soak_load.py for BENCH_SOAK_MINUTES (120).
Samples are appended to samples.csv in BENCH_SOAK_DIR (target/soak). To report on a run, also
while it lasts, give that directory to this file as its argument.

BENCH_SOAK_ROUNDS_AT_ONCE (1) multiplies the churn, for a shorter run. The growth per hour then
rises with it, but its limits do not.

For heap profiles, set BENCH_SOAK_JEMALLOC to the path of a libjemalloc.so.2 that can profile, as
Debian's can. That needs a binary without the feature `mimalloc`, which scripts/bench.sh then
builds. `jeprof --text --base=EARLY.heap BINARY LATE.heap` shows what has grown.
"""

import contextlib
import csv
import math
import os
import re
import shutil
import statistics
import sys
import time
from pathlib import Path

import harness
import soak_load
from harness.clusters.metrics import Scrape
from measure import Report, cpu_seconds

MINUTES = float(os.environ.get("BENCH_SOAK_MINUTES", 120))
DIRECTORY = Path(os.environ.get("BENCH_SOAK_DIR", harness.ROOT / "target" / "soak"))
JEMALLOC = os.environ.get("BENCH_SOAK_JEMALLOC")
ROUND_SECONDS = float(os.environ.get("BENCH_SOAK_ROUND_SECONDS", 2))
ROUNDS_AT_ONCE = int(os.environ.get("BENCH_SOAK_ROUNDS_AT_ONCE", 1))
SAMPLE_SECONDS = 60
NODES = {"source": 1, "standby": 2}
# The growth per hour that still counts as level, since the figures fluctuate.
GROWTH_MAX = {"rss_mb": 2, "heap_mb": 1, "disk_mb": 5, "files": 30, "descriptors": 10,
              "series": 30, "tasks": 10}
COLUMNS = ["cluster", "seconds", "rounds", "failures", "cpu_seconds", *GROWTH_MAX]


def new_cluster(name):
    directory = DIRECTORY / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    environment = {}
    if JEMALLOC:
        # Records a stack for every 16 KiB that are allocated, and writes a profile every 16 MiB.
        options = f"prof:true,lg_prof_sample:14,lg_prof_interval:24,prof_prefix:{directory}/new"
        environment = {"LD_PRELOAD": JEMALLOC, "MALLOC_CONF": options}
    return harness.Heliograph(NODES[name], soak_load.SETTINGS, directory, links="tcp",
                              environment=environment)


def live_bytes(profile):
    """Estimates the live heap: an allocation is sampled with a chance that grows with its size."""
    text = profile.read_text()
    period = int(re.match(r"heap_v2/(\d+)", text).group(1))
    total = 0
    for count, size in re.findall(r"^@.*\n +t\*: ([1-9]\d*): (\d+)", text, re.MULTILINE):
        total += int(size) / -math.expm1(-int(size) / int(count) / period)
    return total


def heap_mb(cluster, seconds):
    """Of the profiles since the last sample, keeps the one with the fewest temporary buffers."""
    profiles = sorted(cluster.directory.glob("new.*.heap"), key=lambda file: file.stat().st_mtime)
    # The newest may be incomplete.
    sizes = {profile: live_bytes(profile) for profile in profiles[:-1]}
    if not sizes:
        return None
    min(sizes, key=sizes.get).rename(cluster.directory / f"{seconds:06}.heap")
    for profile in sizes:
        profile.unlink(missing_ok=True)
    return round(min(sizes.values()) / 1e6, 3)


def file_sizes(directory):
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                yield Path(parent, name).stat().st_size


def sample(cluster, seconds):
    sizes = list(file_sizes(cluster.data()))
    # Without the program's own pages, which the kernel drops and loads as it likes.
    row = {"rss_mb": round(cluster.process.memory("RssAnon") / 1e6, 3),
           "heap_mb": heap_mb(cluster, seconds), "cpu_seconds": cpu_seconds(cluster.process),
           "disk_mb": round(sum(sizes) / 1e6, 3), "files": len(sizes),
           "descriptors": len(os.listdir(f"/proc/{cluster.process.pid}/fd"))}
    # A scrape that times out leaves a gap in these columns.
    with contextlib.suppress(AssertionError, OSError):
        scrape = Scrape(cluster)
        row.update(series=len(scrape.samples), tasks=sum(scrape.values("tasks")))
    return row


def run():
    with new_cluster("source") as source, new_cluster("standby") as standby, \
            open(DIRECTORY / "samples.csv", "w", buffering=1) as file:
        samples = csv.DictWriter(file, COLUMNS, lineterminator="\n")
        samples.writeheader()
        load = soak_load.Load(source, standby)
        began = time.monotonic()
        next_sample = 0
        while (seconds := int(time.monotonic() - began)) < 60 * MINUTES:
            if seconds >= next_sample:
                next_sample = seconds + SAMPLE_SECONDS
                for name, cluster in ("source", source), ("standby", standby):
                    assert cluster.alive(), cluster.tail()
                    samples.writerow({"cluster": name, "seconds": seconds, "rounds": load.rounds,
                                      "failures": load.failures, **sample(cluster, seconds)})
            load.run_rounds(ROUNDS_AT_ONCE)
            time.sleep(max(0, began + seconds + ROUND_SECONDS - time.monotonic()))


def summarize(report, directory):
    """Reports the slopes from the second third of the run to the last; in the first, caches fill.
    Compares peaks, since memory rises and falls with each snapshot of the metadata log."""
    with open(directory / "samples.csv") as file:
        rows = list(csv.DictReader(file))
    last = rows[-1]
    duration = int(last["seconds"]) + 1
    report.line("soak: duration", duration / 60, "minutes")
    report.line("soak: rounds", int(last["rounds"]), "")
    report.line("soak: failed steps", int(last["failures"]), "", None,
                1 + int(last["rounds"]) / 10, True)
    for name in NODES:
        for column, growth_max in GROWTH_MAX.items():
            thirds = [[], [], []]
            for row in rows:
                if row["cluster"] == name and row[column]:
                    thirds[3 * int(row["seconds"]) // duration].append(float(row[column]))
            if min(map(len, thirds)) < 2:
                print(f"{name}: {column} has too few samples")
                continue
            peaks = [statistics.quantiles(third, n=10, method="inclusive")[-1] for third in thirds]
            slope = (peaks[2] - peaks[1]) / (duration / 3 / 3600)
            report.line(f"{name}: growth of {column}", slope, "per hour", None, growth_max, True)
            print("  90th percentile in each third:", ", ".join(f"{it:.1f}" for it in peaks))


def measure(report):
    run()
    summarize(report, DIRECTORY)


if __name__ == "__main__":
    summarize(Report(), Path(sys.argv[1]))
