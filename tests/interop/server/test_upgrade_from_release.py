"""Rolling upgrades from earlier releases and their rollbacks, while mirrors copy Apache Kafka.

The tests build each release from the repository's history, unless HELIOGRAPH_RELEASED_BIN names
the binary of the first, and HELIOGRAPH_PREVIOUS_BIN that of the previous one.
"""

import itertools
import os
import subprocess
from pathlib import Path

import harness
import pytest
from harness.clients import confluent, load, workload
from harness.clusters import servers
from harness.clusters.compaction import QUICK
from harness.clusters.servers import Cluster
from harness.clusters.topics import create_topic, write_to_each_partition, delete_records
from harness.commands import configs_tool
from harness.mirroring import commits
from harness.mirroring import mirrors as copies
from harness.mirroring.tombstones import Table

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.promise_acknowledged_is_kept,
              pytest.mark.timeout(2400)]

FIRST_RELEASE = "012e3c6b"
PREVIOUS_RELEASE = "f33f308a"
RAISE = "upgrade", "--feature", "heliograph.version=3"
RECORDS = 10


@pytest.fixture(scope="module")
def released():
    return build(FIRST_RELEASE, "HELIOGRAPH_RELEASED_BIN")


@pytest.fixture(scope="module")
def previous():
    return build(PREVIOUS_RELEASE, "HELIOGRAPH_PREVIOUS_BIN")


def build(commit, variable):
    if binary := os.environ.get(variable):
        return Path(binary)
    checkout = harness.ROOT / "target" / "releases" / commit
    if not checkout.exists():
        subprocess.run(["git", "clone", "-q", "--no-checkout", harness.ROOT, checkout], check=True)
    subprocess.run(["git", "checkout", "-q", commit], cwd=checkout, check=True)
    subprocess.run(["cargo", "build", "-q", "--locked", "--target-dir", "target"], cwd=checkout,
                   check=True)
    return checkout / "target" / "debug" / "heliograph"


class Application:
    """Writes to a compacted and a plain topic on Kafka, and commits its progress there."""

    def __init__(self, kafka, name):
        self.kafka, self.name, self.written = kafka, name, 0
        self.topics = [create_topic(kafka, f"{name}-events", 1),
                       create_topic(kafka, f"{name}-state", 1, **{"cleanup.policy": "compact"})]

    def work(self):
        for topic in self.topics:
            confluent.produce(self.kafka, topic, RECORDS, prefix=f"{self.written}-")
        self.written += RECORDS
        confluent.commit(self.kafka, self.name, self.topics[0], [self.written])

    def assert_copied(self, cluster):
        for topic in self.topics:
            copies.wait_copied(cluster.mirrors(), self.name, topic, self.written)
        harness.eventually(
            lambda: commits.committed(cluster, self.name, self.topics[0])[0] == self.written,
            60, "the group's offset")


def restart(cluster, node, binary):
    cluster.stop(node)
    cluster.binary = binary
    cluster.start(node)
    harness.eventually(lambda: cluster.nodes[node].get("/readyz")[0] == 200, 90)


def features(cluster, *arguments):
    return servers.run("kafka-features", "--bootstrap-server", cluster.bootstrap, *arguments)


@pytest.mark.parametrize("release", ["released", "previous"])
def test_mirrors_keep_copying_through_an_upgrade_and_its_rollback(
        request, release, source, unique):
    released = request.getfixturevalue(release)
    current = harness.heliograph_binary()
    application = Application(source, unique("shop"))
    with (Cluster(overrides=workload.CLUSTER_SETTINGS, binary=released) as cluster,
          workload.Workload(cluster, source, unique("upgrade")) as clients):
        mirrors = cluster.mirrors()
        mirrors.create(application.name, source.bootstrap)
        mirrors.start(application.name, f"{application.name}-.*")

        def roll(binary, *nodes):
            """After each restart, the tool of that release describes the mixed cluster."""
            for node in nodes:
                restart(cluster, node, binary)
                application.work()
                application.assert_copied(cluster)
                clients.wait_progress()

        roll(current, 1, 2)
        assert features(cluster, *RAISE).returncode == 1
        roll(current, 3)
        # What the new release stores for these commands must open in the old one.
        for action in "--pause", "--resume":
            mirrors.must(action, "--mirror", application.name, "--topics", ".*")
        roll(released, 3, 2, 1)
        roll(current, 2, 3, 1)

        def awaits_level():
            codes = [finding["code"] for finding in mirrors.findings(application.name)]
            return "upgrade-unfinished" in codes

        assert awaits_level()
        notes = mirrors.notes("--describe", "--verbose", "--mirror", application.name)
        notes = " ".join(notes.split())
        assert "cannot yet record which groups have moved" in notes and RAISE[-1] in notes, notes
        move = mirrors.run("--stop", "--mirror", application.name, "--groups", application.name)
        assert move.returncode == 1 and "needs level 3" in " ".join(move.stderr.split()), move
        harness.eventually(lambda: features(cluster, *RAISE).returncode == 0)
        harness.eventually(lambda: not awaits_level())
        roll(current, 1)
        mirrors.must("--stop", "--drain", "--quiet-period", "1s", "--mirror", application.name,
                     "--topics", ".*")
        confluent.produce(cluster, application.topics[0], 1)


def test_offset_topic_is_copied_by_any_mix_of_releases_and_waits_once_all_are_new(released):
    current = harness.heliograph_binary()
    with harness.Heliograph(nodes=1) as source, Cluster(binary=released) as cluster:
        create_topic(source, "connect-offsets", 6)
        create_topic(source, "output", 1)
        mirrors = cluster.mirrors()
        mirrors.create("m", source.bootstrap)
        mirrors.start("m", "connect-offsets", "output")
        totals = itertools.count(6, 6)

        def store_positions():
            write_to_each_partition(source, "connect-offsets", 6, 1)
            return next(totals)

        def roll(binary, *nodes):
            for node in nodes:
                restart(cluster, node, binary)
                # Old and new nodes both have to lead some of the partitions.
                servers.run("kafka-leader-election", "--bootstrap-server", cluster.bootstrap,
                            "--election-type", "preferred", "--all-topic-partitions")
                copies.wait_copied(mirrors, "m", "connect-offsets", store_positions())

        roll(current, 1, 2, 3)
        mirrors.must("--pause", "--mirror", "m", "--topics", "output")
        mirrors.wait_state("m", "output", "PAUSED")
        write_to_each_partition(source, "output", 1, 1)
        total = store_positions()
        harness.eventually(lambda: "output-0, which" in mirrors.notes("--describe"))
        assert copies.copied(mirrors, "m", "connect-offsets") == total - 6
        mirrors.must("--resume", "--mirror", "m", "--topics", "output")
        roll(released, 1, 2)
        roll(current, 1, 2)

        # On its own, this setting is invalid in the first release.
        configs_tool.must(cluster, "--entity-type", "mirrors", "--entity-name", "m", "--alter",
                          "--add-config", "mirror.offset.topics=connect-offsets")
        roll(released, 3, 2, 1)


def test_missed_tombstone_is_repaired_once_the_level_is_raised(released):
    with (harness.Heliograph(nodes=1, overrides=QUICK) as source,
          Cluster(binary=released) as cluster):
        table = Table(source, cluster, "users")
        table.write(ann="1", bob="1")
        table.mirror()
        table.pause()
        for node in 1, 2, 3:
            restart(cluster, node, harness.heliograph_binary())

        table.delete("bob")
        table.resume()
        harness.eventually(lambda: "--feature heliograph.version=2" in table.report(), 60)
        assert "NOT READY" in table.report() and "bob" in table.values(cluster)

        advised = "upgrade", "--feature", "heliograph.version=2"
        harness.eventually(lambda: features(cluster, *advised).returncode == 0)
        table.wait_repaired()


@pytest.mark.parametrize("upgrades_source", [True, False])
def test_running_failback_keeps_the_records_that_its_source_never_had(released, upgrades_source):
    with (Cluster([servers.COMBINED], binary=released) as first,
          Cluster([servers.COMBINED], binary=released) as second):
        def run(cluster, *arguments):
            done = subprocess.run([released, "kafka-mirrors", "--bootstrap-server",
                                   cluster.bootstrap, "--mirror", "m", "--topics", "t", "--wait",
                                   *arguments], text=True, capture_output=True, timeout=90)
            assert done.returncode == 0, done

        confluent.produce(first, create_topic(first, "t", 1), 100)
        second.mirrors().create("m", first.bootstrap)
        run(second, "--start", "--from", "latest")
        run(second, "--stop")
        confluent.produce(second, "t", RECORDS)
        first.mirrors().create("m", second.bootstrap)
        run(first, "--start")

        for cluster in [second, first] if upgrades_source else [first]:
            restart(cluster, 1, harness.heliograph_binary())
        confluent.produce(second, "t", 1)
        copies.wait_copied(first.mirrors(), "m", "t", 102 + RECORDS)
        delete_records(second, "t", 102)
        confluent.produce(second, "t", 1)

        copies.wait_copied(first.mirrors(), "m", "t", 103 + RECORDS)
        assert len(load.read_all(first.bootstrap, "t", 1)) == 102 + RECORDS
