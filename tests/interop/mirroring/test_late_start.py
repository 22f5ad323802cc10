"""Copies of a real Kafka that begin at a time or at its end."""

import json
import time
from datetime import UTC, datetime

import harness
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewPartitions
from harness.clients import load
from harness.clusters.topics import alter, create_topic, produce
from harness.mirroring.mirror_sync import committed, consume

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(180)]

HOUR = 3600


@pytest.fixture(scope="module")
def cli(source, synced):
    synced.mirrors().create("late", source.bootstrap)
    return synced.mirrors()


def producer(source, **settings):
    return Producer({"bootstrap.servers": source.bootstrap, "linger.ms": 1000, **settings})


def write(client, topic, *hours_ago, partition=0):
    """A batch of records of 1 kB with these ages."""
    client.list_topics(topic, 10)
    for index, age in enumerate(hours_ago):
        client.produce(topic, "x" * 1000, str(index), partition=partition,
                       timestamp=int((time.time() - age * HOUR) * 1000))
    assert client.flush(20) == 0


def wait_offsets(cluster, topic, expected, partitions=1):
    def are_there():
        found = load.read_all(cluster.bootstrap, topic, partitions)
        assert [offset for _, offset, *_ in sorted(found)] == list(expected)
        return True
    harness.eventually(are_there)


def start(cli, topics, position, *more):
    done = cli.run("--start", "--mirror", "late", "--topics", topics, "--from", position, *more)
    assert done.returncode == 0, done
    return done


def test_last_hour_is_sized_and_copied_but_compacted_topics_are_whole(source, synced, cli, unique):
    topic, group = create_topic(source, unique("recent"), 1), unique("slow")
    table = create_topic(source, unique("table"), 1, **{"cleanup.policy": "compact"})
    for name in (topic, table):
        write(producer(source), name, *[3] * 70, *[0] * 30)
    consume(source, topic, group, 5)

    moment = datetime.fromtimestamp(time.time() - HOUR, UTC).isoformat()
    for position, count in (("earliest", 100), (moment, 30), ("latest", 0)):
        size, = json.loads(start(cli, topic, position, "--dry-run", "--json").stdout)["topics"]
        assert size["offsetsToCopy"] == count
        assert size["bytesToCopy"] == pytest.approx(count * 1000, rel=0.1)
    assert "130 offsets, about 13" in start(cli, f"{topic},{table}", "1h", "--dry-run").stdout

    assert "copied whole" in start(cli, f"{topic},{table}", "1h", "--wait").stderr
    wait_offsets(synced, topic, range(70, 100))
    wait_offsets(synced, table, range(100))
    assert "only to topics that are new" in start(cli, topic, "earliest").stderr
    findings = cli.findings("late")
    (partial,) = [it for it in findings if it["code"] == "partial-copies"]
    assert [item["fields"]["name"] for item in partial["items"]] == [topic]
    cli.stop("late", topic)
    assert committed(synced, topic, group) == 70


def test_transactions_at_the_start_position_keep_their_outcomes(source, synced, cli, unique):
    ended, unended = (create_topic(source, unique(name), 1) for name in ("ended", "open"))
    client = producer(source, **{"transactional.id": unique("writer")})
    client.init_transactions(60)
    client.begin_transaction()
    write(client, ended, 3)
    write(client, ended, 3, 0, 0)
    client.abort_transaction(30)
    write(producer(source), unended, 0, 0)
    client.begin_transaction()
    write(client, unended, 0, 0)
    write(client, ended, 0)

    start(cli, ended, "1h", "--wait")
    start(cli, unended, "latest", "--wait")
    assert [cli.rows("late", topic)[0]["logStartOffset"] for topic in (ended, unended)] == [2, 2]
    client.commit_transaction(30)
    wait_offsets(synced, ended, [5])
    wait_offsets(synced, unended, [2, 3])


def test_setting_spares_what_the_source_adds_later(source, synced, cli, unique):
    first = create_topic(source, unique("found"), 1)
    produce(source, first, 10)
    cli.create("found", source.bootstrap,
               **{"topics.include": f"{first}.*", "mirror.start.position": "latest"})
    assert cli.wait_state("found", first, "MIRRORING", lag=0)[0]["logStartOffset"] == 10

    synced.kill()
    admin = harness.admin(source.bootstrap)
    admin.create_partitions([NewPartitions(first, 2)])[first].result(20)
    second = create_topic(source, f"{first}-later", 1)
    write(producer(source), first, 3, 3, partition=1)
    write(producer(source), second, 3, 3)
    synced.restart()
    for topic, partitions in ((first, 2), (second, 1)):
        cli.wait_state("found", topic, "MIRRORING", partitions, lag=0)
        wait_offsets(synced, topic, [0, 1], partitions)


def test_start_of_an_existing_topic_warns_if_the_source_keeps_less(source, synced, cli, unique):
    topic = create_topic(source, unique("short"), 1, **{"retention.ms": "3600000"})
    assert "keeps less" not in start(cli, topic, "earliest", "--wait").stderr
    cli.must("--stop", "--mirror", "late", "--topics", topic, "--wait")
    assert "keeps less" not in start(cli, topic, "earliest", "--dry-run").stderr
    alter(synced, topic, retention_ms="-1")
    warning = ("The source keeps less data: retention.ms is -1 on the destination, "
               "3600000 at the source.")
    harness.eventually(lambda: warning in start(cli, topic, "earliest", "--dry-run").stderr)
