"""`heliograph rebuild-quorum` recovers a cluster from one survivor, or from a backup."""

import os
import shutil
import signal
import struct
import subprocess

import harness
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clusters import servers
from harness.clusters.servers import BROKER, COMBINED, CONTROLLER, Cluster
from harness.clusters.topics import assert_serves_clients, produce
from harness.mirroring.mirrors import first_write, wait_copied

pytestmark = [pytest.mark.promise_acknowledged_is_kept, pytest.mark.timeout(600)]

FAILPOINTS_BINARY = os.environ.get("HELIOGRAPH_FAILPOINTS_BIN")
# Where a record batch has its producer id.
PRODUCER_ID_POSITION = 43


def rebuild(cluster, node, *options, code=0, binary=None, environment=None,
            stdin=subprocess.DEVNULL):
    command = [binary or cluster.binary, "rebuild-quorum", cluster.nodes[node].file(), *options]
    done = subprocess.run(command, stdin=stdin, text=True, capture_output=True, timeout=60,
                          env=servers.environment_with(environment))
    print(done.stdout, done.stderr)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def answer(cluster, node, text, code):
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
        keys.write(f"{text}\n".encode())
        return rebuild(cluster, node, code=code, stdin=stdin)


def tool(cluster, name, *arguments):
    done = servers.run(name, "--bootstrap-server", cluster.bootstrap, *arguments)
    assert done.returncode == 0, done
    return done.stdout


def wait_records(cluster, topic, count, partitions=1):
    harness.eventually(lambda: len(load.read_all(cluster.bootstrap, topic, partitions)) == count,
                       90, f"{count} records in {topic}")


def back_up(cluster, node):
    cluster.stop(node)
    backup = shutil.copytree(cluster.data(node), cluster.directory / "backup")
    cluster.start(node).wait_in_sync()
    return backup


def restore(cluster, node, backup):
    cluster.lose_disk(node)
    shutil.copytree(backup, cluster.data(node))


def assert_exits(cluster, node, reason):
    process = cluster.start(node, wait=False).processes[node]
    assert cluster.wait_exit(node, timeout=90) == [1] and reason in process.tail(1), process.tail()


def new_producer_id(cluster, topic, transactional_id=None):
    """The id with which a new producer writes to a new topic on node 1."""
    harness.create_topic(cluster, topic, 1, [[1]])
    settings = {"transactional.id": transactional_id} if transactional_id else {}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True,
                         "log_level": 0, **settings})
    if transactional_id:
        producer.init_transactions(60)
        producer.begin_transaction()
    producer.produce(topic, "record")
    assert producer.flush(60) == 0
    if transactional_id:
        producer.commit_transaction(60)
    (segment,) = (cluster.data(1) / f"{topic}-0").glob("*.log")
    return struct.unpack_from(">q", segment.read_bytes(), PRODUCER_ID_POSITION)[0]


def test_survivor_names_what_it_lacks_and_empty_nodes_become_voters():
    with Cluster() as cluster:
        harness.create_topic(cluster, "elsewhere", 2, [[3, 1], [1, 2]])
        assert_serves_clients(cluster, "kept")
        cluster.kill(1, 2)
        harness.eventually(lambda: not cluster.nodes[3].is_active_controller())
        for node in (1, 2):
            cluster.lose_disk(node)
        assert "has no metadata" in rebuild(cluster, 1, "--yes", code=1)
        empty = cluster.start(1, 2, wait=False).processes[1]
        harness.eventually(lambda: "heliograph rebuild-quorum" in empty.logged())
        assert "stop it first" in rebuild(cluster, 3, "--yes", code=1)
        cluster.stop(3)

        plan = rebuild(cluster, 3, "--dry-run")
        assert "LACKS 1 of" in plan and "  elsewhere: 1\n" in plan
        assert "add --yes" in rebuild(cluster, 3, code=1)
        assert "cancelled" in answer(cluster, 3, "", code=1)
        assert "in generation 1" in answer(cluster, 3, "y", code=0)
        assert "rebuilt already" in rebuild(cluster, 3, "--yes")

        cluster.start()
        assert servers.metadata(cluster.address(3)).partitions["elsewhere", 1].leader == -1
        tool(cluster, "kafka-leader-election", "--election-type", "unclean",
             "--all-topic-partitions")
        cluster.wait_in_sync()
        wait_records(cluster, "kept", 30, partitions=3)
        cluster.stop(3)
        cluster.controller(among=[1, 2])
        assert "rebuilt already" in rebuild(cluster, 3, "--generation", "1", "--yes")
        assert "has a working quorum" in rebuild(cluster, 3, "--yes", code=1)


@pytest.mark.skipif(not FAILPOINTS_BINARY, reason="HELIOGRAPH_FAILPOINTS_BIN is not set")
def test_killed_rebuild_keeps_the_node_down_until_it_is_repeated():
    with Cluster([COMBINED], start=False) as cluster:
        cluster.nodes[1].settings["metadata.log.dir"] = cluster.directory / "metadata"
        assert_serves_clients(cluster.start(), "kept")
        cluster.stop()
        rebuild(cluster, 1, "--yes", code=-signal.SIGKILL, binary=FAILPOINTS_BINARY,
                environment={"FAILPOINTS": "rebuild-store-replaced=return"})
        assert_exits(cluster, 1, "unfinished rebuild")
        assert "in generation 1.\nThis finishes" in rebuild(cluster, 1, "--yes")
        wait_records(cluster.start(), "kept", 30, partitions=3)


@pytest.mark.long
def test_backup_from_before_a_failover_pauses_mirrors_and_gives_fresh_ids_and_epochs():
    overrides = {"default.replication.factor": 3, "mirror.topic.num.partitions": 3}
    with harness.Heliograph(nodes=1) as source, Cluster(overrides=overrides) as cluster:
        mirrors = cluster.mirrors()
        for name in ("moved", "standing"):
            produce(source, harness.create_topic(source, name, 1), 100)
            mirrors.create(name, source.bootstrap)
            mirrors.start(name, name)
            mirrors.wait_state(name, name, "MIRRORING", lag=0)
        new_producer_id(cluster, "first", "application")
        cluster.wait_in_sync()
        backup = back_up(cluster, 1)
        mirrors.stop("moved", "moved")
        first_write(cluster, "moved")
        used_id = max(new_producer_id(cluster, "second"),
                      new_producer_id(cluster, "third", "application"))
        before = servers.metadata(cluster.address(1))
        cluster.kill()
        for name in ("moved", "standing"):
            produce(source, name, 50, first=100)

        restore(cluster, 1, backup)
        assert "will be paused: moved, standing." in rebuild(cluster, 1, "--yes")
        cluster.start(1)
        for name in ("moved", "standing"):
            mirrors.wait_state(name, name, "PAUSED")
            wait_records(cluster, name, 100)
        after = servers.metadata(cluster.address(1))
        assert after.cluster_id == before.cluster_id
        assert all(now.epoch > before.partitions[at].epoch for at, now in after.partitions.items())
        mirrors.must("--resume", "--mirror", "standing", "--topics", ".*")
        wait_copied(mirrors, "standing", "standing", 150)
        source.kill()
        done = servers.run("standby", "failover", "--on", cluster.address(1), "--name", "moved",
                           "--yes", environment={"XDG_CONFIG_HOME": str(cluster.directory)})
        assert done.returncode == 0, done
        produce(cluster, "moved", 1, **{"enable.idempotence": True})

        for node in (2, 3):
            cluster.lose_disk(node)
        cluster.start().wait_in_sync()
        wait_records(cluster, "moved", 101)
        assert new_producer_id(cluster, "fourth") > used_id
        assert new_producer_id(cluster, "fifth", "application") > used_id


@pytest.mark.long
def test_old_voters_exit_for_good_but_may_bring_their_data_as_brokers():
    with Cluster(dynamic=True) as cluster:
        produce(cluster, harness.create_topic(cluster, "only-there", 1, [[3]]), 10)
        assert_serves_clients(cluster, "kept")
        harness.create_topic(cluster, "late", 1, [[3, 1]])
        cluster.stop(1)
        produce(cluster, "late", 10)
        cluster.kill()
        # As after a kill before the next checkpoint: node 3 forgets what was committed.
        (cluster.data(3) / "replication-offset-checkpoint").unlink(missing_ok=True)
        assert "add-controller" in rebuild(cluster, 1, "--yes")
        cluster.start(1).start(2, 3, wait=False)
        for node in (2, 3):
            assert_exits(cluster, node, "rebuilt without this controller")
        assert "has a working quorum" in rebuild(cluster, 2, "--yes", code=1)
        cluster.kill(1)
        assert_exits(cluster, 2, "rebuilt without this controller")
        assert "has had generation 1" in rebuild(cluster, 2, "--generation", "1", "--yes", code=1)

        cluster.lose_disk(2)
        cluster.nodes[3].settings.update({"process.roles": BROKER,
                                          "listeners": f"PLAINTEXT://{cluster.address(3)}"})
        cluster.start().wait_in_sync()
        tool(cluster, "kafka-metadata-quorum", "--command-config", cluster.nodes[2].file(),
             "add-controller")
        wait_records(cluster, "only-there", 10)
        assert list((cluster.data(3) / "late-0").glob("*.truncated.log"))
        wait_records(cluster, "kept", 30, partitions=3)


@pytest.mark.long
def test_broker_keeps_records_from_after_the_backup_and_a_failover_through_two_restores():
    with harness.Heliograph(nodes=1) as source, Cluster([CONTROLLER, BROKER]) as cluster:
        mirrors = cluster.mirrors()
        produce(source, harness.create_topic(source, "moved", 1), 100)
        mirrors.create("main", source.bootstrap)
        mirrors.start("main", "moved", discard=True)
        wait_copied(mirrors, "main", "moved", 100)
        harness.create_topic(cluster, "local", 1, **{"unclean.leader.election.enable": "true"})
        backup = back_up(cluster, 1)
        mirrors.stop("main", "moved")
        mirrors.wait_state("main", "moved", "STOPPED")
        for topic in ("local", "moved"):
            produce(cluster, topic, 10)
        assert "only a broker" in rebuild(cluster, 2, "--yes", code=1)

        def restore_controller(*options):
            cluster.kill(1)
            restore(cluster, 1, backup)
            assert "brokers are started: 2." in rebuild(cluster, 1, "--yes", *options)
            cluster.start(1)
        restore_controller()
        assert_exits(cluster, 2, "Start this node again")
        wait_records(cluster.start(), "local", 10)
        cluster.stop(2)
        restore_controller()
        assert_exits(cluster, 2, "a higher --generation")
        restore_controller("--generation", "2")
        wait_records(cluster.start(), "local", 10)
        mirrors.wait_state("main", "moved", "FAILED")
        mirrors.stop("main", "moved")
        (row,) = mirrors.wait_state("main", "moved", "STOPPED")
        assert row["lastMirroredOffset"] == 99, "a failback would leave the later records behind"
        produce(cluster, "moved", 1, **{"enable.idempotence": True})
        wait_records(cluster, "moved", 111)


@pytest.mark.long
def test_restored_mirror_is_held_and_a_broker_sets_a_newer_mirror_topic_aside():
    overrides = {"mirror.metadata.refresh.interval.ms": 1000, "mirror.topic.num.partitions": 1,
                 "default.replication.factor": 1, "mirror.topic.replication.factor": 1}
    with (harness.Heliograph(nodes=1) as source,
          Cluster([COMBINED], overrides=overrides) as cluster):
        mirrors, port = cluster.mirrors(), harness.free_ports(2)[0]
        harness.create_topic(source, "orders", 1)
        mirrors.create("main", source.bootstrap, **{"mirror.bootstrap.port": port})
        mirrors.start("main", "orders.*")
        mirrors.wait_state("main", "orders", "MIRRORING")
        cluster.start(cluster.add_broker().id)
        backup = back_up(cluster, 1)
        produce(source, harness.create_topic(source, "orders-new", 2), 100)
        mirrors.wait_state("main", "orders-new", "MIRRORING", partitions=2, lag=0)
        cluster.stop()
        assert list(cluster.data(2).glob("orders-new-?"))

        restore(cluster, 1, backup)
        rebuild(cluster, 1, "--yes")
        cluster.start(1)
        mirrors.wait_state("main", "orders", "PAUSED")
        # By the time that another mirror has discovered two topics, this one has had its turn.
        mirrors.create("other", source.bootstrap, **{"mirror.topics.include": "other.*"})
        for topic in ("other-1", "other-2"):
            mirrors.wait_state("other", harness.create_topic(source, topic, 1), "MIRRORING")
        assert not mirrors.rows("main", "orders-new")
        with pytest.raises(ConnectionRefusedError):
            servers.metadata(f"127.0.0.1:{port}")

        tool(cluster, "kafka-configs", "--entity-type", "mirrors", "--entity-name", "main",
             "--alter", "--add-config", "mirror.replication.factor=2")
        mirrors.must("--resume", "--mirror", "main", "--topics", ".*")
        mirrors.wait_state("main", "orders-new", "MIRRORING", partitions=2)
        assert servers.metadata(f"127.0.0.1:{port}").cluster_id == source.cluster_id
        cluster.start().wait_in_sync()
        assert len(list(cluster.data(2).glob("orders-new-?"))) == 2
        assert list(cluster.data(2).glob("orders-new-*-stray"))
