"""What the benchmarks share: a load from Kafka's own tool, CPU time, and the report.

A figure below 80 % of its target is marked SHORT; one below half of it fails the run. MB is a
million bytes.
"""

import os
import re
from collections import namedtuple

import harness
from confluent_kafka.admin import NewTopic

RECORD_BYTES = 1024
TICKS = os.sysconf("SC_CLK_TCK")

Row = namedtuple("Row", "what value unit other")


def cpu_seconds(process):
    """User and system time of a process so far."""
    fields = open(f"/proc/{process.pid}/stat").read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def broker(cluster):
    return cluster.process if cluster.name == "heliograph" else cluster.processes[1]


def create(cluster, topic, partitions, **config):
    admin = harness.admin(cluster.bootstrap)
    admin.create_topics([NewTopic(topic, partitions, 1, config=config)])[topic].result(30)


def perf(cluster, topic, records, record_bytes=RECORD_BYTES, **settings):
    """Runs ProducerPerformance and returns its seconds."""
    properties = {"acks": "all", "batch.size": 131072, "linger.ms": 5,
                  "buffer.memory": 67108864, **settings}
    text = harness.java(
        harness.TOOLS + "ProducerPerformance", "--topic", topic, "--num-records", records,
        "--record-size", record_bytes, "--throughput", -1, "--command-property",
        f"bootstrap.servers={cluster.bootstrap}",
        *(f"{key}={value}" for key, value in properties.items()), timeout=300)
    last = [line for line in text.splitlines() if "records sent" in line][-1]
    rate = float(re.search(r"([\d.]+) records/sec", last).group(1))
    return records / rate


class Report:
    def __init__(self):
        self.broken = False
        self.rows = []

    def line(self, what, value, unit, kafka=None, target=None, at_most=False):
        """Prints a row. The target is a minimum, or a maximum if `at_most`."""
        self.rows.append(Row(what, value, unit, kafka))
        verdict = ""
        if target is not None:
            share = target / max(value, target) if at_most else value / target
            verdict = f"{'at most' if at_most else 'at least'} {target:.0f}: "
            verdict += "ok" if share >= 1 else "nearly" if share >= 0.8 else "SHORT"
            if share < 0.5:
                verdict += ", below half"
                self.broken = True
        beside = "" if kafka is None else f"{kafka:10.1f}"
        print(f"{what:<44} {value:10.1f} {beside:>10} {unit:<14} {verdict}", flush=True)
