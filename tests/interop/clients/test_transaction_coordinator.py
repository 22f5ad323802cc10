"""The transaction coordinator under librdkafka, which uses the older protocol: new producers,
lost responses, coordinators that die, deleted topics, failovers and failbacks."""

import base64
import json
import time

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException
from harness.clients.transactions import begin, committed, producer
from harness.clusters import segments, servers

pytestmark = pytest.mark.mirroring

STATE_TOPIC = "__transaction_state"
ONE_COORDINATOR = {"transaction.state.log.num.partitions": 1}
ABORT, COMMIT = 0, 1


@pytest.fixture(scope="module")
def shared():
    with harness.Heliograph(nodes=3, overrides=ONE_COORDINATOR) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.chaos("undo-all")


def wait_markers(cluster, topic, *expected):
    def written():
        for log in segments.replicas(cluster.data(), topic, 0):
            assert [batch.control_type() for batch in log if batch.is_control] == list(expected)
        return True
    harness.eventually(written, what=f"the markers {expected} in {topic}")


def assert_fenced(client):
    with pytest.raises(KafkaException) as refused:
        client.commit_transaction(20)
    assert refused.value.args[0].code() == KafkaError._FENCED, refused.value


def test_new_producer_aborts_the_open_transaction_and_fences_the_old(cluster, unique):
    topic = harness.create_topic(cluster, unique("fence"), 1)
    old = begin(producer(cluster, topic), "old", topic)
    begin(producer(cluster, topic), "new", topic).commit_transaction(20)
    assert_fenced(old)
    wait_markers(cluster, topic, ABORT, COMMIT)
    assert committed(cluster, topic) == ["new"]


def test_end_whose_response_is_lost_writes_one_marker(cluster, unique):
    topic = harness.create_topic(cluster, unique("lost"), 1)
    client = begin(producer(cluster, topic), "first", topic)
    [rule] = cluster.chaos("inject", api="EndTxn", effect="lose_response")
    client.commit_transaction(20)
    cluster.chaos("await-rule", rule=rule)
    begin(client, "second", topic).abort_transaction(20)
    wait_markers(cluster, topic, COMMIT, ABORT)


def test_transaction_that_times_out_is_aborted(cluster, unique):
    topic = harness.create_topic(cluster, unique("slow"), 1)
    client = begin(producer(cluster, topic, timeout_ms=5000), "slow", topic)
    wait_markers(cluster, topic, ABORT)
    assert_fenced(client)


def test_deleted_topic_blocks_no_transaction(cluster, unique):
    kept, deleted = (harness.create_topic(cluster, unique("topic"), 1) for _ in range(2))
    client = begin(producer(cluster, kept), "first", kept, deleted)
    admin = harness.admin(cluster.bootstrap)
    admin.delete_topics([deleted])[deleted].result(20)
    client.commit_transaction(20)
    begin(client, "second", kept).commit_transaction(20)
    wait_markers(cluster, kept, COMMIT, COMMIT)


def test_open_transaction_outlives_its_killed_coordinator(cluster, unique):
    topic = harness.create_topic(cluster, unique("kill"), 1)
    client = begin(producer(cluster, topic), "kept", topic)
    path = f"node/{harness.leader(cluster, STATE_TOPIC)}/transaction-coordinator/0"
    assert path in [actor["path"] for actor in harness.chaos_request(cluster.http, "/tree")]
    assert cluster.chaos("kill", actors=path) == [path]
    client.commit_transaction(20)
    wait_markers(cluster, topic, COMMIT)


def test_marker_that_is_fenced_is_left_to_the_next_coordinator(cluster, unique):
    topic = harness.create_topic(cluster, unique("fenced"), 1)
    client = begin(producer(cluster, topic), "first", topic)
    [rule] = cluster.chaos("inject", api="WriteTxnMarkers", topic=topic,
                           effect={"error": "TRANSACTION_COORDINATOR_FENCED"})
    client.commit_transaction(20)
    cluster.chaos("await-rule", rule=rule)
    client.begin_transaction()
    client.produce(topic, "second", partition=0)
    assert client.flush(1) == 1, "a second attempt would have ended the first transaction"
    wait_markers(cluster, topic)
    cluster.chaos("kill", actors="node/*/transaction-coordinator/0")
    client.commit_transaction(20)
    wait_markers(cluster, topic, COMMIT, COMMIT)


@pytest.mark.long
def test_under_replicated_outcome_gets_no_markers():
    with harness.Heliograph(nodes=3, overrides={**ONE_COORDINATOR,
                                                "transaction.state.log.min.isr": 3}) as cluster:
        client = producer(cluster, "few")
        coordinator = harness.leader(cluster, STATE_TOPIC)
        other = coordinator % 3 + 1
        topic = harness.create_topic(cluster, "few", 1, replicas=[[coordinator]])
        begin(client, "kept", topic)
        cluster.chaos("pause", actors=f"node/{other}/partition/{STATE_TOPIC}-0")
        with pytest.raises(KafkaException):
            client.commit_transaction(1)
        cluster.chaos("crash", node=other)
        harness.eventually(
            lambda: len(servers.metadata(cluster.bootstrap.split(",")[coordinator - 1])
                        .partitions[STATE_TOPIC, 0].isr) == 2, what="a smaller ISR")
        cluster.chaos("kill", actors=f"node/{coordinator}/transaction-coordinator/0")
        time.sleep(2)
        log = segments.replicas(cluster.data(), topic, 0)[0]
        assert not any(batch.is_control for batch in log)
        cluster.chaos("undo-all")
        wait_markers(cluster, topic, COMMIT)


def test_next_coordinator_completes_the_markers(cluster, unique):
    name = unique("next")
    client = producer(cluster, name)
    coordinator = harness.leader(cluster, STATE_TOPIC)
    other = coordinator % 3 + 1
    topic = harness.create_topic(cluster, name, 1, replicas=[[other]])
    begin(client, "kept", topic)
    # Without its only replica, the partition takes no marker from the first coordinator.
    cluster.chaos("stop", node=other)
    client.commit_transaction(20)
    cluster.chaos("crash", node=coordinator)
    wait_markers(cluster, topic)
    cluster.chaos("start", node=other)
    wait_markers(cluster, topic, COMMIT)
    assert harness.leader(cluster, STATE_TOPIC) != coordinator


def test_application_follows_a_failover_and_its_old_transaction_ends_at_the_failback(tmp_path):
    with harness.Heliograph(nodes=1, overrides=ONE_COORDINATOR) as old, \
            harness.Heliograph(nodes=1, overrides=ONE_COORDINATOR) as new:
        moved, local = (harness.create_topic(old, name, 1) for name in ("moved", "local"))
        left_behind = producer(old, "app")
        begin(left_behind, "before", moved, local).commit_transaction(20)
        begin(left_behind, "open", moved, local)
        late = begin(producer(old, "late"), "late", moved)
        new.mirrors().create("standby", old.bootstrap)
        new.mirrors().start("standby", moved)
        harness.eventually(lambda: len(segments.replicas(new.data(), moved, 0)[0]) == 4,
                           what="the copy of the open transactions")
        with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
            begin(producer(new, "app"), "early", moved).commit_transaction(20)

        new.mirrors().stop("standby", moved)
        new.mirrors().wait_state("standby", moved, "STOPPED")
        restarted = producer(new, "app")
        begin(restarted, "after", moved).commit_transaction(20)

        old.mirrors().create("home", new.bootstrap)
        start = ("--start", "--mirror", "home", "--topics", moved)
        done = old.mirrors().run(*start)
        assert done.returncode == 1 and f"{moved} has 2 records" in done.stderr, done
        late.commit_transaction(20)
        wait_markers(old, moved, COMMIT, COMMIT)
        left_behind.produce(moved, "not copied")
        assert left_behind.flush(20) == 0
        done = old.mirrors().run(*start, "--discard-local-records", "--export", tmp_path / "lost")
        assert done.returncode == 0 and "2 of them belong to open" in done.stderr, done
        saved = map(json.loads, (tmp_path / "lost").read_text().splitlines())
        assert [base64.b64decode(one["value"]) for one in saved] \
            == [b"open", b"late", b"not copied"]
        wait_markers(old, local, COMMIT, ABORT)
        assert_fenced(left_behind)
        begin(producer(old, "app"), "again", local).commit_transaction(20)
        harness.eventually(lambda: committed(old, moved) == ["before", "after"],
                           what="the committed records of both clusters")
        assert committed(old, local) == ["before", "again"]
        segments.assert_equal(*(segments.replicas(one.data(), moved, 0)[0] for one in (new, old)),
                              moved)
