"""Measures a bystander's p99 latency while another client attacks, and just before.

The attacker is a process on the same machine, so it also competes for the cores. Each attack is a
generator that yields after every round.
"""

import collections
import contextlib
import itertools
import multiprocessing
import os
import socket
import tempfile
import time
from pathlib import Path

import harness
from harness.clusters import servers
from harness.protocol import wire
from harness.security import attacks

SECONDS = float(os.environ.get("BENCH_ATTACK_SECONDS", 5))
# The bystander's pause between two requests.
PAUSE = 0.005
INCREMENTAL_ALTER_CONFIGS = 44


def repeat(cluster, requests):
    """Keeps four requests in progress."""
    connections = [attacks.log_in(cluster, "nobody") for _ in range(4)]
    while True:
        for connection in connections:
            connection.send_raw(connection.frame(*next(requests)))
        yield
        for connection in connections:
            left = int.from_bytes(connection.receive(4), "big")
            while left:
                left -= len(connection.receive(min(left, 1 << 16)))


def costly_patterns(cluster):
    # Each is new to the node's cache.
    return repeat(cluster, (attacks.list_transactions(f"{attacks.CASE_FOLDING}{number}")
                            for number in itertools.count()))


def long_lists(cluster):
    return repeat(cluster, itertools.repeat(attacks.describe_producers(150_000)))


def pipelined_requests(cluster):
    with attacks.flood(cluster, 20):
        while True:
            yield time.sleep(1)


def unfinished_frames(cluster):
    with attacks.unfinished_frames(cluster, 600):
        while True:
            yield time.sleep(1)


def tls_greetings(node):
    sent = collections.deque(attacks.greet(node.controller_address) for _ in range(200))
    while True:
        with sent.popleft() as connection, contextlib.suppress(ConnectionError):
            connection.recv(1)
        yield sent.append(attacks.greet(node.controller_address))


def silent_connections(node):
    """500 a second."""
    held = collections.deque(maxlen=900)
    while True:
        held.extend(socket.create_connection(node.http.split(":")) for _ in range(10))
        yield time.sleep(0.02)


def p99_micros(request):
    times, end = [], time.monotonic() + SECONDS
    while (began := time.monotonic()) < end:
        assert request(), "the bystander's request failed"
        times.append(time.monotonic() - began)
        time.sleep(PAUSE)
    return sorted(times)[len(times) * 99 // 100] * 1e6


def compare(report, what, request, **attacks_by_name):
    def run(attack, began):
        for _ in attack:
            began.set()

    harness.eventually(request)
    quiet, processes = p99_micros(request), multiprocessing.get_context("fork")
    report.line(f"{what}: p99 when quiet", quiet, "µs")
    for name, attack in attacks_by_name.items():
        began = processes.Event()
        attacker = processes.Process(target=run, args=(attack, began))
        attacker.start()
        try:
            assert began.wait(60), "the attack did not begin"
            during = p99_micros(request)
            assert attacker.is_alive(), "the attack ended early"
        finally:
            attacker.kill()
            attacker.join()
        report.line(f"the same, with {name.replace('_', ' ')}", during, "µs", None, 10 * quiet,
                    True)


def change_setting(connection):
    """A change that the quorum has to commit."""
    setting = (wire.compact_string("retention.ms") + b"\0"
               + wire.compact_string(str(10**9 + connection.correlation)) + wire.TAGS)
    topic = b"\2" + wire.compact_string("orders") + wire.compact_array([setting]) + wire.TAGS
    response, _ = connection.call(INCREMENTAL_ALTER_CONFIGS, 1,
                                  wire.compact_array([topic]) + b"\0" + wire.TAGS)
    response.int32(), response.varint()
    return response.int16() == 0


def measure(report):
    with (harness.Heliograph(nodes=1, arguments=attacks.USERS) as cluster,
          attacks.log_in(cluster, "admin") as connection):
        compare(report, "write of 200 KB", lambda: attacks.write(connection) == 0,
                costly_patterns=costly_patterns(cluster), long_lists=long_lists(cluster),
                pipelined_requests=pipelined_requests(cluster),
                unfinished_frames=unfinished_frames(cluster))
    with tempfile.TemporaryDirectory() as keys:
        settings = attacks.slow_tls(Path(keys), "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL")
        with servers.Cluster(overrides=settings) as cluster:
            node = next(it for it in cluster.nodes.values() if it.is_active_controller())
            with wire.Connection(node.address) as connection:
                assert wire.create_topic(connection, "orders", 1, 1)[0] == 0
                compare(report, "change of a setting", lambda: change_setting(connection),
                        TLS_greetings=tls_greetings(node))
            assert node.is_active_controller(), "the greetings have unseated the controller"
            compare(report, "health check", lambda: node.get("/healthz")[0] == 200,
                    silent_connections=silent_connections(node))
