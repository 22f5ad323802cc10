"""Three servers in network namespaces, under the clients and the mirror of workload.py. Links
silently drop all packets, and then heal."""

import harness
import pytest
from harness.clients.workload import CLUSTER_SETTINGS, TIMEOUTS, Workload
from harness.clusters import servers
from harness.hosts import namespaces

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(400),
              pytest.mark.promise_acknowledged_is_kept, pytest.mark.promise_mirrored_is_byte_equal,
              pytest.mark.skipif(not namespaces.available(), reason=namespaces.NEEDS_ROOT)]


@pytest.fixture(scope="module")
def network():
    with namespaces.Network() as network:
        yield network


@pytest.fixture(scope="module")
def source(network):
    with harness.Kafka(host=network.clients.host) as kafka:
        yield kafka


@pytest.fixture(scope="module", params=TIMEOUTS)
def shared_cluster(request, network):
    hosts = {at: machine.host for at, machine in network.machines.items()}
    cluster = servers.Cluster(overrides=CLUSTER_SETTINGS, timeouts=request.param, hosts=hosts)
    for at, machine in network.machines.items():
        cluster.nodes[at].launcher = machine.launcher
    with cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster, network):
    shared_cluster.wait_in_sync()
    yield shared_cluster
    network.heal()
    print(shared_cluster.directory, shared_cluster.tail(), sep="\n")


def peers(network, node):
    return [machine for at, machine in network.machines.items() if at != node]


def test_leader_cut_off_from_everything(network, cluster, source, unique):
    with Workload(cluster, source, unique("isolated")) as workload:
        node = harness.eventually(workload.leader_besides_controller)
        network.cut(network.machines[node], [network.clients, *peers(network, node)])
        workload.wait_failed_over(node)
        workload.wait_progress()
        network.heal()


@pytest.mark.long
def test_controller_cut_off_from_its_peers_but_not_from_clients(network, cluster, source, unique):
    """Its partitions have two leaders, which both receive writes and fetch from the source."""
    with Workload(cluster, source, unique("split")) as workload:
        node = cluster.controller()
        network.cut(network.machines[node], peers(network, node))
        workload.wait_failed_over(node)
        network.heal()


@pytest.mark.long
def test_one_link_cut_between_the_controller_and_a_leader(network, cluster, source, unique):
    """The third node reaches both, so each of them could have a majority."""
    with Workload(cluster, source, unique("one-link")) as workload:
        ends = cluster.controller(), harness.eventually(workload.leader_besides_controller)
        (third,) = cluster.nodes.keys() - set(ends)
        network.cut(network.machines[ends[0]], [network.machines[ends[1]]])

        def isr_has_shrunk():
            partitions = servers.metadata(cluster.address(third)).partitions
            return all(one.leader == third or (one.leader in ends and len(one.isr) == 2)
                       for (topic, _), one in partitions.items() if topic == workload.local)
        harness.eventually(isr_has_shrunk, 120, "no ISR that needs the link")
        network.heal()
