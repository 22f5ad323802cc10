"""Runs one small Spring suite with our annotation and with @EmbeddedKafka, each in a new JVM.

Each runs twice, and the second run counts. Our first also unpacks the binary, as happens once on
a machine. The Kafka is not 4.4 but Spring Boot's default: 3.9, with ZooKeeper.
"""

import re
import tempfile
from pathlib import Path

from harness.packages import java_packages

SUITE = Path(__file__).with_name("SpringSuiteTest.java")
# With Boot 4.0.10 and 4.2.0, two of @EmbeddedKafka's three brokers lose their Raft thread.
BOOT = "3.5.16"
OURS = "io.heliograph.spring.EmbeddedHeliograph"
SPRINGS = "org.springframework.kafka.test.context.EmbeddedKafka"
# Otherwise Kafka's brokers would be charged for thousands of log lines.
NO_LOG = '<configuration><root level="OFF"/></configuration>'


def run_twice(directory, annotation):
    project = java_packages.copy_example(directory / annotation, BOOT)
    source = SUITE.read_text().replace(OURS, annotation)
    (project / "src/test/java/example" / SUITE.name).write_text(source)
    (project / "logback.xml").write_text(NO_LOG)
    return run_suite(project), run_suite(project)


def run_suite(project):
    """Milliseconds for the starts, for starts and stops, and for the whole suite."""
    printed = java_packages.maven_test(project, f"-Dtest={SUITE.stem}",
                                       "-Dlogback.configurationFile=logback.xml")
    starts, stops = ([int(ns) / 1e6 for ns in re.findall(rf"cluster {what}: (\d+) ns", printed)]
                     for what in ("start", "stop"))
    assert len(starts) == len(stops) == 3, printed
    seconds = float(re.search(r"Time elapsed: ([\d.]+) s", printed)[1])
    return sum(starts), sum(starts + stops), 1000 * seconds


def measure(report):
    with tempfile.TemporaryDirectory() as name:
        java_packages.install(Path(name))
        (_, first, _), (starts, clusters, suite) = run_twice(Path(name), OURS)
        _, (kafka_starts, kafka_clusters, kafka_suite) = run_twice(Path(name), SPRINGS)
    print(f"(Kafka here is @EmbeddedKafka of Spring Boot {BOOT})")
    report.line("Spring: start and stop 3 clusters of 3", clusters, "ms", kafka_clusters,
                kafka_clusters / 20, True)
    report.line("the same, with unpacking the binary", first, "ms")
    report.line("the same, only the starts", starts, "ms", kafka_starts)
    report.line("Spring: the whole suite", suite, "ms", kafka_suite)
