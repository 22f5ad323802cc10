"""The CPU time of a request is in proportion to its size and its response's, and its sender pays.

To look for requests that are out of proportion, run the long test with `-s`: it prints them all.
"""

import contextlib
import select

import harness
import pytest
from harness.protocol import scaled_requests
from harness.protocol.scaled_requests import FilledList, RepartitionChain
from harness.security.attacks import USERS, log_in

pytestmark = pytest.mark.mirroring

SCALES = 500, 4_000
# Quadratic work grows by a factor of 8 per byte.
GROWTH_MAX = 3
# Less CPU time than this is mostly noise.
SECONDS_MIN = 0.05
# These errors would mean that a request has not reached its handler or its coordinator: no
# coordinator or controller, or no permission.
NOT_REACHED = {14, 15, 16, 41, 29, 30, 31, 53}
# Some large request of each of these has to succeed.
SUCCEEDING = """AlterShareGroupOffsets ConsumerGroupHeartbeat CreateAcls CreateTopics Fetch
    DescribeShareGroupOffsets JoinGroup ListGroups ListTransactions OffsetCommit OffsetDelete
    OffsetFetch Produce ShareGroupHeartbeat StreamsGroupHeartbeat TxnOffsetCommit""".split()


@pytest.fixture(scope="module")
def nodes():
    with contextlib.ExitStack() as stack:
        nodes = []
        for scale in SCALES:
            cluster = harness.Heliograph(1, scaled_requests.SETTINGS, arguments=USERS)
            nodes.append(scaled_requests.Node(stack.enter_context(cluster), scale))
            stack.callback(nodes[-1].connection.close)
        yield nodes
        assert not any(node.cluster.panics() for node in nodes)


@pytest.fixture(scope="module")
def populated(nodes):
    with harness.Heliograph(nodes=1) as source:
        for node in nodes:
            node.populate(source)
        yield nodes


def seconds_per_byte(empty, filled):
    """Leaves out most of what the request costs without entries."""
    return max(filled.seconds - empty.seconds, filled.seconds / 4, 0.001) / filled.bytes


def measure(nodes, request):
    """How much the CPU time per byte grows with the scale, and the large request's sample. The
    node's other work only adds time, so a request that looks costly is measured again."""
    rounds = []
    for _ in range(4):
        rounds.append([request.send(node, scale) for node in nodes for scale in (1, node.scale)])
        small_empty, small, large_empty, large = map(min, zip(*rounds))
        growth = seconds_per_byte(large_empty, large) / seconds_per_byte(small_empty, small)
        if is_in_proportion(growth, large):
            break
    print(f"{growth:5.1f} x {large.seconds * 1000:7.0f} ms {large.bytes:9} B {request} "
          f"{large.errors or ''}")
    return growth, large


def is_in_proportion(growth, large):
    return growth <= GROWTH_MAX or large.seconds < SECONDS_MIN


@pytest.mark.parametrize("request_", [
    RepartitionChain(), FilledList("OffsetCommit", 9, ("Topics", "Partitions"), "long ids"),
], ids=str)
def test_cpu_time_grows_linearly(nodes, request_):
    growth, large = measure(nodes, request_)
    assert not NOT_REACHED & set(large.errors)
    assert is_in_proportion(growth, large)


@pytest.mark.long
@pytest.mark.parametrize("api", sorted(scaled_requests.KEYS))
def test_cpu_time_of_every_list_grows_linearly(populated, api):
    faults, has_succeeded = [], False
    for request in scaled_requests.all_lists(populated[0], api):
        growth, large = measure(populated, request)
        if not is_in_proportion(growth, large) or NOT_REACHED & set(large.errors):
            faults.append(f"{request}: {growth:.1f} times the CPU time per byte, {large}")
        has_succeeded |= not large.errors
    assert not faults, "\n".join(faults)
    assert has_succeeded or api not in SUCCEEDING


@pytest.fixture(scope="module")
def costly(nodes):
    """A small request that takes the coordinator through all topics that a group reads, while the
    connection has next to nothing to do: an OffsetDelete without topics."""
    topics = [f"topic-{number}" for number in range(60_000)]
    nodes[0].must("ConsumerGroupHeartbeat", {"GroupId": "wide", "SubscribedTopicNames": topics})
    return scaled_requests.KEYS["OffsetDelete"], 0, b"\0\4wide\0\0\0\0", False


def test_request_overtakes_the_backlog_of_another_user_at_a_coordinator(nodes, costly):
    def count_responses():
        return len(select.select([one.socket for one in flood], [], [], 0)[0])
    with contextlib.ExitStack() as stack:
        bystander = stack.enter_context(log_in(nodes[0].cluster, "admin"))
        flood = [stack.enter_context(log_in(nodes[0].cluster, "nobody")) for _ in range(16)]
        for connection in flood:
            connection.send_raw(connection.frame(*costly))
        harness.eventually(count_responses, interval=0.005)
        bystander.call(scaled_requests.KEYS["DescribeGroups"], 0, b"\0\0\0\1\0\1g", False)
        assert count_responses() < 12


def test_time_of_a_coordinator_counts_towards_request_percentage(nodes, costly):
    node = nodes[0]

    def set_quota(remove):
        node.must("AlterClientQuotas", {"ValidateOnly": 0, "Entries": [{
            "Entity": [{"EntityType": "user", "EntityName": "nobody"}],
            "Ops": [{"Key": "request_percentage", "Value": 25.0, "Remove": remove}]}]})

    def is_throttled():
        reader, _ = node.connection.call(*costly)
        assert reader.int16() == 0
        return reader.int32() > 0
    set_quota(remove=0)
    try:
        harness.eventually(is_throttled, 20, "a throttle time", interval=0)
    finally:
        set_quota(remove=1)
