"""A live Heliograph sends running clients back to their bootstrap servers when their topics become
mirror topics, and so they reach the other cluster."""

import itertools
import socket
import time

import harness
import pytest
from harness.clients.running_clients import MIRROR, ROLES, Failover
from harness.protocol import wire

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(600)]

# Java 3.9 does not know KIP-1102, and franz-go needs an option for it.
ROWS = [("Java 4.4", "default"), ("librdkafka 2.16", "default"), ("franz-go 1.22", "sample")]
REBOOTSTRAP_REQUIRED = 129


def assert_followed(failover, rows):
    # Only what is sent from now on shows where a producer is.
    failover.lost_at = time.time()
    stayed = failover.wait_followed(list(itertools.product(rows, ROLES)), 60)
    assert not stayed, str(stayed)
    for application, role in itertools.product(failover.applications.values(), ROLES):
        assert not application.events(role, "failed"), application.log


def test_clients_leave_a_source_that_mirrors_their_topics_back(tmp_path):
    with (harness.Heliograph() as source, harness.Heliograph() as standby,
          Failover(source, standby, ROWS, tmp_path) as failover):
        failover.start()
        failover.stop()
        cli = source.mirrors()
        cli.create("back", standby.bootstrap)
        cli.must("--start", "--mirror", "back", "--topics", ",".join(failover.topics),
                 "--discard-local-records", "--wait")
        assert_followed(failover, ROWS)


def test_clients_follow_a_failback(tmp_path):
    rows = [(library, "sample") for library, _ in ROWS]
    with (harness.Heliograph(nodes=1) as main, harness.Heliograph(nodes=1) as standby,
          Failover(main, standby, rows, tmp_path) as failover):
        topics = "--topics", ",".join(failover.topics)
        failover.start()
        main.kill()
        failover.stop()
        assert_followed(failover, rows)
        main.restart()
        cli = main.mirrors()
        cli.create("back", standby.bootstrap)
        cli.must("--start", "--mirror", "back", *topics, "--discard-local-records", "--wait")
        cli.must("--stop", "--mirror", "back", *topics, "--wait")
        failover.cli.must("--start", "--mirror", MIRROR, *topics, "--redirect-clients",
                          "--discard-local-records", "--export", tmp_path / "late.jsonl")
        failover.expect_clients_at(main)
        assert_followed(failover, rows)


def metadata_error(connection, topic):
    """The error of a whole Metadata v13 response, which is its last field."""
    name = b"\0" * 16 + wire.compact_string(topic) + wire.TAGS
    body = wire.compact_array([name]) + b"\0\0" + wire.TAGS
    reader, _ = connection.call(wire.METADATA, 13, body)
    return int.from_bytes(reader.data[-3:-1], "big")


def test_old_leader_does_not_undo_the_move_of_a_consumer_that_only_disconnected():
    """A Java consumer does this to its other leaders when one broker has sent it back."""
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as standby:
        with wire.Connection(source.bootstrap) as old:
            harness.create_topic(source, "orders", 1)
            # The replica id -1 stands for a consumer.
            wire.fetch_as_follower(old, -1, -1, wire.topic_id(old, "orders"), 0, 0)
            out, back = standby.mirrors(), source.mirrors()
            out.create(MIRROR, source.bootstrap)
            for action in "--start", "--stop":
                out.must(action, "--mirror", MIRROR, "--topics", "orders", "--wait")
            back.create("back", standby.bootstrap)
            back.must("--start", "--mirror", "back", "--topics", "orders", "--wait")
            old.socket.shutdown(socket.SHUT_WR)
            assert old.socket.recv(1) == b"", "the broker has seen the close"
        with wire.Connection(source.bootstrap) as during_move:
            assert metadata_error(during_move, "orders") == REBOOTSTRAP_REQUIRED
            with pytest.raises(ConnectionError):
                harness.eventually(
                    lambda: metadata_error(during_move, "orders") != REBOOTSTRAP_REQUIRED,
                    600, "the end of the connection", interval=0.1, retry_on=())
        with wire.Connection(source.bootstrap) as later:
            assert metadata_error(later, "orders") == 0, "a consumer may come back and stay"
