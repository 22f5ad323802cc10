"""What a start, its dry run and a stop report in unusual cases."""

import json

import harness
import pytest
from harness.clusters import segments
from harness.clusters.tiered import TieredKafka
from harness.clusters.topics import create_topic, produce
from harness.protocol import batches, wire
from harness.standby.backfill import RoundTrip

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(600)]


def test_start_that_waits_fails_for_a_pattern_without_topics(source, single, unique):
    stem, cli = unique("shop"), single.mirrors()
    orders, other = create_topic(source, f"{stem}-orders", 1), create_topic(source, stem, 1)
    cli.create(stem, source.bootstrap)
    start, typo = ("--start", "--mirror", stem, "--topics"), f"{stem}-order*"
    for arguments, code in [([typo, "--dry-run"], 0), ([typo], 0), ([typo, "--wait"], 1),
                            ([f"{other},{typo}", "--wait"], 1)]:
        done = cli.run(*start, *arguments)
        text = " ".join(done.stderr.split())
        assert done.returncode == code and "Did you mean" in text, done
        assert orders in text and f"try '{stem}-order.*'" in text, done
    cli.must(*start, f"{stem}-order.*", "--wait")


def test_stop_while_preparing_does_not_count_backfilled_records_as_lost(single, unique, tmp_path):
    with harness.Heliograph(nodes=1) as origin:
        trip = RoundTrip(origin, single, unique("preparing"), tmp_path)
        trip.fail_over()
        trip.write(single, 100)
        trip.push()
        trip.write(origin, 10)
        origin.chaos("inject", api="OffsetForLeaderEpoch", count=100_000,
                     effect={"error": "UNKNOWN_LEADER_EPOCH"})
        # The tool's own start would compare the logs first.
        with wire.Connection(single.bootstrap) as connection:
            identity = wire.topic_id(connection, trip.topic)
            assert wire.start_mirror_topic(connection, trip.topic, trip.topic, identity, 1) == 0
        trip.cli.wait_state(trip.topic, trip.topic, "PREPARING")
        for _ in range(2):
            report = json.loads(trip.must("--stop", "--json"))
            assert report["partitions"][0]["recordsLost"] == {"exact": None, "atLeast": 10}
        assert trip.cli.describe(trip.topic)[0]["lag"] == 10


@pytest.mark.long
def test_dry_run_estimates_the_size_of_a_tiered_topic(single):
    config = {"remote.storage.enable": "true", "local.retention.ms": 1, "segment.bytes": 1 << 20}
    with TieredKafka({"remote.fetch.max.wait.ms": 4000}) as kafka:
        topic, cli = create_topic(kafka, "tiered", 1, **config), single.mirrors()
        produce(kafka, topic, 5000, size=1000, **{"batch.size": 16384})
        directory, = segments.directories(kafka.data(), topic, 0)
        harness.eventually(lambda: not any(log.stat().st_size for log in directory.glob("*.log")),
                           180, "an empty local log")
        cli.create(topic, kafka.bootstrap)
        done = cli.run("--start", "--mirror", topic, "--topics", topic, "--dry-run", "--json")
    assert json.loads(done.stdout)["topics"][0]["bytesToCopy"] == pytest.approx(5e6, rel=0.1)
    assert "tiered storage" in " ".join(done.stderr.split())


@pytest.mark.long
def test_dry_run_fails_for_a_record_of_an_old_format(single):
    with harness.Kafka() as kafka:
        topic, cli = create_topic(kafka, "ancient", 1), single.mirrors()
        produce(kafka, topic, 1)
        directory, = segments.directories(kafka.data(), topic, 0)
        kafka.stop_node(1)
        (directory / f"{0:020}.log").write_bytes(batches.message(1))
        kafka.restart()
        produce(kafka, topic, 10)
        cli.create(topic, kafka.bootstrap)
        dry_run = "--start", "--mirror", topic, "--topics", topic, "--dry-run"
        done = cli.run(*dry_run)
        assert done.returncode == 1, done
        assert "format v0 or v1 at offset 0" in " ".join(done.stderr.split())
        cli.must(*dry_run, "--from", "latest")
