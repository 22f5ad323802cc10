"""A copy that has missed tombstones is compared with its source, and repaired."""

import time

import harness
import pytest
from confluent_kafka import Producer
from harness.clients import confluent, load
from harness.clusters import segments
from harness.clusters.compaction import QUICK
from harness.clusters.topics import alter
from harness.commands import configs_tool
from harness.mirroring import commits
from harness.mirroring.mirrors import assert_drain_waits
from harness.mirroring.tombstones import FILLER, FORGETFUL, Table
from harness.standby.backfill import DRAIN
from harness.standby.cluster import Standby

pytestmark = pytest.mark.mirroring

SOURCES = [harness.Heliograph, pytest.param(harness.Kafka, marks=pytest.mark.long)]


@pytest.mark.parametrize("kind", SOURCES)
def test_keys_deleted_during_a_pause_are_removed_and_set_aside(kind):
    with kind(nodes=1, overrides=QUICK) as source, harness.Heliograph(nodes=3) as destination:
        table = Table(source, destination, "users")
        table.write(ann="1", bob="1", cy="1")
        table.write(bob="2")
        table.mirror()

        table.pause()
        table.write(cy="2")
        table.delete("bob")
        confluent.commit(source, "billing", "users", [2])
        table.resume()
        table.cli.must("--stop", *table.selection, *DRAIN)

        assert table.values(destination) == {"ann": "1", "cy": "2"}
        assert table.records(destination)[-1] == table.records(source)[-1]
        assert commits.committed(destination, "billing", "users")[0] == 2
        assert table.set_aside() == [{"bob"}] * 3
        assert table.stored() == [{"ann", "cy"}] * 3
        assert "removed from the copy, 2 in all" in table.report()


class UnevenKafka(harness.Kafka):
    """Only the first of its brokers compacts."""

    def _settings(self, node):
        return super()._settings(node) + f"log.cleaner.enable={str(node == 1).lower()}\n"


@pytest.mark.long
def test_keys_are_removed_after_an_election_of_a_broker_that_has_not_compacted(tmp_path):
    with (UnevenKafka(nodes=3, overrides=QUICK) as source,
          harness.Heliograph(nodes=1) as destination):
        harness.create_topic(source, "users", 1, replicas=[[1, 2]], **FORGETFUL)
        table = Table(source, destination, "users", exists=True)
        deleted = [f"key{number}" for number in range(10)]
        table.write(ann="1", **dict.fromkeys(deleted, "1"))
        table.mirror(**{"mirror.replication.throttled.replicas": "*",
                        "mirror.fetch.max.bytes": "1"})
        table.pause()
        table.delete(*deleted)
        for key in "bob", "cy", "dan":
            table.write(**{key: "1"})

        # The copy gets the holes from the first broker, but is too slow to compare its keys.
        brokers = "--entity-type", "brokers", "--entity-default", "--alter"
        configs_tool.must(destination, *brokers, "--add-config",
                          "mirror.replication.throttled.rate=1")
        table.cli.must("--resume", *table.selection)
        harness.eventually(lambda: "may keep keys" in table.report(), 60, "the suspicion")
        table.pause()
        configs_tool.must(destination, *brokers, "--delete-config",
                          "mirror.replication.throttled.rate")
        source.stop_node(1)

        file = tmp_path / "source.properties"
        file.write_text(f"bootstrap.servers={source.address(2)}\n")
        verify = "--verify", *table.selection, "--mirror-config", file
        assert "DIFFERENT" in table.cli.run(*verify).stdout

        table.resume()
        table.wait_repaired()
        assert table.set_aside() == [set(deleted)]
        table.cli.must(*verify)


def transactional_producer(cluster):
    client = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "t",
                       "log_level": 0})
    client.init_transactions(30)
    return client


@pytest.mark.long
def test_keys_of_transactions_are_removed_among_ordinary_overwrites():
    with (harness.Kafka(nodes=1, overrides=QUICK) as source,
          harness.Heliograph(nodes=1) as destination):
        table = Table(source, destination, "users")
        client = transactional_producer(source)

        def commit(**values):
            client.begin_transaction()
            for key, value in values.items():
                client.produce("users", key=key, value=value)
            client.commit_transaction(30)

        commit(ann="1", bob="1", cy="1", dan="1")
        table.mirror()
        table.pause()
        commit(ann="2", bob=None)
        table.overwrite("hot", 10)
        table.delete("cy", "bob")
        table.resume()

        table.wait_repaired()
        assert table.set_aside() == [{"bob", "cy"}]


@pytest.mark.long
def test_transaction_whose_marker_has_expired_ends_on_every_replica():
    forgets_producers = {"producer.id.expiration.ms": "2000",
                         "producer.id.expiration.check.interval.ms": "500"}
    with (harness.Kafka(nodes=1, overrides=QUICK | forgets_producers) as source,
          harness.Heliograph(nodes=3) as destination):
        table = Table(source, destination, "users")
        table.write(ann="1", bob="1")
        client = transactional_producer(source)
        client.begin_transaction()
        client.produce("users", key="ann", value="aborted")
        client.produce("users", key="bob", value="aborted")
        assert client.flush(30) == 0
        table.cli.create("users", source.bootstrap)
        table.cli.start("users", "users")
        harness.eventually(lambda: table.stored() == [{"ann", "bob"}] * 3 and len(
            load.read_all(destination.bootstrap, "users", 1, "read_uncommitted")) == 4)

        table.pause()
        client.abort_transaction(30)
        table.write(bob="2", cy="1")

        def has_no_transaction():
            table.write(**{FILLER: "."})
            batches = segments.replicas(source.data(), "users", 0)[0]
            return not any(batch.is_control for batch in batches)
        harness.eventually(lambda: not has_no_transaction(), 30, "the marker", interval=0.05)
        harness.eventually(has_no_transaction, 60, "the end of the marker", interval=0.15)
        table.resume()

        table.wait_repaired()
        assert table.set_aside() == [{"ann", "bob"}] * 3
        for file in segments.find(destination.data(), "users-0/*[0-9].log"):
            assert all(batch.producer_id == -1 for batch in segments.parse(file.read_bytes()))

        destination.kill()
        destination.restart()
        table.wait_copied()
        assert table.values(destination) == {"ann": "1", "bob": "2", "cy": "1"}
        assert "aborted" not in table.cli.notes("--stop", *table.selection, *DRAIN)


@pytest.mark.long
def test_records_whose_abort_was_missed_are_removed():
    """The producer's next commit would make them visible."""
    with (harness.Kafka(nodes=1, overrides=QUICK) as source,
          harness.Heliograph(nodes=1) as destination):
        table = Table(source, destination, "users")
        table.write(ann="1", bob="1")
        client = transactional_producer(source)
        client.begin_transaction()
        client.produce("users", key="ann", value="aborted")
        client.produce("users", key="bob", value=None)
        assert client.flush(30) == 0
        table.cli.create("users", source.bootstrap)
        table.cli.start("users", "users")
        harness.eventually(lambda: table.stored() == [{"ann", "bob"}] and len(
            load.read_all(destination.bootstrap, "users", 1, "read_uncommitted")) == 4)

        table.pause()
        client.abort_transaction(30)
        client.begin_transaction()
        client.produce("users", key="cy", value="1")
        client.commit_transaction(30)

        def has_only_the_commit_marker():
            table.write(**{FILLER: "."})
            batches = segments.replicas(source.data(), "users", 0)[0]
            # The abort is at offset 4, and is alone too until the commit is written.
            return [batch.base_offset > 4 for batch in batches if batch.is_control] == [True]
        harness.eventually(has_only_the_commit_marker, 60, interval=0.15)
        table.resume()

        table.wait_repaired()
        assert table.values(destination) == {"ann": "1", "bob": "1", "cy": "1"}
        assert table.set_aside() == [{"ann", "bob"}]


@pytest.mark.long
def test_copy_of_a_copy_waits_for_the_repair_of_its_source():
    with (harness.Heliograph(nodes=1, overrides=QUICK) as source,
          harness.Heliograph(nodes=3) as middle, harness.Heliograph(nodes=1) as last):
        table = Table(source, middle, "users")
        table.write(ann="1", bob="1")
        table.mirror()
        last.mirrors().create("users", middle.bootstrap)
        last.mirrors().start("users", "users")
        last.mirrors().wait_state("users", "users", "MIRRORING", lag=0)

        table.pause()
        table.delete("bob")
        table.resume()

        harness.eventually(lambda: table.values(last) == {"ann": "1"}, 60, "the last repair")


@pytest.mark.long
def test_copy_is_kept_if_the_source_has_lost_records():
    with (harness.Kafka(nodes=1, overrides={"log.cleaner.enable": "false"}) as source,
          harness.Heliograph(nodes=1) as destination):
        table = Table(source, destination, "users")
        table.write(ann="1")
        lost = table.write_segment(**{f"key{number}": "1" for number in range(20)})
        table.write_segment(bob="1")
        table.mirror()
        table.pause()
        lost += table.write_segment(cy="1")
        table.write_segment(dan="1")
        table.lose(lost)
        table.resume()

        message = assert_drain_waits(table.cli, "has lost records", *table.selection, *DRAIN)
        assert "kafka-mirrors --stop" in message
        assert "NOT READY" in table.report()
        assert table.cli.status("users").stdout.startswith("NOT READY")
        for options in ["--dry-run"], []:
            notes = " ".join(table.cli.notes("--stop", *table.selection, *options).split())
            assert "users: the copy may keep keys" in notes.replace("The copy", "the copy"), notes
        assert "key7" in table.values(destination) and table.set_aside() == [set()]

        admin = harness.admin(destination.bootstrap)
        admin.delete_topics(["users"])["users"].result()
        table.cli.start("users", "users")
        table.wait_copied()
        table.wait_repaired()


@pytest.mark.long
def test_overwrites_never_pass_for_the_tombstones_of_lost_records():
    with harness.Kafka(nodes=1, overrides=QUICK) as source, Standby(nodes=1) as standby:
        table = Table(source, standby, "users", **{
            "delete.retention.ms": "86400000", "min.compaction.lag.ms": "3600000",
            "max.compaction.lag.ms": "3600000"})
        table.write(ann="1")
        lost = table.write_segment(**{f"key{number}": "1" for number in range(20)})
        table.write_segment(bob="1")
        standby.run("create", "--from", source.bootstrap, "--on", standby.bootstrap, "--yes",
                    "--name", "users")
        table.wait_copied()

        def assert_kept():
            harness.eventually(lambda: "has lost records" in table.report(), 60, interval=0.2)
            assert "NOT READY" in table.report()
            assert "key7" in table.values(standby) and table.set_aside() == [set()]

        # No tombstone can have expired during this pause.
        table.pause()
        table.lose(lost)
        alter(source, "users", min_compaction_lag_ms="0")
        table.overwrite("hot", 40)
        table.resume()
        assert_kept()

        # During this one it can, but the loss is known by now.
        table.pause()
        alter(source, "users", delete_retention_ms="100")
        table.overwrite("hot", 40)
        standby.kill()
        standby.restart()
        table.resume()
        assert_kept()

        refused = standby.run("switchover", "--yes", "--timeout", "10s", code=3)
        assert "may keep keys" in " ".join((refused.stdout + refused.stderr).split())
        table.wait_copied()


@pytest.mark.long
def test_deletions_that_look_like_a_loss_are_repaired_with_consent():
    """The record's timestamp is old, but the copy knows that its pause was short."""
    with (harness.Heliograph(nodes=1, overrides=QUICK) as source,
          harness.Heliograph(nodes=1) as destination):
        table = Table(source, destination, "users")
        table.write(ann="1")
        table.producer.produce("users", key="bob", value="1", timestamp=1)
        assert table.producer.flush(30) == 0
        table.mirror()
        # The fetcher dates the source's end with its checks, which are a second apart.
        time.sleep(3)

        table.pause()
        table.delete("bob")
        alter(source, "users", delete_retention_ms="86400000")
        table.resume()
        harness.eventually(lambda: "mirror.follow.truncation=true" in table.report(), 60)
        assert "bob" in table.values(destination)

        configs_tool.must(destination, "--entity-type", "mirrors", "--entity-name", "users",
                          "--alter", "--add-config", "mirror.follow.truncation=true")
        table.wait_repaired()
        assert table.set_aside() == [{"bob"}]
