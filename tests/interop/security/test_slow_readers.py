"""Clients that never read their responses, and requests padded to be large: other clients still
get memory and the controller."""

import contextlib
import os
import socket
import struct
import threading
import time
from pathlib import Path

import harness
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.clients import load
from harness.protocol import wire

RECORD = b"x" * 100_000
RECORDS = 800


def address(cluster):
    host, port = cluster.bootstrap.split(",")[0].rsplit(":", 1)
    return host, int(port)


def ends_early(connection):
    """Whether the connection ends before the response is complete."""
    connection.settimeout(10)
    try:
        announced = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))[0]
        return len(connection.recv(announced, socket.MSG_WAITALL)) < announced
    except ConnectionError:
        return True


@pytest.mark.mirroring  # Kafka sends from files, and holds no response in memory
def test_unread_responses_hold_bounded_memory(single, unique):
    topic = unique("unread")
    admin = harness.admin(single.bootstrap)
    wanted = NewTopic(topic, 1, 1, config={"max.message.bytes": "2000000"})
    admin.create_topics([wanted])[topic].result(10)
    client = Producer({"bootstrap.servers": single.bootstrap, "acks": "all",
                       "message.max.bytes": 2_000_000, "queue.buffering.max.kbytes": 200_000})
    for _ in range(RECORDS):
        client.produce(topic, value=RECORD)
        client.poll(0)
    assert client.flush(60) == 0
    before = single.memory()
    held = []
    for _ in range(60):
        connection = socket.socket()
        # A small window, so that the response stays in the broker.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(address(single))
        connection.sendall(wire.greedy_fetch(topic))
        held.append(connection)
    grown = 0
    for _ in range(20):
        time.sleep(0.1)
        grown = max(grown, single.memory() - before)
    assert 40 << 20 < grown < 400 << 20, f"{grown >> 20} MiB for 60 unread responses"
    # A well-behaved client can still read everything. Enough of the stalled ones are dropped to
    # free memory for others.
    assert len(load.read_all(single.bootstrap, topic, 1)) == RECORDS

    time.sleep(8)
    dropped = sum(ends_early(connection) for connection in held)
    assert dropped >= 10, f"{dropped} of {len(held)} clients were dropped"
    for connection in held:
        connection.close()
    assert not single.panics(), single.panics()


@pytest.mark.mirroring  # Kafka has other limits
def test_padded_request_does_not_block_the_controller(single, unique):
    """One topic and 20 MB of padding: refused at once, while other clients are served."""
    padding = wire.varint(1) + wire.varint(99) + wire.varint(20_000_000) + bytes(20_000_000)
    topic = (wire.compact_string(unique("padded")) + struct.pack(">ih", 1, 1)
             + wire.compact_array([]) + wire.compact_array([]) + wire.TAGS)
    body = wire.compact_array([topic]) + struct.pack(">ib", 10_000, 0) + padding
    before = single.memory()
    responses = []
    admin = harness.admin(single.bootstrap)

    def padded():
        with wire.Connection(single.bootstrap.split(",")[0]) as connection:
            responses.append(connection.call(wire.CREATE_TOPICS, 7, body))
    sender = threading.Thread(target=padded)
    sender.start()
    for _ in range(20):
        name = unique("beside")
        admin.create_topics([NewTopic(name, 1, 1)])[name].result(5)
    sender.join(30)
    assert responses, "no response"
    assert single.memory() - before < 120 << 20


def long_fetch(topic, tags):
    """A Fetch that waits for a day."""
    part = struct.pack(">iiqiqi", 0, -1, 0, -1, -1, 1 << 20) + wire.TAGS
    partitions = wire.compact_string(topic) + wire.compact_array([part]) + wire.TAGS
    return (struct.pack(">iiiibii", -1, 86_400_000, 1 << 20, 50 << 20, 0, 0, -1)
            + wire.compact_array([partitions]) + wire.compact_array([]) + wire.compact_string("")
            + tags)


@pytest.mark.mirroring  # Kafka has other limits
def test_large_requests_that_wait_leave_memory_to_others(single, unique):
    """Fetches with 90 MB of padding wait for a day; others can still write large records."""
    topic = unique("beside")
    admin = harness.admin(single.bootstrap)
    wanted = NewTopic(topic, 1, 1, config={"max.message.bytes": "40000000"})
    admin.create_topics([wanted])[topic].result(10)
    padding = wire.varint(1) + wire.varint(99) + wire.varint(90_000_000) + bytes(90_000_000)
    body = long_fetch(topic, padding)
    held = [wire.Connection(single.bootstrap.split(",")[0]) for _ in range(4)]
    for connection in held:
        connection.send_raw(connection.frame(wire.FETCH, 12, body))
    client = Producer({"bootstrap.servers": single.bootstrap, "acks": "all",
                       "message.max.bytes": 40_000_000, "message.timeout.ms": 20_000})
    outcomes = []
    for _ in range(5):
        client.produce(topic, value=bytes(30_000_000),
                       on_delivery=lambda error, _: outcomes.append(error))
        assert client.flush(25) == 0
    assert outcomes == [None] * 5
    for connection in held:
        connection.close()


@pytest.mark.mirroring  # Kafka closes the connection at once
def test_disconnect_during_a_long_poll_frees_the_socket(single, unique):
    topic = unique("left")
    admin = harness.admin(single.bootstrap)
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(10)
    body = long_fetch(topic, wire.TAGS)

    def sockets():
        links = []
        for file in Path(f"/proc/{single.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # closed meanwhile
                links.append(os.readlink(file))
        return sum(link.startswith("socket:") for link in links)
    before = sockets()
    for _ in range(100):
        with wire.Connection(single.bootstrap.split(",")[0]) as connection:
            connection.send_raw(connection.frame(wire.FETCH, 12, body))
    harness.eventually(lambda: sockets() < before + 20, 20, "closed connections")
