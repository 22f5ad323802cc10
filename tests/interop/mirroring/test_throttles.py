"""Throttled mirrors: by this cluster's own rate, and by a quota at a real Kafka.

Nothing here measures a rate. A throttled topic is still behind when another one is complete, and
catches up as soon as the throttle is gone.
"""

from types import SimpleNamespace

import harness
import pytest
from harness.clusters.topics import create_topic, write_small_batches
from harness.commands.configs_tool import must, refused
from harness.mirroring.mirrors import copied, wait_copied, wait_equal

pytestmark = pytest.mark.mirroring

DEFAULT = ["--entity-type", "brokers", "--entity-default"]
RATE = "mirror.replication.throttled.rate"
REPLICAS = "mirror.replication.throttled.replicas"


@pytest.fixture(scope="module")
def destination():
    """Copies the source's topic settings every second, which must leave the throttle alone."""
    settings = {"mirror.metadata.refresh.interval.ms": 1000}
    with harness.Heliograph(nodes=3, overrides=settings) as cluster:
        yield cluster


def details(mirrors, mirror):
    return mirrors.notes("--describe", "--verbose", "--mirror", mirror)


def alter(cluster, entity, operation, setting):
    must(cluster, *entity, "--alter", operation, setting)


def test_mirror_rate_is_set_changed_and_removed_while_mirroring(source, destination, unique):
    mirrors = destination.mirrors()
    mirrors.create("rate", source.bootstrap)
    slow, fast = (create_topic(source, unique(name), 3) for name in ("slow", "fast"))
    mirrors.start("rate", slow, fast)
    for topic in (slow, fast):
        mirrors.wait_state("rate", topic, "MIRRORING", partitions=3, lag=0)
    of_slow = ["--entity-type", "topics", "--entity-name", slow]
    alter(destination, of_slow, "--add-config", f"{REPLICAS}=*")
    # Each broker copies one batch, and the next one hours later.
    alter(destination, DEFAULT, "--add-config", f"{RATE}=1")
    for topic in (slow, fast):
        write_small_batches(source, topic)
    wait_copied(mirrors, "rate", fast, 4000)
    assert copied(mirrors, "rate", slow) < 2000
    harness.eventually(
        lambda: f"1 bytes/s ({RATE})" in details(mirrors, "rate"),
        what="the rate in describe")

    destination.kill()
    destination.restart()
    write_small_batches(source, fast, first=4000)
    wait_copied(mirrors, "rate", fast, 8000)
    assert copied(mirrors, "rate", slow) < 2000

    # A higher rate does not wait for the hours of the lower one.
    alter(destination, DEFAULT, "--add-config", f"{RATE}=100000000")
    wait_copied(mirrors, "rate", slow, 4000)
    alter(destination, DEFAULT, "--add-config", f"{RATE}=1")
    write_small_batches(source, slow, first=4000)
    assert copied(mirrors, "rate", slow) < 6000
    alter(destination, of_slow, "--delete-config", REPLICAS)
    wait_copied(mirrors, "rate", slow, 8000)
    wait_equal(source, destination, slow, 3)

    alter(destination, of_slow, "--add-config", f"{REPLICAS}=*")
    write_small_batches(source, slow, first=8000)
    assert copied(mirrors, "rate", slow) < 10_000
    mirrors.stop("rate", slow)
    mirrors.wait_state("rate", slow, "STOPPED")
    alter(destination, DEFAULT, "--delete-config", RATE)


def test_a_mirrors_own_throttle_applies_to_first_copies(source, destination, unique):
    """A topic has no settings before it exists here."""
    mirrors, mirror = destination.mirrors(), unique("first")
    topic = create_topic(source, unique("new"), 3)
    write_small_batches(source, topic)
    alter(destination, DEFAULT, "--add-config", f"{RATE}=1")
    mirrors.create(mirror, source.bootstrap, **{REPLICAS: "*"})
    mirrors.start(mirror, topic)
    mirrors.wait_state(mirror, topic, "MIRRORING", partitions=3)
    of_mirror = ["--entity-type", "mirrors", "--entity-name", mirror]
    harness.eventually(
        lambda: f"1 bytes/s ({RATE})" in details(mirrors, mirror),
        what="the rate in describe")
    assert copied(mirrors, mirror, topic) < 2000
    alter(destination, of_mirror, "--delete-config", REPLICAS)
    wait_copied(mirrors, mirror, topic, 4000)
    alter(destination, of_mirror, "--add-config", f"{REPLICAS}=*")
    write_small_batches(source, topic, first=4000)
    assert copied(mirrors, mirror, topic) < 6000
    alter(destination, DEFAULT, "--delete-config", RATE)
    wait_copied(mirrors, mirror, topic, 8000)


def test_replication_throttles_are_local_to_a_mirror_topic(source, destination, unique):
    """Even if the mirror excludes nothing of the kind: they name brokers of one cluster."""
    leaders, followers = (f"{it}.replication.throttled.replicas" for it in ("leader", "follower"))
    mirrors, mirror = destination.mirrors(), unique("local")
    topic = create_topic(source, unique("moving"), 1, **{leaders: "0:1"})
    mirrors.create(mirror, source.bootstrap, **{"mirror.topic.properties.exclude": "segment.ms"})
    mirrors.start(mirror, topic)
    mirrors.wait_state(mirror, topic, "MIRRORING", partitions=1)
    of_topic = ["--entity-type", "topics", "--entity-name", topic]
    alter(destination, of_topic, "--add-config", f"{followers}=[0:2,0:3]")
    must(SimpleNamespace(binary=destination.binary, bootstrap=source.bootstrap), *of_topic,
         "--alter", "--add-config", "retention.ms=123456789")
    harness.eventually(lambda: "=123456789" in must(destination, *of_topic, "--describe"))
    shown = must(destination, *of_topic, "--describe")
    assert f"{followers}=0:2,0:3" in shown and leaders not in shown, shown


def test_invalid_throttles_are_refused(destination, source, unique):
    topic, mirror = create_topic(destination, unique("refused"), 1), unique("refusing")
    destination.mirrors().create(mirror, source.bootstrap)
    of_topic = ["--entity-type", "topics", "--entity-name", topic]
    of_mirror = ["--entity-type", "mirrors", "--entity-name", mirror]
    for entity, setting in [(DEFAULT, f"{RATE}=-1"), (DEFAULT, f"{RATE}=fast"),
                            (of_mirror, f"{REPLICAS}=all"), (of_topic, f"{REPLICAS}=0"),
                            (of_topic, f"{REPLICAS}=[*,0:1]"),
                            (of_topic, "leader.replication.throttled.replicas=0"),
                            (DEFAULT, "follower.replication.throttled.rate=-1")]:
        error = refused(destination, *entity, "--alter", "--add-config", setting)
        assert "it must be" in error, error


@pytest.mark.long
def test_a_quota_at_a_real_kafka_delays_the_copy_and_fails_nothing(source, single, unique):
    mirrors = single.mirrors()
    limited, free = (create_topic(source, unique(name), 2) for name in ("limited", "free"))
    client = ["--bootstrap-server", source.bootstrap, "--entity-type", "clients",
              "--entity-name", "broker-1-fetcher-0-mirror-limited", "--alter"]
    harness.tool("ConfigCommand", *client, "--add-config", "consumer_byte_rate=50000")
    for topic in (limited, free):
        write_small_batches(source, topic)
    for mirror, topic in (("limited", limited), ("free", free)):
        mirrors.create(mirror, source.bootstrap)
        mirrors.start(mirror, topic)
    wait_copied(mirrors, "free", free, 4000)
    harness.eventually(
        lambda: "a quota at the source" in details(mirrors, "limited"),
        what="the quota in describe")
    assert copied(mirrors, "limited", limited) < 4000
    harness.tool("ConfigCommand", *client, "--delete-config", "consumer_byte_rate")
    wait_copied(mirrors, "limited", limited, 4000)
    wait_equal(source, single, limited, 2)
