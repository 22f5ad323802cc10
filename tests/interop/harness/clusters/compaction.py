"""Keyed records for compacted topics, and what compaction must leave of them."""

import random
import time

from confluent_kafka import Producer

import harness
from harness.clients import load

# Whatever is due is deleted within a second.
QUICK = {"log.retention.check.interval.ms": 200, "log.cleaner.backoff.ms": 200}
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1000",
             "min.cleanable.dirty.ratio": "0.01"}


class Keyed:
    """Writes the same keyed records to any cluster, and knows what compaction must leave."""

    def __init__(self, seed=7):
        self.random = random.Random(seed)
        self.latest = {}
        self.next = 0

    def write(self, client, topic, count):
        """Without a flush in between, a batch may hold several records of a key."""
        for at in range(count):
            key = f"key {self.random.randrange(40)}"
            value = None if self.random.random() < 0.1 else f"{self.next} " + "v" * 300
            self.put(client, topic, key, value)
            if at % 25 == 24:
                assert client.flush(30) == 0

    def put(self, client, topic, key, value):
        client.produce(topic, key=key, value=value)
        self.latest[key] = (self.next, value)
        self.next += 1

    def expected(self):
        return sorted((0, offset, key, value.encode() if value is not None else None)
                      for key, (offset, value) in self.latest.items())

    def fill(self, cluster, topic, rounds=3):
        """Writes some segments, and one record more, so that all others are in full ones."""
        client = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 50,
                           "compression.type": "lz4", "log_level": 0})
        for _ in range(rounds):
            self.write(client, topic, 500)
            time.sleep(1.1)
        self.put(client, topic, f"end {self.next}", "end")
        assert client.flush(30) == 0


def wait_compacted(cluster, topic, expected):
    def is_compacted():
        found = load.read_all(cluster.bootstrap, topic, 1)
        assert found == expected, (len(found), len(expected), found[:3], expected[:3])
        return True
    harness.eventually(is_compacted, 40, f"only the latest records in {topic}", interval=0.3)


def transact(kafka, keyed, topic):
    """Two transactions with the same keys: the second is aborted."""
    client = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "t",
                       "log_level": 0})
    client.init_transactions(20)
    client.begin_transaction()
    for at in range(10):
        keyed.put(client, topic, f"key {at}", "committed")
    client.commit_transaction(20)
    keyed.next += 1  # the marker
    client.begin_transaction()
    for at in range(5, 15):
        client.produce(topic, key=f"key {at}", value="aborted")
    client.flush(20)
    client.abort_transaction(20)
    keyed.next += 11
