"""What runs while servers fail: an idempotent producer with acks=all, a mirror of a topic that is
being written at a real Kafka, and a consumer group that reads both topics.

Leaving `with Workload(…)` checks that nothing was lost, duplicated or changed, and that the
clients saw only errors that they retry.
"""

import contextlib
import threading

import pytest
from confluent_kafka import Consumer, KafkaException

import harness
from harness.clients import load
from harness.clusters import segments, servers

PARTITIONS = 3
RECORDS_PER_S = 50
TIMEOUT_S = 120

# For the `params` of a fixture: short timeouts in the gate, Kafka's defaults with --long.
TIMEOUTS = [pytest.param(servers.SHORT_TIMEOUTS, id="short-timeouts"),
            pytest.param(servers.DEFAULT_TIMEOUTS, id="default-timeouts", marks=pytest.mark.long)]
CLUSTER_SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2,
                    "mirror.topic.num.partitions": 5}

# With its defaults, librdkafka waits a minute for a silent broker.
CLIENT_SETTINGS = {"socket.timeout.ms": 3000, "socket.connection.setup.timeout.ms": 2000,
                   "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 900_000,
                   "reconnect.backoff.max.ms": 200, "log_level": 0}
CONNECTION_ERRORS = {"_TRANSPORT", "_ALL_BROKERS_DOWN", "_TIMED_OUT", "_TIMED_OUT_QUEUE"}
# A member that gets one of these finds its coordinator or joins again, and commits later.
COMMIT_ERRORS = CONNECTION_ERRORS | {
    "_NO_OFFSET", "_WAIT_COORD", "_ASSIGNMENT_LOST", "_DESTROY_BROKER", "NOT_COORDINATOR",
    "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS", "REQUEST_TIMED_OUT",
    "REBALANCE_IN_PROGRESS", "UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"}


class Group:
    """Two consumers in one group. A record may be read again after a rebalance, but not one that
    is below `floor`."""

    def __init__(self, bootstrap, name, topics):
        self.seen, self.committed, self.floor, self.faults = {}, {}, {}, []
        self.running = True
        settings = {
            "bootstrap.servers": bootstrap, "group.id": name, "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 200, "session.timeout.ms": 6000, "fetch.wait.max.ms": 100,
            "heartbeat.interval.ms": 300, "max.poll.interval.ms": 15_000,
            "coordinator.query.interval.ms": 1000, "on_commit": self._on_commit,
            "error_cb": self.on_error, **CLIENT_SETTINGS}
        self.threads = [threading.Thread(target=self._run, args=(settings, topics), daemon=True)
                        for _ in range(2)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.running = False
        for thread in self.threads:
            thread.join(20)

    def _run(self, settings, topics):
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.subscribe(topics)
            while self.running:
                try:
                    for message in consumer.consume(500, 0.1):
                        self._on_message(message)
                except KafkaException as error:
                    self.on_error(error.args[0])

    def _on_message(self, message):
        if message.error():
            self.on_error(message.error())
            return
        partition, offset = (message.topic(), message.partition()), message.offset()
        key = message.key().decode()
        if offset < self.floor.get(partition, 0):
            self.faults.append(f"{partition}: read {offset} again after it was committed")
        if self.seen.setdefault((*partition, offset), key) != key:
            self.faults.append(f"{partition}: the record at {offset} has changed")

    def on_error(self, error, retried=CONNECTION_ERRORS):
        if not error.retriable() and error.name() not in retried:
            self.faults.append(str(error))

    def _on_commit(self, error, partitions):
        for one in partitions:
            if error or one.error:
                self.on_error(error or one.error, COMMIT_ERRORS)
            elif one.offset >= 0:
                self.committed[one.topic, one.partition] = one.offset


class Workload:
    def __init__(self, cluster, source, name):
        self.cluster, self.source, self.name = cluster, source, name
        self.local, self.mirrored = f"{name}-local", f"{name}-mirrored"

    def __enter__(self):
        harness.create_topic(self.cluster, self.local, PARTITIONS)
        harness.create_topic(self.source, self.mirrored, PARTITIONS)
        mirrors = self.cluster.mirrors()
        mirrors.create(self.name, self.source.bootstrap)
        mirrors.start(self.name, self.mirrored)
        mirrors.wait_state(self.name, self.mirrored, "MIRRORING", PARTITIONS)
        with contextlib.ExitStack() as clients:
            self.group = clients.enter_context(
                Group(self.cluster.bootstrap, self.name, [self.local, self.mirrored]))
            settings = {**CLIENT_SETTINGS, "message.timeout.ms": 0, "request.timeout.ms": 2000,
                        "error_cb": self.group.on_error}
            self.producers = {
                topic: clients.enter_context(
                    load.Load(cluster.bootstrap, topic, RECORDS_PER_S, **settings))
                for topic, cluster in ((self.local, self.cluster), (self.mirrored, self.source))}
            self.wait_progress()
            self.group.floor = dict(self.group.committed)
            self.wait_progress()
            self.cluster.wait_in_sync()
            self.clients = clients.pop_all()
        return self

    def __exit__(self, _kind, error, _trace):
        with self.clients:
            if error is None:
                self.cluster.wait_in_sync()
                self.wait_progress()
                for topic in self.producers:
                    self._assert_kept(topic)
                harness.eventually(self._assert_replicas_equal, what="equal replicas")
                assert not self.group.faults, self.group.faults[:5]

    def wait_progress(self):
        """Waits until, in every partition of both topics, a record that is sent after this call
        has been read by the group, and its offset committed."""
        sent = {topic: producer.sent for topic, producer in self.producers.items()}

        def progress():
            stalled = [(topic, partition) for topic in sent for partition in range(PARTITIONS)
                       if self._last_committed_key(topic, partition) <= sent[topic]]
            counts = {topic: (producer.sent, len(producer.acknowledged), producer.failed[:1])
                      for topic, producer in self.producers.items()}
            assert not stalled, (f"stalled: {stalled}; sent, acknowledged, failed: {counts}; "
                                 f"read: {len(self.group.seen)}; faults: {self.group.faults[:3]}")
            return True
        harness.eventually(progress, TIMEOUT_S, "progress in every partition")

    def wait_failed_over(self, node):
        """Waits until the other brokers have taken over everything from the node."""
        others = [other for other in self.cluster.nodes if other != node]

        def failed_over():
            for other in others:
                view = servers.metadata(self.cluster.address(other))
                assert sorted(view.brokers) == others, view.brokers
                for name, partition in view.partitions.items():
                    assert partition.leader in others, (name, partition)
            return True
        harness.eventually(failed_over, TIMEOUT_S, f"the fencing of node {node}", interval=0.1)

    def leader_besides_controller(self):
        """A node that leads partitions of both topics, and is not the active controller."""
        controller = self.cluster.controller()
        partitions = servers.metadata(self.cluster.address(controller)).partitions
        local, mirrored = ({partitions[topic, at].leader for at in range(PARTITIONS)}
                           for topic in self.producers)
        return min((local & mirrored) - {controller})

    def _last_committed_key(self, topic, partition):
        offset = self.group.committed.get((topic, partition), 0)
        return int(self.group.seen.get((topic, partition, offset - 1), -1))

    def _assert_kept(self, topic):
        producer = self.producers[topic]
        acknowledged = producer.stop()
        assert not producer.failed, producer.failed[:3]

        def seen():
            return {at[1:]: key for at, key in self.group.seen.copy().items() if at[0] == topic}
        # The assertions below say better what is missing.
        with contextlib.suppress(AssertionError):
            harness.eventually(lambda: len(seen()) >= len(acknowledged), 60)
        records = load.read_all(self.cluster.bootstrap, topic, PARTITIONS)
        load.assert_kept(acknowledged, records, topic)
        stored = {(partition, offset): key for partition, offset, key, _ in records}
        different = sorted(stored.items() ^ seen().items())
        assert not different, f"{topic}: stored but not read, or the reverse: {different[:10]}"

    def _assert_replicas_equal(self):
        for topic, origin, first in ((self.local, self.cluster, min(self.cluster.nodes)),
                                     (self.mirrored, self.source, 1)):
            for partition in range(PARTITIONS):
                (original,) = segments.replicas(origin.data(first), topic, partition)
                for node in self.cluster.nodes:
                    (replica,) = segments.replicas(self.cluster.data(node), topic, partition)
                    segments.assert_equal(original, replica, f"{topic}-{partition} on {node}")
        return True
