"""A failed-over topic is mirrored again while its source is alive: records written here are
truncated and counted, mirrored ones stay, and every replica ends up equal to the source's log.
"""

import re

import harness
import pytest
from harness.clients import load
from harness.clusters import segments
from harness.clusters.topics import produce, wait_in_sync
from harness.mirroring.diverged import LOCAL, PARTITIONS, mirrored_then_failed_over
from harness.mirroring.mirrors import first_write, wait_equal

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(240)]
LOGGING = {"RUST_LOG": "warn,actors::partition=info"}  # followers' truncations, too


@pytest.fixture
def source():
    """A Kafka for each test, because it restarts."""
    with harness.Kafka(nodes=1) as kafka:
        yield kafka


@pytest.fixture
def destination():
    with harness.Heliograph(nodes=3, environment=LOGGING) as cluster:
        yield cluster


def epochs(source, topic):
    batches = [batch for partition in range(PARTITIONS)
               for batch in segments.replicas(source.data(1), topic, partition)[0]]
    return {batch.leader_epoch for batch in batches}


def assert_mirrored_again(source, destination, cli, topic):
    rows = cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
    assert sum(row["recordsTruncated"] for row in rows) == LOCAL, "without the stop's own records"
    assert all(row["recordsTruncated"] >= 1 for row in rows), rows
    assert all(re.search("records? truncated", row["reason"]["text"]) for row in rows), rows
    wait_in_sync(destination, topic)
    wait_equal(source, destination, topic, PARTITIONS)
    produce(source, topic, 100, first=500)
    cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
    wait_equal(source, destination, topic, PARTITIONS)
    assert (sorted(load.read_all(destination.bootstrap, topic, PARTITIONS))
            == sorted(load.read_all(source.bootstrap, topic, PARTITIONS)))
    assert len(epochs(source, topic)) > 1, "the source's epoch rose in between"
    log = destination.process.log.read_text(errors="replace").splitlines()
    # openraft logs this whenever a caller stops waiting, as that of a crashed node does.
    cancelled = "with_raft_state: to-Raft tx send error"
    assert not [line for line in log if " ERROR " in line and cancelled not in line]
    truncations = [line for line in log if "truncated records to match the source" in line]
    assert len(truncations) == PARTITIONS, truncations
    # Each follower truncates its log only once, and keeps what came from the source.
    of_followers = [line for line in log if " truncated to match the leader " in line]
    truncated = [line for line in of_followers if f"topic={topic} " in line]
    assert 0 < len(truncated) <= 2 * PARTITIONS, truncated
    reported = {row["partition"]: row["recordsTruncated"] for row in rows}
    for line in truncated:
        partition, records = re.search(r"partition=\S+-(\d+) .*records=(\d+)", line).groups()
        assert int(records) == reported[int(partition)], line
    assert not destination.panics(), destination.panics()


@pytest.mark.quick
@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.long
def test_restarting_a_stopped_topic_keeps_its_mirrored_prefix(source, destination):
    cli, topic = mirrored_then_failed_over(source, destination)
    cli.start("standby", topic, discard=True)
    assert_mirrored_again(source, destination, cli, topic)
    # And it can be failed over again, without the source.
    source.kill()
    cli.stop("standby", topic)
    cli.wait_state("standby", topic, "STOPPED", partitions=PARTITIONS)
    first_write(destination, topic)


@pytest.mark.promise_mirrored_is_byte_equal
@pytest.mark.parametrize("links", ["local", "tcp"])
@pytest.mark.long
def test_node_that_missed_a_mirror_restart_catches_up(source, links):
    """Each node leads one partition and follows two: both kinds of replicas come back."""
    with harness.Heliograph(nodes=3, links=links,
                            environment=LOGGING) as destination:
        cli, topic = mirrored_then_failed_over(source, destination)
        wait_in_sync(destination, topic)
        destination.chaos("crash", node=3)
        wait_in_sync(destination, topic, (1, 2))
        cli.start("standby", topic, discard=True)
        cli.wait_state("standby", topic, "MIRRORING", partitions=PARTITIONS, lag=0)
        destination.chaos("start", node=3)
        assert_mirrored_again(source, destination, cli, topic)
