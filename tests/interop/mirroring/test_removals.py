"""A start or a stop removes no record that its dry run did not count."""

import base64
import json

import harness
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import ConfigResource
from harness.clients import load
from harness.clusters.topics import create_topic, produce
from harness.mirroring.mirrors import EXACTLY_NONE

pytestmark = pytest.mark.mirroring

QUICK = {"log.retention.check.interval.ms": 100, "log.cleaner.backoff.ms": 100,
         "mirror.metadata.refresh.interval.ms": 1000}


@pytest.fixture(scope="module")
def clusters():
    with harness.Heliograph(1) as primary, harness.Heliograph(1, QUICK) as standby:
        standby.mirrors().create("standby", primary.bootstrap)
        primary.mirrors().create("back", standby.bootstrap)
        yield primary, standby


def exactly(count):
    return {"exact": count, "atLeast": count}


def run(cluster, mirror, topics, *arguments, code=0):
    """The report of a command, and its warnings and errors as one line."""
    done = cluster.mirrors().run(*arguments, "--mirror", mirror, "--topics", topics)
    assert done.returncode == code, done
    report = json.loads(done.stdout) if "--json" in arguments else done.stdout
    return report, " ".join((done.stdout + done.stderr).split())


def offsets(cluster, topic):
    return [offset for _, offset, _, _ in load.read_all(cluster.bootstrap, topic, 1)]


def set_config(cluster, topic, **settings):
    client = harness.admin(cluster.bootstrap)
    (change,) = client.alter_configs([ConfigResource("topic", topic, settings)]).values()
    change.result(30)


def fail_over(primary, standby, topic, **config):
    produce(primary, create_topic(primary, topic, 1, **config), 1000)
    run(standby, "standby", topic, "--start", "--wait")
    run(standby, "standby", topic, "--stop", "--wait")


@pytest.mark.promise_acknowledged_is_kept
def test_failback_keeps_what_the_source_has_deleted_until_it_is_exported(clusters, tmp_path):
    primary, standby = clusters
    fail_over(primary, standby, "deleted")
    admin = harness.admin(standby.bootstrap)
    (deletion,) = admin.delete_records([TopicPartition("deleted", 0, 900)]).values()
    deletion.result(30)
    for mode in (["--dry-run"], []):
        _, text = run(primary, "back", "deleted", "--start", *mode, code=1)
        assert "has 900 old records that the source has deleted" in text, text
    assert len(offsets(primary, "deleted")) == 1000

    produce(primary, "deleted", 5, first=1000)
    file = tmp_path / "saved.jsonl"
    run(primary, "back", "deleted", "--start", "--discard-local-records", "--export", file)
    saved = [base64.b64decode(json.loads(line)["key"]) for line in file.read_text().splitlines()]
    assert [int(key) for key in saved] == [*range(900), *range(1000, 1005)]
    harness.eventually(lambda: offsets(primary, "deleted") == list(range(900, 1000)))


@pytest.mark.long
def test_start_names_the_compacted_log_that_it_would_empty(clusters):
    primary, standby = clusters
    fail_over(primary, standby, "compacted", **{
        "cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})

    def is_compacted():
        produce(standby, "compacted", 1)
        return offsets(standby, "compacted")[0] == 1
    harness.eventually(is_compacted)
    report, _ = run(standby, "standby", "compacted", "--start", "--dry-run", "--json",
                    "--discard-local-records")
    assert report["topics"][0].get("recordsCopiedAgain") == exactly(999), report
    _, text = run(standby, "standby", "compacted", "--start", code=1)
    assert "999 records in compacted logs that must be copied again" in text, text
    _, text = run(standby, "standby", "compacted", "--start", "--discard-local-records", "--wait")
    assert "must be copied again" in text and offsets(standby, "compacted") == list(range(1000))


@pytest.mark.long
def test_stop_counts_what_retention_deletes(clusters):
    primary, standby = clusters
    for topic in ("expired", "rescued"):
        produce(primary, create_topic(primary, topic, 1), 1000)
    run(standby, "standby", "expired,rescued", "--start", "--wait")

    def is_warned(topic):
        _, text = run(standby, "standby", topic, "--stop", "--dry-run")
        return "deletes 1000 old records" in text
    for topic in ("expired", "rescued"):
        set_config(primary, topic, **{"retention.ms": "1"})
    harness.eventually(lambda: is_warned("expired") and is_warned("rescued"), 15)
    set_config(primary, "rescued", **{"retention.ms": "-1"})
    harness.eventually(lambda: not is_warned("rescued"))
    report, _ = run(standby, "standby", "expired,rescued", "--stop", "--json")
    assert [row["recordsExpired"] for row in report["partitions"]] == [exactly(1000), EXACTLY_NONE]
    harness.eventually(lambda: not offsets(standby, "expired"))
    assert len(offsets(standby, "rescued")) == 1000


def test_stop_counts_aborted_records_and_names_the_torn_transaction(clusters):
    primary, standby = clusters
    producer = Producer({"bootstrap.servers": primary.bootstrap, "transactional.id": "torn"})
    topics = [create_topic(primary, topic, 1) for topic in ("behind", "current")]
    producer.init_transactions(30)
    producer.begin_transaction()
    for topic in topics:
        for key in range(1000):
            producer.produce(topic, key=str(key))
    assert producer.flush(30) == 0
    both, cli = ",".join(topics), standby.mirrors()
    run(standby, "standby", both, "--start", "--wait")
    run(standby, "standby", "behind", "--pause")
    cli.wait_state("standby", "behind", "PAUSED")
    producer.commit_transaction(30)
    harness.eventually(lambda: len(offsets(primary, "behind")) == 1000)
    harness.eventually(lambda: len(offsets(standby, "current")) == 1000)

    def check(*mode):
        report, _ = run(standby, "standby", both, "--stop", "--json", *mode)
        behind, current = report["partitions"]
        assert current["recordsLost"]["atLeast"] == 0
        assert behind["recordsLost"]["atLeast"] in (1000, 1001), behind
        assert behind["recordsAborted"] == exactly(1000)
        assert current["recordsAborted"] == EXACTLY_NONE
        (torn,) = report["tornTransactions"]
        assert (torn["committedIn"], torn["abortedIn"]) == (["current-0"], ["behind-0"])
        return torn["producerId"]
    assert check("--dry-run") == check("--wait")
    assert offsets(standby, "behind") == []
    standby.kill()
    standby.restart()
    cli.wait_state("standby", "behind", "STOPPED")
    _, text = run(standby, "standby", both, "--stop", "--wait", "--verbose")
    assert f"producer id {check()} may be torn" in text and "with 1000 records" in text, text
