"""Responses whose details a client depends on, although their error codes look harmless."""

import struct

import harness
import pytest
from harness.clients import confluent
from harness.protocol import wire
from harness.protocol.group_offsets import coordinator
from harness.protocol.wire import TAGS, compact_array, compact_string

METADATA, OFFSET_DELETE = 3, 47
INIT_PRODUCER_ID, ADD_OFFSETS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT = 22, 25, 26, 28
UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_MEMBER_ID = 3, 25


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def test_offset_delete_names_a_topic_once(single, unique):
    topic, group = harness.create_topic(single, unique("partly"), 1), unique("group")
    confluent.commit(single, group, topic, [0])
    body = string(group) + struct.pack(">i", 1) + string(topic) + struct.pack(">iii", 2, 0, 7)

    with wire.Connection(coordinator(single, group)) as connection:
        reader, _ = connection.call(OFFSET_DELETE, 0, body, flexible=False)

    assert (reader.int16(), reader.int32(), reader.int32()) == (0, 0, 1)
    assert reader.take(reader.int16()).decode() == topic
    codes = {reader.int32(): reader.int16() for _ in range(reader.int32())}
    assert codes == {0: 0, 7: UNKNOWN_TOPIC_OR_PARTITION}


def test_group_with_only_pending_or_aborted_offsets_refuses_an_unknown_member(single, unique):
    topic, group = harness.create_topic(single, unique("pending"), 1), unique("group")
    confluent.producer(single, **{"transactional.id": group}).init_transactions(60)
    names = compact_string(group)
    with wire.Connection(coordinator(single, group)) as connection:
        reader, _ = connection.call(INIT_PRODUCER_ID, 2, names + struct.pack(">i", 60_000) + TAGS)
        assert (reader.int32(), reader.int16()) == (0, 0)
        producer = reader.take(10)
        connection.call(ADD_OFFSETS_TO_TXN, 3, names + producer + names + TAGS)

        def commit(generation, member):
            offset = struct.pack(">iqi", 0, 0, -1) + compact_string(None) + TAGS
            row = compact_string(topic) + compact_array([offset]) + TAGS
            body = (names + names + producer + struct.pack(">i", generation)
                    + compact_string(member) + compact_string(None) + compact_array([row]) + TAGS)
            reader, _ = connection.call(TXN_OFFSET_COMMIT, 3, body)
            reader.int32(), reader.varint(), reader.compact_string(), reader.varint()
            return reader.int32() or reader.int16()

        harness.eventually(lambda: commit(-1, "") == 0, what="the first commit")
        assert commit(5, "unknown") == UNKNOWN_MEMBER_ID

        def begin_again():
            reader, _ = connection.call(ADD_OFFSETS_TO_TXN, 3, names + producer + names + TAGS)
            return (reader.int32(), reader.int16()) == (0, 0)

        reader, _ = connection.call(END_TXN, 3, names + producer + b"\0" + TAGS)
        assert (reader.int32(), reader.int16()) == (0, 0)
        harness.eventually(begin_again, what="the end of the abort")
        assert commit(5, "unknown") == UNKNOWN_MEMBER_ID


@pytest.mark.mirroring  # Kafka's own answer depends on how long the creation takes
def test_metadata_of_kafka_go_has_the_topic_that_it_creates(single, unique):
    """Its group assigns the partitions of the first response, and watches those of the second."""
    topic = unique("watched")
    with wire.Connection(single.bootstrap) as connection:
        body = struct.pack(">i", 1) + string(topic) + b"\1"
        reader, _ = connection.call(METADATA, 6, body, flexible=False)

    assert struct.pack(">h", 0) + string(topic) + struct.pack(">bi", 0, 1) in reader.data
