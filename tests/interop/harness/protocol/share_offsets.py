"""A share group that reads one topic, driven by raw requests."""

import contextlib
import struct
import uuid

import harness
from harness.protocol import wire
from harness.protocol.group_offsets import coordinator
from harness.protocol.wire import TAGS, compact_array, compact_string

HEARTBEAT, FETCH, DESCRIBE_OFFSETS, ALTER_OFFSETS = 76, 78, 90, 91
DELETE_GROUPS, ACKNOWLEDGE, DELETE_OFFSETS = 42, 79, 92
ACCEPT, RELEASE, REJECT = 1, 2, 3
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
        with wire.Connection(coordinator(self.cluster, self.name)) as connection:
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

    def delete_offsets(self):
        """Returns the error code."""
        return self.code(DELETE_OFFSETS, 0, compact_array([compact_string(self.topic) + TAGS]))

    def delete(self):
        """Returns the error code."""
        reader = self._call(DELETE_GROUPS, 2, compact_array([compact_string(self.name)]))
        reader.varint(), reader.compact_string()
        return reader.int16()

    def wait_start(self, offset):
        harness.eventually(lambda: self.start() == offset, what=f"start offset {offset}")

    def idle_heartbeat(self, epoch):
        """An idle member joins with 0, and leaves with -1. Returns the error code."""
        body = compact_string("idle") + struct.pack(">i", epoch) + compact_string(None)
        return self.code(HEARTBEAT, 1, body + compact_array([compact_string(self.topic)]))

    @contextlib.contextmanager
    def member(self):
        """One that joins, and fetches nothing."""
        assert self.idle_heartbeat(0) == 0
        yield
        assert self.idle_heartbeat(-1) == 0

    @contextlib.contextmanager
    def worker(self, partitions):
        """A member that has been assigned that many partitions, in a cluster of one node."""
        member, epoch = uuid.uuid4().hex, 0

        def heartbeat():
            body = (compact_string(self.name) + compact_string(member) + struct.pack(">i", epoch)
                    + compact_string(None) + compact_array([compact_string(self.topic)]))
            return self._call(HEARTBEAT, 1, body)

        def is_assigned():
            nonlocal epoch
            reader = heartbeat()
            assert reader.int16() == 0
            _, _, epoch = reader.compact_string(), reader.compact_string(), reader.int32()
            _, is_present, topics = reader.int32(), reader.int8() > 0, reader.varint() - 1
            return (is_present and topics and reader.uuid() == topic_id
                    and len(reader.compact_array(reader.int32)) == partitions)
        with wire.Connection(self.cluster.bootstrap) as connection:
            topic_id = wire.topic_id(connection, self.topic)
            harness.eventually(is_assigned, 90, "an assignment")
            worker = Session(connection, self.name, member, topic_id, partitions)
            yield worker
            worker.close()
        epoch = -1
        assert heartbeat().int16() == 0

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


class Session:
    """A member's share session for all partitions of a topic."""

    def __init__(self, connection, group, member, topic_id, partitions):
        self.connection, self.topic_id, self.partitions = connection, topic_id, partitions
        self.sender, self.epoch = compact_string(group) + compact_string(member), 0

    def _call(self, key, epoch, body):
        reader, _ = self.connection.call(key, 1, self.sender + struct.pack(">i", epoch) + body)
        _, code, message = reader.int32(), reader.int16(), reader.compact_string()
        assert code == 0, (code, message)
        self.epoch += 1
        return reader

    def _topics(self, batches):
        rows = [struct.pack(">i", index) + compact_array(of_partition) + TAGS
                for index, of_partition in batches.items()]
        return compact_array([self.topic_id.bytes + compact_array(rows) + TAGS])

    def fetch(self):
        """Acquires records. Returns (partition, offset, delivery count) for each."""
        topics = self._topics({index: [] for index in range(self.partitions)})
        limits = struct.pack(">5i", 100, 1, 1 << 20, 500, 500)
        reader = self._call(FETCH, self.epoch, limits + topics + compact_array([]) + TAGS)
        reader.int32()
        acquired = []
        for _ in range(reader.varint() - 1):
            reader.uuid()
            for _ in range(reader.varint() - 1):
                index = reader.int32()
                reader.int16(), reader.compact_string(), reader.int16(), reader.compact_string()
                reader.int64(), reader.tags(), reader.take(max(reader.varint() - 1, 0))
                for _ in range(reader.varint() - 1):
                    first, last, count = reader.int64(), reader.int64(), reader.int16()
                    acquired += [(index, offset, count) for offset in range(first, last + 1)]
                    reader.tags()
                reader.tags()
            reader.tags()
        return acquired

    def acknowledge(self, records, verdict):
        batches = {}
        for index, offset, _ in records:
            batches.setdefault(index, []).append(
                struct.pack(">qq", offset, offset) + compact_array([bytes([verdict])]) + TAGS)
        if batches:
            self._call(ACKNOWLEDGE, self.epoch, self._topics(batches) + TAGS)

    def close(self):
        """Releases the records that are not acknowledged."""
        if self.epoch:
            self._call(ACKNOWLEDGE, -1, compact_array([]) + TAGS)
