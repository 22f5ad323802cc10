"""Requests that only the brokers of a cluster may send each other, sent by a client."""

import struct
import uuid

import harness
import pytest
from confluent_kafka.admin import NewTopic
from harness.clusters import servers
from harness.protocol import batches, wire

pytestmark = pytest.mark.mirroring  # a real Kafka without an authorizer serves brokers' requests

HIGHEST = 2**62
TOPIC_AUTHORIZATION_FAILED = 29


def mirror_state(mirror, topic, leader_epoch):
    """WriteMirrorStates v0 with one row: MIRRORING, written by the leader of that epoch."""
    epoch = struct.pack(">i", leader_epoch)
    tagged = b"\1" + wire.varint(10_003) + wire.varint(len(epoch)) + epoch
    row = struct.pack(">iib", 0, -1, 2) + tagged
    topics = [wire.compact_string(topic) + wire.compact_array([row]) + wire.TAGS]
    return (wire.compact_string(mirror) + wire.compact_array(topics) + wire.compact_array([])
            + wire.TAGS)


@pytest.fixture(scope="module")
def topic(sut):
    """A topic of one partition that accepts writes: its name, its id, and its leader's address."""
    name = "for-brokers-only"
    admin = harness.admin(sut.bootstrap)
    admin.create_topics([NewTopic(name, 1, sut.replication)])[name].result(20)

    def accepts():
        found = admin.list_topics(name, timeout=10)
        leader = found.brokers.get(found.topics[name].partitions[0].leader)
        if leader is None:
            return None
        address = f"{leader.host}:{leader.port}"
        with wire.Connection(address) as connection:
            written = batches.produce(connection, name, 0, batches.batch())
            return written[0] == 0 and (leader.id, address)
    leader, address = harness.eventually(accepts, 20, "the first write")
    with wire.Connection(address) as connection:
        return name, wire.topic_id(connection, name), leader, address


def test_inter_broker_apis_are_neither_listed_nor_served_to_clients(topic):
    name, identity, _, address = topic
    bump = identity.bytes + wire.compact_array([struct.pack(">ii", 0, 999_999) + wire.TAGS])
    requests = {
        wire.READ_MIRROR_STATES: wire.compact_string("dr") + wire.compact_array([]) + wire.TAGS,
        wire.WRITE_MIRROR_STATES: mirror_state("dr", name, 2**31 - 1),
        wire.BUMP_LEADER_EPOCHS: wire.compact_array([bump + wire.TAGS]) + wire.TAGS,
    }
    with wire.Connection(address) as connection:
        listed = wire.api_versions(connection)
    assert not requests.keys() & listed.keys()
    for key, body in requests.items():
        # Kafka does the same with a key that its listener does not serve.
        with wire.Connection(address) as connection, pytest.raises(ConnectionError):
            connection.call(key, 0, body)


def test_client_cannot_impersonate_a_follower(topic):
    """It can neither push the real follower out of the ISR nor acknowledge a write for it."""
    name, identity, leader, address = topic
    with wire.Connection(address) as connection:
        for follower in {1, 2, 3} - {leader}:
            for epoch in (HIGHEST, -1):
                response = wire.fetch_as_follower(connection, follower, epoch, identity, 0, 0)
                assert response == (0, TOPIC_AUTHORIZATION_FAILED)
        for _ in range(3):
            error, *_ = batches.produce(connection, name, 0, batches.batch())
            assert error == 0, "the real followers no longer count"
        unknown = wire.fetch_as_follower(connection, 2, HIGHEST, uuid.uuid4(), 0, 0)
        assert unknown == (0, TOPIC_AUTHORIZATION_FAILED)


def test_awaiting_a_topic_many_times_checks_it_once():
    """Where brokers and clients share a listener, anyone can send this."""
    with servers.Cluster([servers.COMBINED]) as cluster:
        harness.create_topic(cluster, "wide", 1000)
        with wire.Connection(cluster.bootstrap) as connection:
            entry = wire.topic_id(connection, "wide").bytes + struct.pack(">i", 1000) + wire.TAGS
            body = wire.compact_array([entry] * 300_000) + wire.TAGS
            harness.eventually(lambda: connection.call(wire.AWAIT_TOPICS, 0, body)[0].int16() == 0)
