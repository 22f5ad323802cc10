"""An injected error leaves behind what the real fault leaves behind, and rules that edit a real
response."""

from contextlib import closing

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from harness import ChaosError, create_topic, eventually
from harness.clients import confluent, transactions
from harness.clients.confluent import Writer
from harness.clients.members import Member, member_ids
from harness.clusters import journal, records
from harness.commands import chaos_tool
from harness.protocol import batches, wire
from harness.standby.forwarding import ForwardingStandby

pytestmark = pytest.mark.mirroring

SHORT_SESSION_MS = 1500


@pytest.fixture(scope="module")
def shared():
    """A follower that is stuck stays in the ISR for as long as its node runs."""
    overrides = {"replica.lag.time.max.ms": 600_000, "offsets.topic.num.partitions": 3,
                 "group.min.session.timeout.ms": SHORT_SESSION_MS}
    with harness.Heliograph(overrides=overrides) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.chaos("undo-all")


@pytest.fixture
def topic(cluster, unique):
    return create_topic(cluster, unique("orders"), 1, [[1]])


def write_errors(cluster, topic):
    return [it["error"] for it in journal.requests(cluster, api="Produce", topic=topic)]


def describe_transaction(cluster, name):
    node = cluster.resolve(f"transaction:{name}")
    return transactions.describe(cluster.address(node), name)


def observe_write(cluster, topic, writer):
    """Returns the offset that the producer learns, the errors of its attempts, and the copies."""
    return writer.outcome(), write_errors(cluster, topic), records.values(cluster, topic)


def observe_injected_write(cluster, topic, code):
    cluster.chaos("inject", api="Produce", effect={"error": code}, topic=topic)
    return observe_write(cluster, topic, Writer(cluster, topic).send())


def test_a_timeout_leaves_two_copies_as_a_stuck_follower_does(cluster, topic, unique):
    code, real = "REQUEST_TIMED_OUT", create_topic(cluster, unique("real"), 1, [[1, 2]])
    follower = f"node/2/partition/{real}-0"
    cluster.chaos("pause", actors=follower)
    # The first attempt gets only the first rule. The second waits until the follower is back.
    cluster.chaos("inject", api="Produce", effect={"delay_ms": 1}, topic=real)
    [rule] = cluster.chaos("inject", api="Produce", effect="hold", topic=real)
    writer = Writer(cluster, real, request_timeout_ms=500).send()
    cluster.chaos("await-rule", rule=rule)
    cluster.chaos("resume", actors=follower)
    cluster.chaos("await-records", topic=real, count=1)
    cluster.chaos("release", rule=rule)
    assert (observe_write(cluster, real, writer) == observe_injected_write(cluster, topic, code)
            == (1, [code, None], ["x", "x"]))


def test_an_error_after_the_append_leaves_two_copies_as_a_real_one_does(cluster, topic, unique):
    """Like Kafka 4, a leader whose ISR shrinks lets a write time out. The broker that really
    returns this code is a standby whose connection breaks after it has forwarded a write."""
    code, real = "NOT_ENOUGH_REPLICAS_AFTER_APPEND", create_topic(cluster, unique("real"), 1)
    with ForwardingStandby(1) as standby:
        standby.create(cluster, "--topics", real)
        cluster.chaos("inject", api="Produce", effect="lose_response", topic=real)
        observed = observe_write(standby, real, Writer(standby, real).send())
    assert observed == observe_injected_write(cluster, topic, code)
    assert observed == (1, [code, None], ["x", "x"])


def test_an_idempotent_producer_has_one_copy_after_a_timeout(cluster, topic):
    cluster.chaos("inject", api="Produce", effect={"error": "REQUEST_TIMED_OUT"}, topic=topic)
    assert Writer(cluster, topic, enable_idempotence=True).send().outcome() == 0
    assert write_errors(cluster, topic) == ["REQUEST_TIMED_OUT", None]
    assert records.values(cluster, topic) == ["x"]


@pytest.mark.parametrize("effect, code, is_stored", [
    ("error", "NETWORK_EXCEPTION", True),
    ("error", "DUPLICATE_SEQUENCE_NUMBER", True),
    ("error", "NOT_ENOUGH_REPLICAS", False),
    ("bare_error", "REQUEST_TIMED_OUT", False),
    ("bare_error", "NOT_ENOUGH_REPLICAS_AFTER_APPEND", False),
])
def test_a_write_is_stored_only_if_its_error_means_perhaps_done(cluster, topic, effect, code,
                                                                is_stored):
    cluster.chaos("inject", api="Produce", effect={effect: code}, topic=topic)
    with wire.Connection(cluster.address(1)) as connection:
        error, _ = batches.produce(connection, topic, 0, batches.batch([batches.record(0)]))
    assert error == getattr(KafkaError, code)
    assert len(records.read(cluster, topic)) == is_stored
    [request] = journal.requests(cluster, api="Produce", topic=topic)
    assert (request["error"], request["partitions"][0]["stored"]) == (code, is_stored)


@pytest.mark.parametrize("effect, exists", [("error", True), ("bare_error", False)])
def test_a_timeout_of_another_api_executes_its_request_too(cluster, unique, effect, exists):
    topic = unique("orders")
    cluster.chaos("inject", api="CreateTopics", effect={effect: "REQUEST_TIMED_OUT"})
    with wire.Connection(cluster.address(1)) as connection:
        first, second = (wire.create_topic(connection, topic, 1, 1)[0] for _ in range(2))
    assert first == KafkaError.REQUEST_TIMED_OUT
    assert second == (KafkaError.TOPIC_ALREADY_EXISTS if exists else 0)


def test_an_unknown_member_is_gone_as_after_a_real_session_timeout(cluster, topic):
    def time_out(group):
        start = journal.position(cluster)
        cluster.chaos("cut", from_="clients", to="all")
        eventually(lambda: journal.events(cluster, kind="rebalance", group=group, after=start))
        cluster.chaos("heal", from_="clients", to="all")

    def inject(group):
        cluster.chaos("inject", api="Heartbeat", group=group,
                      effect={"error": "UNKNOWN_MEMBER_ID"})

    def observe(fault, session_ms):
        """Returns the callbacks, and the numbers of old and of new members."""
        group = f"{topic}-{fault.__name__}"
        with Member(cluster, group, topic, session_timeout_ms=session_ms) as member:
            eventually(member.owned)
            before = member_ids(cluster, group)
            fault(group)
            eventually(lambda: len(member.events) >= 3, what="a new assignment")
            after = member_ids(cluster, group)
            callbacks = [event.kind for event in member.events]
            return callbacks, len(after & before), len(after - before)

    # A member that stayed would block the group for the whole of its long session.
    expected = ["assigned", "lost", "assigned"], 0, 1
    assert observe(inject, 300_000) == observe(time_out, SHORT_SESSION_MS) == expected


def test_a_bare_unknown_member_id_leaves_the_member_in_its_group(cluster, topic):
    with Member(cluster, topic, topic) as member:
        eventually(member.owned)
        before = member_ids(cluster, topic)
        chaos_tool.run(cluster, f"inject Heartbeat --bare-error UNKNOWN_MEMBER_ID --group {topic}")
        eventually(lambda: member_ids(cluster, topic) > before, what="a second member")
        # The client cannot close while it waits for its former self to join.
        cluster.chaos("expire-members", group=topic)


@pytest.mark.parametrize("api, code, protocol", [
    ("Heartbeat", "ILLEGAL_GENERATION", "eager"),
    ("Heartbeat", "FENCED_INSTANCE_ID", "eager"),
    ("OffsetCommit", "UNKNOWN_MEMBER_ID", "eager"),
    ("ConsumerGroupHeartbeat", "FENCED_MEMBER_EPOCH", "consumer"),
    pytest.param("ConsumerGroupHeartbeat", "UNKNOWN_MEMBER_ID", "consumer",
                 marks=pytest.mark.long),
])
def test_an_error_that_means_you_are_out_removes_only_its_member(cluster, unique, api, code,
                                                                 protocol):
    topic = create_topic(cluster, unique("orders"), 2)
    static = {"group_instance_id": "one"} if code == "FENCED_INSTANCE_ID" else {}
    with (Member(cluster, topic, topic, protocol, "hit", **static) as hit,
          Member(cluster, topic, topic, protocol, "spared") as spared):
        cluster.chaos("await-group", group=topic, members=2)
        eventually(lambda: len(hit.owned()) == len(spared.owned()) == 1)
        start = journal.position(cluster)
        cluster.chaos("inject", api=api, effect={"error": code}, group=topic, client_id="hit")
        records.write(cluster, topic, 1, partitions=2)
        causes = eventually(lambda: journal.texts(cluster, kind="rebalance", after=start))
        assert causes[0] == f"group {topic}: a fault removed hit"
        # A fenced static member does not join again.
        cluster.chaos("await-group", group=topic, members=1 if static else 2)
        assert not spared.partitions("lost")


@pytest.mark.parametrize("api, code", [("EndTxn", "PRODUCER_FENCED"),
                                       ("Produce", "INVALID_PRODUCER_EPOCH")])
def test_a_producer_is_fenced_as_by_a_second_producer(cluster, topic, api, code):
    def start_second(name):
        transactions.producer(cluster, name)

    def inject(name):
        cluster.chaos("inject", api=api, effect={"error": code}, transactional_id=name)

    def observe(fault):
        """Returns the client's error, whether its epoch is outdated, and the outcomes."""
        name = f"{topic}-{fault.__name__}"
        producer = transactions.begin(transactions.producer(cluster, name), "first", topic)
        epoch = describe_transaction(cluster, name).epoch
        fault(name)
        with pytest.raises(KafkaException) as failure:
            if api == "Produce":
                producer.produce(topic, "second", partition=0)
            producer.commit_transaction(20)
        error = failure.value.args[0]
        outcomes = journal.events(cluster, kind="commit,abort", transactional_id=name)
        return (error.name(), error.fatal(), describe_transaction(cluster, name).epoch > epoch,
                [event["kind"] for event in outcomes])

    assert observe(inject) == observe(start_second) == ("_FENCED", True, True, ["abort"])
    records.write(cluster, topic, 1)
    cluster.chaos("await-records", topic=topic, count=1)
    assert records.values(cluster, topic) == ["0"], "no transaction blocks readers"


def test_a_bare_producer_fenced_leaves_the_transaction_open(cluster, topic):
    producer = transactions.begin(transactions.producer(cluster, topic), "first", topic)
    before = describe_transaction(cluster, topic)
    cluster.chaos("inject", api="EndTxn", effect={"bare_error": "PRODUCER_FENCED"})
    with pytest.raises(KafkaException, match="_FENCED"):
        producer.commit_transaction(20)
    assert describe_transaction(cluster, topic) == before and before.state == "Ongoing"
    cluster.chaos("expire-transactions", transactional_id=topic)


def test_a_throttled_write_is_stored_and_its_producer_learns_the_time(cluster, topic):
    throttles = []
    chaos_tool.run(cluster, f"inject Produce --throttle 120ms --topic {topic}")
    producer = confluent.producer(cluster, throttle_cb=throttles.append)
    producer.list_topics(topic, timeout=20)
    producer.produce(topic, "x")
    assert producer.flush(20) == 0
    assert [(it.broker_id, it.throttle_time) for it in throttles] == [(1, 0.12)]
    assert records.values(cluster, topic) == ["x"]


def test_a_corrupt_batch_fails_the_checksum_and_the_log_stays_intact(cluster, topic):
    settings = {"check.crcs": True, "fetch.wait.max.ms": 10}
    chaos_tool.run(cluster, f"inject Fetch --corrupt --topic {topic}")
    with closing(confluent.consumer(cluster, topic, **settings)) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        # A fetch without records must not use up the rule.
        eventually(lambda: journal.requests(cluster, api="Fetch", topic=topic))
        assert Writer(cluster, topic).send().outcome() == 0
        error = consumer.poll(20).error()
        assert error.code() == KafkaError._BAD_MSG and "CRC" in error.str()
    with closing(confluent.consumer(cluster, topic, **settings)) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        assert consumer.poll(20).value() == b"x"


def test_a_metadata_error_for_one_partition_leaves_the_others_as_they_are(cluster, unique):
    topic = create_topic(cluster, unique("orders"), 3, [[1], [2], [3]])
    cluster.chaos("inject", api="Metadata", effect={"error": "LEADER_NOT_AVAILABLE"}, topic=topic,
                  partition=1, share=1)
    client = harness.admin(cluster.bootstrap)
    for listing in (client.list_topics(topic, timeout=20), client.list_topics(timeout=20)):
        found = listing.topics[topic]
        assert found.error is None and len(listing.brokers) == 3
        states = {at: (it.leader, it.error and it.error.name())
                  for at, it in found.partitions.items()}
        assert states == {0: (1, None), 1: (-1, "LEADER_NOT_AVAILABLE"), 2: (3, None)}


def test_a_rule_that_counts_changes_nothing_and_does_not_expire(cluster, topic):
    chaos_tool.run(cluster, f"inject Produce --count-only --topic {topic} --name writes")
    writer = Writer(cluster, topic)
    assert [writer.send().outcome() for _ in range(3)] == [0, 1, 2]
    assert [rule["hits"] for rule in harness.chaos_request(cluster.http)["rules"]] == [3]
    cluster.chaos("inject", api="Produce", effect={"error": "INVALID_RECORD"}, topic=topic)
    assert writer.send().outcome() == "INVALID_RECORD", "the count does not hide a later rule"
    cluster.chaos("await-rule", rule="writes", hits=4)


@pytest.mark.parametrize("api, effect", [("Produce", "corrupt"),
                                         ("SaslHandshake", {"throttle_ms": 100})])
def test_an_edit_is_refused_for_an_api_without_such_a_field(cluster, api, effect):
    with pytest.raises(ChaosError, match="invalid"):
        cluster.chaos("inject", api=api, effect=effect)
