"""Mirrors of a real Kafka that is far away. The tests look at sizes, and measure no rate."""

import re
import subprocess

import harness
import pytest
from harness.clusters.topics import create_topic, produce, write_to_each_partition
from harness.commands.configs_tool import must
from harness.hosts.distance import DistantKafka
from harness.hosts.link import Link
from harness.mirroring.mirrors import copied, wait_copied, wait_equal
from harness.protocol import wire
from harness.standby import many_topics

pytestmark = pytest.mark.mirroring

MEGABYTE = 100  # records
LARGE = {"size": 10_000, "batch.size": 65536}


@pytest.fixture(scope="module")
def distant():
    with DistantKafka(relay=Link) as kafka:
        yield kafka


@pytest.fixture
def standby(distant):
    distant.relay.window, distant.relay.largest_response = None, 0
    with harness.Heliograph(nodes=1) as cluster:
        yield cluster


def filled(kafka, topic, partitions, megabytes):
    create_topic(kafka, topic, partitions)
    produce(kafka, topic, megabytes * MEGABYTE, **LARGE)
    return topic


def test_fetches_grow_unless_the_mirror_fixes_their_size(distant, standby, unique):
    mirrors = standby.mirrors()
    fixed, grown = filled(distant, unique("fixed"), 1, 5), filled(distant, unique("grown"), 1, 30)
    mirrors.create("far", distant.far, **{"mirror.fetch.max.bytes": 900_000})
    mirrors.start("far", fixed)
    wait_copied(mirrors, "far", fixed, 5 * MEGABYTE)
    assert 800_000 < distant.relay.largest_response < 910_000
    details = mirrors.notes("--describe", "--verbose")
    shown = re.search(r"round trip to the source: (\d+) ms", details)
    assert int(shown[1]) >= 80 and mirrors.rows("far", fixed)[0]["roundTripMs"] >= 80

    must(standby, "--entity-type", "mirrors", "--entity-name", "far", "--alter",
         "--delete-config", "mirror.fetch.max.bytes")
    mirrors.start("far", grown)
    wait_copied(mirrors, "far", grown, 30 * MEGABYTE)
    assert distant.relay.largest_response > 2_000_000
    wait_equal(distant, standby, grown, 1)


@pytest.mark.long
def test_small_windows_get_more_connections_and_starve_no_partition(distant, standby, unique):
    mirrors = standby.mirrors()
    hot, quiet = filled(distant, unique("hot"), 8, 200), create_topic(distant, unique("quiet"), 1)
    distant.relay.window = 200_000
    mirrors.create("far", distant.far)
    mirrors.start("far", hot, quiet)
    harness.eventually(lambda: len(distant.relay.connections) > 16, 60, "more connections")
    produce(distant, quiet, 1)
    wait_copied(mirrors, "far", quiet, 1)
    assert copied(mirrors, "far", hot) < 200 * MEGABYTE
    wait_copied(mirrors, "far", hot, 200 * MEGABYTE)
    wait_equal(distant, standby, hot, 8)
    harness.eventually(lambda: len(distant.relay.connections) < 16, 60, "closed connections")


def wait_until_idle(kafka):
    with kafka.relay.recording() as idle:
        harness.eventually(lambda: len(idle.of_api(wire.FETCH)) >= 3, 60, "empty fetches")


def test_break_of_the_link_reads_no_last_batch_again(distant, standby, unique):
    mirrors, topic = standby.mirrors(), create_topic(distant, unique("tails"), 8)
    write_to_each_partition(distant, topic, 8, 400_000)
    mirrors.create("far", distant.far)
    mirrors.start("far", topic)
    wait_copied(mirrors, "far", topic, 8)
    wait_until_idle(distant)
    with distant.relay.recording() as traffic:
        distant.relay.break_for(0.2)
        write_to_each_partition(distant, topic, 8, 10)
        wait_copied(mirrors, "far", topic, 16)
    assert traffic.of_api(wire.FETCH).bytes < 400_000
    wait_equal(distant, standby, topic, 8)


@pytest.mark.long
def test_kafka_that_is_restored_during_a_break_and_reuses_its_epoch_is_noticed():
    """Kafka starts twice from the same files, and gets other records at the same offsets."""
    with DistantKafka(relay=Link) as kafka, harness.Heliograph(nodes=1) as standby:
        mirrors, topic = standby.mirrors(), create_topic(kafka, "restored", 1)
        kafka.stop_node(1)
        backup = kafka.directory / "backup"
        subprocess.run(["cp", "-a", kafka.data(), backup], check=True)
        kafka.restart()
        produce(kafka, topic, 3)
        mirrors.create("far", kafka.far)
        mirrors.start("far", topic)
        wait_copied(mirrors, "far", topic, 3)
        wait_until_idle(kafka)
        kafka.relay.cut()
        kafka.kill()
        epochs = kafka.data() / f"{topic}-0" / "leader-epoch-checkpoint"
        earlier_epochs = epochs.read_text()
        kafka.data().rename(kafka.directory / "lost")
        backup.rename(kafka.data())
        kafka.restart()
        produce(kafka, topic, 5, first=100)
        harness.eventually(lambda: epochs.read_text() == earlier_epochs, 30, "the same epochs")
        kafka.relay.heal()
        harness.eventually(lambda: "diverges at offset 0" in str(mirrors.rows("far", topic)), 120)
        assert mirrors.wait_state("far", topic, "FAILED")[0]["destinationOffset"] == 3


@pytest.mark.long
def test_throttle_bounds_the_size_of_fetches(distant, standby, unique):
    mirrors, topic = standby.mirrors(), filled(distant, unique("throttled"), 1, 6)
    must(standby, "--entity-type", "brokers", "--entity-default", "--alter", "--add-config",
         "mirror.replication.throttled.rate=1500000")
    mirrors.create("far", distant.far, **{"mirror.replication.throttled.replicas": "*"})
    mirrors.start("far", topic)
    wait_copied(mirrors, "far", topic, 6 * MEGABYTE)
    assert distant.relay.largest_response < 1_510_000


@pytest.mark.long
@pytest.mark.timeout(600)
def test_idle_fetches_of_many_partitions_do_not_fill_the_heap_of_kafka():
    """Kafka keeps its last 1,000 delayed fetches. If each had all of these partitions, they would
    need more than its heap of 512 MB."""
    def is_heap_full():
        return "OutOfMemoryError" in (kafka.directory / "node-1" / "server.log").read_text()

    with DistantKafka(0, many_topics.KAFKA, Link) as kafka, harness.Heliograph(nodes=1) as standby:
        topics = [create_topic(kafka, f"idle-{at}", 250) for at in range(10)]
        mirrors = standby.mirrors()
        mirrors.create("far", kafka.far, **{"mirror.fetch.wait.max.ms": 20})
        mirrors.must("--start", "--mirror", "far", "--topics", "idle-.*", "--wait")
        with kafka.relay.recording() as traffic:
            harness.eventually(lambda: is_heap_full() or len(traffic.of_api(wire.FETCH)) > 1500,
                               400, "idle fetches", interval=1)
        assert not is_heap_full()
        assert {it.client_id for it in traffic.of_api(wire.FETCH)} == {
            "broker-1-fetcher-0-mirror-far"}, "one quota on Kafka covers all fetchers"
        for topic in topics:
            produce(kafka, topic, 10)
            wait_copied(mirrors, "far", topic, 10)
