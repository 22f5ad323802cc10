"""What each fault of a link or an actor does to a replication stream that is already open."""

import harness
import pytest
from harness import create_topic, eventually
from harness.clusters import servers
from harness.protocol import batches, wire

pytestmark = pytest.mark.mirroring

HOUR_MS = 3_600_000
# Only the leader's own check of its follower may change the ISR, and no fault moves the leader.
SETTINGS = {"broker.session.timeout.ms": 60_000, "replica.lag.time.max.ms": 2000}

TO_LEADER = {"from_": "{follower}", "to": "{leader}"}
TO_FOLLOWER = {"from_": "{leader}", "to": "{follower}"}
FETCHER = "node/{follower}/replica-fetcher/*"
REPLICA = "node/{follower}/partition/{topic}-0"

# Each fault, whether the follower gets the next write, and whether it can acknowledge that.
FAULTS = {
    "dial": ("cut", {**TO_LEADER, "dial": True}, False, False),
    "dial-reset": ("cut", {**TO_LEADER, "dial": True, "reset": True}, False, False),
    "dial-by-leader": ("cut", {**TO_FOLLOWER, "dial": True}, True, True),
    "cut": ("cut", TO_LEADER, False, False),
    "reset": ("cut", {**TO_LEADER, "reset": True}, False, False),
    "cut-to-follower": ("cut", {**TO_FOLLOWER, "one_way": True}, False, False),
    "cut-to-leader": ("cut", {**TO_LEADER, "one_way": True}, True, False),
    "cut-clients": ("cut", {"from_": "{follower}", "to": "clients"}, True, True),
    "slow": ("slow", {**TO_LEADER, "delay_ms": 50}, True, True),
    "slow-to-follower":
        ("slow", {**TO_FOLLOWER, "one_way": True, "delay_ms": HOUR_MS}, False, False),
    "slow-to-leader": ("slow", {**TO_LEADER, "one_way": True, "delay_ms": HOUR_MS}, True, False),
    "freeze": ("freeze", {"node": "{follower}"}, False, False),
    "crash": ("crash", {"node": "{follower}"}, False, False),
    "pause-fetcher": ("pause", {"actors": FETCHER}, False, False),
    "pause-replica": ("pause", {"actors": REPLICA}, False, False),
    "pause-supervisors": ("pause", {"actors": "node/*/replicas"}, True, True),
    **{f"{command}-{name}": (command, {"actors": actors}, True, True)
       for command in ("kill", "panic")
       for name, actors in [("fetcher", FETCHER), ("replica", REPLICA),
                            ("leader", "node/{leader}/partition/{topic}-0"),
                            ("supervisors", "node/*/replicas"), ("edge", "node/{leader}/edge")]},
}


@pytest.fixture(scope="module", params=["local", "tcp"])
def cluster(request):
    with harness.Heliograph(nodes=3, overrides=SETTINGS, links=request.param) as cluster:
        yield cluster


def write(address, topic, value, acks):
    def is_stored():
        with wire.Connection(address) as connection:
            batch = batches.batch([batches.record(0, value=value)])
            return batches.produce(connection, topic, 0, batch, acks=acks)[0] == 0
    eventually(is_stored)


@pytest.mark.parametrize("fault", [
    pytest.param(name, marks=[] if name == "dial" else pytest.mark.long) for name in FAULTS])
def test_a_fault_affects_the_next_write_of_an_open_stream(cluster, unique, fault):
    command, fields, is_delivered, is_acknowledged = FAULTS[fault]
    leader, follower = sorted({1, 2, 3} - {cluster.resolve("controller")})
    topic = create_topic(cluster, unique("t"), 1, [[leader, follower]])
    address = cluster.address(leader)

    def follower_has(value):
        files = cluster.data().glob(f"node-{follower}/**/{topic}-0/*.log")
        return any(value in file.read_bytes() for file in files)

    def is_in_sync():
        return follower in servers.metadata(address).partitions[topic, 0].isr

    # A partition joins the stream after its first fetches.
    for _ in range(10):
        write(address, topic, b"before", acks=-1)
    eventually(lambda: follower_has(b"before") and is_in_sync())
    names = {"leader": leader, "follower": follower, "topic": topic}
    cluster.chaos(command, **{key: value.format(**names) if isinstance(value, str) else value
                              for key, value in fields.items()})
    try:
        write(address, topic, b"during", acks=-1 if is_acknowledged else 1)
        eventually(lambda: is_in_sync() == is_acknowledged)
        eventually(lambda: follower_has(b"during") == is_delivered, 5)
    finally:
        cluster.chaos("undo-all")
    eventually(lambda: follower_has(b"during") and is_in_sync())
