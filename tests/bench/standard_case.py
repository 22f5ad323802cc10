"""The standard case: a large Apache Kafka in another region.

Kafka has one broker with 1,000 topics, 5,000 partitions and 500 groups. It is 80 ms away, and each
connection carries 2 MB/s, which is what Kafka's default socket buffers allow. BENCH_SCALE
multiplies the numbers of topics and groups: 0.02 is a quick trial.
"""

import atexit
import contextlib
import functools
import os
import struct

import harness
import rival
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.hosts.link import Link
from harness.hosts.relay import OFFSET_COMMIT
from harness.protocol import group_offsets, wire
from harness.standby import many_topics
from harness.standby.cluster import Standby
from harness.standby.many_topics import string

SCALE = float(os.environ.get("BENCH_SCALE", 1))
GROUPS = max(1, round(500 * SCALE))
TOPICS = 2 * GROUPS
PARTITIONS_PER_TOPIC = 5
RECORDS_PER_PARTITION = 3
ROUND_TRIP = 0.08
CONNECTION_BYTES_PER_S = 2e6
MIRROR = "standard"
# Seconds for each step. Only a hang should exceed it.
TIMEOUT = 1200


class MeasuredStandby(Standby):
    """Its commands may take long, and their output stays out of the report."""

    timeout = TIMEOUT
    prints_commands = False

    def _command_line(self, action, *options):
        return super()._command_line(action, "--on", self.bootstrap, "--name", MIRROR, *options)


class StandardCase:
    """`kafka.bootstrap` is near, for preparations. `kafka.far` is behind `link`. Each group reads
    two topics, and has one record left in each partition."""

    def __init__(self, kafka):
        self.kafka, self.link = kafka, kafka.relay
        self.link.window = CONNECTION_BYTES_PER_S * ROUND_TRIP
        self.topics = [f"standard-{at:04}" for at in range(TOPICS)]
        self.groups = {f"readers-{at:03}": self.topics[2 * at:2 * at + 2] for at in range(GROUPS)}
        admin = harness.admin(kafka.bootstrap)
        new = [NewTopic(topic, PARTITIONS_PER_TOPIC, 1) for topic in self.topics]
        for created in admin.create_topics(new, request_timeout=TIMEOUT).values():
            created.result()
        harness.eventually(lambda: not any(map(any, self.ends(kafka).values())), TIMEOUT,
                           "a leader for each partition", interval=2)
        self.write(kafka, self.topics, RECORDS_PER_PARTITION)
        self.commit(kafka)

    def ends(self, cluster, topics=None):
        """The log ends of each topic, in a cluster of one node."""
        with wire.Connection(cluster.bootstrap, TIMEOUT) as connection:
            return {topic: wire.log_ends(connection, topic, PARTITIONS_PER_TOPIC)
                    for topic in topics or self.topics}

    def write(self, cluster, topics, records=1, size=100):
        """Writes that many records to each partition of the topics."""
        errors = []
        client = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0,
                           "enable.idempotence": True})
        for topic in topics:
            for partition in list(range(PARTITIONS_PER_TOPIC)) * records:
                client.produce(topic, os.urandom(size), partition=partition,
                               on_delivery=lambda error, _: errors.append(error))
        assert client.flush(TIMEOUT) == 0 and not any(errors), next(filter(None, errors), None)

    def commit(self, cluster, lag=1):
        """Leaves every group with `lag` records in each partition, in a cluster of one node."""
        ends = self.ends(cluster)
        with wire.Connection(cluster.bootstrap, TIMEOUT) as connection:
            connection.call(group_offsets.FIND_COORDINATOR, 0, string("any"), flexible=False)
            for group, topics in self.groups.items():
                body = string(group) + struct.pack(">ihqi", -1, 0, -1, len(topics))
                for topic in topics:
                    body += string(topic) + struct.pack(">i", PARTITIONS_PER_TOPIC)
                    body += b"".join(struct.pack(">iqh", partition, end - lag, 0)
                                     for partition, end in enumerate(ends[topic]))
                harness.eventually(lambda body=body: connection.call(
                    OFFSET_COMMIT, 2, body, flexible=False)[0].data.endswith(b"\0\0"), TIMEOUT)

    @contextlib.contextmanager
    def standby(self, *options, nodes=1):
        """Yields a new standby once it is READY. The options are those of `standby create`."""
        self.link.heal()
        with MeasuredStandby(nodes) as standby:
            standby.run("create", "--from", self.kafka.far, "--yes", *options)
            standby.wait_ready()
            yield standby


_running = contextlib.ExitStack()


@functools.cache
def shared():
    """The case, which is set up once for all rows. A row may add records and cut the link, but it
    must leave Kafka running, and delete any topics of its own."""
    kafka = rival.DistantKafka(ROUND_TRIP, many_topics.KAFKA, Link)
    return StandardCase(_running.enter_context(kafka))


@atexit.register
def close():
    """Ends the shared Kafka, so that it does not disturb other measurements."""
    shared.cache_clear()
    _running.close()
