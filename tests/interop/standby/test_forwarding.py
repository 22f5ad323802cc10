"""Writes through the standby to a real Kafka, with Java, librdkafka and franz-go: a disaster loses
nothing, and a migration needs no pause. Also what the reports say, and chains and loops."""

import contextlib
import itertools
import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer
from confluent_kafka.admin import ConfigResource, NewPartitions, NewTopic
from harness.clients import load, steady_producers
from harness.clients.steady_producers import (
    PARTITIONS,
    SteadyProducer,
    assert_stored_once_in_order,
)
from harness.clusters import segments
from harness.clusters.metrics import Scrape
from harness.clusters.topics import delete_records
from harness.hosts.distance import DistantKafka
from harness.hosts.link import Link
from harness.mirroring.mirrors import EXACTLY_NONE, assert_drain_waits, assert_refuses_writes

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(1800)]

FETCH = 1
FORWARD = {"mirror.writes": "forward"}
# A killed Kafka can register again only once its session has expired.
SHORT_SESSION = {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    return steady_producers.programs(tmp_path_factory.mktemp("programs"))


@pytest.fixture
def start_producer(programs, tmp_path):
    def start(library, cluster):
        name = f"{library}-at-{cluster.name}"
        producer = SteadyProducer(programs[library], cluster.bootstrap, name, tmp_path)
        started.callback(producer.kill)
        return producer
    with contextlib.ExitStack() as started:
        yield start


def mirror(source, standby, topic, settings=FORWARD):
    """Starts a mirror that has the name of its topic."""
    cli = standby.mirrors()
    cli.create(topic, source.bootstrap, **settings)
    cli.must("--start", "--mirror", topic, "--topics", topic, "--wait")
    return cli


def forwarding(cli, topic):
    return cli.describe(topic)[0]["protection"]["forwarding"]


def write(cluster, topic, count):
    """With a new producer id."""
    errors = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for _ in range(count):
        producer.produce(topic, "", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors), errors


@pytest.mark.promise_acknowledged_is_kept
@pytest.mark.parametrize("kills", [1, pytest.param(20, marks=pytest.mark.long)])
def test_killed_source_loses_and_repeats_nothing(destination, programs, start_producer, kills):
    producers = [start_producer(library, destination) for library in programs]
    with harness.Kafka(overrides=SHORT_SESSION) as kafka:
        for number in range(kills):
            topic = harness.create_topic(kafka, f"disaster-{number}", PARTITIONS)
            cli = mirror(kafka, destination, topic)
            for producer in producers:
                producer.write_to(topic)
            for producer in producers:
                producer.wait_for_more()
            kafka.kill()
            forwarded = {key: at for one in producers for key, at in one.acknowledged().items()}
            cli.must("--stop", "--mirror", topic, "--topics", topic, "--wait")
            for producer in producers:
                producer.wait_for_more()
                producer.flush()
            keys = assert_stored_once_in_order(destination, topic, producers)
            print(f"{topic}: {len(forwarded)} of {len(keys)} records before the kill")
            cli.must("--delete", "--mirror", topic)
            if kills > 1:
                kafka.restart()
                at_source = load.read_all(kafka.bootstrap, topic, PARTITIONS)
                load.assert_kept(forwarded, at_source, f"{topic} at the source")


@contextlib.contextmanager
def group(cluster, topic, keys):
    """Runs a group that has the topic's name, and adds what it reads to `keys`."""
    def consume():
        settings = {"bootstrap.servers": cluster.bootstrap, "group.id": topic,
                    "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.subscribe([topic])
            while not ended.is_set():
                keys.extend(record.key().decode() for record in consumer.consume(500, 0.2))
    ended, before = threading.Event(), len(keys)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(consume)
        try:
            harness.eventually(lambda: len(keys) > before, 60, "the group's first record")
            yield
        finally:
            ended.set()
            running.result()


def committed(cluster, name):
    admin = harness.admin(cluster.bootstrap)
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name]
    return {at.partition: at.offset for at in found.result(30).topic_partitions}


@pytest.mark.long
@pytest.mark.parametrize("moved_before_the_group", [0, 3])
def test_rolling_migration_fails_no_send(source, destination, programs, start_producer, unique,
                                         moved_before_the_group):
    topic, read = harness.create_topic(source, unique("rolling"), PARTITIONS), []
    old, new = {library: start_producer(library, source) for library in programs}, []
    drain = "--drain", "--mirror", topic, "--topics", topic, "--json"

    def move(libraries):
        for library in libraries:
            new.append(start_producer(library, destination))
            new[-1].write_to(topic)
            new[-1].wait_for_more()
            assert_drain_waits(cli, "written to directly", *drain)
            old[library].flush()

    for producer in old.values():
        producer.write_to(topic)
    with group(source, topic, read):
        cli = mirror(source, destination, topic)
        harness.eventually(lambda: forwarding(cli, topic)["directWriterCount"] == 3, 60,
                           interval=0.5)
        move(list(programs)[:moved_before_the_group])
        assert_drain_waits(cli, f"groups with members: {topic}", *drain)
    harness.eventually(lambda: committed(destination, topic) == committed(source, topic))
    with group(destination, topic, read):
        move(list(programs)[moved_before_the_group:])
        report = cli.must("--stop", *drain, "--timeout", "120s", timeout=180)
        partitions = json.loads(report)["partitions"]
        assert [it["recordsLost"] for it in partitions] == [EXACTLY_NONE] * PARTITIONS
        for producer in new:
            producer.wait_for_more()
            producer.flush()
        keys = assert_stored_once_in_order(destination, topic, [*old.values(), *new])
        harness.eventually(lambda: set(read) == set(keys), 60, "the group's last record")
    assert len(read) == len(keys), "the group has read records twice"
    ends = [it["lastMirroredOffset"] for it in partitions]
    at_destination, at_source = (load.read_all(it.bootstrap, topic, PARTITIONS)
                                 for it in (destination, source))
    assert sorted(at_source) == sorted(it for it in at_destination if it[1] <= ends[it[0]])


@pytest.mark.long
def test_batches_of_a_busy_producer_are_fetched_in_advance(single):
    value, errors = bytes(50_000), []
    with DistantKafka(relay=Link) as kafka:
        topic, cli = harness.create_topic(kafka, "busy", 1), single.mirrors()
        cli.create(topic, kafka.far, **FORWARD)
        cli.must("--start", "--mirror", topic, "--topics", topic, "--wait")
        producer = Producer({"bootstrap.servers": single.bootstrap, "enable.idempotence": True,
                             "batch.num.messages": 1})
        with kafka.relay.recording() as traffic:
            for _ in range(200):
                producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(120) == 0 and not any(errors), errors
        fetches = traffic.of_api(FETCH).where(lambda it: it.response_bytes > len(value))
        print(fetches)
        assert any(two.sent_at < one.received_at for one, two in itertools.pairwise(fetches))
        assert fetches.bytes < 220 * len(value)
        stored = load.read_all(kafka.bootstrap, topic, 1)
        assert len(stored) == 200 and load.read_all(single.bootstrap, topic, 1) == stored


def test_reports_name_direct_writers_and_count_their_records(source, destination, unique):
    topic = harness.create_topic(source, unique("direct"), 1)
    write(source, topic, 100)
    cli = mirror(source, destination, topic)
    write(destination, topic, 5)
    assert "the recovery point is zero" in cli.notes("--describe", "--verbose", "--mirror", topic)
    assert Scrape(destination).values("mirror_zero_recovery_point", mirror=topic) == [1]

    write(source, topic, 7)
    harness.eventually(lambda: forwarding(cli, topic)["directRecords"] == 7)
    [writer] = forwarding(cli, topic)["directWriters"]
    producer_id = segments.replicas(source.data(), topic, 0)[0][-1].producer_id
    assert writer["producerId"] == producer_id
    status = cli.status(topic)
    assert status.returncode == 0, status
    for shown in (cli.notes("--describe", "--verbose", "--mirror", topic), status.stdout):
        assert "recovery point is not zero" in shown and f"id {producer_id} (7 records" in shown
    scrape = Scrape(destination)
    names = ("zero_recovery_point", "forwarded_records_total", "direct_records_total")
    assert [scrape.values(f"mirror_{name}", mirror=topic) for name in names] == [[0], [5], [7]]


def test_topics_are_created_grown_and_purged_at_the_source(source, destination, unique):
    stem, local = harness.create_topic(source, unique("pattern"), 1), unique("local")
    created, automatic = f"{stem}-created", f"{stem}-automatic"
    cli = destination.mirrors()
    cli.create(stem, source.bootstrap, **FORWARD)
    cli.must("--start", "--mirror", stem, "--topics", f"{stem}.*", "--wait")
    at_destination = harness.admin(destination.bootstrap)
    at_source = harness.admin(source.bootstrap)

    def partition_counts(topic):
        found = [admin.list_topics(timeout=30).topics.get(topic)
                 for admin in (at_source, at_destination)]
        return [len(listed.partitions) if listed else 0 for listed in found]

    new = [NewTopic(created, 1, config={"retention.ms": "-1"})]
    at_destination.create_topics(new, validate_only=True)[created].result(30)
    assert partition_counts(created) == [0, 0]
    at_destination.create_topics(new)[created].result(30)
    assert partition_counts(created) == [1, 1]
    [settings] = at_destination.describe_configs([ConfigResource("topic", created)]).values()
    assert settings.result(30)["retention.ms"].value == "-1"
    write(destination, created, 5)
    assert delete_records(destination, created, 3) == 3
    assert len(load.read_all(source.bootstrap, created, 1)) == 2
    at_destination.create_partitions([NewPartitions(created, 3)])[created].result(30)
    assert partition_counts(created) == [3, 3]
    # The version that librdkafka sends has no place for a message.
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        at_destination.delete_topics([created])[created].result(30)
    refused = subprocess.run(
        [destination.binary, "kafka-topics", "--bootstrap-server", destination.bootstrap,
         "--delete", "--topic", created], capture_output=True, text=True, timeout=60)
    printed = " ".join((refused.stdout + refused.stderr).split())
    assert refused.returncode == 1 and "send the request to the source first" in printed, printed
    assert partition_counts(created) == [3, 3]
    for admin, counts in [(at_source, [0, 3]), (at_destination, [0, 0])]:
        admin.delete_topics([created])[created].result(30)
        harness.eventually(lambda counts=counts: partition_counts(created) == counts)
    at_destination.create_topics(new)[created].result(30)
    assert partition_counts(created) == [1, 1]

    for topic in (automatic, local):
        write(destination, topic, 1)
    assert [partition_counts(topic) for topic in (automatic, local)] == [[1, 1], [0, 1]]
    assert len(load.read_all(source.bootstrap, automatic, 1)) == 1
    assert "topics on the standby are in no mirror" in cli.status(stem).stdout.lower()


@pytest.mark.long
def test_transactional_producer_gets_a_final_error(source, destination, unique):
    topic = harness.create_topic(source, unique("transactional"), 1)
    mirror(source, destination, topic)
    producer = Producer({"bootstrap.servers": destination.bootstrap, "transactional.id": topic})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, "")
    with pytest.raises(KafkaException, match="(?i)policy") as failure:
        producer.commit_transaction(30)
    assert not failure.value.args[0].retriable()
    assert load.read_all(source.bootstrap, topic, 1, "read_uncommitted") == []


def test_chain_forwards_only_if_every_mirror_does_and_cannot_become_a_loop(single, destination):
    with harness.Heliograph(nodes=1) as middle:
        for topic, settings in [("open", FORWARD), ("closed", {})]:
            harness.create_topic(single, topic, 1)
            mirror(single, middle, topic, settings)
            mirror(middle, destination, topic)
        write(destination, "open", 3)
        for cluster in (single, middle, destination):
            assert len(load.read_all(cluster.bootstrap, "open", 1)) == 3
        assert forwarding(middle.mirrors(), "open")["directRecords"] == 0
        assert_refuses_writes(destination, "closed")

        single.mirrors().create("loop", destination.bootstrap, **FORWARD)
        refused = single.mirrors().run("--start", "--mirror", "loop", "--topics", "open")
        assert refused.returncode == 1 and "here -> cluster" in refused.stderr, refused.stderr
        write(destination, "open", 1)
