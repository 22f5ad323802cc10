"""A few Kafka requests written byte by byte, as no client library would send them.

Connections are blocking, and neither retry nor negotiate versions.
"""

import socket
import struct
import uuid
from collections import namedtuple

FETCH, LIST_OFFSETS, METADATA, OFFSET_FETCH, API_VERSIONS, CREATE_TOPICS = 1, 2, 3, 9, 18, 19
INIT_PRODUCER_ID, DESCRIBE_CONFIGS = 22, 32
START_MIRROR_TOPICS, DESCRIBE_MIRRORS = 95, 99
READ_MIRROR_STATES, WRITE_MIRROR_STATES, BUMP_LEADER_EPOCHS = 100, 101, 105
MIRROR_EXTENSIONS = range(2000, 2100)
START_MIRRORING, LEASE_MIRROR_DRAIN, UPDATE_BACKFILL, COPY_MIRROR_OFFSETS = 2004, 2008, 2009, 2010
STAGE_MIRROR_TOPICS = 2012
AWAIT_TOPICS = 1011


def varint(value):
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def compact_string(text):
    if text is None:
        return b"\0"
    raw = text.encode()
    return varint(len(raw) + 1) + raw


def compact_array(items):
    return varint(len(items) + 1) + b"".join(items)


TAGS = b"\0"


class Reader:
    def __init__(self, data):
        self.data = data
        self.at = 0

    def take(self, size):
        assert self.at + size <= len(self.data), "the response ends early"
        raw = self.data[self.at:self.at + size]
        self.at += size
        return raw

    def int8(self):
        return struct.unpack(">b", self.take(1))[0]

    def int16(self):
        return struct.unpack(">h", self.take(2))[0]

    def int32(self):
        return struct.unpack(">i", self.take(4))[0]

    def int64(self):
        return struct.unpack(">q", self.take(8))[0]

    def uuid(self):
        return uuid.UUID(bytes=self.take(16))

    def varint(self):
        value, shift = 0, 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
            shift += 7

    def compact_string(self):
        length = self.varint()
        return None if length == 0 else self.take(length - 1).decode()

    def compact_array(self, read):
        return [read() for _ in range(max(0, self.varint() - 1))]

    def tags(self):
        for _ in range(self.varint()):
            self.varint()
            self.take(self.varint())


class Connection:
    def __init__(self, address, timeout=20):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation = 0

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def send_raw(self, data):
        self.socket.sendall(data)

    def receive(self, size):
        out = b""
        while len(out) < size:
            part = self.socket.recv(size - len(out))
            if not part:
                raise ConnectionError("closed by the other side")
            out += part
        return out

    def frame(self, key, version, body, flexible=True):
        self.correlation += 1
        client = b"interop-wire"
        head = struct.pack(">hhih", key, version, self.correlation, len(client)) + client
        whole = head + (TAGS if flexible else b"") + body
        return struct.pack(">i", len(whole)) + whole

    def call(self, key, version, body, flexible=True):
        """Sends a request. Returns a reader of the response after its header, and the size."""
        self.send_raw(self.frame(key, version, body, flexible))
        size = struct.unpack(">i", self.receive(4))[0]
        reader = Reader(self.receive(size))
        assert reader.int32() == self.correlation
        if flexible and key != API_VERSIONS:
            reader.tags()
        return reader, size + 4


def api_versions(connection, software="interop"):
    """{key: (oldest, newest)}"""
    body = compact_string(software) + compact_string("1") + TAGS
    reader, _ = connection.call(API_VERSIONS, 3, body)
    assert reader.int16() == 0

    def entry():
        row = reader.int16(), reader.int16(), reader.int16()
        reader.tags()
        return row
    return {key: (oldest, newest) for key, oldest, newest in reader.compact_array(entry)}


Metadata = namedtuple("Metadata", "cluster_id brokers partitions")
Broker = namedtuple("Broker", "address rack")
Partition = namedtuple("Partition", "leader epoch replicas isr")


def metadata(connection):
    """Metadata v12 for all topics. Brokers are keyed by id, partitions by (topic, index)."""
    reader, _ = connection.call(METADATA, 12, b"\0\0\0" + TAGS)
    reader.int32()
    brokers, partitions = {}, {}
    for _ in range(reader.varint() - 1):
        node, host, port = reader.int32(), reader.compact_string(), reader.int32()
        brokers[node] = Broker(f"{host}:{port}", reader.compact_string())
        reader.tags()
    cluster_id, _ = reader.compact_string(), reader.int32()
    for _ in range(reader.varint() - 1):
        _, topic, _, _ = reader.int16(), reader.compact_string(), reader.uuid(), reader.int8()
        for _ in range(reader.varint() - 1):
            _, index, leader, epoch = reader.int16(), *(reader.int32() for _ in range(3))
            replicas, isr, _ = (reader.compact_array(reader.int32) for _ in range(3))
            partitions[topic, index] = Partition(leader, epoch, replicas, isr)
            reader.tags()
        reader.int32(), reader.tags()
    return Metadata(cluster_id, brokers, partitions)


def topic_id(connection, topic):
    """Looks up a topic's id with Metadata v12."""
    name = b"\0" * 16 + compact_string(topic) + TAGS
    reader, _ = connection.call(METADATA, 12, compact_array([name]) + b"\0\0" + TAGS)
    reader.int32()

    def broker():
        reader.int32(), reader.compact_string(), reader.int32(), reader.compact_string()
        reader.tags()
    reader.compact_array(broker)
    reader.compact_string(), reader.int32()
    reader.varint()
    error = reader.int16()
    assert error == 0, f"Metadata for {topic} returned {error}"
    reader.compact_string()
    return reader.uuid()


def log_ends(connection, topic, partitions):
    """ListOffsets v1 for the latest offset of each partition; -1 stands for an error."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    rows = b"".join(struct.pack(">iq", partition, -1) for partition in range(partitions))
    body = struct.pack(">ii", -1, 1) + name + struct.pack(">i", partitions) + rows
    reader, _ = connection.call(LIST_OFFSETS, 1, body, flexible=False)
    reader.int32(), reader.take(len(name)), reader.int32()
    rows = struct.iter_unpack(">ihqq", reader.take(22 * partitions))
    return [-1 if error else offset for _, error, _, offset in sorted(rows)]


def create_topic(connection, topic, partitions, replication, timeout_ms=10_000):
    """CreateTopics v7. Returns (error code, topic id, message)."""
    row = (compact_string(topic) + struct.pack(">ih", partitions, replication)
           + compact_array([]) + compact_array([]) + TAGS)
    return _created(connection, topic, 7, row, timeout_ms)


def create_topic_with_id(connection, topic, partitions, replication, identity):
    """CreateTopics v8 with MirrorInfo. Returns (error code, topic id, message)."""
    mirror = b"\1" + identity.bytes + TAGS
    row = (compact_string(topic) + struct.pack(">ih", partitions, replication)
           + compact_array([]) + compact_array([]) + mirror + TAGS)
    return _created(connection, topic, 8, row)


def _created(connection, topic, version, row, timeout_ms=10_000):
    body = compact_array([row]) + struct.pack(">i?", timeout_ms, False) + TAGS
    reader, _ = connection.call(CREATE_TOPICS, version, body)
    reader.int32()
    assert reader.varint() == 2
    assert reader.compact_string() == topic
    identity = reader.uuid()
    error = reader.int16()
    return error, identity, reader.compact_string()


def start_keeping_records(connection, mirror, topic):
    """StartMirroring without a preview. A partition that has local records becomes FAILED."""
    entry = bytes(16) + compact_string(topic) + struct.pack(">i", -1) + TAGS
    empty = compact_array([])
    # No redirect, no start position, KeepLocalRecords, no consent to discard, and two empty lists.
    options = b"\0\0\1\0" + empty * 2
    body = compact_string(mirror) + compact_array([entry]) + empty * 2 + options + TAGS
    connection.call(START_MIRRORING, 0, body)


def start_mirror_topic(connection, mirror, topic, identity, partitions):
    """StartMirrorTopics for a topic that the client looked up itself. Returns its error."""
    row = identity.bytes + compact_string(topic) + struct.pack(">i", partitions) + TAGS
    body = (compact_string(mirror) + compact_array([row]) + compact_array([]) + compact_array([])
            + TAGS)
    reader, _ = connection.call(START_MIRROR_TOPICS, 0, body)
    reader.int32()
    error = reader.int16()
    assert error == 0, f"StartMirrorTopics returned {error}: {reader.compact_string()}"
    reader.compact_string(), reader.compact_string()
    assert reader.varint() == 2
    assert reader.compact_string() == topic
    return reader.int16()


def fetch_as_follower(connection, broker, epoch, identity, partition, offset):
    """Fetch v15 with a follower's replica id and broker epoch, without waiting for records.

    Returns the errors of the response and of the partition, None if the partition is missing.
    """
    part = struct.pack(">iiqiqi", partition, -1, offset, -1, -1, 1 << 20) + TAGS
    follower = struct.pack(">iq", broker, epoch) + TAGS
    body = (struct.pack(">iiibii", 0, 0, 1 << 20, 0, 0, -1)
            + compact_array([identity.bytes + compact_array([part]) + TAGS]) + compact_array([])
            + compact_string("") + b"\1\1" + varint(len(follower)) + follower)
    reader, _ = connection.call(FETCH, 15, body)
    reader.int32()
    error = reader.int16()
    reader.int32()
    if reader.varint() < 2:
        return error, None
    reader.uuid(), reader.varint(), reader.int32()
    return error, reader.int16()


def greedy_fetch(topic):
    """A Fetch request without flexible fields, for as many bytes as a client may request."""
    name = topic.encode()
    body = struct.pack(">iiiibii", -1, 500, 1, 0x7FFFFFFF, 0, 0, -1)
    body += struct.pack(">i", 1) + struct.pack(">h", len(name)) + name
    body += struct.pack(">i", 1) + struct.pack(">iiqqi", 0, -1, 0, -1, 0x7FFFFFFF)
    body += struct.pack(">i", 0) + struct.pack(">h", 0)
    header = struct.pack(">hhih", FETCH, 11, 1, 4) + b"slow"
    return struct.pack(">i", len(header) + len(body)) + header + body


class FetchSession:
    """A consumer's fetch session over names (Fetch v12)."""

    def __init__(self, connection):
        self.connection = connection
        self.identity = 0
        self.epoch = 0

    def fetch(self, partitions, wait_ms=100):
        """Fetches {topic: [(partition, offset), …]}; returns the size and the partitions."""
        def part(index, offset):
            return struct.pack(">iiqiqi", index, -1, offset, -1, -1, 1 << 20) + TAGS
        topics = [compact_string(topic) + compact_array([part(*p) for p in parts]) + TAGS
                  for topic, parts in partitions.items()]
        body = (struct.pack(">iiiibii", -1, wait_ms, 1, 50 << 20, 0, self.identity, self.epoch)
                + compact_array(topics) + compact_array([]) + compact_string("") + TAGS)
        reader, size = self.connection.call(FETCH, 12, body)
        reader.int32()
        error = reader.int16()
        assert error == 0, f"Fetch returned {error}"
        self.identity = reader.int32()
        self.epoch += 1
        return size, self._partitions(reader)

    def _partitions(self, reader):
        found = []
        for _ in range(reader.varint() - 1):
            topic = reader.compact_string()
            for _ in range(reader.varint() - 1):
                index, error = reader.int32(), reader.int16()
                reader.int64(), reader.int64(), reader.int64()

                def aborted():
                    reader.int64(), reader.int64()
                    reader.tags()
                reader.compact_array(aborted)
                reader.int32()
                reader.take(max(0, reader.varint() - 1))
                reader.tags()
                found.append((topic, index, error))
            reader.tags()
        return found
