"""What a hostile client sends, for the tests of security and the benchmark of attacks."""

import contextlib
import socket
import ssl
import struct
import threading

from harness.protocol import batches, wire
from harness.security.certificates import Issuer

SASL_HANDSHAKE, SASL_AUTHENTICATE, DESCRIBE_PRODUCERS, LIST_TRANSACTIONS = 17, 36, 61, 66
# Options of `dev`. The user `nobody` has no permission.
USERS = ["--user", "admin:x", "--user", "nobody:x", "--acls", "--topic", "orders:1"]
BACKLOG = {"socket.listen.backlog.size": 1024}
# Large enough to need memory from the budget.
LARGE_BATCH = batches.batch([batches.record(0, value=bytes(200_000))])
# Folding the case of all of Unicode in each class would outlast the connection.
CASE_FOLDING = "(?i)" + "[ -\U0010ffff]{0}" * 2900


def log_in(cluster, user, timeout=120):
    with contextlib.ExitStack() as on_failure:
        connection = on_failure.enter_context(wire.Connection(cluster.bootstrap, timeout))
        connection.call(SASL_HANDSHAKE, 1, b"\0\5PLAIN", flexible=False)
        connection.call(SASL_AUTHENTICATE, 2, wire.compact_string(f"\0{user}\0x") + wire.TAGS)
        wire.api_versions(connection)
        on_failure.pop_all()
    return connection


def write(connection):
    """A bystander's write. Returns its error code."""
    return batches.produce(connection, "orders", 0, LARGE_BATCH)[0]


def list_transactions(pattern):
    body = wire.compact_array([]) * 2 + struct.pack(">q", -1) + wire.compact_string(pattern)
    return LIST_TRANSACTIONS, 2, body + wire.TAGS


def describe_producers(partitions):
    topic = wire.compact_string("t") + wire.compact_array([bytes(4)] * partitions) + wire.TAGS
    return DESCRIBE_PRODUCERS, 0, wire.compact_array([topic]) + wire.TAGS


@contextlib.contextmanager
def unfinished_frames(cluster, count):
    """Each has sent enough to be granted half a MiB."""
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            connection = stack.enter_context(log_in(cluster, "nobody"))
            connection.send_raw(struct.pack(">i", 1 << 20) + bytes(70_000))
        yield


@contextlib.contextmanager
def flood(cluster, count):
    """Pipelines requests that are just small enough for the async threads on `count` connections.
    Yields a list that grows with each response."""
    def send(connection):
        frames = connection.frame(*describe_producers(2_400)) * 16
        with contextlib.suppress(OSError):
            while True:
                connection.send_raw(frames)

    def receive(connection):
        with contextlib.suppress(OSError):
            while True:
                size = int.from_bytes(connection.receive(4), "big")
                responses.append(len(connection.receive(size)))

    responses = []
    with contextlib.ExitStack() as stack:
        for connection in [stack.enter_context(log_in(cluster, "nobody")) for _ in range(count)]:
            for work in send, receive:
                thread = threading.Thread(target=work, args=[connection])
                thread.start()
                stack.callback(thread.join)
            stack.callback(connection.socket.shutdown, socket.SHUT_RDWR)
        yield responses


def slow_tls(directory, protocols):
    """A server's settings. The key is long, so that signing is most of a connection's cost."""
    key, certificate, both = (directory / name for name in ("key", "certificate", "both"))
    Issuer(directory).run("openssl", "req", "-x509", "-newkey", "rsa:4096", "-nodes", "-subj",
                          "/CN=node", "-keyout", key, "-out", certificate)
    both.write_text(key.read_text() + certificate.read_text())
    return {**BACKLOG, "listener.security.protocol.map": protocols,
            "ssl.keystore.location": both, "ssl.truststore.location": certificate,
            "ssl.endpoint.identification.algorithm": ""}


def greet(address, source="127.0.0.1"):
    """A socket on which a ClientHello has been sent."""
    context, hello = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="node").do_handshake()
    connection = socket.create_connection(address.split(":"), 30, (source, 0))
    connection.sendall(hello.read())
    return connection
