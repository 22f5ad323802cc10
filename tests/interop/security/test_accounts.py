"""A user without any right takes all that it can get. The node's memory stays within its budgets,
and another user keeps writing."""

import contextlib
import select
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
import pytest
from harness import batches, filled_requests, wire

pytestmark = pytest.mark.mirroring

MIB = 1 << 20
BUDGET = 8 * MIB
SASL_HANDSHAKE, SASL_AUTHENTICATE, DESCRIBE_PRODUCERS = 17, 36, 61
# Large enough to need memory from the budget.
LARGE_BATCH = batches.batch([batches.record(0, value=bytes(200_000))])
USERS = ["--user", "admin:x", "--user", "nobody:x", "--acls", "--topic", "orders:1"]


def log_in(cluster, user, timeout=120):
    with contextlib.ExitStack() as on_failure:
        connection = on_failure.enter_context(wire.Connection(cluster.bootstrap, timeout))
        connection.call(SASL_HANDSHAKE, 1, b"\0\5PLAIN", flexible=False)
        connection.call(SASL_AUTHENTICATE, 2, wire.compact_string(f"\0{user}\0x") + wire.TAGS)
        wire.api_versions(connection)
        on_failure.pop_all()
    return connection


def write(connection):
    return batches.produce(connection, "orders", 0, LARGE_BATCH)[0]


@pytest.fixture(scope="module")
def node():
    # The allocator returns freed memory at once, so that each peak can be measured.
    with harness.Heliograph(nodes=1, overrides={"queued.max.request.bytes": BUDGET},
                            arguments=USERS, environment={"MIMALLOC_PURGE_DELAY": "0"}) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture
def bystander(node):
    done = threading.Event()

    def keep_writing():
        while not done.wait(0.1):
            assert write(connection) == 0
    with log_in(node, "admin", 20) as connection, ThreadPoolExecutor() as pool:
        harness.eventually(lambda: write(connection) == 0, 20, "the first write")
        writing = pool.submit(keep_writing)
        yield
        done.set()
        writing.result()


def peak_growth(node, senders, *request):
    """Sends a request on several connections at once. Also says whether all got a response."""
    def send(_):
        with log_in(node, "nobody") as connection, contextlib.suppress(ConnectionError):
            connection.send_raw(connection.frame(*request))
            return connection.receive(4)
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    before = node.memory()
    with ThreadPoolExecutor(senders) as pool:
        responses = list(pool.map(send, range(senders)))
    return node.process.memory("VmHWM") - before, all(responses)


@pytest.mark.parametrize("entries, senders", [
    (30_000, 1), pytest.param(100_000, 4, marks=pytest.mark.long)])
def test_every_list_of_every_api_stays_within_the_budget(node, bystander, entries, senders):
    with log_in(node, "nobody") as connection:
        # Under this name, the private APIs are listed too.
        requests = list(filled_requests.all_lists(wire.api_versions(connection, "heliograph")))
    assert len(requests) > 100
    # One request may overdraw the budget, and Fetch has the costliest entries.
    # The rest is the allocator's slack.
    allowed, faults = BUDGET + entries * 1280 + 32 * MIB, []
    for it in requests:
        grown, answered = peak_growth(node, senders, it.key, it.version, it.body(entries),
                                      it.flexible)
        print(f"{grown // MIB} MiB: {it}")
        if grown > allowed or not answered:
            faults.append(f"{it}: {grown // MIB} MiB, answered: {answered}")
    assert not faults, "\n".join(faults)


def describe_producers(partitions):
    topic = wire.compact_string("t") + wire.compact_array([bytes(4)] * partitions) + wire.TAGS
    return DESCRIBE_PRODUCERS, 0, wire.compact_array([topic]) + wire.TAGS


def test_more_than_a_million_entries_close_the_connection(node, bystander):
    grown, answered = peak_growth(node, 2, *describe_producers(1_000_000))
    assert not answered and grown < 64 * MIB, f"{grown // MIB} MiB"


def test_entries_are_charged_until_the_response_is_written(node, bystander):
    """Each request exceeds the budget, and the first response the buffers of a socket."""
    with log_in(node, "nobody") as first, log_in(node, "nobody") as second:
        first.send_raw(first.frame(*describe_producers(400_000)))
        first.receive(4)
        second.send_raw(second.frame(*describe_producers(30_000)))
        assert not select.select([second.socket], [], [], 1)[0]
        first.close()
        second.receive(4)


def test_frames_that_never_end_delay_only_their_sender(node):
    with contextlib.ExitStack() as stack:
        for _ in range(40):
            connection = stack.enter_context(log_in(node, "nobody"))
            connection.send_raw(struct.pack(">i", MIB) + bytes(70_000))
        with log_in(node, "admin", 20) as connection:
            assert write(connection) == 0


def test_one_user_cannot_take_all_file_descriptors():
    class Limited(harness.Heliograph):
        def command(self, ready_file):
            return ["sh", "-c", 'ulimit -n 400 && exec "$@"', "sh", *super().command(ready_file)]
    with Limited(nodes=1, arguments=USERS) as cluster, contextlib.ExitStack() as stack:
        held = []
        with pytest.raises(ConnectionError):
            while True:
                held.append(stack.enter_context(log_in(cluster, "nobody", 20)))
        assert len(held) == 220
        with log_in(cluster, "admin") as connection:
            harness.eventually(lambda: write(connection) == 0, 20, "a write")
