"""Reads the offsets of a consumer group with raw requests. librdkafka's admin client can abort the
whole process during that call on a busy machine."""

import harness
from harness.protocol import wire
from harness.protocol.wire import TAGS, compact_string

FIND_COORDINATOR = 10
ALL_TOPICS = b"\0"


def coordinator(cluster, group):
    """Waits for the address of the group's coordinator."""
    def find():
        with wire.Connection(cluster.bootstrap.split(",")[0]) as connection:
            found, _ = connection.call(FIND_COORDINATOR, 3, compact_string(group) + b"\0" + TAGS)
        _, code, _, _ = found.int32(), found.int16(), found.compact_string(), found.int32()
        return not code and f"{found.compact_string()}:{found.int32()}"
    return harness.eventually(find)


def stored_offsets(cluster, group, topic):
    """{partition: offset}. Requests all offsets of the group, because a forwarding standby then
    returns its own copy instead of Kafka's."""
    def fetch():
        with wire.Connection(coordinator(cluster, group)) as connection:
            reader, _ = connection.call(wire.OFFSET_FETCH, 6,
                                        compact_string(group) + ALL_TOPICS + TAGS)
        reader.int32()
        topics = {topic: {}}
        for _ in range(reader.varint() - 1):
            offsets = topics.setdefault(reader.compact_string(), {})
            for _ in range(reader.varint() - 1):
                partition = reader.int32()
                offsets[partition], _, _ = reader.int64(), reader.int32(), reader.compact_string()
                assert reader.int16() == 0
                reader.tags()
            reader.tags()
        assert reader.int16() == 0
        return topics
    return harness.eventually(fetch, 60, f"the offsets of {group}")[topic]
