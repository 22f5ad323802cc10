"""The journal of requests and events, over the HTTP API and with `heliograph chaos`.

test_chaos_access.py checks that its routes are protected like the chaos API.
"""

import base64
import json
from contextlib import closing

import harness
import pytest
from confluent_kafka import TopicPartition
from harness import ChaosError, create_topic, eventually
from harness.clients import confluent, transactions
from harness.clients.confluent import Writer
from harness.clients.members import Member
from harness.clusters import journal, records, servers
from harness.commands import chaos_tool

pytestmark = pytest.mark.mirroring

BACKOFF_MS = 300


@pytest.fixture
def cluster(destination):
    yield destination
    destination.chaos("undo-all")


@pytest.fixture
def topic(cluster, unique):
    return create_topic(cluster, unique("orders"), 1, [[1, 2, 3]])


def offsets(cluster, api, topic):
    """The first offset and the count in each request for partition 0 that has an offset."""
    found = journal.requests(cluster, api=api, topic=topic, partition=0, client_id="app")
    return [(it["offset"], it["count"]) for request in found for it in request["partitions"]]


def parsed(lines):
    return [json.loads(line) for line in lines]


def test_a_producer_refreshes_its_metadata_and_waits_before_it_retries(cluster, topic):
    writer = Writer(cluster, topic, client_id=topic, retry_backoff_ms=BACKOFF_MS,
                    retry_backoff_max_ms=BACKOFF_MS)
    assert writer.send().outcome() == 0
    start = journal.position(cluster)
    # The client refreshes on a timer of its own, which can come just after the first retry.
    [rule] = cluster.chaos("inject", api="Produce", effect={"error": "NOT_LEADER_OR_FOLLOWER"},
                           count=3)
    assert writer.send().outcome() == 1
    *failures, retry = journal.requests(cluster, api="Produce", client_id=topic, after=start)
    failed = failures[0]
    refreshes = journal.requests(cluster, api="Metadata", client_id=topic, topic=topic)
    assert (failed["error"], failed["rule"], failed["node"]) == ("NOT_LEADER_OR_FOLLOWER", rule, 1)
    assert any(failed["time_ms"] < it["time_ms"] < retry["time_ms"] for it in refreshes)
    assert (retry["error"], retry["responded"]) == (None, True)
    # The client shortens its backoff by up to a fifth. A busy machine can only lengthen it.
    assert retry["time_ms"] - failures[-1]["time_ms"] >= 0.8 * BACKOFF_MS
    assert journal.requests(cluster, client_id=topic, errors=True) == failures


def test_requests_have_the_offsets_of_writes_fetches_and_commits(cluster, topic):
    writer = Writer(cluster, topic, client_id="app", linger_ms=60_000)
    writer.producer.list_topics(topic, timeout=20)
    assert writer.send().outcome() == 0 and writer.send().send().send().outcome() == 3
    assert offsets(cluster, "Produce", topic) == [(0, 1), (1, 3)]
    with closing(confluent.consumer(cluster, topic, **{"client.id": "app"})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 2)])
        assert [message.offset() for message in consumer.consume(2, 20)] == [2, 3]
        consumer.commit(asynchronous=False)
    assert offsets(cluster, "Fetch", topic)[0] == (2, 2)
    assert offsets(cluster, "OffsetCommit", topic) == [(4, None)]
    [commit] = journal.requests(cluster, api="offset-commit", group=topic, last=1)
    assert commit["version"] > 0 and commit["duration_ms"] > 0


def test_idle_fetches_and_heartbeats_are_left_out_unless_they_are_requested(cluster, topic):
    def apis(**filters):
        return {it["api"] for it in journal.requests(cluster, client_id=topic, **filters)}

    with Member(cluster, topic, topic, client_id=topic):
        eventually(lambda: {"Fetch", "Heartbeat"} <= apis(all=True))
        assert "JoinGroup" in apis() and not {"Fetch", "Heartbeat"} & apis()
        assert apis(api="Heartbeat") == {"Heartbeat"}
        records.write(cluster, topic, 1)
        eventually(lambda: "Fetch" in apis())


def test_a_crash_precedes_its_consequences_and_its_end(cluster, topic):
    start = journal.position(cluster)
    cluster.chaos("crash", node=1)
    eventually(lambda: journal.events(cluster, kind="leader", topic=topic))
    cluster.chaos("start", node=1)
    cluster.chaos("undo-all")
    found = [it for it in journal.events(cluster, after=start) if it["topic"] in (None, topic)]
    assert [(it["kind"], it["node"]) for it in found[:4]] == [
        ("fault", 1), ("leader", None), ("isr", None), ("fault-end", 1)]
    assert found[0]["text"] == "crashed node/1"
    assert found[1]["text"].startswith(f"{topic}-0: 1 -> 2")
    assert "-> 1,2,3" in journal.texts(cluster, kind="isr", topic=topic)[-1]

    def has_internal_topics(**filters):
        texts = journal.texts(cluster, kind="leader", after=start, **filters)
        return any(text.startswith("__") for text in texts)
    assert has_internal_topics(all=True) and not has_internal_topics()


def test_restarts_controls_and_topics_are_events(cluster, topic):
    start, path = journal.position(cluster), f"node/2/partition/{topic}-0"
    cluster.chaos("kill", actors=path)
    [restart] = eventually(lambda: journal.events(cluster, kind="restart", after=start))
    assert restart["node"] == 2 and restart["text"].startswith(path)
    cluster.chaos("move-leader", topic=topic, partition=0, node=3)
    assert journal.texts(cluster, kind="control", after=start) == ["the leader is node/3"]
    client = harness.admin(cluster.bootstrap)
    client.delete_topics([topic])[topic].result(20)
    eventually(lambda: journal.events(cluster, kind="topic-deleted", topic=topic))
    lifetime = journal.events(cluster, kind="topic-created,topic-deleted", topic=topic)
    assert [event["kind"] for event in lifetime] == ["topic-created", "topic-deleted"]


@pytest.mark.parametrize("protocol", ["eager", "consumer"])
def test_a_rebalance_has_its_reason_and_its_result(cluster, topic, protocol):
    with Member(cluster, topic, topic, protocol, client_id="reader"):
        cluster.chaos("await-group", group=topic)
    eventually(lambda: "no members" in journal.texts(cluster, group=topic)[-1])
    reasons = journal.texts(cluster, kind="rebalance", group=topic)
    assert "reader joined" in reasons[0] and "reader left" in reasons[-1]
    results = journal.texts(cluster, kind="rebalance-end", group=topic)
    assert results[-2].endswith(f"reader has {topic}-0")


def test_each_transaction_has_its_outcome(cluster, topic):
    producer = transactions.producer(cluster, topic)
    transactions.begin(producer, "a", topic).commit_transaction(20)
    transactions.begin(producer, "b", topic).abort_transaction(20)
    transactions.begin(producer, "c", topic)
    cluster.chaos("expire-transactions", transactional_id=topic)
    found = journal.events(cluster, kind="commit,abort", transactional_id=topic)
    assert [(event["kind"], event["text"]) for event in found] == [
        (kind, f"transaction {topic} {outcome}: {topic}-0") for kind, outcome in [
            ("commit", "committed"), ("abort", "aborted by its producer"),
            ("abort", "aborted by the coordinator")]]
    apis = {request["api"] for request in journal.requests(cluster, transactional_id=topic)}
    assert {"InitProducerId", "Produce", "EndTxn"} <= apis


def test_why_tells_who_wrote_received_and_committed_a_record(cluster, topic):
    record = f"{topic}-0@0"
    assert Writer(cluster, topic, client_id="shop").send().outcome() == 0
    unread = journal.query(cluster, "why", record=record)
    assert (unread["written_by"], unread["delivered_to"], unread["committed_by"]) == (
        ["shop"], [], [])
    with Member(cluster, topic, topic, client_id="billing") as member:
        cluster.chaos("await-idle", groups=[topic])
        cluster.chaos("redeliver", group=topic)
        cluster.chaos("await-idle", groups=[topic])
        assert member.reads() == {(0, 0): 2}
    story = journal.query(cluster, "why", record=record)
    assert (story["delivered_to"], story["committed_by"]) == (["billing"] * 2, [topic])
    summary, *timeline = story["lines"]
    assert summary == (f"{record} was delivered 2 times, "
                       f"and the group {topic} has committed past it.")
    moments = [line.split(" ", 1)[1] for line in timeline]
    expected = ["written by shop", "delivered to billing", f"fault: redelivered from {record}",
                "delivered to billing"]
    assert [moment for moment in moments if moment in expected] == expected
    assert chaos_tool.lines(cluster, f"why {record}") == story["lines"]
    assert "no request" in chaos_tool.run(cluster, f"why {topic}-0@1", code=1).stderr


def test_why_knows_a_record_that_a_test_has_written(cluster, topic):
    [record] = records.write(cluster, topic, 1)
    records.read(cluster, topic)
    story = journal.query(cluster, "why", record=record)
    assert len(story["written_by"]) == 1 and story["delivered_to"] == []


@pytest.mark.parametrize("route, filters, error", [
    ("events", {"kind": "rebalanse"}, "no kind of event"),
    ("events", {"client_id": "app"}, "unknown field"),
    ("events", {"last": -1}, "last"),
    ("requests", {"api": "Produse"}, "did you mean Produce"),
    ("requests", {"kind": "fault"}, "unknown field"),
    ("why", {"record": "orders@1"}, "TOPIC-PARTITION@OFFSET"),
])
def test_a_wrong_filter_is_refused(cluster, route, filters, error):
    with pytest.raises(ChaosError, match=f"invalid: .*{error}"):
        journal.query(cluster, route, **filters)


def test_the_tool_filters_and_follows(cluster, topic, running):
    writer = Writer(cluster, topic, client_id="app")
    assert writer.send().outcome() == 0
    with running(chaos_tool.command(cluster, f"events --follow --topic {topic}")) as tool:
        tool.wait_output(f"{topic}-0@0")
        cluster.chaos("inject", api="Produce", effect={"error": "INVALID_RECORD"}, topic=topic)
        assert [writer.send().outcome(), writer.send().outcome()] == ["INVALID_RECORD", 1]
        tool.wait_output(f"{topic}-0@1")
        assert tool.interrupt() == 0
        assert tool.logged().count(f"app -> node 1 {topic}-0") == 3
    [failed] = chaos_tool.lines(cluster, f"events --errors --api Produce --topic {topic}")
    assert "INVALID_RECORD" in failed
    events = parsed(chaos_tool.lines(cluster, f"--json events --no-requests --topic {topic}"))
    assert [event["text"] for event in events] == journal.texts(cluster, topic=topic)
    assert len(chaos_tool.lines(cluster, "events --last 2")) == 2
    assert "no kind of event" in chaos_tool.run(cluster, "events --kind typo", code=1).stderr


def test_a_reset_empties_the_journal(cluster, topic):
    assert Writer(cluster, topic).send().outcome() == 0
    cluster.chaos("reset")
    assert journal.query(cluster, "requests", api="Produce")["entries"] == []
    assert [event["kind"] for event in journal.events(cluster)] == ["control"]


def test_neither_the_journal_nor_the_log_has_contents_passwords_or_tokens():
    content, password, token = "content-is-secret", "password-is-secret", "the-token-is-secret"
    arguments = ["--user", f"alice:{password}", "--topic", "orders"]
    with harness.Heliograph(1, {"chaos.token": token}, arguments=arguments,
                            environment={"RUST_LOG": "debug"}) as cluster:
        # The banner tells the developer how to log in.
        cluster.process.wait_output("Ctrl-C")
        banner = len(cluster.process.logged())
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.username": "alice",
                 "sasl.password": password}
        producer = confluent.producer(cluster, **login, **{"sasl.mechanism": "PLAIN"})
        producer.list_topics("orders", timeout=20)
        producer.produce("orders", content, content, headers={content: content})
        assert producer.flush(20) == 0
        record = {"key": content, "value": content, "headers": {content: content}}
        cluster.chaos("produce", topic="orders", records=[record])
        with pytest.raises(ChaosError, match="base64"):
            cluster.chaos("produce", topic="orders", records=[record], base64=True)
        with Member(cluster, "billing", "orders", **login, sasl_mechanism="SCRAM-SHA-256"):
            cluster.chaos("await-idle", groups=["billing"])
        assert records.values(cluster, "orders") == [content] * 2
        shown = json.dumps([journal.events(cluster, all=True), journal.requests(cluster, all=True),
                            journal.query(cluster, "why", record="orders-0@0")])
        logged = cluster.process.logged()[banner:]
        assert "SaslAuthenticate" in shown and "audit" in logged and "orders" in logged
        for secret in (content, password, token, cluster.token):
            raw = secret.encode()
            for form in (secret, base64.b64encode(raw[:15]).decode(), str(list(raw))[1:-1]):
                assert form not in shown and form not in logged


def test_the_tool_reads_the_journals_of_several_processes_as_one(running):
    def leader_changes(lines):
        return [event["text"].split(" (")[0] for event in parsed(lines)]

    with servers.Cluster(overrides=servers.CHAOS) as cluster:
        create_topic(cluster, "orders", 1, [[1, 2, 3]])
        leaders = "--json events --kind leader --topic orders"
        follow = chaos_tool.command(cluster, f"{leaders} --follow")
        with running(follow, HELIOGRAPH_TOKEN=cluster.token) as tool:
            chaos_tool.run(cluster, "restart 1")
            tool.wait_output("2 -> 1")
            for url in cluster.http.split(",")[1:]:
                eventually(lambda: len(harness.api_request(
                    url, "events?kind=leader&topic=orders", token=cluster.token)["entries"]) == 2)
            expected = ["orders-0: 1 -> 2", "orders-0: 2 -> 1"]
            assert leader_changes(chaos_tool.lines(cluster, leaders)) == expected
            assert tool.interrupt() == 0
            assert leader_changes(tool.logged().splitlines()) == expected


@pytest.mark.long
def test_why_group_faults_and_holds_work_across_processes():
    with servers.Cluster(overrides=servers.CHAOS) as cluster:
        create_topic(cluster, "orders", 1, [[1, 2, 3]])
        assert Writer(cluster, "orders", client_id="shop").send().outcome() == 0
        with Member(cluster, "billing", "orders", client_id="billing") as member:
            chaos_tool.run(cluster, "await-group billing --members 1")
            eventually(lambda: "billing has committed" in chaos_tool.lines(
                cluster, "why orders-0@0")[0])
            assert chaos_tool.lines(cluster, "rebalance billing") == ["rebalanced group/billing"]
            assert member.partitions("revoked") == {0}
            assert chaos_tool.lines(cluster, "expire-members billing") == ["expired group/billing"]
            eventually(lambda: member.partitions("lost"))

        chaos_tool.run(cluster, "inject Produce --hold --name held")
        writer = Writer(cluster, "orders", client_id="shop").send()
        chaos_tool.run(cluster, "await held")
        assert chaos_tool.lines(cluster, "release held") == ["released Produce from shop"]
        assert writer.outcome() == 1


def test_a_query_warns_only_about_names_that_the_journal_has_never_seen(cluster, topic):
    confluent.commit(cluster, topic, topic, [0])
    cluster.chaos("clear", topics=[topic])
    for route in ("events", "requests"):
        assert "warnings" not in journal.query(cluster, route, group=topic)
        assert journal.query(cluster, route, group="typo", transactional_id=topic)["warnings"] == [
            "the journal has seen no group 'typo': check the name",
            f"the journal has seen no transactional id '{topic}': check the name"]
    assert chaos_tool.run(cluster, "events --group typo").stderr.count("no group 'typo'") == 1
