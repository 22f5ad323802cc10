"""Rules that hold requests, and transactional ids as the targets of faults and rules."""

import struct

import harness
import pytest
from confluent_kafka import KafkaError
from harness import ChaosError, create_topic, eventually
from harness.clients import confluent, transactions
from harness.clients.confluent import Writer
from harness.clients.members import Member
from harness.clusters import journal, records
from harness.commands import chaos_tool
from harness.protocol import batches, wire

pytestmark = pytest.mark.mirroring

GONE = " (its client had gone)"
LARGE = bytes(900_000)


@pytest.fixture
def cluster(destination):
    yield destination
    destination.chaos("undo-all")


@pytest.fixture
def topic(cluster, unique):
    return create_topic(cluster, unique("orders"), 1, [[1]])


def hold_write(cluster, topic, effect="hold", **settings):
    """Returns the rule, and a producer whose first record it holds."""
    [rule] = cluster.chaos("inject", api="Produce", effect=effect, topic=topic, client_id="app")
    writer = Writer(cluster, topic, client_id="app", **settings).send()
    cluster.chaos("await-rule", rule=rule)
    return rule, writer


def send_write(connection, topic, value=b"raw"):
    """Sends one record, and does not wait for the response."""
    body = batches.produce_body(topic, 0, batches.batch([batches.record(0, value=value)]))
    connection.send_raw(connection.frame(batches.PRODUCE, 9, body))


def next_correlation_id(connection):
    (size,) = struct.unpack(">i", connection.receive(4))
    return wire.Reader(connection.receive(size)).int32()


@pytest.mark.parametrize("effect, ending, stored_while_held, copies", [
    ("hold", "release", 0, 1),
    ("hold", "drop-held", 0, 1),
    ("hold_response", "release", 1, 1),
    ("hold_response", "drop-held", 1, 2),
])
def test_a_write_waits_until_its_hold_ends(cluster, topic, effect, ending, stored_while_held,
                                           copies):
    rule, writer = hold_write(cluster, topic, effect)
    assert writer.is_stuck()
    assert len(records.read(cluster, topic)) == stored_while_held
    assert cluster.chaos(ending, rule=rule) == ["Produce from app"]
    assert writer.outcome() == copies - 1
    assert len(records.read(cluster, topic)) == copies
    attempts = journal.requests(cluster, api="Produce", topic=topic)
    retries = [(None, True)] if ending == "drop-held" else []
    assert [(it["rule"], it["responded"]) for it in attempts] == [(rule, not retries), *retries]


def test_a_held_commit_shows_the_moment_between_output_and_commit(cluster, topic):
    with Member(cluster, topic, topic) as member:
        cluster.chaos("await-group", group=topic)
        [rule] = cluster.chaos("inject", api="OffsetCommit", effect="hold", group=topic)
        records.write(cluster, topic, 1)
        cluster.chaos("await-rule", rule=rule)
        assert member.reads() == {(0, 0): 1}
        with pytest.raises(ChaosError, match="timed-out"):
            cluster.chaos("await-idle", groups=[topic], timeout_ms=200)
        assert cluster.chaos("release", rule=rule) == ["OffsetCommit from app"]
        cluster.chaos("await-idle", groups=[topic])


def test_the_retries_of_a_held_request_are_held_too(cluster, topic):
    rule, writer = hold_write(cluster, topic, socket_timeout_ms=500, linger_ms=0)
    cluster.chaos("await-rule", rule=rule, hits=2)
    assert records.read(cluster, topic) == []
    released = cluster.chaos("release", rule=rule)
    assert released[0] == f"Produce from app{GONE}" and len(released) >= 2
    assert writer.outcome() >= 0
    assert len(records.read(cluster, topic)) >= len(released)


def test_a_released_request_is_executed_although_its_client_had_gone(cluster, topic):
    [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=topic)
    with wire.Connection(cluster.address(1)) as connection:
        for _ in range(5):
            send_write(connection, topic)
        cluster.chaos("await-rule", rule=rule)
    assert records.values(cluster, topic) == []
    assert cluster.chaos("release", rule=rule) == [f"Produce from interop-wire{GONE}"]
    cluster.chaos("await-records", topic=topic, count=5)


def write_large(cluster, topic):
    """Returns the error code and the offset."""
    with wire.Connection(cluster.address(1)) as connection:
        batch = batches.batch([batches.record(0, value=LARGE)])
        return batches.produce(connection, topic, 0, batch)[:2]


@pytest.mark.parametrize("small_writes", [0, 3, 17])
def test_held_writes_of_closed_connections_do_not_stall_other_writes(small_writes):
    """With 17 small writes, the large one finds the queue of its connection full."""
    with harness.Heliograph(nodes=1, overrides={"queued.max.request.bytes": 2 << 20}) as cluster:
        held, other = (create_topic(cluster, name, 1) for name in ("held", "other"))
        [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=held)
        for number in range(6):
            with wire.Connection(cluster.address(1)) as connection:
                for value in [b"small"] * small_writes + [LARGE]:
                    send_write(connection, held, value)
                cluster.chaos("await-rule", rule=rule, hits=number + 1)
            assert write_large(cluster, other) == (0, number)
        assert "warnings" not in cluster.report("release", rule=rule)
        cluster.chaos("await-records", topic=held, count=6 * min(small_writes + 1, 17))


def test_a_full_hold_reports_what_it_drops_and_frees_its_memory_at_the_end():
    with harness.Heliograph(nodes=1, overrides={"memory.limit.bytes": 128 << 20}) as cluster:
        other = create_topic(cluster, "other", 1)
        for number, held in enumerate(["first", "second"]):
            create_topic(cluster, held, 1)
            [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=held)
            # Nine of these fit into a sixteenth of the memory.
            for hits in range(1, 10):
                with wire.Connection(cluster.address(1)) as connection:
                    send_write(connection, held, LARGE)
                    cluster.chaos("await-rule", rule=rule, hits=hits)
            with wire.Connection(cluster.address(1)) as connection:
                send_write(connection, held, LARGE)
                assert connection.socket.recv(1) == b""
            assert write_large(cluster, other) == (0, number)
            assert "has dropped Produce from" in journal.texts(cluster, topic=held)[-1]
            [warning] = cluster.report("release", rule=rule)["warnings"]
            assert "has dropped 1 of its requests" in warning
            assert write_large(cluster, held) == (0, 9)


def test_requests_behind_a_dropped_one_are_not_executed(cluster, topic):
    [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=topic)
    with wire.Connection(cluster.address(1)) as connection:
        for _ in range(5):
            send_write(connection, topic)
        cluster.chaos("await-rule", rule=rule)
        cluster.chaos("drop-held", rule=rule)
    assert records.write(cluster, topic, 1) == [f"{topic}-0@0"]


def test_a_rule_also_stops_the_records_of_a_fetch_that_was_already_waiting(cluster, topic):
    with Member(cluster, topic, topic, fetch_wait_max_ms=20_000) as member:
        records.write(cluster, topic, 1)
        cluster.chaos("await-idle", groups=[topic])
        [rule] = cluster.chaos("inject", api="Fetch", effect="hold_response", client_id="app")
        records.write(cluster, topic, 1)
        cluster.chaos("await-rule", rule=rule)
        with pytest.raises(ChaosError, match=f"timed-out: .*being held by {rule}"):
            cluster.chaos("await-idle", groups=[topic], timeout_ms=200)
        assert member.reads() == {(0, 0): 1}
        cluster.chaos("release", rule=rule)
        cluster.chaos("await-idle", groups=[topic])


def test_only_a_response_with_records_is_lost(cluster, topic):
    with Member(cluster, topic, topic, client_id=topic):
        cluster.chaos("await-group", group=topic)
        [rule] = cluster.chaos("inject", api="Fetch", effect="lose_response", client_id=topic)
        start = journal.position(cluster)
        eventually(
            lambda: journal.requests(cluster, api="Fetch", client_id=topic, after=start)[2:])
        records.write(cluster, topic, 1)
        cluster.chaos("await-idle", groups=[topic])
        fetches = journal.requests(cluster, client_id=topic, topic=topic, after=start)
        assert [(it["rule"], it["responded"]) for it in fetches if it["api"] == "Fetch"] == [
            (rule, False), (None, True)]


def test_the_response_to_a_failed_write_is_not_held(cluster, topic):
    cluster.chaos("inject", api="Produce", effect={"error": "NOT_ENOUGH_REPLICAS"}, topic=topic)
    rule, writer = hold_write(cluster, topic, "hold_response")
    assert len(records.read(cluster, topic)) == 1
    with pytest.raises(ChaosError, match=f"being held by {rule}"):
        journal.query(cluster, "why", record=f"{topic}-0@0")
    cluster.chaos("release", rule=rule)
    assert writer.outcome() == 0


def test_a_rule_that_ends_without_a_hit_gives_a_warning(cluster, topic):
    added = cluster.report("inject", api="Produce", effect="close", topic=topic, partition=7)
    assert f"there is no partition {topic}-7" in added["warnings"][0]
    assert "has hit no Produce request" in cluster.report("undo-all")["warnings"][0]


@pytest.mark.parametrize("effect", ["hold", "hold_response"])
def test_later_requests_of_a_connection_wait_behind_a_held_one(cluster, topic, unique, effect):
    other = create_topic(cluster, unique("other"), 1, [[1]])
    [rule] = cluster.chaos("inject", api="Produce", effect=effect, topic=topic)
    with wire.Connection(cluster.address(1)) as connection:
        send_write(connection, topic)
        send_write(connection, other)
        cluster.chaos("await-rule", rule=rule)
        assert Writer(cluster, other).send().outcome() == 0, "other connections are served"
        cluster.chaos("release", rule=rule)
        assert [next_correlation_id(connection) for _ in range(2)] == [1, 2]
    assert records.values(cluster, other) == ["x", "raw"]


def test_an_expired_hold_lets_its_requests_continue_and_cannot_be_released(cluster, topic):
    [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=topic, client_id="app",
                           timeout_ms=300)
    writer = Writer(cluster, topic, client_id="app").send()
    assert [writer.outcome(), writer.send().outcome()] == [0, 1]
    for ending in ("release", "drop-held"):
        with pytest.raises(ChaosError, match="failed: .*expired"):
            cluster.chaos(ending, rule=rule)
    [listed] = harness.chaos_request(cluster.http)["rules"]
    assert (listed["rule"]["name"], listed["hits"]) == (rule, 1)


@pytest.mark.parametrize("command", ["undo-all", "remove-rule"])
def test_a_hold_ends_with_its_rule(cluster, topic, command):
    rule, writer = hold_write(cluster, topic)
    cluster.chaos(command, **({"rule": rule} if command == "remove-rule" else {}))
    assert writer.outcome() == 0


def test_a_release_fails_unless_something_is_held(cluster, topic):
    [unused] = cluster.chaos("inject", api="Fetch", effect="hold", topic=topic)
    [other] = cluster.chaos("inject", api="Fetch", effect="close", topic=topic)
    used, _writer = hold_write(cluster, topic)
    cluster.chaos("release", rule=used)
    for rule, error in [(unused, "without any request"), (used, "ended already"),
                        (other, "hold"), ("typo", "no rule")]:
        with pytest.raises(ChaosError, match=error):
            cluster.chaos("release", rule=rule)


@pytest.mark.parametrize("fields, word", [
    ({"effect": "hold", "count": 1}, "count"),
    ({"effect": "hold_response", "share": 0.5}, "share"),
    ({"effect": "close", "timeout_ms": 1000}, "hold"),
])
def test_fields_that_do_not_fit_the_effect_are_refused(cluster, fields, word):
    with pytest.raises(ChaosError, match=f"invalid: .*{word}"):
        cluster.chaos("inject", api="Produce", **fields)


def test_the_tool_holds_releases_and_drops(cluster, topic):
    writer = Writer(cluster, topic, client_id="app")
    for flag, ending, verb, offset in [("hold", "release", "released", 0),
                                       ("hold-response", "drop-held", "dropped", 2)]:
        chaos_tool.run(cluster, f"inject Produce --{flag} --name {flag} --timeout 2m")
        writer.send()
        cluster.chaos("await-rule", rule=flag)
        assert chaos_tool.lines(cluster, f"{ending} {flag}") == [f"{verb} Produce from app"]
        assert writer.outcome() == offset


def test_a_transactional_id_names_the_node_that_coordinates_it(cluster):
    names = [f"payer-{number}" for number in range(4)]
    for name in names:
        transactions.producer(cluster, name)
    nodes = {name: cluster.resolve(f"transaction:{name}") for name in names}
    assert len(set(nodes.values())) > 1
    for name, node in nodes.items():
        assert transactions.describe(cluster.address(node), name).error == 0


def test_an_open_transaction_survives_the_move_and_the_crash_of_its_coordinator(cluster, unique):
    topic = create_topic(cluster, unique("orders"), 1)
    producer = transactions.begin(transactions.producer(cluster, topic), "kept", topic)
    target = f"transaction:{topic}"
    old = cluster.resolve(target)
    new = old % 3 + 1
    assert cluster.chaos("move-coordinator", name=target, node=new) == [f"node/{new}"]
    assert transactions.describe(cluster.address(old), topic).error == KafkaError.NOT_COORDINATOR
    eventually(lambda: transactions.describe(cluster.address(new), topic).state == "Ongoing")
    assert cluster.chaos("crash", node=target) == [f"node/{new}"]
    producer.commit_transaction(60)
    cluster.chaos("await-records", topic=topic, count=1)


def test_a_rule_for_a_transactional_id_spares_other_producers(cluster, topic, unique):
    other = transactions.begin(transactions.producer(cluster, unique("other")), "other", topic)
    named = transactions.producer(cluster, topic)
    reports = [cluster.report("inject", api=api, effect="count", transactional_id=topic)
               for api in ("Produce", "EndTxn")]
    assert not any("warnings" in report for report in reports)
    other.commit_transaction(20)
    transactions.begin(other, "other", topic).commit_transaction(20)
    assert [rule["hits"] for rule in harness.chaos_request(cluster.http)["rules"]] == [0, 0]
    transactions.begin(named, "named", topic).commit_transaction(20)
    assert all(rule["hits"] for rule in harness.chaos_request(cluster.http)["rules"])


def test_a_name_of_the_wrong_kind_is_refused(cluster, topic):
    transactions.producer(cluster, "pay")
    confluent.commit(cluster, "billing", topic, [0])
    for command, fields, error in [
        ("crash", {"node": "coordinator:pay"}, "no-match: .*transaction:pay"),
        ("crash", {"node": "transaction:billing"}, "no-match: .*coordinator:billing"),
        ("move-coordinator", {"name": "pay", "node": 1}, "invalid: .*transaction"),
        ("move-coordinator", {"name": "transaction:billing", "node": 1}, "invalid: .*group"),
        ("inject", {"api": "FindCoordinator", "effect": "close", "group": "pay"},
         "invalid: .*transaction"),
        ("inject", {"api": "EndTxn", "effect": "close", "transactional_id": "billing"},
         "invalid: .*group"),
    ]:
        with pytest.raises(ChaosError, match=error):
            cluster.chaos(command, **fields)


def test_an_unknown_name_is_never_accepted_in_silence(cluster):
    for node in ("coordinator:typo", "transaction:typo"):
        with pytest.raises(ChaosError, match="no-match: .*typo"):
            cluster.chaos("crash", node=node)
    for command, fields in [
        ("move-coordinator", {"name": "typo", "node": 1}),
        ("move-coordinator", {"name": "transaction:typo", "node": 1}),
        ("inject", {"api": "Heartbeat", "effect": "close", "group": "typo"}),
        ("inject", {"api": "EndTxn", "effect": "close", "transactional_id": "typo"}),
        ("inject", {"api": "Produce", "effect": "close", "topic": "typo"}),
    ]:
        [warning] = cluster.report(command, **fields)["warnings"]
        assert "typo" in warning
    assert "typo" in chaos_tool.run(cluster, "inject EndTxn --hold --transactional-id typo").stderr
