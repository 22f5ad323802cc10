"""Confluent's Parallel Consumer moves from a real Kafka while one record waits for a retry. It
lists the later records that it has finished in the metadata of its commit."""

import contextlib
import re

import harness
import pytest
from harness.clients.products import java_program
from harness.mirroring.commits import (
    BACKLOG,
    OFTEN,
    committed,
    start_lagging_mirror,
    wait_committed,
    write_backlog,
)
from harness.standby.backfill import DRAIN, RoundTrip

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(600)]

TIMEOUT_S = 90
NEW_RECORDS = 100


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return java_program("parallel", "ParallelWork", tmp_path_factory.mktemp("classes"))


@pytest.fixture
def trip(source, unique, tmp_path):
    with (harness.Heliograph(overrides={"group.initial.rebalance.delay.ms": 0}) as standby,
          contextlib.closing(RoundTrip(source, standby, unique("work"), tmp_path)) as trip):
        yield trip


@pytest.fixture
def work(program, running, trip):
    def run(cluster, until, failing=None):
        """Runs the consumer until it has finished the keys `until`. Returns all that it has
        finished. The keys count the records from 0."""
        with running([*program, cluster.bootstrap, trip.topic, str(failing)]) as process:
            def finished():
                keys = re.findall(r"^finished (\d+)\n", process.log.read_text(), re.MULTILINE)
                return set(map(int, keys))

            def is_done():
                missing = set(until) - {failing} - finished()
                assert not missing, f"{len(missing)} records were not processed"
                return True
            harness.eventually(is_done, TIMEOUT_S, "the records", interval=0.2)
            process.child.communicate(b"", TIMEOUT_S)
            return finished()
    return run


def assert_processes_new_records_after_a_failover(trip, work):
    trip.must("--stop", "--wait")
    trip.write(trip.standby, NEW_RECORDS)
    work(trip.standby, range(BACKLOG, BACKLOG + NEW_RECORDS))


@pytest.mark.parametrize("failing", [5, BACKLOG - 20], ids=["copied", "not-copied"])
def test_no_new_record_is_skipped_after_the_failover_of_a_lagging_mirror(trip, work, failing):
    topic = trip.topic
    write_backlog(trip)
    work(trip.kafka, range(BACKLOG), failing)
    offset, metadata = committed(trip.kafka, topic, topic)
    assert offset == failing and metadata
    end = start_lagging_mirror(trip)
    harness.eventually(lambda: committed(trip.standby, topic, topic)[0] == min(failing, end))
    assert_processes_new_records_after_a_failover(trip, work)


def test_no_new_record_is_skipped_after_the_failover_of_a_late_copy(trip, work):
    topic = trip.topic
    write_backlog(trip)
    work(trip.kafka, range(BACKLOG), failing=BACKLOG - 40)
    trip.cli.create(topic, trip.kafka.bootstrap, **OFTEN)
    trip.must("--start", "--from", "latest", "--wait")
    harness.eventually(lambda: committed(trip.standby, topic, topic)[0] == BACKLOG)
    assert_processes_new_records_after_a_failover(trip, work)


def test_no_finished_record_is_repeated_after_a_drain(trip, work):
    topic, failing = trip.topic, 5
    trip.mirror(history=10, settings=OFTEN)
    work(trip.kafka, range(10), failing)
    wait_committed(trip.standby, topic, topic, *committed(trip.kafka, topic, topic))
    trip.write(trip.kafka, 500)
    work(trip.kafka, range(10, 510), failing)
    trip.must("--stop", *DRAIN)
    trip.write(trip.standby, 1)
    assert work(trip.standby, [failing, 510]) == {failing, 510}
