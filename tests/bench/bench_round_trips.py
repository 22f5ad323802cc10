"""Times a mirror's operations with many small topics and groups, 80 ms away from Apache Kafka.
BENCH_TOPICS sets the number of each.
"""

import contextlib
import os
import time

import harness
import rival
from harness.standby import many_topics

COUNT = int(os.environ.get("BENCH_TOPICS", 1000))


def measure(report):
    @contextlib.contextmanager
    def timed(name):
        began = time.monotonic()
        yield
        report.line(f"80 ms, {COUNT} topics: {name}", time.monotonic() - began, "s")

    with (rival.DistantKafka(0.08, many_topics.KAFKA) as kafka,
          harness.Heliograph(nodes=1, overrides=many_topics.STANDBY) as standby):
        many_topics.there_and_back(kafka, standby, COUNT, timed)
