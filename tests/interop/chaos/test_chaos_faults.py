"""Faults of links, disks and requests, set over the HTTP API and seen by real clients."""

import harness
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic
from harness import create_topic, eventually
from harness.clients.confluent import Writer
from harness.clusters import servers

pytestmark = pytest.mark.mirroring

HOUR_MS = 3_600_000


@pytest.fixture
def cluster(destination):
    yield destination
    destination.chaos("undo-all")
    status = harness.chaos_request(destination.http)
    assert (status["faults"], status["rules"]) == ([], [])


def isr_at(cluster, node, topic):
    """The ISR of partition 0, from a client that starts at this node."""
    client = harness.admin(cluster.bootstrap.split(",")[node - 1])
    return set(client.list_topics(topic, timeout=5).topics[topic].partitions[0].isrs)


def test_an_isolated_leader_is_replaced_and_returns_after_the_heal(cluster, unique):
    topic = create_topic(cluster, unique("t"), 1, [[2, 1, 3]])
    assert cluster.chaos("cut", from_=2, to="all") == ["1 -> 2", "2 -> 1", "2 -> 3", "3 -> 2"]
    assert "cut 2 -> 1" in harness.chaos_request(cluster.http)["faults"]
    eventually(lambda: isr_at(cluster, 1, topic) == {1, 3})
    cluster.chaos("heal", from_="all", to=2)
    eventually(lambda: isr_at(cluster, 1, topic) == {1, 2, 3})


def test_a_one_way_cut_between_processes_loses_responses():
    with servers.Cluster(overrides={**servers.CHAOS, "replica.lag.time.max.ms": 1000}) as cluster:
        controller = cluster.controller()
        leader, follower = sorted({1, 2, 3} - {controller})
        topic = create_topic(cluster, "t", 1, [[leader, follower]])
        writer = Writer(cluster, topic, acks=1)
        for reset, hit in [(False, 1), (True, 2)]:
            link = {"from_": leader, "to": follower, "one_way": not reset}
            assert len(cluster.chaos("cut", **link, reset=reset)) == hit
            writer.send().outcome()
            eventually(lambda: len(isr_at(cluster, controller, topic)) == 1)
            cluster.chaos("heal", **link)
            eventually(lambda: len(isr_at(cluster, controller, topic)) == 2)


def test_a_controller_that_nobody_can_dial_is_replaced_and_logs_why():
    with servers.Cluster(overrides=servers.CHAOS) as cluster:
        old = cluster.controller()
        others = sorted({1, 2, 3} - {old})
        topic = create_topic(cluster, "t", 1, [others])
        hit = cluster.chaos("cut", from_="all", to=old, dial=True)
        assert hit == [f"{node} -> {old} (dial)" for node in others]
        cluster.controller(among=others)
        assert Writer(cluster, topic).send().outcome() == 0
        warning = f"no other controller can reach node {old}"
        eventually(lambda: warning in cluster.processes[old].logged())
        assert "fenced: no heartbeat" not in cluster.processes[old].logged()

        def refuses_clients():
            try:
                servers.metadata(cluster.address(old))
            except (OSError, EOFError):
                return True
        # It still takes itself for the leader of partitions that have moved.
        eventually(refuses_clients)
        assert cluster.chaos("heal", from_="all", to=old) == hit
        cluster.wait_in_sync()


def test_client_faults_hit_open_connections_and_survive_a_restart(cluster, unique):
    writer = Writer(cluster, create_topic(cluster, unique("t"), 1, [[1]]), enable_idempotence=True)
    assert writer.send().outcome() == 0
    faults = [("cut", {}), ("slow", {"delay_ms": HOUR_MS}), ("cut", {"reset": True})]
    for offset, (command, fields) in enumerate(faults, 1):
        cluster.chaos(command, from_="clients", to=1, **fields)
        if "reset" in fields:
            cluster.chaos("restart", node=1)
        assert writer.send().is_stuck()
        cluster.chaos("heal", from_=1, to="clients")
        assert writer.outcome() == offset


def test_a_mirror_copies_nothing_while_it_is_cut_off(cluster, single, unique):
    topic, mirrors = create_topic(single, unique("t"), 1), cluster.mirrors()
    mirrors.create("east", single.bootstrap)
    mirrors.start("east", topic)
    mirrors.wait_state("east", topic, "MIRRORING", lag=0)
    hit = cluster.chaos("cut", from_="source", to="mirror:east", one_way=True)
    assert hit == ["source -> mirror:east"]
    assert Writer(single, topic).send().outcome() == 0
    with pytest.raises(AssertionError):
        eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: 1}), 0.3)
    cluster.chaos("heal", from_="mirror:east", to="source")
    eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: 1}))


def test_heal_reports_only_what_was_faulty(cluster):
    cluster.chaos("cut", from_=3, to="clients", one_way=True)
    with pytest.raises(harness.ChaosError, match="no-match: .*in effect: cut 3 -> clients"):
        cluster.chaos("heal", from_=3, to="all")
    assert cluster.chaos("heal", from_="all", to="clients") == ["3 -> clients"]


def test_links_that_do_not_exist_are_refused(cluster):
    with pytest.raises(harness.ChaosError, match="invalid: only a link between nodes"):
        cluster.chaos("cut", from_="clients", to=1, dial=True)
    for one, other, kind in [(1, 1, "invalid"), ("clients", "clients", "invalid"),
                             (1, "source", "invalid"), (1, 9, "no-match"),
                             ("mirror:unknown", "source", "no-match")]:
        with pytest.raises(harness.ChaosError) as refused:
            cluster.chaos("cut", from_=one, to=other)
        assert refused.value.kind == kind


@pytest.mark.parametrize("fault", ["full", "failing", "slow"])
def test_writes_block_on_a_faulty_disk_and_resume_automatically(cluster, unique, fault):
    writer = Writer(cluster, create_topic(cluster, unique("t"), 1, [[3]]), enable_idempotence=True)
    assert writer.send().outcome() == 0
    delay_ms = HOUR_MS if fault == "slow" else None
    assert cluster.chaos("disk", node=3, fault=fault, delay_ms=delay_ms) == ["node/3"]
    assert writer.send().is_stuck()
    cluster.chaos("disk", node=3, fault="ok")
    assert writer.outcome() == 1


@pytest.mark.parametrize("command", ["crash", "stop"])
def test_node_can_stop_while_its_disk_hangs(cluster, unique, command):
    writer = Writer(cluster, create_topic(cluster, unique("t"), 1, [[3]]), enable_idempotence=True)
    assert writer.send().outcome() == 0
    cluster.chaos("disk", node=3, fault="slow", delay_ms=HOUR_MS)
    assert writer.send().is_stuck()
    cluster.chaos(command, node=3)
    assert f"disk 3 slow ({HOUR_MS} ms)" in cluster.chaos("undo-all")
    assert writer.outcome() == 1


@pytest.mark.parametrize("idempotent, offset", [(False, 2), (True, 1)])
def test_a_lost_response_makes_a_duplicate_unless_idempotent(cluster, unique, idempotent, offset):
    topic = create_topic(cluster, unique("t"), 1, [[1]])
    writer = Writer(cluster, topic, enable_idempotence=idempotent)
    assert writer.send().outcome() == 0
    [rule] = cluster.chaos("inject", api="Produce", effect="lose_response", topic=topic)
    writer.send()
    cluster.chaos("await-rule", rule=rule)
    assert writer.outcome() == offset


def test_removing_a_rule_releases_the_request_that_it_delays(cluster, unique):
    topic = create_topic(cluster, unique("t"), 1, [[1]])
    cluster.chaos("inject", name="hold", api="Produce", effect={"delay_ms": HOUR_MS},
                  client_id="app", node=f"leader:{topic}-0")
    writer = Writer(cluster, topic, client_id="app").send()
    cluster.chaos("await-rule", rule="hold")
    assert Writer(cluster, topic).send().outcome() == 0
    [listed] = harness.chaos_request(cluster.http)["rules"]
    assert (listed["rule"]["node"], listed["hits"]) == ("1", 1)
    cluster.chaos("remove-rule", rule="hold")
    assert writer.outcome() == 1


def test_clients_report_injected_errors_and_replication_continues(cluster, unique):
    topic, denied = unique("t"), unique("denied")
    error, code = {"error": "TOPIC_AUTHORIZATION_FAILED"}, KafkaError.TOPIC_AUTHORIZATION_FAILED
    admin = harness.admin(cluster.bootstrap)
    cluster.chaos("inject", api="CreateTopics", effect=error, topic=denied)
    created = admin.create_topics([NewTopic(denied, 1, 3), NewTopic(topic, 1, 3)])
    assert created[denied].exception(20).args[0].code() == code
    created[topic].result(20)

    for api in ["Fetch", "OffsetCommit"]:
        cluster.chaos("inject", api=api, effect=error, topic=topic, share=1)
    cluster.chaos("inject", api="Produce", effect={"error": "INVALID_RECORD"})
    writer = Writer(cluster, topic)
    assert [writer.send().outcome(), writer.send().outcome()] == ["INVALID_RECORD", 0]
    assert harness.chaos_request(cluster.http)["rules"][1]["hits"] == 0, "followers are spared"

    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g", "log_level": 0})
    consumer.assign([TopicPartition(topic, 0, 0)])
    assert consumer.poll(20).error().code() == code
    with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
        consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
    consumer.close()
    cluster.chaos("inject", api="Metadata", effect=error, topic=topic, share=1)
    assert admin.list_topics(topic, timeout=20).topics[topic].error.code() == code
