"""Real brokers of the releases that `dev --kafka-version` knows, and what a broker offers."""

from collections import namedtuple

import harness
from harness.protocol import wire

PATCHES = ["3.6.2", "3.7.2", "3.8.1", "3.9.1", "4.0.1", "4.1.1", "4.2.0", "4.3.1", "4.4.0"]
SUPPORTED_TAG, FINALIZED_TAG = 0, 2

Offer = namedtuple("Offer", "apis supported finalized")


def kafka(patch):
    broker = harness.Kafka()
    if patch != harness.LIBS.name:
        broker.libs = harness.download("old", patch)
    return broker


def offer(address):
    """The highest version of each API, and the highest and the finalized level of each feature."""
    with wire.Connection(address) as connection:
        apis = {key: newest for key, (_, newest) in wire.api_versions(connection).items()}
        body = wire.compact_string("interop") + wire.compact_string("1") + wire.TAGS
        reader, _ = connection.call(wire.API_VERSIONS, min(apis[wire.API_VERSIONS], 4), body)
    _error, _apis = reader.int16(), reader.compact_array(lambda: (reader.take(6), reader.tags()))
    _throttle = reader.int32()
    tags = {reader.varint(): reader.take(reader.varint()) for _ in range(reader.varint())}

    def levels(tag):
        field = wire.Reader(tags.get(tag, b"\1"))
        rows = field.compact_array(
            lambda: (field.compact_string(), max(field.int16(), field.int16()), field.tags()))
        return {name: level for name, level, _ in rows if level}
    return Offer(apis, levels(SUPPORTED_TAG), levels(FINALIZED_TAG))
