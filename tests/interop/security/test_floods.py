"""Floods without a login stay off the threads of Raft and of clients, and keep nobody out."""

import collections
import contextlib
import select
import selectors
import signal
import socket
import struct
from pathlib import Path

import harness
import pytest
from harness.clusters import servers
from harness.protocol import wire
from harness.security.attacks import BACKLOG, greet, slow_tls

pytestmark = pytest.mark.mirroring

LOGINS = ('org.apache.kafka.common.security.plain.PlainLoginModule required username="node" '
          'password="ours" user_node="ours" user_nobody="ours";')

needs_linux = pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="needs Linux")


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory):
    settings = slow_tls(tmp_path_factory.mktemp("keys"), "PLAINTEXT:SSL,CONTROLLER:SSL")
    with servers.Cluster([servers.COMBINED], settings, start=False) as cluster:
        cluster.nodes[1].settings["http.listener"] = f"https://{cluster.nodes[1].http}"
        yield cluster.start()


def cpu_ticks(cluster):
    """By the name of the thread."""
    ticks = collections.Counter()
    for thread in Path(f"/proc/{cluster.processes[1].pid}/task").iterdir():
        with contextlib.suppress(OSError):
            name, fields = (thread / "stat").read_text().split("(", 1)[1].rsplit(")", 1)
            ticks[name] += sum(map(int, fields.split()[11:13]))
    return ticks


def busiest_threads(cluster, work):
    """Repeats the work until the node has used some CPU time, and names the threads with most."""
    before = cpu_ticks(cluster)
    while (used := cpu_ticks(cluster) - before).total() < 40:
        for _ in range(10):
            work()
    return used.most_common(1)[0][0]


@needs_linux
@pytest.mark.parametrize("port", ["controller_address", "address", "http"])
def test_handshakes_run_on_login_threads(encrypted, port):
    def handshake():
        with greet(getattr(encrypted.nodes[1], port)) as connection:
            assert connection.recv(1) == b"\x16"

    assert busiest_threads(encrypted, handshake) == "login"


@needs_linux
def test_connection_leaves_the_login_threads_with_a_login_and_joins_raft_only_as_a_node():
    settings = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
                "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
                "listener.name.controller.plain.sasl.jaas.config": LOGINS,
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:node;User:ANONYMOUS"}

    def request_versions(user):
        with wire.Connection(cluster.nodes[1].controller_address) as connection:
            if user:
                connection.call(17, 1, b"\0\5PLAIN", flexible=False)
                connection.call(36, 2, wire.compact_string(f"\0{user}\0ours") + wire.TAGS)
            connection.send_raw(connection.frame(wire.API_VERSIONS, 0, b"", False) * 500)
            for _ in range(500):
                connection.receive(int.from_bytes(connection.receive(4), "big"))

    with servers.Cluster([servers.COMBINED], settings) as cluster:
        assert busiest_threads(cluster, lambda: request_versions(None)) == "login"
        assert busiest_threads(cluster, lambda: request_versions("node")).endswith("control")
        assert busiest_threads(cluster, lambda: request_versions("nobody")).endswith("data")


@needs_linux
@pytest.mark.long
def test_handshake_overtakes_the_flood_of_another_address(encrypted):
    address = encrypted.nodes[1].controller_address
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as flood:
        encrypted.signal(signal.SIGSTOP)
        for _ in range(500):
            flood.register(stack.enter_context(greet(address, "127.0.0.2")), selectors.EVENT_READ)
        # Two addresses, since one may share the flood's queue.
        others = stack.enter_context(selectors.DefaultSelector())
        for source in "127.0.0.3", "127.0.0.4":
            others.register(stack.enter_context(greet(address, source)), selectors.EVENT_READ)
        encrypted.signal(signal.SIGCONT)
        assert others.select(30)
        assert len(flood.select(0)) < 250


def test_silent_connections_make_room_for_a_health_check():
    with servers.Cluster([servers.COMBINED], BACKLOG) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[1]
        # They arrive together, so none reaches its deadline first.
        cluster.signal(signal.SIGSTOP)
        for _ in range(500):
            stack.enter_context(socket.create_connection(node.http.split(":"), 30))
        cluster.signal(signal.SIGCONT)
        assert node.get("/healthz") == (200, "ok\n")
        harness.eventually(lambda: "the port is full" in cluster.processes[1].logged(), 10)


@pytest.mark.parametrize("count", [60, 300])
def test_full_plaintext_port_closes_silent_connections_only_for_another_address(count):
    with harness.Heliograph(1, BACKLOG | {"max.connections": 50}) as cluster, \
            contextlib.ExitStack() as stack:
        def connect():
            address = cluster.bootstrap.split(":")
            return stack.enter_context(socket.create_connection(address, 20, ("127.0.0.2", 0)))

        def is_served(connection):
            connection.sendall(struct.pack(">ihhih", 10, wire.API_VERSIONS, 0, 1, 0))
            return len(connection.recv(4096)) > 0
        busy = connect()
        assert is_served(busy)
        silent = [connect() for _ in range(60)]
        for _ in range(count - len(silent)):
            # Once too many wait, the node resets new ones, which can end the connect call itself.
            with contextlib.suppress(ConnectionResetError):
                connect()
        with wire.Connection(cluster.bootstrap, 20) as bystander:
            assert wire.api_versions(bystander)
            assert is_served(busy)
            assert 1 <= len(select.select(silent[:55], [], [], 0)[0]) < 5
