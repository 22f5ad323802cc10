"""A share group that reads partition 0 of one topic, driven by raw requests."""

import contextlib
import struct

import harness
from harness import wire
from harness.wire import TAGS, compact_array, compact_string

FIND_COORDINATOR, HEARTBEAT, FETCH, DESCRIBE_OFFSETS, ALTER_OFFSETS = 10, 76, 78, 90, 91
NON_EMPTY_GROUP = 68
RETRIABLE = (14, 15, 16)
# For a cluster's settings: members get their partitions soon.
QUICK = {"group.share.heartbeat.interval.ms": 200, "group.share.min.heartbeat.interval.ms": 200,
         "share.coordinator.state.topic.num.partitions": 3}


class ShareGroup:
    def __init__(self, cluster, name, topic):
        self.cluster, self.name, self.topic = cluster, name, topic

    def _call(self, key, version, body):
        """Returns the coordinator's response, after its throttle time."""
        def coordinator():
            with wire.Connection(self.cluster.bootstrap.split(",")[0]) as connection:
                found, _ = connection.call(FIND_COORDINATOR, 3,
                                           compact_string(self.name) + b"\0" + TAGS)
            _, code, _, _ = found.int32(), found.int16(), found.compact_string(), found.int32()
            return not code and f"{found.compact_string()}:{found.int32()}"
        with wire.Connection(harness.eventually(coordinator)) as connection:
            reader, _ = connection.call(key, version, body + TAGS)
        reader.int32()
        return reader

    def code(self, key, version, body):
        def attempt():
            code = self._call(key, version, compact_string(self.name) + body).int16()
            return code not in RETRIABLE and [code]
        return harness.eventually(attempt)[0]

    def _topics(self, partition):
        return compact_array([compact_string(self.topic) + compact_array([partition]) + TAGS])

    def alter(self, offset):
        """Returns the error code."""
        return self.code(ALTER_OFFSETS, 0, self._topics(struct.pack(">iq", 0, offset) + TAGS))

    def start(self):
        group = compact_string(self.name) + self._topics(bytes(4)) + TAGS
        reader = self._call(DESCRIBE_OFFSETS, 0, compact_array([group]))
        reader.varint(), reader.compact_string(), reader.varint(), reader.compact_string()
        reader.uuid(), reader.varint(), reader.int32()
        return reader.int64()

    def wait_start(self, offset):
        harness.eventually(lambda: self.start() == offset, what=f"start offset {offset}")

    @contextlib.contextmanager
    def member(self):
        """One that joins, and fetches nothing."""
        def heartbeat(epoch):
            body = compact_string("idle") + struct.pack(">i", epoch) + compact_string(None)
            return self.code(HEARTBEAT, 1, body + compact_array([compact_string(self.topic)]))
        assert heartbeat(0) == 0
        yield
        assert heartbeat(-1) == 0

    def fetch(self):
        """Has the partition's leader load the state, and acknowledges nothing."""
        for address in self.cluster.bootstrap.split(","):
            with wire.Connection(address) as connection:
                partitions = compact_array([bytes(4) + compact_array([]) + TAGS])
                topic = wire.topic_id(connection, self.topic).bytes + partitions + TAGS
                connection.call(FETCH, 1, compact_string(self.name) + compact_string("idle")
                                + struct.pack(">6i", 0, 300, 1, 1000, 1, 1)
                                + compact_array([topic]) + compact_array([]) + TAGS)

    def work(self, end):
        """Runs Java's consumer up to an offset, and returns the offsets that it got."""
        output = harness.java("ShareWorker", self.cluster.bootstrap, self.name, self.topic, end)
        return list(map(int, output.split()))
