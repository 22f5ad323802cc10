"""Mirrors of a real Kafka that is far away. The tests look at sizes, and measure no rate."""

import re

import harness
import pytest
from harness.clusters.topics import create_topic, produce
from harness.commands.configs_tool import must
from harness.hosts.distance import DistantKafka
from harness.mirroring.mirrors import copied, wait_copied, wait_equal

pytestmark = pytest.mark.mirroring

MEGABYTE = 100  # records
LARGE = {"size": 10_000, "batch.size": 65536}


@pytest.fixture(scope="module")
def distant():
    with DistantKafka() as kafka:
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
    shown = re.search(r"round trip to the source: (\d+) ms", mirrors.must("--describe"))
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
    harness.eventually(lambda: len(fetchers(standby)) == 8, 60, "more fetchers")
    produce(distant, quiet, 1)
    wait_copied(mirrors, "far", quiet, 1)
    assert copied(mirrors, "far", hot) < 200 * MEGABYTE
    distant.relay.window = None
    wait_copied(mirrors, "far", hot, 200 * MEGABYTE)
    wait_equal(distant, standby, hot, 8)


def fetchers(cluster):
    tree = harness.chaos_request(cluster.http, "/tree")
    return set(re.findall(r"mirror-fetcher/far-1-\d+", str(tree)))


@pytest.mark.long
def test_throttle_bounds_the_size_of_fetches(distant, standby, unique):
    mirrors, topic = standby.mirrors(), filled(distant, unique("throttled"), 1, 6)
    must(standby, "--entity-type", "brokers", "--entity-default", "--alter", "--add-config",
         "mirror.replication.throttled.rate=1500000")
    mirrors.create("far", distant.far, **{"mirror.replication.throttled.replicas": "*"})
    mirrors.start("far", topic)
    wait_copied(mirrors, "far", topic, 6 * MEGABYTE)
    assert distant.relay.largest_response < 1_510_000
