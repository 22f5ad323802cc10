"""Damage costs at most the damaged batches: a damaged length does not pass for a torn write, a
mirror fetches a damaged batch again, and an operator can give up one that nobody has."""

import harness
import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness.clients import load
from harness.clusters import segments, servers
from harness.clusters.metrics import Scrape
from harness.clusters.topics import delete_records, produce

pytestmark = [pytest.mark.mirroring, pytest.mark.promise_acknowledged_is_kept]

BATCHES = 20
BATCH_RECORDS = 10
RECORDS = BATCHES * BATCH_RECORDS
# Positions in a batch.
LENGTH = 9
VALUE = 75


@pytest.fixture(scope="module")
def node():
    with servers.Cluster((servers.COMBINED,)) as started:
        yield started


@pytest.fixture(scope="module")
def source():
    with harness.Heliograph(nodes=1) as started:
        yield started


def fill(cluster, name, **settings):
    topic = harness.create_topic(cluster, name, 1, **settings)
    produce(cluster, topic, RECORDS, **{"batch.num.messages": BATCH_RECORDS})
    return topic


def directory_of(cluster, node, topic):
    directory, = segments.directories(cluster.data(node), topic, 0)
    return directory


def damage(directory, index, position):
    """Changes two bits in a batch, and returns the offsets of that batch."""
    segment, = directory.glob("*.log")
    batches = segments.parse(segment.read_bytes())
    with open(segment, "r+b") as file:
        file.seek(sum(len(batch.raw) for batch in batches[:index]) + position)
        file.write(bytes([batches[index].raw[position] ^ 0x03]))
    return range(batches[index].base_offset, batches[index].last_offset + 1)


def offsets(cluster, topic):
    """The offsets that a consumer gets. Each value begins with its offset."""
    records = load.read_all(cluster.bootstrap, topic, 1)
    assert all(value.startswith(f"{offset} ".encode()) for _, offset, _, value in records)
    return [offset for _, offset, _, _ in records]


def run_into_damage(cluster, topic, offset):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader",
                         "log_level": 0})
    consumer.assign([TopicPartition(topic, 0, offset)])

    def is_found():
        consumer.poll(0.1)
        return sum(Scrape(cluster).values("damaged_partitions")) > 0

    harness.eventually(is_found, what="the damage being found")
    consumer.close()


def repair(cluster, topic, *options):
    return servers.run("repair-partition", "--bootstrap-server", cluster.bootstrap,
                       "--topic", topic, "--partition", "0", *options)


def repair_when_ready(cluster, topic, *options):
    def repaired():
        result = repair(cluster, topic, *options)
        assert result.returncode == 0, result.stderr
        return result.stdout

    return harness.eventually(repaired, what="the repair")


def elect(cluster, topic):
    def is_elected():
        return servers.run("kafka-leader-election", "--bootstrap-server", cluster.bootstrap,
                           "--election-type", "unclean", "--topic", topic,
                           "--partition", "0").returncode == 0

    harness.eventually(is_elected, what="the election")


def mirror(source, destination, name):
    topic, mirrors = fill(source, name), destination.mirrors()
    mirrors.create(name, source.bootstrap, **{"mirror.deletion.delay.ms": "86400000"})
    mirrors.start(name, topic)
    mirrors.wait_state(name, topic, "MIRRORING", partitions=1, lag=0)
    harness.eventually(lambda: harness.is_readable(destination.bootstrap, topic, {0: RECORDS}))
    return topic, mirrors


@pytest.mark.long
@pytest.mark.parametrize("index", [5, -1], ids=["middle", "last"])
def test_damaged_length_after_a_kill_of_all_nodes_loses_nothing(index):
    with servers.Cluster() as cluster:
        topics = [fill(cluster, f"length-{number}", **{"min.insync.replicas": "2"})
                  for number in range(6)]
        leaders = [harness.leader(cluster, topic) for topic in topics]
        cluster.kill(*cluster.nodes)
        for topic, leader in zip(topics, leaders):
            damage(directory_of(cluster, leader, topic), index, LENGTH)
        cluster.start(*cluster.nodes)
        cluster.wait_in_sync()
        for topic in topics:
            assert offsets(cluster, topic) == list(range(RECORDS))


def test_repair_after_a_kill_loses_only_the_batch_whose_records_are_damaged(node):
    by_length, by_value = fill(node, "length"), fill(node, "value")
    node.kill(1)
    damage(directory_of(node, 1, by_length), 1, LENGTH)
    lost = damage(directory_of(node, 1, by_value), 1, VALUE)
    node.start(1, wait=False)

    assert "No record is lost." in repair_when_ready(node, by_length, "--execute")
    assert f"Loses offsets {lost[0]} to {lost[-1]}" in repair_when_ready(node, by_value)
    assert f"Lost offsets {lost[0]} to {lost[-1]}" in repair(node, by_value, "--execute").stdout
    node.wait_in_sync()
    assert offsets(node, by_length) == list(range(RECORDS))
    produce(node, by_value, 1, first=RECORDS)
    assert offsets(node, by_value) == [at for at in range(RECORDS + 1) if at not in lost]


def test_mirror_fetches_a_damaged_batch_again_and_keeps_what_its_source_has_deleted(source, node):
    topic, _ = mirror(source, node, "fetched")
    delete_records(source, topic, RECORDS // 2)
    directory = directory_of(node, 1, topic)
    copied = segments.read(directory)
    damage(directory, -2, VALUE)

    assert offsets(node, topic) == list(range(RECORDS))
    segments.assert_equal(copied, segments.read(directory), topic)
    produce(source, topic, 1, first=RECORDS)
    harness.eventually(lambda: harness.is_readable(node.bootstrap, topic, {0: RECORDS + 1}))


def test_damage_that_the_source_lacks_is_reported_until_it_is_given_up(source, node):
    topic, mirrors = mirror(source, node, "lacked")
    delete_records(source, topic, RECORDS // 2)
    lost = damage(directory_of(node, 1, topic), 1, VALUE)
    run_into_damage(node, topic, lost[0])

    def says_damaged(*arguments):
        result = mirrors.run("--mirror", "lacked", *arguments)
        return "damaged records in partition 0" in " ".join(result.stderr.split())

    harness.eventually(lambda: says_damaged("--describe"), what="the description")
    status = mirrors.status("lacked").stdout
    assert "NOT READY" in status and "damaged" in status and "Restart the nodes" not in status
    assert says_damaged("--stop", "--topics", topic, "--dry-run")

    assert f"Lost offsets {lost[0]} to {lost[-1]}" in repair(node, topic, "--execute").stdout
    harness.eventually(lambda: not says_damaged("--describe"), what="the end of the report")
    produce(source, topic, 1, first=RECORDS)
    harness.eventually(lambda: harness.is_readable(node.bootstrap, topic, {0: RECORDS + 1}))
    assert offsets(node, topic) == [at for at in range(RECORDS + 1) if at not in lost]


def test_stop_names_damage_and_the_repair_works_afterwards(source, node):
    topic, mirrors = mirror(source, node, "stopped")
    delete_records(source, topic, RECORDS)
    lost = damage(directory_of(node, 1, topic), -1, VALUE)
    run_into_damage(node, topic, lost[0])
    harness.eventually(
        lambda: "copy-damaged" in mirrors.must("--mirror", "stopped", "--describe", "--json"))
    stopped = mirrors.run("--mirror", "stopped", "--stop", "--topics", topic, "--wait")
    assert "damaged records" in " ".join(stopped.stderr.split())
    assert f"Lost offsets {lost[0]} to {lost[-1]}" in repair(node, topic, "--execute").stdout
    assert offsets(node, topic) == list(range(lost[0]))


def test_mirror_keeps_its_copy_if_it_finds_the_damage_after_a_kill(source, node):
    topic, mirrors = mirror(source, node, "killed")
    delete_records(source, topic, RECORDS - BATCH_RECORDS)
    node.kill(1)
    lost = damage(directory_of(node, 1, topic), 5, VALUE)
    node.start(1)
    harness.eventually(
        lambda: "copy-damaged" in mirrors.must("--mirror", "killed", "--describe", "--json"))
    mirrors.wait_state("killed", topic, "MIRRORING", partitions=1, lag=0)
    assert f"Lost offsets {lost[0]} to {lost[-1]}" in repair_when_ready(node, topic, "--execute")
    assert offsets(node, topic) == [at for at in range(RECORDS) if at not in lost]


@pytest.mark.long
def test_election_after_a_lost_marker_does_not_commit_the_aborted_record(node):
    topic = harness.create_topic(node, "marker", 1)
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "marker",
                         "log_level": 0})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "aborted")
    producer.flush(30)
    producer.abort_transaction(30)
    directory = directory_of(node, 1, topic)
    harness.eventually(lambda: len(segments.read(directory)) == 2, what="the marker")
    node.kill(1)
    damage(directory, 1, VALUE)
    node.start(1, wait=False)

    harness.eventually(lambda: "committed or aborted" in repair(node, topic, "--execute").stderr)
    elect(node, topic)
    node.wait_in_sync()
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "marker",
                         "log_level": 0})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "committed")
    producer.commit_transaction(30)
    harness.eventually(lambda: len(segments.read(directory)) == 4, what="the markers")
    values = harness.eventually(
        lambda: [value for _, _, _, value in load.read_all(node.bootstrap, topic, 1)])
    assert values == [b"committed"]


@pytest.mark.long
def test_producer_learns_that_an_election_has_aborted_its_transaction(node):
    topic = harness.create_topic(node, "ongoing", 1)
    settings = {"bootstrap.servers": node.bootstrap, "transactional.id": "ongoing", "log_level": 0}
    producer = Producer(settings)
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "first")
    producer.flush(30)
    produce(node, topic, 1)
    node.kill(1)
    damage(directory_of(node, 1, topic), -1, VALUE)
    node.start(1, wait=False)
    elect(node, topic)
    node.wait_in_sync()
    producer.produce(topic, "second")
    with pytest.raises(KafkaException):
        producer.commit_transaction(30)

    producer = Producer(settings)
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "again")
    producer.commit_transaction(30)
    values = harness.eventually(
        lambda: [value for _, _, _, value in load.read_all(node.bootstrap, topic, 1)])
    assert values == [b"again"]


@pytest.mark.long
def test_repair_uses_the_copy_of_a_follower_that_was_killed_too():
    with servers.Cluster((servers.CONTROLLER, *[servers.BROKER] * 2)) as cluster:
        topic = fill(cluster, "behind", **{"min.insync.replicas": "1"})
        leader = harness.leader(cluster, topic)
        follower, = [node for node in cluster.having(servers.BROKER) if node != leader]
        cluster.kill(follower)
        produce(cluster, topic, RECORDS, first=RECORDS, **{"batch.num.messages": BATCH_RECORDS})
        cluster.kill(leader)
        damage(directory_of(cluster, leader, topic), 5, VALUE)
        cluster.start(leader, follower, wait=False)
        assert "No record is lost" in repair_when_ready(cluster, topic, "--execute")
        cluster.wait_in_sync()
        assert offsets(cluster, topic) == list(range(2 * RECORDS))


@pytest.mark.long
def test_batch_is_not_given_up_while_a_broker_that_may_have_it_is_down():
    roles = (servers.CONTROLLER, *[servers.BROKER] * 2)
    with servers.Cluster(roles) as cluster:
        topic = fill(cluster, "absent", **{"min.insync.replicas": "2"})
        damaged, intact = cluster.having(servers.BROKER)
        cluster.kill(damaged, intact)
        damage(directory_of(cluster, damaged, topic), 5, VALUE)
        cluster.start(damaged, wait=False)
        harness.eventually(
            lambda: f"Broker {intact} could not" in repair(cluster, topic, "--execute").stderr)
        cluster.start(intact)
        cluster.wait_in_sync()
        harness.eventually(lambda: harness.is_readable(cluster.bootstrap, topic, {0: RECORDS}))
        logs = [[batch.raw for batch in segments.read(directory_of(cluster, node, topic))]
                for node in (damaged, intact)]
        assert logs[0] == logs[1]
        assert offsets(cluster, topic) == list(range(RECORDS))


@pytest.mark.long
def test_followers_of_a_mirror_get_a_damaged_batch_that_only_the_leader_had(source):
    roles = (servers.CONTROLLER, *[servers.BROKER] * 3)
    with servers.Cluster(roles) as cluster:
        topic, _ = mirror(source, cluster, "alone")
        leader = harness.leader(cluster, topic)
        followers = [node for node in cluster.having(servers.BROKER) if node != leader]
        cluster.stop(*followers)
        produce(source, topic, RECORDS, first=RECORDS, **{"batch.num.messages": BATCH_RECORDS})
        harness.eventually(
            lambda: harness.is_readable(cluster.address(leader), topic, {0: 2 * RECORDS}))
        damage(directory_of(cluster, leader, topic), -5, VALUE)
        cluster.start(*followers)
        cluster.wait_in_sync()
        assert offsets(cluster, topic) == list(range(2 * RECORDS))


@pytest.mark.long
def test_unclean_election_prefers_the_longer_log_although_it_has_lost_a_batch():
    roles = (servers.CONTROLLER, *[servers.BROKER] * 2)
    with servers.Cluster(roles) as cluster:
        topic = fill(cluster, "elected", **{"min.insync.replicas": "1"})
        cluster.wait_in_sync()
        leader = harness.leader(cluster, topic)
        behind, = (node for node in cluster.having(servers.BROKER) if node != leader)
        cluster.stop(behind)
        produce(cluster, topic, RECORDS, first=RECORDS, **{"batch.num.messages": BATCH_RECORDS})
        cluster.kill(leader)
        lost = damage(directory_of(cluster, leader, topic), -1, VALUE)
        cluster.start(leader, behind, wait=False)
        # Until the killed broker has registered again, the cluster still lists its last run.
        harness.eventually(lambda: f"on broker {leader}:" in repair(cluster, topic).stdout)
        harness.eventually(lambda: harness.lists_brokers(cluster.address(leader), 2))
        elect(cluster, topic)
        cluster.wait_in_sync()
        assert offsets(cluster, topic) == list(range(lost[0]))
