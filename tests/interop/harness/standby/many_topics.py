"""Takes many small topics and groups from a distant Kafka to a standby and back."""

import json
import struct

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

import harness
from harness.hosts.relay import OFFSET_COMMIT
from harness.protocol import group_offsets, wire
from harness.standby.backfill import DRAIN, promptly, write_properties

TIMEOUT = 900
RECORDS = 3

KAFKA = {"log.index.size.max.bytes": 4096}
# Periodic syncs would be mistaken for a part of an operation.
STANDBY = {"mirror.metadata.refresh.interval.ms": 3_600_000}


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def partition_zero(topic):
    return struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0)


def write(cluster, topics):
    errors = []
    client = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0,
                       "enable.idempotence": True})
    for topic in topics * RECORDS:
        client.produce(topic, topic, partition=0, on_delivery=lambda it, _: errors.append(it))
    assert client.flush(TIMEOUT) == 0 and not any(errors), next(filter(None, errors), None)


def ends(cluster, topics):
    with wire.Connection(cluster.bootstrap) as connection:
        return [wire.log_ends(connection, topic, 1)[0] for topic in topics]


def commit(cluster, topics, lag):
    """Each topic's group, which has the same name, is left with `lag` records to read."""
    with wire.Connection(cluster.bootstrap) as connection:
        connection.call(group_offsets.FIND_COORDINATOR, 0, string("any"), flexible=False)
        for topic, end in zip(topics, ends(cluster, topics), strict=True):
            body = (string(topic) + struct.pack(">ihq", -1, 0, -1) + partition_zero(topic)
                    + struct.pack(">qh", end - lag, 0))
            harness.eventually(lambda body=body: connection.call(
                OFFSET_COMMIT, 2, body, flexible=False)[0].data.endswith(b"\0\0"))


def lags(cluster, topics):
    found = set()
    with wire.Connection(cluster.bootstrap) as connection:
        for topic, end in zip(topics, ends(cluster, topics), strict=True):
            named = partition_zero(topic)
            reader, _ = connection.call(wire.OFFSET_FETCH, 1, string(topic) + named, False)
            reader.take(len(named))
            found.add(end - reader.int64())
    return found


def sync(cluster, mirror):
    """Copies settings and offsets now, with the request that ends a drain."""
    check = struct.pack(">ibb3?", 30_000, 1, 1, False, False, False) + wire.TAGS
    body = wire.compact_string(mirror) + b"\0\0" + check + wire.TAGS
    with wire.Connection(cluster.bootstrap, TIMEOUT) as connection:
        connection.call(wire.COPY_MIRROR_OFFSETS, 0, body)


def there_and_back(kafka, standby, count, measured):
    """Runs each operation within `measured(name)`, and checks its result. Both clusters have one
    node. There are `count` topics and as many groups."""
    topics, cli = [f"many-{at:04}" for at in range(count)], standby.mirrors()
    admin = harness.admin(kafka.bootstrap)
    new = [NewTopic(topic, 1, 1) for topic in topics]
    for created in admin.create_topics(new, request_timeout=TIMEOUT).values():
        created.result()
    harness.eventually(lambda: set(ends(kafka, topics)) == {0}, TIMEOUT, "leaders", 0.5)
    write(kafka, topics)
    commit(kafka, topics, 2)
    config, saved = standby.directory / "kafka.properties", standby.directory / "saved.jsonl"
    write_properties(config, {"bootstrap.servers": kafka.far})
    cli.create("far", kafka.far, **{"mirror.groups.sync.interval.ms": 3_600_000})
    every, source = ("--topics", "many-.*"), ("--mirror-config", config)

    def run(name, *arguments):
        with measured(name):
            return cli.must("--mirror", "far", *arguments, timeout=TIMEOUT)

    run("first start", "--start", "--wait", *every)
    commit(kafka, topics, 1)
    with measured("sync"):
        sync(standby, "far")
    assert lags(standby, topics) == {1}
    with measured("status"):
        checked = str(cli.findings("far"))
    assert "no group that the mirror can see is left out" in checked, checked
    rows = json.loads(run("--verify", "--verify", "--json", *source))["partitions"]
    assert [row["equal"] for row in rows] == [[{"first": 0, "last": RECORDS - 1}]] * count
    run("drain", "--stop", *DRAIN, *every)
    # Half of the topics keep their offsets, and half have records to export.
    write(kafka, topics[::2])
    write(standby, topics)
    commit(standby, topics, 1)
    ends_before_swap = ends(standby, topics[1::2])
    with measured("plan of the failback"):
        cli.fail_back("far", config, "--dry-run", timeout=TIMEOUT)
    with measured("failback"):
        cli.fail_back("far", config, *promptly(("--export", saved)), timeout=TIMEOUT)
    exported = [json.loads(line)["topic"] for line in saved.read_text().splitlines()]
    assert exported == sorted(topics[::2] * RECORDS)
    assert set(ends(kafka, topics[::2])) == {3 * RECORDS}
    assert ends(kafka, topics[1::2]) == ends_before_swap
    assert lags(kafka, topics) == {1}
    harness.eventually(lambda: ends(standby, topics) == ends(kafka, topics), what="equal ends")
