"""Server processes are stopped, killed and frozen under the clients and the mirror of workload.py,
which checks afterwards that nothing was lost."""

import os
import signal
import time
from pathlib import Path

import harness
import pytest
from harness.clients import load
from harness.clients.workload import CLUSTER_SETTINGS, PARTITIONS, TIMEOUTS, Workload
from harness.clusters import servers
from harness.protocol import wire

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(400),
              pytest.mark.promise_acknowledged_is_kept, pytest.mark.promise_mirrored_is_byte_equal]

# Longer than any test waits: what happens with such a timeout did not wait for it.
NEVER_MS = 600_000


@pytest.fixture(scope="module", params=TIMEOUTS)
def shared_cluster(request):
    with servers.Cluster(overrides=CLUSTER_SETTINGS, timeouts=request.param) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """The shared cluster, repaired if the previous test failed halfway."""
    shared_cluster.signal(signal.SIGCONT)
    shared_cluster.start().wait_in_sync()
    yield shared_cluster
    print(shared_cluster.directory, shared_cluster.tail(), sep="\n")


def test_rolling_restart(cluster, source, unique):
    with Workload(cluster, source, unique("rolling")) as workload:
        for node in cluster.nodes:
            cluster.stop(node)
            workload.wait_progress()
            cluster.start(node).wait_in_sync()


def test_kill_of_one_process(cluster, source, unique):
    with Workload(cluster, source, unique("kill-one")) as workload:
        cluster.kill(cluster.controller())
        workload.wait_progress()
        cluster.start()


@pytest.mark.long
def test_kill_of_a_majority(cluster, source, unique):
    with Workload(cluster, source, unique("kill-majority")):
        survivor = cluster.nodes[cluster.controller()]
        cluster.kill(*(cluster.nodes.keys() - {survivor.id}))
        harness.eventually(lambda: not survivor.is_active_controller(), what="its resignation")
        cluster.start()


def test_kill_of_all_processes(cluster, source, unique):
    with Workload(cluster, source, unique("kill-all")):
        cluster.kill()
        cluster.start()


@pytest.mark.parametrize("victim", ["controller", "leader"])
def test_process_frozen_beyond_its_session(cluster, source, unique, victim):
    with Workload(cluster, source, unique(f"frozen-{victim}")) as workload:
        node = (cluster.controller() if victim == "controller"
                else harness.eventually(workload.leader_besides_controller))
        cluster.signal(signal.SIGSTOP, node)
        workload.wait_failed_over(node)
        workload.wait_progress()
        cluster.signal(signal.SIGCONT, node)


def test_sigterm_to_all_processes_ends_them_within_ten_seconds(cluster, source, unique):
    with Workload(cluster, source, unique("stop-all")):
        cluster.stop(timeout=10)
        cluster.start()


def nodes_dialled_by(process, cluster):
    """The nodes to whose listeners the process has a TCP connection."""
    files = {os.path.realpath(file).rsplit("/", 1)[1]
             for file in Path(f"/proc/{process.pid}/fd").iterdir()}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    ports = {int(row[2].split(":")[1], 16) for row in rows if f"socket:[{row[9]}]" in files}
    return {node.id for node in cluster.nodes.values()
            if ports & {node.port, node.controller_port}}


@pytest.mark.long
def test_two_nodes_in_one_process_and_a_third_in_another(source, unique):
    with servers.Cluster(overrides=CLUSTER_SETTINGS, together=[(1, 2)]) as cluster:
        assert [node["id"] for node in cluster.processes[1].wait_ready()["nodes"]] == [1, 2]
        with Workload(cluster, source, unique("mixed")) as workload:
            harness.eventually(lambda: nodes_dialled_by(cluster.processes[1], cluster) == {3})
            cluster.kill(3)
            workload.wait_progress()
            cluster.start().wait_in_sync()
            cluster.stop(1, 2)
            cluster.start()


def test_clean_stop_hands_over_partitions_and_raft_leadership():
    """No session expires and no election times out while the test waits."""
    timeouts = {"broker.session.timeout.ms": NEVER_MS, "replica.lag.time.max.ms": NEVER_MS,
                "controller.quorum.election.timeout.ms": 20_000}
    with servers.Cluster(overrides=timeouts) as cluster:
        topic = harness.create_topic(cluster, "handed-over", PARTITIONS)
        stopped = cluster.controller()
        others = cluster.nodes.keys() - {stopped}
        cluster.signal(signal.SIGTERM, stopped)
        cluster.controller(among=others, timeout=12)
        assert cluster.wait_exit(stopped) == [0]

        def handed_over():
            partitions = servers.metadata(cluster.address(min(others))).partitions.values()
            return all(one.leader in others and set(one.isr) == others for one in partitions)
        harness.eventually(handed_over)
        with load.Load(cluster.bootstrap, topic) as producer:
            harness.eventually(lambda: len(producer.acknowledged) > 30)
            assert len(producer.stop()) == producer.sent


def test_call_to_a_silent_controller_moves_to_its_successor():
    timeouts = {"request.timeout.ms": NEVER_MS, "broker.session.timeout.ms": NEVER_MS}
    roles = [servers.CONTROLLER] * 3 + [servers.BROKER]
    with servers.Cluster(roles, timeouts) as cluster, \
            wire.Connection(cluster.address(4), timeout=25) as connection:
        assert wire.create_topic(connection, "before", 1, 1)[0] == 0
        cluster.signal(signal.SIGSTOP, cluster.controller())
        assert wire.create_topic(connection, "after", 1, 1, timeout_ms=NEVER_MS)[0] == 0
        harness.eventually(lambda: ("after", 0) in wire.metadata(connection).partitions)


@pytest.mark.long
def test_dead_broker_is_fenced_although_no_controller_lasts_for_a_session():
    with servers.Cluster(timeouts=servers.DEFAULT_TIMEOUTS) as cluster:
        steady = cluster.controller()
        dead, stalling = (node for node in cluster.nodes if node != steady)
        harness.create_topic(cluster, "led", 1, [[dead, steady, stalling]])
        cluster.kill(dead)

        def leader():
            topics = harness.admin(cluster.address(steady)).list_topics("led", timeout=5).topics
            return topics["led"].partitions[0].leader

        for _ in range(8):
            cluster.signal(signal.SIGSTOP, stalling)
            time.sleep(3)
            cluster.signal(signal.SIGCONT, stalling)
            time.sleep(5)
            if leader() != dead:
                break

        assert leader() == steady
        assert len(harness.admin(cluster.address(steady)).list_topics(timeout=5).brokers) == 2
