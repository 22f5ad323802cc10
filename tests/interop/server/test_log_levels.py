"""Log levels change while nodes run: `kafka-configs --entity-type broker-loggers`."""

import re

import harness
import pytest
from harness.clients.confluent import produce
from harness.clusters import servers
from harness.commands.configs_tool import kafkas, must, refused

# A follower logs this at DEBUG for each new partition.
FOLLOWING = re.compile(r"DEBUG .*actors::partition\S* following")


@pytest.fixture(scope="module")
def cluster():
    """Nodes 1 and 2 share a process."""
    with servers.Cluster(together=[(1, 2)]) as cluster:
        yield cluster


def levels(cluster, node):
    described = must(cluster, "--broker-logger", node, "--describe")
    return dict(re.findall(r"  (\S+)=(\w+) ", described))


def alter(cluster, node, *change):
    return must(cluster, "--broker-logger", node, "--alter", *change)


def new_lines(cluster, topic):
    """How often node 3 logs that it follows while a topic is created and written to."""
    before = len(FOLLOWING.findall(cluster.processes[3].logged()))
    harness.create_topic(cluster, topic, 1, replicas=[[1, 3]])
    produce(cluster, topic, 1)
    return len(FOLLOWING.findall(cluster.processes[3].logged())) - before


def test_level_is_set_inherited_and_deleted_until_a_restart(cluster, unique):
    at_start = levels(cluster, 3)
    assert (at_start["root"], at_start["storage"], at_start["openraft"]) == ("INFO", "INFO", "OFF")
    assert not new_lines(cluster, unique("quiet"))
    done = alter(cluster, 3, "--add-config", "actors.partition=DEBUG")
    assert done == "Completed updating config for broker-logger 3.\n"
    changed = {"actors.partition": "DEBUG", "actors.partition.mirror": "DEBUG"}
    assert levels(cluster, 3) == at_start | changed and levels(cluster, 1) == at_start
    assert new_lines(cluster, unique("verbose"))
    alter(cluster, 3, "--delete-config", "actors.partition")
    assert levels(cluster, 3) == at_start and not new_lines(cluster, unique("deleted"))
    alter(cluster, 3, "--add-config", "root=DEBUG")
    assert levels(cluster, 3)["storage"] == "DEBUG" and new_lines(cluster, unique("root"))
    cluster.stop(3)
    assert levels(cluster.start(3), 3) == at_start


def test_start_logs_one_line_for_all_partitions():
    with servers.Cluster([servers.COMBINED]) as cluster:
        harness.create_topic(cluster, "quiet", 20)
        cluster.stop()
        logged = cluster.start().processes[1].logged()
    assert logged.count("starting the replicas") == 1 and "roles: leading" not in logged


def test_nodes_of_one_process_share_their_levels(cluster):
    done = servers.run("kafka-configs", "--bootstrap-controller",
                       cluster.nodes[3].controller_address, "--broker-logger", 2, "--alter",
                       "--add-config", "net=FATAL")
    assert done.returncode == 0, done
    assert [levels(cluster, node)["net"] for node in (1, 2, 3)] == ["FATAL", "FATAL", "INFO"]
    listed = must(cluster, "--entity-type", "broker-loggers", "--describe")
    assert re.findall(r"broker-logger (\d)", listed) == ["1", "2", "3"]


def test_invalid_changes_are_refused_as_a_whole(cluster):
    before = levels(cluster, 1)
    for change, reason in [(["--add-config", "raft=WARN,kafka.log=INFO"], "does not exist"),
                           (["--add-config", "raft=WARN,storage=LOUD"], "is not one of"),
                           (["--add-config", "raft=WARN", "--delete-config", "root"], "root")]:
        assert reason in refused(cluster, "--broker-logger", 1, "--alter", *change)
    assert levels(cluster, 1) == before


@pytest.mark.long
def test_kafkas_tool_changes_levels_and_prints_the_same(cluster):
    entity = ["--entity-type", "broker-loggers", "--entity-name", "1"]
    kafkas(cluster, *entity, "--alter", "--add-config", "actors.mirrors=TRACE")
    assert levels(cluster, 1)["actors.mirrors"] == "TRACE"
    assert kafkas(cluster, *entity, "--describe") == must(cluster, *entity, "--describe")
    kafkas(cluster, *entity, "--alter", "--delete-config", "actors.mirrors")
    assert levels(cluster, 1)["actors.mirrors"] == "INFO"
