"""The waits that replace sleeps, records without a client, `clear` and `remove-node`."""

import base64
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import harness
import pytest
from confluent_kafka.admin import ConfigResource
from harness import ChaosError, TemporaryHeliograph, create_topic, eventually
from harness.clients import confluent, load, transactions
from harness.clients.members import Member, member_ids
from harness.clusters import journal, records, servers
from harness.commands import chaos_tool
from harness.protocol import wire
from kafka import KafkaConsumer

pytestmark = pytest.mark.mirroring


@pytest.fixture(scope="module")
def shared():
    with harness.Heliograph(nodes=1, arguments=["--topic", "orders:2"],
                            overrides={"offsets.topic.num.partitions": 3,
                                       "auto.create.topics.enable": "false"}) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    shared.chaos("reset")
    return shared


def missing(cluster, command, **fields):
    """What a wait that times out says."""
    with pytest.raises(ChaosError) as failure:
        cluster.chaos(command, timeout_ms=200, **fields)
    assert failure.value.kind == "timed-out", failure.value
    return str(failure.value)


def encoded(raw):
    return base64.b64encode(raw).decode()


def topic_id(cluster, topic):
    with wire.Connection(cluster.bootstrap) as connection:
        return wire.topic_id(connection, topic)


@pytest.mark.parametrize("protocol", ["eager", "consumer"])
def test_await_group_needs_the_exact_number_of_members(cluster, protocol):
    assert "billing" in missing(cluster, "await-group", group="billing")
    with Member(cluster, "billing", "orders", protocol):
        assert cluster.chaos("await-group", group="billing") == ["group/billing"]
        assert "1 member" in missing(cluster, "await-group", group="billing", members=2)
        with Member(cluster, "billing", "orders", protocol):
            assert chaos_tool.lines(cluster, "await-group billing --members 2") == [
                "stable: group/billing"]
            assert "2 members" in missing(cluster, "await-group", group="billing", members=1)
        cluster.chaos("await-group", group="billing", members=1)
    assert "no members" in missing(cluster, "await-group", group="billing")


def test_await_group_waits_for_partitions(cluster):
    with Member(cluster, "billing", "later", "consumer"):
        eventually(lambda: member_ids(cluster, "billing"))
        assert "partition" in missing(cluster, "await-group", group="billing")
        create_topic(cluster, "later", 1)
        cluster.chaos("await-group", group="billing")


def test_wait_warns_of_a_new_topic_that_a_group_has_not_noticed(cluster):
    with closing(confluent.consumer(cluster, "billing")) as consumer:
        consumer.subscribe(["orders", "later"])
        eventually(lambda: (consumer.poll(0.1), consumer.assignment())[1])
        [warning] = cluster.report("await-idle", groups=["billing"])["warnings"]
        assert "nothing to read in orders" in warning
        create_topic(cluster, "later", 1)
        records.write(cluster, "later", 1)
        warning, _ = cluster.report("await-idle", groups=["billing"])["warnings"]
        assert "may not have noticed the topic 'later'" in warning


def test_group_is_not_idle_before_it_gets_a_new_topic_of_its_subscription(cluster):
    with closing(KafkaConsumer("orders", "later", group_id="billing", api_version=(2, 8),
                               bootstrap_servers=cluster.bootstrap)) as consumer:
        eventually(lambda: (consumer.poll(100), consumer.assignment())[1])
        create_topic(cluster, "later", 1)
        records.write(cluster, "later", 1)
        assert "billing" in missing(cluster, "await-idle", groups=["billing"])


def test_group_that_has_ended_is_not_idle_in_a_topic_without_commits(cluster):
    create_topic(cluster, "refunds", 1)
    records.write(cluster, "orders", 1)
    for topic in ["orders", "refunds"]:
        with Member(cluster, "billing", topic):
            cluster.chaos("await-group", group="billing")
            cluster.chaos("await-idle", groups=["billing"])
    records.write(cluster, "refunds", 1)
    assert "refunds-0@0" in missing(cluster, "await-idle", groups=["billing"])


def test_produce_takes_many_records_and_names_its_limit(cluster):
    assert len(records.write(cluster, "orders", 2000)) == 2000
    assert cluster.chaos("clear", topics=["orders", "orders"]) == ["topic/orders"]
    with pytest.raises(ChaosError, match="at most 2048 KiB"):
        cluster.chaos("produce", topic="orders", records=[{"value": "x" * (2 << 20)}])


def test_await_records_counts_only_committed_records(cluster):
    assert "later" in missing(cluster, "await-records", topic="later", count=1)
    producer = transactions.producer(cluster, "payer")
    transactions.begin(producer, "aborted", "orders").abort_transaction(20)
    transactions.begin(producer, "committed", "orders").commit_transaction(20)
    transactions.begin(producer, "open", "orders")
    assert cluster.chaos("await-records", topic="orders", count=1) == ["1 record in orders"]
    assert "1 of 2" in missing(cluster, "await-records", topic="orders", count=2)
    assert records.values(cluster, "orders") == ["committed"]
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(cluster.chaos, "await-records", topic="orders", count=2)
        producer.commit_transaction(20)
        assert waiting.result() == ["2 records in orders"]


def test_await_idle_names_a_group_that_is_unknown_or_behind(cluster):
    records.write(cluster, "orders", 3, partitions=2)
    confluent.commit(cluster, "billing", "orders", [3, 1])
    confluent.commit(cluster, "shipping", "orders", [3, 3])
    assert "typo" in missing(cluster, "await-idle", groups=["shipping", "typo"])
    behind = missing(cluster, "await-idle", groups=["shipping", "billing"])
    assert "billing" in behind and "orders-1" in behind
    assert "shipping" not in behind and "orders-0" not in behind
    failed = chaos_tool.run(cluster, "await-idle billing --timeout 200ms", code=1)
    assert "orders-1" in failed.stderr
    confluent.commit(cluster, "billing", "orders", [3, 3])
    assert cluster.chaos("await-idle", groups=["billing", "shipping"]) == [
        "group/billing", "group/shipping"]


def test_await_idle_counts_a_partition_in_which_a_member_has_not_committed(cluster):
    with Member(cluster, "billing", "orders") as member:
        eventually(member.owned)
        cluster.chaos("await-idle", groups=["billing"])
        member.stall()
        records.write(cluster, "orders", 1)
        assert "orders-0" in missing(cluster, "await-idle", groups=["billing"])
        member.resume()
        cluster.chaos("await-idle", groups=["billing"])
        assert member.reads() == {(0, 0): 1}


def test_await_idle_waits_for_transactions_but_not_for_markers_or_aborted_records(cluster):
    producer = transactions.producer(cluster, "payer")
    transactions.begin(producer, "committed", "orders").commit_transaction(20)
    confluent.commit(cluster, "billing", "orders", [1])
    cluster.chaos("await-idle", groups=["billing"])
    transactions.begin(producer, "aborted", "orders")
    assert "payer" in missing(cluster, "await-idle", groups=["billing"])
    producer.abort_transaction(20)
    cluster.chaos("await-idle", groups=["billing"])
    records.write(cluster, "orders", 1)
    assert "orders-0" in missing(cluster, "await-idle", groups=["billing"])


def test_a_real_client_reads_what_produce_writes(cluster):
    new = [{"key": "k", "value": "grüß", "headers": {"trace": "7"}, "partition": 1},
           {"key": "k", "partition": 1}, {"value": "no key"}]
    assert cluster.chaos("produce", topic="orders", records=new) == [
        "orders-1@0", "orders-1@1", "orders-0@0"]
    assert sorted(load.read_all(cluster.bootstrap, "orders", 2, **{"fetch.wait.max.ms": 10})) == [
        (0, 0, None, b"no key"), (1, 0, "k", "grüß".encode()), (1, 1, "k", None)]
    report = cluster.report("consume", topic="orders")
    assert report["hit"] == ["3 records in orders"]
    assert [(it["partition"], it["offset"], it["key"], it["value"], it["headers"])
            for it in report["records"]] == [
        (0, 0, None, "no key", []), (1, 0, "k", "grüß", [{"key": "trace", "value": "7"}]),
        (1, 1, "k", None, [])]


def test_produce_chooses_the_partition_of_a_key_as_java_does(cluster):
    create_topic(cluster, "wide", 7)
    written = confluent.produce(cluster, "wide", 20, partitioner="murmur2", **{
        "compression.type": "zstd"})
    cluster.chaos("produce", topic="wide", records=[{"key": key} for key in written])
    found = [(it["key"], it["partition"]) for it in records.read(cluster, "wide")]
    assert sorted(found) == sorted([(key, place[0]) for key, place in written.items()] * 2)


def test_base64_carries_bytes_that_are_not_text(cluster):
    raw = b"\xff\x00\xfe"
    record = {"key": encoded(b"k"), "value": encoded(raw), "headers": {"h": encoded(raw)},
              "partition": 0}
    cluster.chaos("produce", topic="orders", records=[record], base64=True)
    found = load.read_all(cluster.bootstrap, "orders", 1, **{"fetch.wait.max.ms": 10})
    assert found == [(0, 0, "k", raw)]
    [read] = records.read(cluster, "orders", base64=True)
    assert (read["key"], read["value"]) == (record["key"], record["value"])
    assert read["headers"] == [{"key": "h", "value": encoded(raw)}]
    with pytest.raises(ChaosError, match="base64"):
        records.read(cluster, "orders")


def test_produce_and_consume_refuse_what_they_cannot_do(cluster):
    for command, fields, error in [
        ("produce", {"records": [{"value": "not base64!"}], "base64": True}, "invalid: .*base64"),
        ("produce", {"records": [{"value": "a"}, {"partition": 2}]}, "no-match: .*orders-2"),
        ("produce", {"records": []}, "invalid"),
        ("produce", {"topic": "__consumer_offsets", "records": [{"value": "a"}]}, "invalid"),
        ("consume", {"topic": "typo"}, "no-match: .*typo"),
        ("consume", {"count": 1, "timeout_ms": 200}, "timed-out: .*0 of 1"),
    ]:
        with pytest.raises(ChaosError, match=error):
            cluster.chaos(command, **{"topic": "orders", **fields})
    assert cluster.report("consume", topic="orders") == {"hit": ["0 records in orders"]}


def test_the_tool_writes_waits_and_reads(cluster):
    wrote = chaos_tool.lines(cluster, "produce orders a 'b c' --key k --partition 1 --header h=v")
    assert wrote == ["wrote orders-1@0", "wrote orders-1@1"]
    chaos_tool.run(cluster, f"produce orders {encoded(b'first')} --base64")
    assert chaos_tool.lines(cluster, "await-records orders 3") == ["found 3 records in orders"]
    assert chaos_tool.lines(cluster, "consume orders --count 3") == ["first", "a", "b c"]
    assert chaos_tool.lines(cluster, "consume orders --base64")[0] == encoded(b"first")
    last = records.read(cluster, "orders")[-1]
    assert (last["key"], last["headers"]) == ("k", [{"key": "h", "value": "v"}])


@pytest.mark.parametrize("protocol", ["eager", "consumer"])
def test_a_running_member_reads_only_new_records_after_a_clear(cluster, protocol):
    with Member(cluster, "billing", "orders", protocol) as member:
        records.write(cluster, "orders", 3)
        cluster.chaos("await-group", group="billing")
        before = topic_id(cluster, "orders"), member_ids(cluster, "billing")
        assert cluster.chaos("clear") == ["topic/orders"]
        assert len(member.reads()) == 3, "it has waited until the group was idle"
        assert records.read(cluster, "orders") == []
        assert records.write(cluster, "orders", 2) == ["orders-0@3", "orders-0@4"]
        cluster.chaos("await-idle", groups=["billing"])
        assert member.reads() == {(0, offset): 1 for offset in range(5)}
        assert (topic_id(cluster, "orders"), member_ids(cluster, "billing")) == before
        assert not member.partitions("revoked", "lost") and not member.errors


def test_clear_empties_a_compacted_topic_and_keeps_its_settings(cluster):
    create_topic(cluster, "table", 1, **{"cleanup.policy": "compact"})
    cluster.chaos("produce", topic="table", records=[{"key": "old", "value": "1"}])
    assert "--delete-data" in chaos_tool.run(cluster, "clear table", code=1).stderr
    assert chaos_tool.lines(cluster, "clear --delete-data table") == ["emptied topic/table"]
    cluster.chaos("produce", topic="table", records=[{"key": "new", "value": "2"}])
    found = load.read_all(cluster.bootstrap, "table", 1, **{"fetch.wait.max.ms": 10})
    assert found == [(0, 1, "new", b"2")]
    client = harness.admin(cluster.bootstrap)
    (described,) = client.describe_configs([ConfigResource("topic", "table")]).values()
    assert described.result(20)["cleanup.policy"].value == "compact"
    assert journal.events(cluster, kind="topic-created", topic="table"), "the journal is kept"


def test_clear_moves_a_stopped_group_to_the_end(cluster):
    records.write(cluster, "orders", 3, partitions=2)
    confluent.commit(cluster, "billing", "orders", [1, 2])
    cluster.chaos("clear")
    records.write(cluster, "orders", 1, partitions=2)
    with Member(cluster, "billing", "orders", auto_offset_reset="error") as member:
        cluster.chaos("await-idle", groups=["billing"])
        assert member.reads() == {(0, 3): 1, (1, 3): 1} and not member.errors


def test_clear_spares_some_topics_unless_they_are_named(cluster):
    spared = ["_schemas", "app-store-changelog"]
    for topic in spared:
        create_topic(cluster, topic, 1)
    for topic in [*spared, "orders"]:
        records.write(cluster, topic, 1)
    confluent.commit(cluster, "registry", "_schemas", [0])
    assert cluster.chaos("clear") == ["topic/orders"]
    assert [records.values(cluster, topic) for topic in spared] == [["0"], ["0"]]
    assert "_schemas-0" in missing(cluster, "await-idle", groups=["registry"])
    records.write(cluster, "orders", 1)
    assert cluster.chaos("clear", topics=spared) == [f"topic/{topic}" for topic in spared]
    assert [records.values(cluster, topic) for topic in [*spared, "orders"]] == [[], [], ["0"]]
    for topic, error in [("__consumer_offsets", "invalid"), ("typo", "no-match")]:
        with pytest.raises(ChaosError, match=f"{error}: .*{topic}"):
            cluster.chaos("clear", topics=["orders", topic])
    assert records.values(cluster, "orders") == ["0"]


def test_clear_spares_the_topics_of_a_running_mirror(cluster):
    records.write(cluster, "orders", 1)
    mirror = ["--mirror-from", cluster.bootstrap, "--topics", "orders", "--topic", "local"]
    with harness.Heliograph(nodes=1, arguments=mirror) as standby:
        standby.chaos("await-records", topic="orders", count=1)
        assert standby.chaos("clear") == ["topic/local"]
        with pytest.raises(ChaosError, match="mirror"):
            standby.chaos("clear", topics=["orders"])
        assert records.values(standby, "orders") == ["0"]


def test_clear_deletes_nothing_while_a_running_group_is_behind(cluster):
    create_topic(cluster, "other", 1)
    confluent.commit(cluster, "stopped", "other", [0])
    with Member(cluster, "billing", "orders") as member:
        eventually(member.owned)
        member.stall()
        for topic in ("orders", "other"):
            records.write(cluster, topic, 1)
        assert "billing" in missing(cluster, "clear")
        assert [records.values(cluster, topic) for topic in ("orders", "other")] == [["0"], ["0"]]
        assert "other-0" in missing(cluster, "await-idle", groups=["stopped"])


def test_a_removed_node_hands_over_its_replicas_and_its_vote():
    def assert_nodes(expected):
        status = harness.chaos_request(cluster.http)["nodes"]
        assert [node["id"] for node in status] == expected
        for node in status:
            view = servers.metadata(node["address"])
            assert sorted(view.brokers) == expected
            for name, partition in view.partitions.items():
                assert set(partition.replicas) <= set(expected), name
            assert len(view.partitions["orders", 0].replicas) == 3
        assert records.values(cluster, "orders") == ["0", "1"]
        cluster.chaos("await-idle", groups=["billing"])

    few = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 1}
    with TemporaryHeliograph(arguments=["--topic", "orders:1"], overrides=few) as cluster:
        harness.free_ports(3)  # for the nodes that are added
        records.write(cluster, "orders", 2)
        confluent.commit(cluster, "billing", "orders", [2])
        for node, error in [(3, "add-node"), (9, "no-match"), ("all", "invalid")]:
            with pytest.raises(ChaosError, match=error):
                cluster.chaos("remove-node", node=node)
        assert cluster.chaos("add-node") == ["node/4"]
        cluster.chaos("move-leader", topic="orders", partition=0, node=4)
        cluster.chaos("move-coordinator", name="billing", node=4)
        assert chaos_tool.lines(cluster, "remove-node leader:orders-0") == ["removed node/4"]
        assert_nodes([1, 2, 3])

        [added] = cluster.chaos("add-node")
        controller = cluster.resolve("controller")
        assert cluster.chaos("remove-node", node="controller") == [f"node/{controller}"]
        assert cluster.chaos("undo-all") == [], "it does not start a removed node"
        assert_nodes([*sorted({1, 2, 3} - {controller}), int(added.removeprefix("node/"))])
        create_topic(cluster, "later", 1)


def test_remove_node_refuses_the_last_voter_and_a_cluster_with_a_directory(cluster):
    with pytest.raises(ChaosError, match="--dir"):
        cluster.chaos("remove-node", node=1)
    with TemporaryHeliograph(nodes=1) as temporary:
        harness.free_ports(1)
        temporary.chaos("add-node")
        with pytest.raises(ChaosError, match="only controller"):
            temporary.chaos("remove-node", node=1)


def test_a_server_refuses_all_that_reads_writes_or_deletes_records_or_offsets():
    with servers.Cluster([servers.COMBINED], servers.CHAOS) as server:
        for command, fields in [
            ("clear", {}),
            ("produce", {"topic": "orders", "records": [{"value": "a"}]}),
            ("consume", {"topic": "orders"}),
            ("await-records", {"topic": "orders", "count": 1}),
            ("await-idle", {"groups": ["billing"]}),
            ("redeliver", {"group": "billing"}),
            ("remove-node", {"node": 1}),
        ]:
            with pytest.raises(ChaosError, match="forbidden: .*heliograph dev"):
                server.chaos(command, **fields)
