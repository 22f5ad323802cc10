"""A steady load of numbered records that remembers what was acknowledged.

One producer runs on a thread of its own. Tests compare its acknowledgements with what they read.
"""

import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition


class Load:
    """Produces `rate` records a second until stopped; survives a cluster that goes away."""

    def __init__(self, bootstrap, topic, rate=500, size=100, **settings):
        self.topic = topic
        self.pause = 1.0 / rate
        self.padding = "x" * size
        self.acknowledged = {}
        self.failed = []
        self.sent = 0
        self.running = True
        self.producer = Producer({
            "bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True,
            "linger.ms": 5, "message.timeout.ms": 60_000, "reconnect.backoff.max.ms": 200,
            "retry.backoff.max.ms": 200, "log_level": 0, **settings})
        self.thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        if self.running:
            self.abandon()

    def _delivered(self, error, message):
        if error:
            self.failed.append(error)
        else:
            self.acknowledged[message.key().decode()] = (message.partition(), message.offset())

    def _run(self):
        while self.running:
            try:
                self.producer.produce(self.topic, key=str(self.sent),
                                      value=f"{self.sent} {self.padding}",
                                      on_delivery=self._delivered)
                self.sent += 1
            except BufferError:
                pass
            self.producer.poll(0)
            time.sleep(self.pause)

    def stop(self, timeout=60):
        """Stops, and waits until everything sent has a response."""
        self.running = False
        self.thread.join(10)
        assert self.producer.flush(timeout) == 0, "records without a response"
        return self.acknowledged

    def abandon(self):
        """Stops without waiting for responses: the cluster is gone."""
        self.running = False
        self.thread.join(10)
        self.producer.poll(0)
        self.producer.purge()
        self.producer.flush(2)
        return self.acknowledged


def read_all(bootstrap, topic, partitions, isolation="read_committed", timeout=60, **settings):
    """Every record from the start to the current end: [(partition, offset, key, value)]."""
    client = Consumer({"bootstrap.servers": bootstrap, "group.id": "read-all", "log_level": 0,
                       "enable.auto.commit": False, "isolation.level": isolation,
                       "enable.partition.eof": True, "auto.offset.reset": "earliest", **settings})
    found, ended, ends = [], set(), {}
    deadline = time.monotonic() + timeout
    client.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    while len(ended) < partitions:
        assert time.monotonic() < deadline, f"{topic}: {len(found)} records, ended {ended}"
        for message in client.consume(2000, 0.5):
            if message.error() and message.error().code() == -191:  # end of the partition
                ended.add(message.partition())
            elif not message.error():
                key = message.key().decode() if message.key() else None
                found.append((message.partition(), message.offset(), key, message.value()))
                # Under steady load no fetch comes back empty, so the client reports no end.
                if message.partition() not in ends:
                    at = TopicPartition(topic, message.partition())
                    ends[at.partition] = client.get_watermark_offsets(at, cached=True)[1]
                if 0 <= ends[message.partition()] <= message.offset():
                    ended.add(message.partition())
    client.close()
    return found


def assert_kept(acknowledged, records, what):
    """Every acknowledged record exists exactly once, at its offset.

    The offset is None if the client resent a record and learned only from later responses that the
    first attempt was stored: then it knows just the partition.
    """
    seen = {}
    for partition, offset, key, _ in records:
        assert key not in seen, f"{what}: {key} is there twice: {seen[key]}, {(partition, offset)}"
        seen[key] = (partition, offset)

    def kept(key, partition, offset):
        at = seen.get(key)
        return at == (partition, offset) or (offset is None and at and at[0] == partition)
    lost = {key: f"{at}, now {seen.get(key)}" for key, at in acknowledged.items()
            if not kept(key, *at)}
    some = dict(list(lost.items())[:10])
    assert not lost, f"{what}: {len(lost)} of {len(acknowledged)} lost or moved: {some}"


class Reader:
    """Reads a topic from its start until it is closed, and remembers the records.

    Never resets by itself: an offset that has disappeared is a fault. In each partition it may
    skip as many offsets as there are `control_records`.
    """

    def __init__(self, bootstrap, topic, partitions, control_records=0, **settings):
        self.control_records = dict.fromkeys(range(partitions), control_records)
        self.seen = {}
        self.faults = []
        self.running = True
        self.next = dict.fromkeys(range(partitions), 0)
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": "reader", "log_level": 0,
            "enable.auto.commit": False, "auto.offset.reset": "error",
            "fetch.wait.max.ms": 50, "reconnect.backoff.max.ms": 200, **settings})
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in self.next])
        self.thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.running = False
        self.thread.join(20)
        self.consumer.close()

    def _run(self):
        while self.running:
            for message in self.consumer.consume(500, 0.1):
                if message.error():
                    self._failed(message.error())
                else:
                    self._saw(message)

    def _failed(self, error):
        # The client retries what failed with a node; any other error is a fault.
        retried = "_TRANSPORT", "_ALL_BROKERS_DOWN", "_RESOLVE"
        if not error.retriable() and error.name() not in retried:
            self.faults.append(str(error))

    def _saw(self, message):
        partition, offset = message.partition(), message.offset()
        skipped = offset - self.next[partition]
        if 0 <= skipped <= self.control_records[partition]:
            self.control_records[partition] -= skipped
        else:
            self.faults.append(f"{partition}: read {offset} in place of {self.next[partition]}")
        self.next[partition] = offset + 1
        self.seen[partition, offset] = message.key().decode()

    def assert_never_went_back(self, records):
        """There was no fault, and every record read still exists, unchanged."""
        assert not self.faults, self.faults[:5]
        now = {(partition, offset): key for partition, offset, key, _ in records}
        gone = [at for at, key in self.seen.items() if now.get(at) != key]
        assert not gone, f"{len(gone)} records read once are gone or changed: {gone[:5]}"
