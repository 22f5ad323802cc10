"""A mirror's source responds with far more than it should. The node's memory stays bounded."""

import contextlib
import itertools
import socketserver
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
import pytest
from harness.protocol import wire

pytestmark = pytest.mark.mirroring

MIB = 1 << 20
CREATE_MIRROR = 94


def metadata(brokers=0, topics=0):
    """The body of a Metadata response of version 9, with empty names."""
    broker = b"\1" + bytes(4) + b"\0" + wire.TAGS
    topic = bytes(2) + b"\1\0\1" + bytes(4) + wire.TAGS
    listed = wire.compact_array([struct.pack(">i", number) + broker for number in range(brokers)])
    return (bytes(4) + listed + wire.compact_string("hostile") + bytes(4)
            + wire.varint(topics + 1) + topic * topics + bytes(4) + wire.TAGS)


@contextlib.contextmanager
def source_responding(body):
    """Yields the address of a source that has only Metadata, and always responds with `body`, or
    with what that function returns."""
    versions = [struct.pack(">hhh", *row) + wire.TAGS
                for row in [(wire.METADATA, 9, 9), (wire.API_VERSIONS, 0, 5)]]

    def respond(key):
        if key == wire.API_VERSIONS:
            return bytes(2) + wire.compact_array(versions) + bytes(4) + wire.TAGS
        return wire.TAGS + (body() if callable(body) else body)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError):
                while size := self.rfile.read(4):
                    request = self.rfile.read(int.from_bytes(size, "big"))
                    response = respond(int.from_bytes(request[:2], "big"))
                    self.wfile.write(struct.pack(">i", len(response) + 4) + request[4:8])
                    self.wfile.write(response)

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 64

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.fixture
def node():
    # The allocator returns freed memory at once, so that the peak is what was in use together.
    with harness.Heliograph(nodes=1, environment={"MIMALLOC_PURGE_DELAY": "0"}) as cluster:
        yield cluster
        assert cluster.alive() and not cluster.panics()


def create_mirror(node, name, source):
    """Returns the error code and the message."""
    setting = wire.compact_string("bootstrap.servers") + wire.compact_string(source) + wire.TAGS
    body = wire.compact_string(name) + wire.compact_array([setting]) + wire.TAGS
    with wire.Connection(node.bootstrap, 120) as connection:
        reader, _ = connection.call(CREATE_MIRROR, 0, body)
    reader.int32()
    return reader.int16(), reader.compact_string()


# The names are invalid, so that only these requests reach the source, and no mirror runs after.
@pytest.mark.parametrize("requests, allowed", [
    (3, 250 * MIB), pytest.param(30, 500 * MIB, marks=pytest.mark.long)])
def test_responses_of_40_mb_stay_within_the_budget(node, requests, allowed):
    with source_responding(metadata(topics=4_000_000)) as source:
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        before = node.memory()
        with ThreadPoolExecutor(requests) as pool:
            list(pool.map(lambda number: create_mirror(node, f"no name {number}", source),
                          range(requests)))
        grown = node.process.memory("VmHWM") - before
    assert 30 * MIB < grown < allowed, f"{grown // MIB} MiB"


def test_source_that_lists_too_many_brokers_is_refused(node):
    with source_responding(metadata(brokers=10_001)) as source:
        error, message = create_mirror(node, "hostile", source)
    assert error == 0 and "more than 10000 entries" in message


@pytest.mark.long
def test_topics_that_nobody_requested_are_not_kept():
    numbers, responses = itertools.count(), []

    def new_missing_topics():
        responses.append(None)
        topics = [struct.pack(">h", 3) + wire.compact_string(str(next(numbers)).ljust(30_000, "x"))
                  + b"\0\1" + bytes(4) + wire.TAGS for _ in range(500)]
        return (bytes(4) + wire.compact_array([]) + wire.compact_string("hostile") + bytes(4)
                + wire.compact_array(topics) + bytes(4) + wire.TAGS)
    with (harness.Heliograph(1, {"mirror.metadata.refresh.interval.ms": 1000},
                             environment={"MIMALLOC_PURGE_DELAY": "0"}) as node,
          source_responding(new_missing_topics) as source):
        before = node.memory()
        assert create_mirror(node, "hostile", source)[0] == 0
        harness.eventually(lambda: len(responses) > 25, 90, "25 responses of 15 MB")
        assert node.memory() - before < 150 * MIB
