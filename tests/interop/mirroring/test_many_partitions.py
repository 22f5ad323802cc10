"""Thousands of mirrored partitions whose source comes and goes."""

import contextlib
import signal
import time

import harness
import pytest
from harness.clients import load
from harness.clusters.topics import create_topic, produce

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(1200)]

TOPICS, PARTITIONS = 10, 500


@contextlib.contextmanager
def silence(source):
    """Nothing from the source arrives, though its connections stay open."""
    process = source.processes[1].child
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def test_many_partitions_recover_from_a_flapping_link_to_the_source():
    """Short interruptions, then one after which every partition has FAILED. All go on by
    themselves, and nothing is lost."""
    settings = {"default.replication.factor": 1}
    # Kafka needs the memory for its waiting fetches of thousands of partitions.
    with harness.Kafka(nodes=1, java_options=["-Xmx2g"]) as source, \
            harness.Heliograph(nodes=3, overrides=settings) as destination:
        topics = [create_topic(source, f"many-{at}", PARTITIONS) for at in range(TOPICS)]
        cli = destination.mirrors()
        cli.create("many", source.bootstrap)
        cli.start("many", *topics)

        def wait_all(state, timeout):
            def reached():
                rows = cli.describe("many")
                states = {row["state"] for row in rows}
                assert len(rows) == TOPICS * PARTITIONS and states == {state}, states
                return rows
            return harness.eventually(reached, timeout, f"everything {state}", interval=1)

        wait_all("MIRRORING", 120)
        with load.Load(source.bootstrap, topics[0], rate=200) as steady:
            for seconds in (2, 5, 2, 8):
                with silence(source):
                    time.sleep(seconds)
                time.sleep(3)
            acknowledged = steady.stop()
        wait_all("MIRRORING", 120)
        for topic in topics[1:]:
            produce(source, topic, 100)
        with silence(source):
            wait_all("FAILED", 90)
        wait_all("MIRRORING", 180)
        # The source is the reference: its producer may duplicate a record while Kafka is frozen.
        expected = load.read_all(source.bootstrap, topics[0], PARTITIONS, timeout=120)

        def is_complete():
            copied = sum(row["destinationOffset"] for row in cli.describe("many"))
            return copied >= len(expected) + 100 * (TOPICS - 1)
        harness.eventually(is_complete, 120, "all records", interval=1)
        found = load.read_all(destination.bootstrap, topics[0], PARTITIONS, timeout=120)
        assert sorted(found) == sorted(expected)
        # Of a duplicated record, the copy at the acknowledged offset counts.
        copies = {key: (partition, offset, key, value) for partition, offset, key, value in found}
        copies.update({record[2]: record for record in found
                       if acknowledged.get(record[2]) == record[:2]})
        load.assert_kept(acknowledged, copies.values(), topics[0])
