"""Servers whose logs and metadata are on small file systems. Full disks refuse new records and
nothing else, until another program takes the last byte. Nodes resume without a restart."""

import contextlib
import itertools
import os
import shutil
import subprocess

import harness
import pytest
from confluent_kafka import OFFSET_END, TopicPartition
from confluent_kafka.admin import NewTopic
from harness.clients import confluent
from harness.clusters import servers
from harness.clusters.metrics import Scrape
from harness.hosts import namespaces
from harness.protocol import batches, wire

pytestmark = [pytest.mark.timeout(300),
              pytest.mark.skipif(not namespaces.available(), reason=namespaces.NEEDS_ROOT)]

MIB = 1 << 20
NOT_ENOUGH_REPLICAS, KAFKA_STORAGE_ERROR = 19, 56
SETTINGS = {
    "min.insync.replicas": 2,
    "mirror.topic.num.partitions": 3,
    "log.segment.bytes": 4 * MIB,
    "log.cleaner.backoff.ms": 500,
    # A full disk must wait for neither of these.
    "log.segment.delete.delay.ms": 3_600_000,
    "log.retention.check.interval.ms": 3_600_000,
    # Only full disks change leaders and in-sync replicas here.
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": 9_000,
    "replica.lag.time.max.ms": 30_000,
}


@contextlib.contextmanager
def small_disks(directory, *sizes_mib):
    """A cluster with a node for each size."""
    cluster = servers.Cluster([servers.COMBINED] * len(sizes_mib), SETTINGS)
    with contextlib.ExitStack() as cleanup:
        for node, size in zip(cluster.nodes.values(), sizes_mib, strict=True):
            disk = directory / f"disk-{node.id}"
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}m", "tmpfs", disk],
                           check=True)
            cleanup.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
            node.data = node.settings["log.dirs"] = disk / "data"
        yield cleanup.enter_context(cluster)


def resize(cluster, size_mib, *nodes):
    for node in nodes or cluster.nodes:
        disk = cluster.data(node).parent
        subprocess.run(["mount", "-o", f"remount,size={size_mib}m", disk], check=True)


def take_all_space(cluster, node):
    """Does what another program would. Returns its file."""
    path = cluster.data(node).parent / "another-program"

    def allocate():
        with open(path, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(path).free)
        return path
    return harness.eventually(allocate, what="the allocation of all free space")


def wait_until_full(cluster, *flags):
    harness.eventually(lambda: Scrape(cluster).values("disk_full") == list(flags), 60,
                       f"disk_full to be {flags}", interval=0.2)


def write_mebibytes(cluster, topic, count, until=lambda: False):
    """Writes single large records, of which some may be refused."""
    client = confluent.producer(cluster, retries=0, **{"message.max.bytes": 2 * MIB})
    for index in range(count):
        if until():
            return
        client.produce(topic, key=str(index), value=bytes(1_000_000))
        assert client.flush(60) == 0


def fill(cluster, topic):
    """Writes until records are refused."""
    def is_full():
        return sum(Scrape(cluster).values("disk_full")) > len(cluster.nodes) / 2
    write_mebibytes(cluster, topic, 200, until=is_full)
    assert is_full()


def wait_for_refusal(cluster, topic, text):
    command = [harness.heliograph_binary(), "kafka-console-producer", "--topic", topic,
               "--bootstrap-server", cluster.bootstrap, "--producer-property", "retries=1"]

    def is_refused():
        done = subprocess.run(command, input="x\n", text=True, capture_output=True, timeout=60)
        assert done.returncode == 1 and text in " ".join(done.stderr.split()), done.stderr
        return True
    harness.eventually(is_refused, what="the refusal of a record", interval=0.2)


def read_and_commit(cluster, topic, count, group):
    with contextlib.closing(confluent.consumer(cluster, group)) as client:
        client.subscribe([topic])
        records = confluent.consume(client, count, timeout=60)
        assert not any(partition.error for partition in client.commit(asynchronous=False))
    return records


def delete_records(cluster, topic):
    client = harness.admin(cluster.bootstrap)
    for result in client.delete_records([TopicPartition(topic, 0, OFFSET_END)]).values():
        result.result(60)


def delete_topic(cluster, topic):
    client = harness.admin(cluster.bootstrap)
    client.delete_topics([topic])[topic].result(60)


def shorten_retention(cluster, topic):
    configure(cluster, topic, "retention.ms=1")


def configure(cluster, topic, setting):
    done = servers.run("kafka-configs", "--bootstrap-server", cluster.bootstrap, "--alter",
                       "--topic", topic, "--add-config", setting)
    assert done.returncode == 0, done


@pytest.mark.parametrize("free_space", [
    delete_records,
    pytest.param(delete_topic, marks=pytest.mark.long),
    pytest.param(shorten_retention, marks=pytest.mark.long)])
def test_full_disks_serve_reads_commits_and_markers_until_a_deletion(tmp_path, free_space):
    with small_disks(tmp_path, 92, 92, 92) as cluster:
        for topic in ("orders", "bulk"):
            harness.create_topic(cluster, topic, 1)
        transaction = confluent.producer(cluster, **{"transactional.id": "open",
                                                     "transaction.timeout.ms": 300_000})
        transaction.init_transactions(60)
        transaction.begin_transaction()
        transaction.produce("orders", key="in a transaction")
        assert transaction.flush(60) == 0

        fill(cluster, "bulk")
        wait_for_refusal(cluster, "orders", "full, so new records are refused")
        assert Scrape(cluster).values("disk_size_bytes") == [92 * MIB] * 3
        assert 40 * MIB < min(Scrape(cluster).values("disk_free_bytes")) < 80 * MIB
        transaction.commit_transaction(60)
        assert list(read_and_commit(cluster, "orders", 1, "readers")) == ["in a transaction"]

        free_space(cluster, "bulk")
        wait_until_full(cluster, 0, 0, 0)
        confluent.produce(cluster, "orders", 10)
        cluster.wait_in_sync()


@pytest.mark.long
def test_full_leader_hands_over_and_still_follows_deletions(tmp_path):
    with small_disks(tmp_path, 92, 300, 300) as cluster:
        topic = harness.create_topic(cluster, "bulk", 1, [[1, 2, 3]])
        idle = harness.create_topic(cluster, "idle", 1, [[1, 2, 3]])
        write_mebibytes(cluster, topic, 200, until=lambda: harness.leader(cluster, topic) != 1)
        wait_until_full(cluster, 1, 0, 0)
        confluent.produce(cluster, topic, 10)
        harness.eventually(lambda: set(harness.in_sync(cluster, topic)) == {2, 3})
        assert set(harness.in_sync(cluster, idle)) == {1, 2, 3}

        # Node 1 is needed while node 2 is away, but its backlog would only waste its reserve.
        write_mebibytes(cluster, topic, 40)
        confluent.produce(cluster, idle, 1)
        cluster.stop(2)
        harness.eventually(lambda: set(harness.in_sync(cluster, idle)) == {1, 3})
        wait_for_refusal(cluster, topic, "the disk of broker 1 is full")
        cluster.start(2)
        assert shutil.disk_usage(cluster.data(1)).free > 50 * MIB

        cluster.stop(1)
        cluster.start(1, wait=False)
        harness.eventually(lambda: "too full" in cluster.nodes[1].get("/readyz")[1])
        delete_records(cluster, topic)
        wait_until_full(cluster, 0, 0, 0)
        cluster.wait_in_sync()


@pytest.mark.long
def test_offset_commits_do_not_use_up_the_reserve(tmp_path):
    with small_disks(tmp_path, 32) as cluster:
        topic = harness.create_topic(cluster, "orders", 75)
        wait_until_full(cluster, 1)
        confluent.commit(cluster, "readers", topic, [0])
        offsets = [TopicPartition(topic, index, 0, "x" * 4_000) for index in range(75)]
        with contextlib.closing(confluent.consumer(cluster, "readers")) as client:
            # Together they are larger than the disk.
            for _ in range(120):
                harness.eventually(lambda: shutil.disk_usage(cluster.data(1)).free > 22 * MIB)
                committed = client.commit(offsets=offsets, asynchronous=False)
                assert not any(partition.error for partition in committed)


@pytest.mark.long
def test_compaction_frees_a_full_disk(tmp_path):
    with small_disks(tmp_path, 110) as cluster:
        topic = harness.create_topic(cluster, "table", 1)
        for _ in range(25):
            write_mebibytes(cluster, topic, 2)
        wait_until_full(cluster, 1)
        configure(cluster, topic, "cleanup.policy=compact")
        wait_until_full(cluster, 0)


def test_batch_does_not_overtake_one_that_a_full_disk_refused(tmp_path):
    with small_disks(tmp_path, 50) as cluster, wire.Connection(cluster.address(1)) as connection:
        topic = harness.create_topic(cluster, "orders", 1)

        def send(sequence):
            return batches.produce(connection, topic, 0, batches.batch(producer=(7, 0, sequence)))

        harness.eventually(lambda: send(0)[0] == KAFKA_STORAGE_ERROR)
        resize(cluster, 100)
        harness.eventually(lambda: send(2)[0] == NOT_ENOUGH_REPLICAS)
        assert [send(0), send(2)] == [(0, 0), (0, 2)]


@pytest.mark.parametrize("is_running", [True, pytest.param(False, marks=pytest.mark.long)])
def test_node_serves_after_another_program_took_the_last_byte(tmp_path, is_running):
    with small_disks(tmp_path, 220) as cluster:
        topic = harness.create_topic(cluster, "orders", 1)
        harness.eventually(lambda: (cluster.data(1) / ".ballast").stat().st_size == 32 * MIB)
        written = confluent.produce(cluster, topic, 10)
        if not is_running:
            cluster.kill()
        other_file = take_all_space(cluster, 1)
        cluster.start()
        wait_until_full(cluster, 1)
        wait_for_refusal(cluster, topic, "the disk of broker 1 is full")
        assert read_and_commit(cluster, topic, 10, "readers") == written
        other_file.unlink()
        confluent.produce(cluster, topic, 10)


def fail_metadata_write(cluster, node):
    """Takes the node's last byte, and creates topics until it fails to store one of them. Returns
    the file that has the space."""
    other_file = take_all_space(cluster, node)
    client = harness.admin(cluster.bootstrap)
    names = (f"while-full-{number}" for number in itertools.count())

    def has_failed():
        # The request that meets the failure may never be answered.
        client.create_topics([NewTopic(next(names), 2, cluster.replication)], request_timeout=2)
        status, text = cluster.nodes[node].get("/readyz")
        return status == 503 and "metadata store" in text
    harness.eventually(has_failed, 20, "/readyz to name the metadata store", interval=0.1)
    cluster.processes[node].wait_output("because the disk is full")
    cluster.processes[node].wait_output("The node then resumes by itself")
    return other_file


def wait_until_ready(cluster, node):
    harness.eventually(lambda: cluster.nodes[node].get("/readyz")[0] == 200, 90,
                       f"node {node} to be ready", interval=0.1)


def test_single_node_whose_metadata_write_failed_resumes_once_the_disk_has_room(tmp_path):
    with small_disks(tmp_path, 100) as cluster:
        topic = harness.create_topic(cluster, "orders", 1)
        written = confluent.produce(cluster, topic, 10)

        other_file = fail_metadata_write(cluster, 1)
        assert harness.is_readable(cluster.bootstrap, topic, {0: 10})
        other_file.unlink()

        wait_until_ready(cluster, 1)
        written |= confluent.produce(cluster, topic, 10, prefix="later-")
        harness.create_topic(cluster, "afterwards", 1)
        cluster.kill()
        cluster.start()
        assert harness.knows_topic(cluster.address(1), "afterwards", 1)
        assert read_and_commit(cluster, topic, 20, "readers") == written


@pytest.mark.long
@pytest.mark.parametrize("is_controller", [False, True])
def test_voter_whose_metadata_write_failed_hands_over_and_survives_a_rolling_restart(
        tmp_path, is_controller):
    with small_disks(tmp_path, 150, 150, 150) as cluster:
        controller = cluster.controller()
        victim = controller if is_controller else controller % 3 + 1
        others = [node for node in cluster.nodes if node != victim]
        topic = harness.create_topic(cluster, "orders", 1, [[victim, *others]])
        written = confluent.produce(cluster, topic, 10)

        other_file = fail_metadata_write(cluster, victim)
        witness = cluster.address(others[0])
        harness.eventually(lambda: victim not in servers.metadata(witness).brokers, 60,
                           "the node to be fenced")
        with pytest.raises((OSError, EOFError)):
            servers.metadata(cluster.address(victim))
        written |= confluent.produce(cluster, topic, 10, prefix="meanwhile-")
        assert cluster.nodes[victim].get("/readyz")[0] == 503
        other_file.unlink()

        wait_until_ready(cluster, victim)
        cluster.wait_in_sync()
        # The victim comes last, so the quorum needs its vote twice before its restart.
        for node in [*others, victim]:
            cluster.stop(node)
            client = harness.admin(cluster.bootstrap)
            client.create_topics([NewTopic(f"without-{node}", 1, 2)])[f"without-{node}"].result(30)
            cluster.start(node)
            wait_until_ready(cluster, node)
        assert read_and_commit(cluster, topic, 20, "readers") == written


@pytest.mark.long
def test_full_standby_says_so_resumes_restarts_and_fails_over(tmp_path):
    with (servers.Cluster([servers.COMBINED]) as source,
          small_disks(tmp_path, 88, 92, 96) as cluster):
        def standby(*arguments, code=0):
            done = subprocess.run(
                [harness.heliograph_binary(), "standby", *arguments, "--on", cluster.bootstrap],
                env={**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}, cwd=tmp_path, text=True,
                capture_output=True, timeout=120)
            assert done.returncode == code, done
            print(done.stdout)
            return " ".join(done.stdout.split())

        def wait_for_blockers():
            texts = ["disks of brokers 1, 2, 3 are full", "not being copied", "Add disk space"]
            harness.eventually(lambda: all(map(standby("status", code=2).count, texts)), 60,
                               "the blockers", interval=0.5)

        for topic in ("orders", "bulk"):
            harness.create_topic(source, topic, 1)
        written = confluent.produce(source, "orders", 10)
        standby("create", "--from", source.bootstrap, "--topics", "orders|bulk", "--yes")
        write_mebibytes(source, "bulk", 45)
        wait_for_blockers()

        resize(cluster, 130)
        harness.eventually(lambda: harness.is_readable(cluster.bootstrap, "bulk", {0: 45}), 60)
        harness.eventually(lambda: standby("status"), 60, "READY", interval=0.5)

        write_mebibytes(source, "bulk", 40)
        wait_for_blockers()
        for end_all_nodes in (cluster.stop, cluster.kill):
            end_all_nodes()
            cluster.start()
            wait_for_blockers()
        source.kill()
        _, conclusion = standby("failover", "--yes").split("FAILED OVER.")
        assert "disks of brokers 1, 2, 3 are full" in conclusion
        assert read_and_commit(cluster, "orders", 10, "readers") == written
        wait_for_refusal(cluster, "orders", "the disks of brokers 1, 2, 3 are full")
        delete_topic(cluster, "bulk")
        confluent.produce(cluster, "orders", 10)


@pytest.mark.long
def test_full_mirror_follows_its_sources_deletions_and_resumes(tmp_path):
    with servers.Cluster([servers.COMBINED]) as source, small_disks(tmp_path, 92) as cluster:
        topic = harness.create_topic(source, "bulk", 1)
        write_mebibytes(source, topic, 40)
        settings = tmp_path / "mirror.properties"
        settings.write_text(f"bootstrap.servers={source.bootstrap}\nmirror.writes=forward\n")
        mirrors = cluster.mirrors()
        mirrors.must("--create", "--mirror", "main", "--mirror-config", str(settings))
        mirrors.must("--start", "--mirror", "main", "--topics", topic)
        harness.eventually(lambda: "broker 1 is full" in mirrors.notes("--describe"), 60)
        wait_for_refusal(cluster, topic, "the disk of broker 1 is full")
        client = harness.admin(source.bootstrap)
        for result in client.delete_records([TopicPartition(topic, 0, 22)]).values():
            result.result(60)
        harness.eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: 40}), 60)
        assert confluent.produce(cluster, topic, 1) == {"0": (0, 40)}


@pytest.mark.long
def test_shorter_delay_frees_a_full_standby_that_kafkas_log_start_has_passed(tmp_path):
    with servers.Cluster([servers.COMBINED]) as source, small_disks(tmp_path, 92) as cluster:
        topic = harness.create_topic(source, "bulk", 1)
        write_mebibytes(source, topic, 50)
        mirrors = cluster.mirrors()
        mirrors.create("main", source.bootstrap, **{"mirror.deletion.delay.ms": 86_400_000})
        mirrors.must("--start", "--mirror", "main", "--topics", topic)
        wait_until_full(cluster, 1)
        client = harness.admin(source.bootstrap)
        for result in client.delete_records([TopicPartition(topic, 0, 45)]).values():
            result.result(60)
        subprocess.run(
            [harness.heliograph_binary(), "kafka-configs", "--bootstrap-server", cluster.bootstrap,
             "--alter", "--entity-type", "mirrors", "--entity-name", "main",
             "--add-config", "mirror.deletion.delay.ms=5000"], check=True, timeout=60)
        wait_until_full(cluster, 0)
        harness.eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: 50}), 60)
