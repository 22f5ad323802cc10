"""Mirrors from older Apache Kafkas: 2.6, which has no topic ids and whose Fetch does not compare
leader epochs; 2.8, which compares them; and 3.9, the last with ZooKeeper."""

import shutil
import time

import harness
import pytest
from confluent_kafka.admin import NewTopic
from harness.clients import confluent
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce, write_single_batches
from harness.commands.terminal import Terminal
from harness.mirroring.mirror_sync import check_following, check_group, committed, consume
from harness.mirroring.mirrors import first_write, wait_copied

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(600)]

VERSIONS = ["2.6.3", "2.8.2", "3.9.1"]


class OldKafka(harness.Kafka):
    """Two brokers of an Apache Kafka with their ZooKeeper."""

    def __init__(self, version):
        super().__init__(nodes=2)
        self.version = version
        self.libs = harness.ROOT / ".kafka" / "libs" / version
        self.keeper = None

    def _settings(self, node):
        settings = {
            "broker.id": node,
            "listeners": f"PLAINTEXT://{self.address(node)}",
            "log.dirs": self.data(node),
            "zookeeper.connect": f"127.0.0.1:{self.controllers[0]}",
            "zookeeper.session.timeout.ms": 6000,
            # ZooKeeper starts at the same time. By default, a broker waits one session timeout.
            "zookeeper.connection.timeout.ms": 120_000,
            "unclean.leader.election.enable": "true",
            "auto.leader.rebalance.enable": "false",
            "offsets.topic.replication.factor": 2,
            "offsets.topic.num.partitions": 5,
            "group.initial.rebalance.delay.ms": 0,
        }
        return "".join(f"{key}={value}\n" for key, value in settings.items())

    def start(self):
        harness.download("old", self.version)
        settings = self.directory / "zookeeper.properties"
        settings.write_text(f"dataDir={self.directory / 'zookeeper'}\n"
                            f"clientPort={self.controllers[0]}\n"
                            "clientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
        server = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        command = harness.java_command(server, settings, libs=self.libs)
        self.keeper = harness.Process(command, self.directory / "zookeeper.log")
        for node in (1, 2):
            directory = self.directory / f"node-{node}"
            directory.mkdir()
            (directory / "server.properties").write_text(self._settings(node))
            self.start_node(node, wait=False)
        self.wait_ready()
        return self

    def start_node(self, node, wait=True):
        directory = self.directory / f"node-{node}"
        command = harness.java_command("kafka.Kafka", directory / "server.properties", heap="512m",
                                       libs=self.libs)
        self.processes[node] = harness.Process(command, directory / "server.log")
        if wait:
            self.wait_ready()

    def upgrade(self, version, protocol):
        """Restarts the brokers one by one, with this release and inter-broker protocol."""
        harness.download("old", version)
        self.libs = harness.ROOT / ".kafka" / "libs" / version
        for node in (1, 2):
            self.stop_node(node)
            settings = self._settings(node) + f"inter.broker.protocol.version={protocol}\n"
            (self.directory / f"node-{node}" / "server.properties").write_text(settings)
            self.start_node(node)

    def close(self):
        self.kill()
        if self.keeper is not None:
            self.keeper.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


@pytest.fixture(scope="module", params=VERSIONS)
def old(request):
    with OldKafka(request.param) as kafka:
        yield kafka


def test_groups_topics_and_settings_of_an_old_source_are_synced(old, synced, unique):
    check_group(old, synced, unique, "classic")
    check_following(old, synced, unique)


def test_older_clients_of_the_source_are_noted_by_create_and_under_all(old, unique, tmp_path):
    def count(*arguments, code=0):
        text = Terminal(harness.heliograph_binary(), "standby", *arguments,
                        XDG_CONFIG_HOME=str(tmp_path)).finish(code)
        return " ".join(text.split()).count("the protocol from before Kafka 2.1")

    topic = harness.eventually(lambda: harness.create_topic(old, unique("noted"), 1), 60)
    with harness.Heliograph(1) as standby:
        assert count("create", "--from", old.bootstrap, "--on", standby.bootstrap,
                     "--topics", topic, "--yes") == 1
        # Before 3.0, some checks cannot run, so the standby is NOT READY.
        code = 2 if old.version < "3" else 0
        assert (count("status", code=code), count("status", "--all", code=code)) == (0, 1)


def test_future_timestamps_that_an_old_source_accepts_are_accepted_locally(old, destination,
                                                                           unique):
    # A Kafka that has just started can take longer for this than the client waits.
    topic = harness.eventually(lambda: harness.create_topic(old, unique("future"), 1), 60)
    cli = destination.mirrors()
    cli.create(topic, old.bootstrap)
    cli.must("--start", "--mirror", topic, "--topics", topic, "--wait")
    cli.stop(topic, topic)
    errors = []
    for cluster in old, destination:
        client = confluent.producer(cluster)
        client.produce(topic, "", timestamp=int((time.time() + 86400) * 1000),
                       on_delivery=lambda error, _: errors.append(error))
        client.flush(30)
    assert len(errors) == 2 and not any(errors), errors


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("away", [True, False])
def test_unclean_election_at_an_old_source_truncates_the_copy(
        old, destination, unique, away):
    topic = unique("unclean")
    placed = NewTopic(topic, 1, replica_assignment=[[1, 2]])
    admin = harness.admin(old.bootstrap)
    admin.create_topics([placed])[topic].result(30)
    harness.eventually(lambda: harness.in_sync(old, topic) == {1, 2}, 30, "both replicas in sync")
    write_single_batches(old, topic, 10, "on-both")
    old.stop_node(2)
    harness.eventually(lambda: harness.in_sync(old, topic) == {1}, 30, "broker 1 alone in sync")
    write_single_batches(old, topic, 10, "on-the-first-alone")
    cli = destination.mirrors()
    mirror = unique("from-old")
    cli.create(mirror, old.bootstrap, **{"mirror.follow.truncation": "true"})
    cli.start(mirror, topic)
    cli.wait_state(mirror, topic, "MIRRORING", partitions=1, lag=0)

    # The mirror runs during the election, or is away until the source's log is longer than its own
    # again.
    if away:
        destination.kill()
    old.kill(1)
    old.start_node(2, wait=False)
    harness.eventually(lambda: harness.leader(old, topic) == 2, 60, "the unclean election")
    write_single_batches(old, topic, 25, "on-the-second")
    if away:
        destination.restart()

    [original] = [segments.read(directory)
                  for directory in segments.directories(old.data(2), topic, 0)]
    assert len(original) == 35

    def equal():
        for copy in segments.replicas(destination.data(), topic, 0):
            segments.assert_equal(original, copy, topic)
        return True
    harness.eventually(equal, 60, "copies of the source's new log")
    assert cli.rows(mirror, topic)[0]["recordsTruncated"] == 10
    old.start_node(1)
    cli.stop(mirror, topic)
    cli.wait_state(mirror, topic, "STOPPED")
    first_write(destination, topic)


def create_again(kafka, topic):
    admin = harness.admin(kafka.bootstrap)
    admin.delete_topics([topic])[topic].result(30)

    def created():
        assert admin.create_topics([NewTopic(topic, 1, 2)])[topic].exception(30) is None
        return True
    harness.eventually(created, 60, f"{topic} created again")


def check_tools_and_waiting_offsets(kafka, standby, mirror, topic, directory):
    """Verify, a drain whose offsets wait for records, and a backfill all recognise the topic."""
    config, cli = directory / "source.properties", standby.mirrors()
    config.write_text(f"bootstrap.servers={kafka.bootstrap}\n")
    selection = ("--mirror", mirror, "--topics", topic)
    cli.must("--verify", *selection, "--mirror-config", config)
    cli.must("--stop", *selection, "--drain", "--quiet-period", "1s")
    cli.fail_back(mirror, config, "--topics", topic, "--until", "copied", "--dry-run")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("version", ["2.8.2", "3.9.1"])
def test_mirror_continues_when_an_upgrade_gives_topics_ids(synced, unique, version, tmp_path):
    """With the old inter-broker protocol, 3.9 offers to fetch by id while topics have none."""
    cli, mirror, group = synced.mirrors(), unique("upgraded"), unique("reader")
    kept, replaced = unique("kept"), unique("replaced")
    with OldKafka("2.6.3") as kafka:
        for topic in (kept, replaced):
            create_topic(kafka, topic, 1)
            produce(kafka, topic, 10)
        cli.create(mirror, kafka.bootstrap)
        cli.start(mirror, kept, replaced)
        wait_copied(cli, mirror, replaced, 10)

        kafka.upgrade(version, protocol="2.6")
        produce(kafka, kept, 10, first=10)
        cli.wait_state(mirror, kept, "MIRRORING", lag=0, timeout=120)
        wait_copied(cli, mirror, kept, 20)

        # The first id that the mirror sees of this topic is that of another log.
        cli.must("--pause", "--mirror", mirror, "--topics", replaced)
        kafka.upgrade(version, protocol=version[:3])
        create_again(kafka, replaced)
        produce(kafka, replaced, 30, first=100)
        cli.must("--resume", "--mirror", mirror, "--topics", replaced)
        produce(kafka, kept, 10, first=20)
        cli.wait_state(mirror, kept, "MIRRORING", lag=0, timeout=120)
        wait_copied(cli, mirror, kept, 30)
        [row] = cli.wait_state(mirror, replaced, "FAILED", timeout=120)
        assert row["destinationOffset"] == 10, row
        # Offsets wait for a topic that has failed.
        cli.must("--stop", "--mirror", mirror, "--topics", replaced)

        consume(kafka, kept, group, 7)
        harness.eventually(lambda: committed(synced, kept, group) == 7, 60, "the group's offset")
        check_tools_and_waiting_offsets(kafka, synced, mirror, kept, tmp_path)
        cli.start(mirror, kept)
        produce(kafka, kept, 10, first=30)
        wait_copied(cli, mirror, kept, 40)

        # The first id is remembered, so a second one shows that the topic is another.
        synced.kill()
        create_again(kafka, kept)
        synced.restart()
        [row] = cli.wait_state(mirror, kept, "FAILED", timeout=120)
        assert "created again" in row["reason"]["text"], row
