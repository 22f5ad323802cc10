"""Checks of mirror topics: equal to their source, read-only, and writable after a failover."""

import time

from confluent_kafka import KafkaError, Producer

import harness
from harness.clusters import segments

EXACTLY_NONE = {"exact": 0, "atLeast": 0}


def assert_copies_equal(source, destination, topic, partitions):
    """Every replica at the destination holds the source's batches, byte for byte."""
    total = 0
    for partition in range(partitions):
        original = segments.replicas(source.data(1), topic, partition)[0]
        copies = segments.replicas(destination.data(), topic, partition)
        assert len(copies) == destination.replication
        for index, copy in enumerate(copies):
            what = f"{topic}-{partition} replica {index}"
            segments.assert_equal(original, copy, what)
            segments.assert_monotonic(copy, what)
        total += len(original)
    assert total > 0, "nothing was compared"


def wait_equal(source, destination, topic, partitions, timeout=30):
    harness.eventually(
        lambda: assert_copies_equal(source, destination, topic, partitions) is None,
        timeout, f"equal copies of {topic}", interval=0.2)


def assert_drain_waits(cli, reason, *options):
    """Runs `--stop` with the options of a drain, which must time out and name `reason`. Returns
    its message.

    A drain can time out before the source has responded, so each attempt gets more time. Kafka
    can take seconds to describe even a few share groups, which other tests may have left.
    """
    for seconds in 5, 15, 45:
        done = cli.run("--stop", *options, "--timeout", f"{seconds}s", timeout=seconds + 60)
        message = " ".join(done.stderr.split())
        assert done.returncode != 0 and "Timed out" in message, done
        if reason in message:
            return message
    raise AssertionError(f"the drain has not waited for {reason!r}: {message}")


def assert_refuses_writes(cluster, topic, **settings):
    errors = []
    client = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0,
                       "message.timeout.ms": 10_000, **settings})
    for _ in range(5):
        client.produce(topic, value="not here", on_delivery=lambda error, _: errors.append(error))
    client.flush(20)
    assert len(errors) == 5
    # Not `None not in errors`: a KafkaError cannot be compared with None.
    assert all(error is not None for error in errors), "a write to a mirror topic was accepted"
    assert {error.code() for error in errors} <= {KafkaError.POLICY_VIOLATION,
                                                  KafkaError._FATAL}, errors
    assert any("POLICY" in str(error) or "olicy" in str(error) for error in errors), errors


def copied(mirrors, mirror, topic):
    """The number of records copied. No partition may have failed."""
    rows = mirrors.rows(mirror, topic)
    assert rows and all(row["state"] == "MIRRORING" for row in rows), rows
    return sum(row["destinationOffset"] for row in rows)


def wait_copied(mirrors, mirror, topic, count):
    harness.eventually(lambda: copied(mirrors, mirror, topic) == count, 60,
                       f"{count} records of {topic}", interval=0.2)


def recover_until_copied(mirrors, mirror, topic, count):
    """After a refused login, a partition would wait up to a minute for its next attempt."""
    def is_copied():
        mirrors.run("--recover", "--mirror", mirror, "--topics", topic)
        return copied(mirrors, mirror, topic) == count
    harness.eventually(is_copied, 90, f"{count} records of {topic}", interval=0.5)


def first_write(destination, topic, timeout=30):
    """Seconds until a write to the topic is acknowledged."""
    started = time.monotonic()

    def accepted():
        errors = []
        client = Producer({"bootstrap.servers": destination.bootstrap, "acks": "all",
                           "message.timeout.ms": 2000, "log_level": 0})
        client.produce(topic, key="after", value="failover",
                       on_delivery=lambda error, _: errors.append(error))
        client.flush(5)
        return errors == [None]
    harness.eventually(accepted, timeout, "a write to the failed-over topic")
    return time.monotonic() - started


def settled(destination, topic, partition):
    """The replicas once all are equal: one out of sync at the stop catches up later."""
    def equal():
        copies = segments.replicas(destination.data(), topic, partition)
        return copies if all(copy == copies[0] for copy in copies) else None
    return harness.eventually(equal, what=f"equal replicas of {topic}-{partition}")
