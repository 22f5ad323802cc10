"""Forwarded commits queue for a few connections, and leave the node its file descriptors."""

import contextlib
import os
import struct

import harness
import pytest
from harness.clients import confluent
from harness.protocol import wire
from harness.protocol.wire import TAGS, compact_array, compact_string
from harness.standby.forwarding import ForwardingStandby

pytestmark = pytest.mark.mirroring

OFFSET_COMMIT = 8
CLIENTS, GROUPS_OF_CLIENT = 50, 16


class FewFiles(ForwardingStandby):
    def command(self, ready_file):
        return ["bash", "-c", 'ulimit -n 512 && exec "$@"', "-", *super().command(ready_file)]


def commit(group, topic):
    offset = struct.pack(">iqi", 0, 1, -1) + compact_string(None) + TAGS
    row = compact_string(topic) + compact_array([offset]) + TAGS
    return (compact_string(group) + struct.pack(">i", -1) + compact_string("")
            + compact_string(None) + compact_array([row]) + TAGS)


def test_commits_of_many_groups_share_few_connections(source, unique):
    topic = harness.create_topic(source, unique("many"), 1)
    confluent.produce(source, topic, 10)
    with FewFiles(nodes=1) as standby, contextlib.ExitStack() as stack:
        standby.create(source, "--topics", topic)
        confluent.commit(standby, f"{topic}-first", topic, [1])
        descriptors = f"/proc/{standby.process.child.pid}/fd"
        before = len(os.listdir(descriptors))
        clients = [stack.enter_context(wire.Connection(standby.bootstrap)) for _ in range(CLIENTS)]

        def all_are_committed():
            for number, client in enumerate(clients):
                groups = (f"{topic}-{number}-{index}" for index in range(GROUPS_OF_CLIENT))
                client.send_raw(b"".join(client.frame(OFFSET_COMMIT, 8, commit(group, topic))
                                         for group in groups))
            responses = [client.receive(int.from_bytes(client.receive(4)))
                         for client in clients for _ in range(GROUPS_OF_CLIENT)]
            # The code is followed by three empty lists of tags.
            return all(response[-5:-3] == bytes(2) for response in responses)

        harness.eventually(all_are_committed, 60)
        # The connections stay open for a minute.
        assert len(os.listdir(descriptors)) - before - CLIENTS < 45
