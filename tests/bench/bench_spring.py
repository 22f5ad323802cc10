"""Runs one small Spring suite with our annotation and with @EmbeddedKafka, each in a new JVM.

Our time includes unpacking the binary, which happens only once on a machine. The Kafka is not
4.4, but the version that Spring Boot chooses.
"""

import re
import tempfile
from pathlib import Path

from harness import java_packages

SUITE = Path(__file__).with_name("SpringSuiteTest.java")
# With Boot 4.2.0, three brokers of @EmbeddedKafka fail in their Raft threads, and hang.
BOOT = "4.0.10"
OURS = "io.heliograph.spring.EmbeddedHeliograph"
SPRINGS = "org.springframework.kafka.test.context.EmbeddedKafka"
# Otherwise Kafka's brokers would be charged for thousands of log lines.
NO_LOG = '<configuration><root level="OFF"/></configuration>'


def run_suite(directory, annotation):
    """Milliseconds for the starts, for starts and stops, and for the whole suite."""
    project = java_packages.copy_example(directory / annotation, BOOT)
    source = SUITE.read_text().replace(OURS, annotation)
    (project / "src/test/java/example" / SUITE.name).write_text(source)
    (project / "logback.xml").write_text(NO_LOG)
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
        starts, clusters, suite = run_suite(Path(name), OURS)
        kafka_starts, kafka_clusters, kafka_suite = run_suite(Path(name), SPRINGS)
    print(f"(Kafka here is @EmbeddedKafka of Spring Boot {BOOT})")
    report.line("Spring: start and stop 3 clusters of 3", clusters, "ms", kafka_clusters,
                kafka_clusters / 20, True)
    report.line("the same, only the starts", starts, "ms", kafka_starts)
    report.line("Spring: the whole suite", suite, "ms", kafka_suite)
