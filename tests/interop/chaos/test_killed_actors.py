"""Kills every kind of actor again and again through the HTTP API, under a producer, a consumer
group, a mirror and an open transaction. Each returns, clients see only retriable errors, and
nothing leaks."""

import os

import harness
import pytest
from harness.clients import workload
from harness.clients.transactions import begin, committed, producer
from harness.clusters import segments, topics
from harness.clusters.metrics import Scrape

pytestmark = pytest.mark.mirroring

KINDS = ["log-manager", "controller", "controller-leader", "metadata-publisher", "replicas",
         "partition", "replica-fetcher", "coordinators", "group-coordinator",
         "transaction-coordinator", "mirror-coordinator", "mirrors", "mirror", "mirror-fetcher",
         "edge", "listener", "bootstrap-port", "lifecycle", "shares"]
# With one coordinator of each kind, every kill hits the one that is in use.
SETTINGS = {"offsets.topic.num.partitions": 1, "mirror.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1, "min.insync.replicas": 2,
            "broker.session.timeout.ms": 6000}
# Connections and requests come and go. One task or file leaked per kill exceeds this.
SLACK = {"tasks": 15, "files": 15, "memory": 16 << 20}


class Cluster(harness.Heliograph):
    def wait_in_sync(self):
        topics.wait_in_sync(self)

    def actors(self, kind=None):
        """The restarts of the running actors, by path."""
        return {actor["path"]: actor["restarts"]
                for actor in harness.chaos_request(self.http, "/tree")
                if actor["parent"] and actor["uptime_ms"] is not None
                and kind in (None, kind_of(actor["path"]))}

    def usage(self):
        # Segments are opened on demand. Only a deleted one, or a second descriptor, is a leak.
        segments_in_use = {path for path in self.process.open_segments() if path.endswith(".log")}
        return {"tasks": sum(Scrape(self).values("tasks")), "memory": self.memory(),
                "files": len(os.listdir(f"/proc/{self.process.pid}/fd")) - len(segments_in_use)}


class Workload(workload.Workload):
    def _assert_replicas_equal(self):
        for topic, origin in ((self.local, self.cluster), (self.mirrored, self.source)):
            for partition in range(workload.PARTITIONS):
                original = segments.replicas(origin.data(), topic, partition)[0]
                for replica in segments.replicas(self.cluster.data(), topic, partition):
                    segments.assert_equal(original, replica, f"{topic}-{partition}")
        return True


def kind_of(path):
    return path.split("/")[2]


def kill_one(cluster, kind, turn):
    """Kills the actors of a kind in turn, and waits for the successor. That runs on another node
    if a leadership moves meanwhile."""
    def kill():
        before = cluster.actors(kind)
        path = sorted(before)[turn % len(before)]
        assert cluster.chaos("kill", actors=path) == [path]
        return before
    before = harness.eventually(kill, what=f"a kill of a {kind}")
    harness.eventually(lambda: cluster.actors(kind).items() - before.items(),
                       what=f"the return of the {kind}", interval=0.002)


def usage_growth(cluster, before):
    """How much the usage has grown, which must be within the slack."""
    growth = {name: now - before[name] for name, now in cluster.usage().items()}
    assert all(growth[name] <= SLACK[name] for name in SLACK), growth
    return growth


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("kills", [
    pytest.param(20, marks=pytest.mark.timeout(400)),
    pytest.param(1000, marks=[pytest.mark.long, pytest.mark.timeout(3600)])])
def test_every_kind_of_actor_restarts_and_leaks_nothing(kills):
    with harness.Heliograph(nodes=1) as source, Cluster(overrides=SETTINGS) as cluster, \
            Workload(cluster, source, "kills") as load:
        cluster.mirrors().create("with-port", source.bootstrap, **{"mirror.bootstrap.port": 0})
        topic = harness.create_topic(cluster, "in-transaction", 1)
        application = begin(producer(cluster, "kills", timeout_ms=900_000), "kept", topic)
        harness.eventually(lambda: set(map(kind_of, cluster.actors())) == set(KINDS),
                           what="a tree with exactly the known kinds")
        for kind in KINDS:
            before = cluster.usage()
            for turn in range(kills):
                kill_one(cluster, kind, turn)
            load.wait_progress()
            application.commit_transaction(60)
            begin(application, "kept", topic)
            print(kind, harness.eventually(lambda: usage_growth(cluster, before), 20,
                                           f"level usage after the kills of {kind}"))
        application.commit_transaction(60)
        harness.eventually(lambda: committed(cluster, topic) == ["kept"] * (len(KINDS) + 1),
                           what="every transaction")
