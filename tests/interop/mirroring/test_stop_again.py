"""Stops that come before a started topic has been compared with its source: records written here
never count as mirrored, and the next start tells them apart from copies."""

import harness
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import create_topic, produce
from harness.mirroring.ledger import (
    MIRROR,
    PARTITIONS,
    TOPIC,
    Ledger,
    assert_stopped_once,
    keys,
    write,
)
from harness.mirroring.mirrors import first_write, wait_equal
from harness.protocol import wire

pytestmark = pytest.mark.mirroring


def write_at_destination(destination, topic, count):
    client = Producer({"bootstrap.servers": destination.bootstrap, "acks": "all", "log_level": 0})
    for i in range(count):
        client.produce(topic, key=f"local-{i}", value="local", partition=0)
    assert client.flush(20) == 0


def stopped(cli, mirror, topic):
    """Stops right after a start, so that the comparison may or may not have happened."""
    cli.stop(mirror, topic)
    return cli.wait_state(mirror, topic, "STOPPED")


@pytest.mark.promise_stop_never_needs_the_source
@pytest.mark.long
def test_second_stop_with_the_source_dead_keeps_the_first_stop_point():
    """Failed over, written to, started again by a client that knew the topic id, and stopped: the
    last mirrored offset is still the first stop's, and records written here stay."""
    with harness.Kafka(nodes=1) as source, harness.Heliograph(nodes=3) as destination:
        ledger = Ledger(source)
        cli = destination.mirrors()
        cli.create(MIRROR, source.bootstrap)
        cli.start(MIRROR, TOPIC)
        cli.wait_state(MIRROR, TOPIC, "MIRRORING", partitions=PARTITIONS, lag=0)
        with wire.Connection(source.bootstrap) as connection:
            identity = wire.topic_id(connection, TOPIC)
        source.kill()
        cli.stop(MIRROR, TOPIC)
        cli.wait_state(MIRROR, TOPIC, "STOPPED", partitions=PARTITIONS)
        first_write(destination, TOPIC)
        client = Producer({"bootstrap.servers": destination.bootstrap, "acks": "all",
                           "log_level": 0})
        write(client, "local", 3)
        with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
            assert wire.start_mirror_topic(connection, MIRROR, TOPIC, identity, PARTITIONS) == 0
        cli.wait_state(MIRROR, TOPIC, "PREPARING", partitions=PARTITIONS)
        cli.stop(MIRROR, TOPIC)
        rows = cli.wait_state(MIRROR, TOPIC, "STOPPED", partitions=PARTITIONS)
        assert_stopped_once(destination, ledger, rows, keys("local") | {"after"})


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("written", [0, 20])
def test_topic_stopped_while_empty_can_be_mirrored_again(source, destination, unique, written):
    topic, mirror = create_topic(source, unique("empty"), 1), unique("again")
    cli = destination.mirrors()
    cli.create(mirror, source.bootstrap)
    cli.start(mirror, topic)
    cli.wait_state(mirror, topic, "MIRRORING")
    assert [row["lastMirroredOffset"] for row in stopped(cli, mirror, topic)] == [-1]
    if written:
        write_at_destination(destination, topic, written)
    for _ in range(3):
        cli.start(mirror, topic, discard=bool(written))
        assert [row["lastMirroredOffset"] for row in stopped(cli, mirror, topic)] == [-1]
    produce(source, topic, 300)
    cli.start(mirror, topic, discard=bool(written))
    rows = cli.wait_state(mirror, topic, "MIRRORING", lag=0)
    assert [row["destinationOffset"] for row in rows] == [300]
    wait_equal(source, destination, topic, 1)
    assert rows[0]["recordsTruncated"] >= written


@pytest.mark.promise_mirrored_is_byte_equal
def test_stop_never_marks_local_records_as_mirrored(source, destination, unique):
    """A topic created here with the source's id and written to: stopping it after its start failed
    does not turn its records into mirrored ones."""
    topic, mirror = create_topic(source, unique("own"), 1), unique("never")
    produce(source, topic, 300)
    with wire.Connection(source.bootstrap.split(",")[0]) as connection:
        identity = wire.topic_id(connection, topic)
    with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
        made = wire.create_topic_with_id(connection, topic, 1, destination.replication, identity)
        assert made[0] == 0, made
    write_at_destination(destination, topic, 10)
    at_destination = segments.replicas(destination.data(), topic, 0)[0]
    cli = destination.mirrors()
    cli.create(mirror, source.bootstrap)
    for arguments in ([], ["--dry-run"], ["--discard-local-records"]):
        done = cli.run("--start", "--mirror", mirror, "--topics", topic, *arguments)
        assert done.returncode == 1 and "never came from a mirror" in done.stderr, done.stderr
        assert not cli.rows(mirror, topic), "nothing was started"
    # Another client's tool sends no preview first.
    for _ in range(3):
        with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
            assert wire.start_mirror_topic(connection, mirror, topic, identity, 1) == 0
        rows = cli.wait_state(mirror, topic, "FAILED")
        assert "never came from a mirror" in rows[0]["reason"]["text"], rows
        done = cli.run("--stop", "--mirror", mirror, "--topics", topic, "--wait")
        warnings = [line for line in done.stderr.splitlines()
                    if "the source is alive" not in line and "last responded" not in line]
        assert done.returncode == 0 and "Warning" not in str(warnings), done.stderr
        rows = stopped(cli, mirror, topic)
        assert [row["lastMirroredOffset"] for row in rows] == [-1], rows
    kept = segments.replicas(destination.data(), topic, 0)[0]
    segments.assert_equal(at_destination, kept[:len(at_destination)], topic)
    found = load.read_all(destination.bootstrap, topic, 1)
    assert [value for _, _, _, value in found] == [b"local"] * 10
