"""Bytes that no client would send: at most their own connection is lost, memory stays bounded, and
nothing panics.

Meanwhile, a bystander writes and reads on a connection of its own.
"""

import random
import socket
import struct
import threading

import harness
import pytest
from confluent_kafka.admin import NewTopic
from harness.protocol import batches, filled_requests, wire

ANNOUNCED = 100 * 1024 * 1024
OUR_KEYS = sorted(key for key in filled_requests.schemas() if key in wire.MIRROR_EXTENSIONS)


def address(cluster):
    return cluster.bootstrap.split(",")[0]


def assert_serves(cluster):
    with wire.Connection(address(cluster)) as connection:
        assert wire.API_VERSIONS in wire.api_versions(connection)
    assert cluster.alive()
    if cluster.name == "heliograph":
        assert not cluster.panics(), cluster.panics()


class Bystander:
    """Keeps writing a record and reading it back, on one connection that must survive."""

    def __init__(self, cluster, topic):
        self.topic = topic
        self.rounds = 0
        self.fault = None
        self.running = True
        self.connection = wire.Connection(address(cluster))
        self.session = wire.FetchSession(self.connection)
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self):
        try:
            while self.running:
                written = batches.produce(self.connection, self.topic, 0, batches.batch())
                assert written[0] == 0, f"Produce returned {written}"
                _, found = self.session.fetch({self.topic: [(0, written[1])]})
                assert found == [(self.topic, 0, 0)], found
                self.rounds += 1
        except Exception as fault:  # noqa: BLE001, the test reports it
            self.fault = fault

    def end(self):
        self.running = False
        self.thread.join(20)
        self.connection.close()


@pytest.fixture(scope="module")
def busy_topic(single):
    topic = f"bystander-{random.randrange(1 << 40):010x}"
    admin = harness.admin(single.bootstrap)
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(20)

    def accepts():
        with wire.Connection(address(single)) as connection:
            return batches.produce(connection, topic, 0, batches.batch())[0] == 0
    harness.eventually(accepts, 20, "the first write")
    return topic


@pytest.fixture(autouse=True)
def bystander(single, busy_topic):
    """Must be served on its connection before, during and after the test."""
    witness = Bystander(single, busy_topic)

    def served():
        seen = witness.rounds
        harness.eventually(lambda: witness.fault or witness.rounds > seen + 1, 20,
                           "another round of the bystander", interval=0.005)
        assert witness.fault is None, f"the bystander was disturbed: {witness.fault!r}"
    served()
    witness.served = served
    yield witness
    try:
        served()
    finally:
        witness.end()


def closed_or_quiet(connection, wait=0.02):
    connection.settimeout(wait)
    try:
        while connection.recv(65536):
            pass
    except OSError:
        pass


@pytest.mark.quick
@pytest.mark.mirroring  # a real Kafka allocates the announced size, and dies
def test_announced_frames_cost_no_memory(single):
    before = single.memory()
    host, port = address(single).rsplit(":", 1)
    held = []
    for _ in range(500):
        connection = socket.create_connection((host, int(port)), 10)
        connection.sendall(struct.pack(">i", ANNOUNCED))
        held.append(connection)
    assert_serves(single)
    grown = single.memory() - before
    for connection in held:
        connection.close()
    assert grown < 32 << 20, f"{grown >> 20} MiB for 500 connections"
    assert_serves(single)


@pytest.mark.parametrize("length", [-1, -2**31, 0, 1, 7, 2**31 - 1])
def test_broker_survives_absurd_frame_lengths(single, length):
    with wire.Connection(address(single)) as connection:
        connection.send_raw(struct.pack(">i", length) + b"\0" * 64)
        closed_or_quiet(connection.socket)
    assert_serves(single)


@pytest.mark.quick
def test_broker_survives_random_bytes(single):
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    chance = random.Random(seed)
    for _ in range(400):
        with wire.Connection(address(single)) as connection:
            body = chance.randbytes(chance.randrange(0, 400))
            if chance.random() < 0.7:
                key, version = chance.randrange(-2, 110), chance.randrange(-1, 20)
                if chance.random() < 0.25:
                    key, version = chance.choice(OUR_KEYS), 0
                body = struct.pack(">hhi", key, version, 1) + body
            try:
                connection.send_raw(struct.pack(">i", len(body)) + body)
                closed_or_quiet(connection.socket)
            except OSError:
                pass
    assert_serves(single)


def test_broker_survives_truncated_and_corrupted_requests(single):
    """Valid requests with flipped or missing bytes, so that lengths in the body are wrong."""
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    chance = random.Random(seed)
    name = wire.compact_string("victim")
    bodies = [
        (wire.METADATA, 12, wire.compact_array([b"\0" * 16 + name + wire.TAGS]) + b"\0\0\0"),
        (wire.API_VERSIONS, 3, name + name + wire.TAGS),
        (wire.FETCH, 12, struct.pack(">iiiibii", -1, 10, 1, 1 << 20, 0, 0, 0)
         + wire.compact_array([name + b"\2" + b"\0" * 40]) + b"\1\1\0"),
        (wire.DESCRIBE_MIRRORS, 0, wire.compact_array([name]) + b"\0\0"),
    ]
    ours = [(request.key, request.version, request.body(2, b"victim"))
            for request in filled_requests.all_lists(OUR_KEYS)]
    for key, version, body in chance.choices(bodies, k=300) + chance.choices(ours, k=150):
        with wire.Connection(address(single)) as connection:
            frame = bytearray(connection.frame(key, version, body))
            for _ in range(chance.randrange(1, 6)):
                frame[chance.randrange(12, len(frame))] = chance.choice([0, 0x7F, 0x80, 0xFF])
            if chance.random() < 0.3:
                frame = frame[:chance.randrange(8, len(frame))]
                frame[:4] = struct.pack(">i", len(frame) - 4)
            try:
                connection.send_raw(bytes(frame))
                closed_or_quiet(connection.socket)
            except OSError:
                pass
    assert_serves(single)


def test_idle_fetch_session_with_500_partitions_gets_a_small_response(single, unique):
    admin = harness.admin(single.bootstrap)
    topic = unique("idle")
    admin.create_topics([NewTopic(topic, 500, 1)])[topic].result(60)

    def led():
        found = admin.list_topics(topic, timeout=10).topics[topic].partitions
        return len(found) == 500 and all(part.leader >= 0 for part in found.values())
    harness.eventually(led, 60, "500 partitions with leaders")
    wanted = [(partition, 0) for partition in range(500)]

    def all_serve():
        with wire.Connection(address(single)) as connection:
            return all(error == 0 for _, _, error in
                       wire.FetchSession(connection).fetch({topic: wanted})[1])
    harness.eventually(all_serve, 30, "500 partitions that serve")
    with wire.Connection(address(single)) as connection:
        session = wire.FetchSession(connection)
        _, partitions = session.fetch({topic: wanted})
        assert len(partitions) == 500 and session.identity != 0
        size, partitions = session.fetch({})
        assert partitions == [] and size < 200, size


def test_unsupported_api_versions_request_gets_a_version_0_response(single):
    """The response is in version 0, so that the client learns the supported versions."""
    with wire.Connection(address(single)) as connection:
        connection.send_raw(connection.frame(wire.API_VERSIONS, 99, b""))
        size = struct.unpack(">i", connection.receive(4))[0]
        response = wire.Reader(connection.receive(size))
        assert response.int32() == connection.correlation
        assert response.int16() == 35
    assert_serves(single)


@pytest.mark.mirroring  # a real Kafka repeats the response
def test_repeated_items_appear_once_in_the_response(single, busy_topic):
    resource = b"\2" + wire.compact_string(busy_topic) + b"\0" + wire.TAGS
    group = wire.compact_string("g") + b"\0" + wire.TAGS
    with wire.Connection(address(single)) as connection:
        _, once = connection.call(wire.DESCRIBE_CONFIGS, 4,
                                  wire.compact_array([resource]) + b"\0\0" + wire.TAGS)
        _, often = connection.call(wire.DESCRIBE_CONFIGS, 4,
                                   wire.compact_array([resource] * 3000) + b"\0\0" + wire.TAGS)
        assert often == once
        _, once = connection.call(wire.OFFSET_FETCH, 8,
                                  wire.compact_array([group]) + b"\0" + wire.TAGS)
        _, often = connection.call(wire.OFFSET_FETCH, 8,
                                   wire.compact_array([group] * 100) + b"\0" + wire.TAGS)
        assert often == once


def test_offset_fetch_for_many_short_group_names_is_served(single):
    """A valid request, although it takes much more memory than bytes."""
    groups = [wire.compact_string(f"{number:x}") + b"\0" + wire.TAGS for number in range(20_000)]
    with wire.Connection(address(single)) as connection:
        reader, _ = connection.call(wire.OFFSET_FETCH, 8,
                                    wire.compact_array(groups) + b"\0" + wire.TAGS)
        reader.int32()
        assert reader.varint() == len(groups) + 1
    assert_serves(single)


@pytest.mark.mirroring  # it reads the log of Heliograph
def test_client_supplied_text_does_not_flood_the_log(single):
    log = single.process.log
    before = log.stat().st_size
    name = wire.compact_string("x\n" * 15_000)
    with wire.Connection(address(single)) as connection:
        for _ in range(50):
            connection.call(wire.INIT_PRODUCER_ID, 4,
                            name + struct.pack(">iqh", 1000, -1, -1) + wire.TAGS)
    assert log.stat().st_size - before < 4096
