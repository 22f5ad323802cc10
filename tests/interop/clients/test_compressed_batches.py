"""Generated frames of each codec go to a real Kafka and to us. Both must accept the same ones, and
a mirror must be able to read all that Kafka has stored."""

import time

import harness
import pytest
from harness.commands.tools import Tools
from harness.protocol import batches, frames, wire

pytestmark = pytest.mark.mirroring  # a real Kafka cannot be compared with itself

LIST_OFFSETS = 2

# Only Kafka accepts these, and a mirror reads them.
REFUSED_HERE = [
    # They break the format. Java's library notices that only if the block is shorter.
    "lz4 that ends in 3 literals",
    "lz4 that ends in 4 literals",
    # The record's length is wrong. Kafka's broker does not check it, but its consumers do.
    "snappy, raw with bit 32 of byte 4 flipped",
]


def accepted(cluster, topic, cases, first_timestamp):
    """Name → (timestamp, offset), for the cases that the cluster stores."""
    harness.create_topic(cluster, topic, 1)
    stored = {}
    with wire.Connection(cluster.bootstrap.split(",")[0]) as connection:
        first = batches.batch(timestamp=first_timestamp - 1)
        harness.eventually(lambda: batches.produce(connection, topic, 0, first) == (0, 0))
        for timestamp, (name, (codec, payload)) in enumerate(cases.items(), first_timestamp):
            batch = batches.batch(attributes=codec, payload=payload, count=1, last_delta=0,
                                  timestamp=timestamp)
            code, offset = batches.produce(connection, topic, 0, batch)
            if code == 0:
                stored[name] = timestamp, offset
    return stored


def offset_at(connection, topic, timestamp):
    partition = bytes(4) + (-1).to_bytes(4, signed=True) + timestamp.to_bytes(8) + wire.TAGS
    row = wire.compact_string(topic) + wire.compact_array([partition]) + wire.TAGS
    body = (-1).to_bytes(4, signed=True) + b"\0" + wire.compact_array([row]) + wire.TAGS
    reader, _ = connection.call(LIST_OFFSETS, 6, body)
    reader.int32(), reader.varint(), reader.compact_string(), reader.varint(), reader.int32()
    code, _, offset = reader.int16(), reader.int64(), reader.int64()
    return None if code else offset


def test_batch_is_valid_exactly_if_kafka_accepts_it(source, single, unique):
    cases, topic, now = frames.cases(), unique("frames"), int(time.time() * 1000)
    theirs, ours = (set(accepted(cluster, topic, cases, now)) for cluster in (source, single))

    assert 100 < len(theirs) < len(cases) - 100
    assert (sorted(theirs - ours), sorted(ours - theirs)) == (REFUSED_HERE, [])


def test_mirror_reads_and_searches_every_batch_that_kafka_has_stored(source, single, unique):
    topic, mirrors = unique("frames"), single.mirrors()
    stored = accepted(source, topic, frames.cases(), int(time.time() * 1000))
    mirrors.create(topic, source.bootstrap)
    mirrors.start(topic, topic)
    mirrors.wait_state(topic, topic, "MIRRORING", partitions=1, lag=0)

    with wire.Connection(single.bootstrap) as connection:
        assert [name for name, (timestamp, offset) in stored.items()
                if offset_at(connection, topic, timestamp) != offset] == []
    count = len(stored) + 2
    read = Tools(single).run("console-consumer", f"--topic {topic} --partition 0 --offset 0 "
                             f"--max-messages {count} --timeout-ms 20000 "
                             "--property print.offset=true --property print.value=false")
    assert len(read.stdout.splitlines()) == count, read.stderr
