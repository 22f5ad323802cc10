"""Measures three `heliograph server` processes beside three of Apache Kafka, both with Kafka's
default timing and three replicas. CPU time is the sum over the three processes."""

import os
import statistics

import harness
from bench_mirroring import fail_over
from harness.clusters import servers
from measure import RECORD_BYTES, cpu_seconds, perf

RECORDS = int(os.environ.get("BENCH_PRODUCE_RECORDS", 1_000_000))
LATENCY_SECONDS = int(os.environ.get("BENCH_LATENCY_SECONDS", 10))
FAILOVER_TOPICS = int(os.environ.get("BENCH_FAILOVER_TOPICS", 1000))
# Single rounds differ by a third.
FAILOVER_ROUNDS = 7
SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2}


def three_nodes(together=()):
    return servers.Cluster(overrides=SETTINGS, timeouts=servers.DEFAULT_TIMEOUTS,
                           together=together)


def latency(cluster):
    """The median and 99th percentile in microseconds, with one write in flight."""
    topic = harness.create_topic(cluster, "latency", 1)
    text = harness.java("WriteLatency", cluster.bootstrap, topic, 2 * LATENCY_SECONDS,
                        LATENCY_SECONDS)
    return [int(number) for number in text.split()]


def produce(cluster):
    """(MB/s, MB per CPU second of the brokers), after a warm-up"""
    def cpu():
        return sum(map(cpu_seconds, cluster.processes.values()))
    topic = harness.create_topic(cluster, "measured", 3)
    perf(cluster, topic, RECORDS)
    before = cpu()
    seconds = perf(cluster, topic, RECORDS)
    megabytes = RECORDS * RECORD_BYTES / 1e6
    return megabytes / seconds, megabytes / (cpu() - before)


def measure(report):
    rounds = [[fail_over(FAILOVER_TOPICS, three_nodes(together)) for together in ([(1, 2, 3)], [])]
              for _ in range(FAILOVER_ROUNDS)]
    one, three = map(statistics.median, zip(*rounds))
    what = f"failover of {FAILOVER_TOPICS} topics, RF 3"
    report.line(f"{what}, 1 process", one, "ms")
    report.line(f"{what}, 3 processes", three, "ms", None, 1.5 * one, True)


def measure_replication(report):
    # Latencies first: a large load leaves the disk busy for a while.
    with harness.Kafka(nodes=3, overrides=SETTINGS) as kafka:
        kafka_median, kafka_p99 = latency(kafka)
        kafka_rate, kafka_cpu = produce(kafka)
    with three_nodes() as cluster:
        median, p99 = latency(cluster)
        rate, per_cpu = produce(cluster)
    report.line("3 processes: one write in flight, median", median, "µs", kafka_median)
    report.line("the same, 99th percentile", p99, "µs", kafka_p99, kafka_p99 / 2, True)
    report.line("3 processes: produce 1 KiB, acks=all, RF 3", rate, "MB/s", kafka_rate)
    report.line("the same, per broker CPU second", per_cpu, "MB/CPU s", kafka_cpu, 8 * kafka_cpu)
