"""A mirror with no settings but its source lets no group skip input whose output is missing, and
its failback brings no deleted key back."""

import itertools

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.clients import load
from harness.clusters.topics import alter, produce
from harness.commands.configs_tool import must
from harness.mirroring.mirror_sync import committed

pytestmark = pytest.mark.mirroring

QUICK = {"mirror.metadata.refresh.interval.ms": 200, "log.cleaner.backoff.ms": 50}
POSITIONS = "connect-cluster-offsets"
COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture
def east():
    with harness.Heliograph(nodes=1, overrides=QUICK) as cluster:
        yield cluster


@pytest.fixture
def west():
    with harness.Heliograph(nodes=1, overrides=QUICK) as cluster:
        yield cluster


def add_topics(cluster, *topics, **settings):
    for topic in topics:
        harness.create_topic(cluster, topic, 1, **settings)


def commit(cluster, topic, offset, group="billing"):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                         "log_level": 0})
    harness.eventually(lambda: consumer.commit(offsets=[TopicPartition(topic, 0, offset)],
                                               asynchronous=False))
    consumer.close()


def wait_committed(cluster, topic, offset):
    harness.eventually(lambda: committed(cluster, topic, "billing") == offset,
                       what=f"the offset {offset} in {topic}")


def mirror(source, destination, topics, *options, **settings):
    cli = destination.mirrors()
    cli.create("m", source.bootstrap, **settings)
    cli.must("--start", "--mirror", "m", "--topics", topics, "--wait", *options)
    return cli


def configure(cluster, *arguments):
    return must(cluster, "--entity-type", "mirrors", "--entity-name", "m", *arguments)


def keys(cluster, topic):
    return [key for _, _, key, _ in load.read_all(cluster.bootstrap, topic, 1)]


def wait_holdup(cli, topic):
    holdup = f"wait for partition {topic}-0, which is not MIRRORING"
    harness.eventually(lambda: holdup in " ".join(cli.notes("--describe").split()), 20,
                       f"a warning that names {topic}", interval=0.2)


def bill_while_invoices_are_paused(east, west, **settings):
    """Ten orders are billed, and then 90 more whose invoices are not copied."""
    add_topics(east, "orders", "invoices", POSITIONS)
    produce(east, "orders", 100)
    produce(east, "invoices", 10)
    produce(east, POSITIONS, 1)
    commit(east, "orders", 10)
    cli = mirror(east, west, ".*", **settings)
    wait_committed(west, "orders", 10)

    cli.must("--pause", "--mirror", "m", "--topics", "invoices")
    cli.wait_state("m", "invoices", "PAUSED")
    produce(east, "invoices", 90)
    produce(east, POSITIONS, 1)
    commit(east, "orders", 100)
    return cli


def test_group_and_connector_resume_before_the_output_that_was_not_copied(east, west):
    cli = bill_while_invoices_are_paused(east, west)
    wait_holdup(cli, "invoices")

    east.kill()
    cli.stop("m", ".*")

    assert committed(west, "orders", "billing") == len(keys(west, "invoices")) == 10
    assert len(keys(west, POSITIONS)) == 1


@pytest.mark.long
@pytest.mark.parametrize("action", ["--resume", "--stop"])
def test_offsets_follow_once_the_paused_topic_is_resumed_or_stopped(east, west, action):
    cli = bill_while_invoices_are_paused(east, west)
    wait_holdup(cli, "invoices")

    cli.must(action, "--mirror", "m", "--topics", "invoices")

    wait_committed(west, "orders", 100)
    harness.eventually(lambda: len(keys(west, POSITIONS)) == 2, what="the position")


def test_offsets_follow_while_all_topics_are_paused_until_one_lacks_records(east, west):
    add_topics(east, "orders", "invoices")
    produce(east, "orders", 100)
    cli = mirror(east, west, ".*")
    cli.must("--pause", "--mirror", "m", "--topics", ".*")
    for topic in "orders", "invoices":
        cli.wait_state("m", topic, "PAUSED")
    for offset in 20, 5:
        commit(east, "orders", offset)
        wait_committed(west, "orders", offset)

    produce(east, "invoices", 1)
    commit(east, "orders", 20)
    commit(east, "orders", 20, group="new")

    harness.eventually(lambda: committed(west, "orders", "new") == 0, what="the log start")
    assert committed(west, "orders", "billing") == 5


def test_nothing_waits_if_that_is_turned_off(east, west):
    bill_while_invoices_are_paused(east, west, **{"mirror.groups.sync.after.records": "false"})

    wait_committed(west, "orders", 100)
    harness.eventually(lambda: len(keys(west, POSITIONS)) == 2, what="the position")
    assert "mirror.offset.topics= " in configure(west, "--describe", "--all")

    configure(west, "--alter", "--delete-config", "mirror.groups.sync.after.records")
    assert "mirror.offset.topics=.*connect-offsets.*," in configure(west, "--describe", "--all")


@pytest.mark.long
def test_failed_partition_is_named_while_another_is_behind(east, west):
    add_topics(east, "busy", "invoices")
    commit(east, "busy", 0)
    cli = mirror(east, west, "busy,invoices")

    admin = harness.admin(east.bootstrap)
    admin.delete_topics(["invoices"])["invoices"].result(20)
    add_topics(east, "invoices")
    produce(east, "invoices", 1)
    cli.wait_state("m", "invoices", "FAILED")

    with load.Load(east.bootstrap, "busy", rate=500):
        wait_holdup(cli, "invoices")


def test_offsets_are_copied_between_clusters_that_mirror_each_other(east, west):
    """Each mirror's pattern also matches the other cluster's copy of its own topic."""
    add_topics(east, "east-orders")
    add_topics(west, "west-orders")
    produce(east, "east-orders", 10)
    produce(west, "west-orders", 10)
    for source, destination in (east, west), (west, east):
        destination.mirrors().create("m", source.bootstrap, **{"mirror.topics.include": ".*"})
    west.mirrors().wait_state("m", "east-orders", "MIRRORING", lag=0)
    east.mirrors().wait_state("m", "west-orders", "MIRRORING", lag=0)

    commit(east, "east-orders", 7)
    commit(west, "west-orders", 8)

    wait_committed(west, "east-orders", 7)
    wait_committed(east, "west-orders", 8)


def test_offsets_do_not_wait_for_records_that_the_copy_leaves_out(east, west):
    add_topics(east, "orders", "invoices", "not-mirrored")
    for topic in "orders", "invoices", "not-mirrored":
        produce(east, topic, 10)
    mirror(east, west, "orders,invoices", "--from", "latest")

    produce(east, "orders", 5)
    commit(east, "orders", 15)

    wait_committed(west, "orders", 15)


def write(cluster, key, value):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    producer.produce("customers", value, key)
    assert producer.flush(30) == 0


def compact_until(cluster, check):
    """Compaction needs new records, and leaves the active segment alone."""
    numbers = itertools.count()

    def is_done():
        write(cluster, "filler", str(next(numbers)))
        return check(keys(cluster, "customers"))
    harness.eventually(is_done, 60, "a compaction")


def delete_bob_after_a_failover(east, west):
    """Three compactions follow, of which the second could remove the tombstone."""
    add_topics(east, "customers", **COMPACTED)
    write(east, "ann", "old")
    write(east, "bob", "old")
    mirror(east, west, "customers").stop("m", "customers")

    write(west, "bob", None)
    alter(west, "customers", segment_ms="10", min_cleanable_dirty_ratio="0",
          delete_retention_ms="0")
    for value in "first", "second", "third":
        write(west, "ann", value)
        compact_until(west, lambda found: found.count("ann") == 1)


@pytest.mark.long
def test_reversed_mirror_deletes_a_key_whose_tombstone_is_past_its_retention(east, west):
    delete_bob_after_a_failover(east, west)

    mirror(west, east, "customers")

    state = {key: value for _, _, key, value in load.read_all(east.bootstrap, "customers", 1)}
    assert not state.get("bob") and state["ann"], state


@pytest.mark.long
@pytest.mark.parametrize("end", ["deletion", "setting"])
def test_tombstones_are_kept_across_a_restart_until_the_operator_stays(east, west, end):
    delete_bob_after_a_failover(east, west)
    west.kill()
    west.restart()
    for value in "fourth", "fifth":
        write(west, "ann", value)
        compact_until(west, lambda found: found.count("ann") == 1)
    assert "bob" in keys(west, "customers")

    if end == "deletion":
        west.mirrors().must("--delete", "--mirror", "m")
    else:
        configure(west, "--alter", "--add-config", "mirror.keep.tombstones=false")

    compact_until(west, lambda found: "bob" not in found)
