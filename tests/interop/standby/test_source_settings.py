"""The standby takes every write that a real Kafka takes, or its check says that it would not."""

import time

import harness
import pytest
from harness.clusters.topics import alter
from harness.mirroring.mirror_sync import setting
from harness.protocol import batches, wire

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]

AFTER, UNLIMITED = "message.timestamp.after.max.ms", str(2**63 - 1)
MESSAGE_TOO_LARGE, INVALID_TIMESTAMP = 10, 32
# The first is the default of Kafka 3.9.
DEFAULTS = {f"log.{AFTER}": UNLIMITED, "compression.type": "zstd", "log.segment.bytes": 1 << 29}


@pytest.fixture(scope="module")
def kafka():
    with harness.Kafka(overrides=DEFAULTS) as started:
        yield started


def mirror(kafka, standby, topic, settings=None, **config):
    """Creates a topic, and a mirror of the same name that forwards writes."""
    harness.create_topic(kafka, topic, 1, **config)
    cli = standby.mirrors()
    cli.create(topic, kafka.bootstrap, **{"mirror.writes": "forward", **(settings or {})})
    cli.must("--start", "--mirror", topic, "--topics", topic, "--wait")
    return cli


def write(cluster, topic, days_ahead=0, size=10):
    """Returns the error code."""
    timestamp = int((time.time() + days_ahead * 86400) * 1000)
    batch = batches.batch([batches.record(0, value=bytes(size))], timestamp=timestamp)
    with wire.Connection(cluster.bootstrap) as connection:
        return batches.produce(connection, topic, 0, batch)[0]


def findings(cli, topic):
    """What the check names among the settings, by severity."""
    found = cli.findings(topic)
    return {one["severity"]: " ".join(item["text"] for item in one["items"]) for one in found
            if one["subject"] == "settings"}


def assert_takes_future_records(cli, standby, topic):
    assert write(standby, topic, days_ahead=2) == 0
    assert "blocker" not in findings(cli, topic)
    cli.stop(topic, topic)
    assert write(standby, topic, days_ahead=2) == 0


def test_defaults_of_the_source_are_copied_or_named(kafka, single, unique):
    topic = unique("defaults")
    cli = mirror(kafka, single, topic)
    assert setting(single, topic, "compression.type") == "zstd"
    assert findings(cli, topic) == {
        "warning": f"{topic} (segment.bytes is 1073741824 on the destination, "
                   "536870912 at the source)"}
    assert_takes_future_records(cli, single, topic)


def test_only_the_source_judges_forwarded_writes_and_stricter_rules_block(kafka, single, unique):
    topic = unique("excluded")
    cli = mirror(kafka, single, topic, {"mirror.topic.properties.exclude": f"{AFTER},max.mess.*"},
                 **{"max.message.bytes": "5000", "unclean.leader.election.enable": "true"})
    alter(single, topic, max_message_bytes="1000", min_insync_replicas="2")
    assert [write(single, topic, days_ahead=2), write(single, topic, size=2000),
            write(single, topic, size=9000)] == [0, 0, MESSAGE_TOO_LARGE]
    found = findings(cli, topic)
    assert found["blocker"] == (f"{topic} (max.message.bytes is 1000 on the destination, "
                                "5000 at the source; "
                                f"{AFTER} is 3600000 on the destination, "
                                f"{UNLIMITED} at the source)")
    assert "unclean.leader.election.enable is false on the destination" in found["warning"]
    assert "min.insync.replicas" not in found["warning"]
    cli.stop(topic, topic)
    assert write(single, topic, days_ahead=2) == INVALID_TIMESTAMP


@pytest.mark.long
def test_append_time_at_the_source_blocks_until_it_is_set_locally(source, single, unique):
    topic = unique("stamped")
    cli = mirror(source, single, topic, **{"message.timestamp.type": "LogAppendTime"})
    assert ("message.timestamp.type is CreateTime on the destination"
            in findings(cli, topic)["blocker"])
    alter(single, topic, message_timestamp_type="LogAppendTime")
    assert_takes_future_records(cli, single, topic)
