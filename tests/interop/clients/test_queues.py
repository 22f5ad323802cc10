"""Java's KafkaShareConsumer and franz-go work through queues, also while actors, server processes
and the consumers themselves are killed."""

from collections import Counter
from pathlib import Path

import harness
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clients.queues import Worker, configure
from harness.clients.transactions import begin, producer
from harness.clusters import segments, servers
from harness.clusters.metrics import Scrape
from harness.commands import dump_log
from harness.packages.package_sources import build_go

pytestmark = pytest.mark.mirroring

GO_WORKER = Path(__file__).resolve().parent / "loops" / "queue_worker.go"
SETTINGS = {"min.insync.replicas": 2, "offsets.topic.num.partitions": 3,
            "share.coordinator.state.topic.num.partitions": 3,
            "share.coordinator.state.topic.prune.interval.ms": 2000,
            **{f"group.share.{bound}{name}.ms": value for bound in ("", "min.") for name, value in
               [("session.timeout", 6000), ("heartbeat.interval", 300),
                ("record.lock.duration", 4000)]}}


@pytest.fixture
def cluster():
    with harness.Heliograph(nodes=1) as started:
        yield started


def write(cluster, topic, *values):
    client = Producer({"bootstrap.servers": cluster.bootstrap})
    for value in values:
        client.produce(topic, value)
    assert client.flush(30) == 0


def test_verdicts_hold_through_kills_and_injected_errors(cluster, tmp_path):
    topic = group = harness.create_topic(cluster, "jobs", 1)
    configure(cluster, group, delivery_count_limit=3, isolation_level="read_committed")
    write(cluster, topic, "job", "REJECT", "RELEASE", "RENEW")
    begin(producer(cluster, topic), "aborted", topic).abort_transaction(30)

    def outcomes():
        return {sample.labels["outcome"]: sample.value
                for sample in Scrape(cluster).of("share_deliveries_total", group=group)}
    with Worker(cluster, group, topic, tmp_path / "log") as worker:
        expected = {"accepted": 2, "rejected": 1, "released": 2, "exhausted": 1}
        harness.eventually(lambda: outcomes() == expected, 60, "every verdict")
        # Its confirmation shows that the verdicts before it are stored.
        write(cluster, topic, "job")
        harness.eventually(lambda: (0, 6) in worker.lines("done"))
        assert cluster.chaos("kill", actors="node/*/share-coordinator/*")
        assert cluster.chaos("kill", actors=f"node/*/share-partition/{topic}-0:{group}")
        cluster.chaos("inject", api="ShareAcknowledge", topic=topic,
                     effect={"error": "SHARE_SESSION_NOT_FOUND"})
        configure(cluster, group, record_lock_duration_ms=3000)
        write(cluster, topic, "job")
        harness.eventually(lambda: (0, 7) in worker.lines("done"), 60)
    got = sorted(line[1:] for line in worker.lines("got"))
    assert got[:10] == [(0, 1), (1, 1), (2, 1), (2, 2), (2, 3), (3, 1), (3, 1), (6, 1), (7, 1),
                        (7, 2)]


@pytest.mark.long
def test_state_is_dumped_as_by_kafka_and_removed_with_its_topic(cluster, tmp_path):
    topic = harness.create_topic(cluster, "jobs", 1)
    configure(cluster, "workers", auto_offset_reset="by_duration:P1DT1H")
    write(cluster, topic, "RELEASE", "job")
    with Worker(cluster, "workers", topic, tmp_path / "log") as worker:
        harness.eventually(lambda: worker.lines("done"), 60)
    logs = [log for log in segments.find(cluster.data(), "__share_group_state-*/*.log")
            if log.stat().st_size]
    admin = harness.admin(cluster.bootstrap)
    admin.delete_topics([topic])[topic].result(30)
    option = "--share-group-state-decoder"
    harness.eventually(lambda: "<DELETE>" in dump_log.must(logs, option))
    assert dump_log.must(logs, option).splitlines() == dump_log.dump(logs, option)
    harness.eventually(
        lambda: "share-partition" not in str(harness.chaos_request(cluster.http, "/tree")))


@pytest.mark.long
@pytest.mark.timeout(600)
def test_java_and_franz_go_share_a_queue_under_kills(tmp_path):
    program = build_go(tmp_path / "worker", GO_WORKER)
    with servers.Cluster(overrides={**SETTINGS, **servers.CHAOS}) as cluster:
        topic = harness.create_topic(cluster, "jobs", 3)
        configure(cluster, "workers", delivery_count_limit=10)
        queue = (cluster, "workers", topic)
        with load.Load(cluster.bootstrap, topic, 100) as jobs, \
                Worker(*queue, tmp_path / "java", "share.acquire.mode=record_limit") as java, \
                Worker(*queue, tmp_path / "go", program=program) as go:
            def wait_progress():
                goals = {worker: len(worker.lines("done")) + 30 for worker in (java, go)}
                harness.eventually(
                    lambda: all(len(it.lines("done")) > goal for it, goal in goals.items()),
                    90, "progress of both workers", 0.3)
            for kind in ["share-partition/*", "share-coordinator/*", "shares", "partition/*",
                         "group-coordinator/*"]:
                wait_progress()
                assert cluster.chaos("kill", actors=f"node/*/{kind}")
            for node, worker in zip(list(cluster.nodes), [java, go, java], strict=True):
                cluster.kill(node)
                wait_progress()
                worker.restart()
                cluster.start(node)
                cluster.wait_in_sync()
                wait_progress()
            jobs.stop()
            written = {record[:2] for record in load.read_all(cluster.bootstrap, topic, 3)}
            harness.eventually(
                lambda: written == {line[:2] for line in java.lines("got") + go.lines("got")},
                90, "a delivery of every record", 0.3)
    confirmed = Counter(java.lines("done") + go.lines("done"))
    assert [place for place, count in confirmed.items() if count > 1] == []
