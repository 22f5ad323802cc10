"""Saves data directories with all that the protections of mirrors store, which every later build
must open. Run it once for each release, and commit the archive that it prints:

    HELIOGRAPH_BIN=target/release/heliograph \\
        .venv/bin/python tests/interop/save_released_protections.py

No tool shows every field, so it reads the metadata records back before it writes the archive.
"""

import contextlib
import io
import tempfile
import time
from pathlib import Path

import harness
from confluent_kafka import TopicCollection
from confluent_kafka.admin import ConfigResource
from harness.clients import confluent
from harness.clusters import released_protections, released_quorum
from harness.clusters.released_data import PASSWORD, new_archive
from harness.clusters.released_protections import problems
from harness.clusters.topics import alter
from harness.mirroring import commits
from harness.mirroring.tombstones import FORGETFUL, Table
from save_released_quorum import (
    HOST,
    add_mirror,
    copy_directories,
    listen_on_unused_addresses,
    write_archive,
)

FIRST_PORT = 7100
REPLICATED = {"mirror.replication.factor": "3"}
# While `throttled` is in effect, such a mirror copies a single batch.
SLOW = {**REPLICATED, "mirror.replication.throttled.replicas": "*", "mirror.fetch.max.bytes": "1"}
FOREVER = str(10**14)
# The time of a copy of offsets that has found none.
NO_GROUPS = -2


@contextlib.contextmanager
def throttled(standby):
    brokers = "kafka-configs", "--entity-type", "brokers", "--entity-default", "--alter"
    standby.tool(*brokers, "--add-config", "mirror.replication.throttled.rate=1")
    yield
    standby.tool(*brokers, "--delete-config", "mirror.replication.throttled.rate")


def add_table(source, standby, name, **settings):
    table = Table(source, standby, name)
    table.write(ann="1", bob="1", cy="1")
    table.mirror(**REPLICATED | settings)
    return table


def add_suspicion(source, standby):
    """The mirror is paused between the holes of a deletion and the source's end, so it has not
    compared the keys. It has copied a group's offset before."""
    table = add_table(source, standby, "suspected", **SLOW, **commits.OFTEN)
    confluent.commit(source, "billing", table.name, [2])
    commits.wait_committed(standby, "billing", table.name, 2, "")

    table.pause()
    table.delete("bob")
    for key in "dan", "eve", "fay":
        table.write(**{key: "1"})
    with throttled(standby):
        table.cli.must("--resume", *table.selection)
        harness.eventually(lambda: "may-lack-tombstones" in problems(table), what="the suspicion")
        table.pause()


def add_incomplete_copy(source, standby):
    """The mirror is paused before it has ever caught up."""
    harness.create_topic(source, "incomplete", 1)
    confluent.produce(source, "incomplete", 5, "copied-", **{"batch.num.messages": 1})
    cli = standby.mirrors()
    cli.create("incomplete", source.bootstrap, **SLOW, **commits.OFTEN)

    with throttled(standby):
        cli.start("incomplete", "incomplete")
        harness.eventually(lambda: standby.keys("incomplete"), 60, "the first record")
        harness.eventually(lambda: cli.rows("incomplete", "incomplete")[0]["noOffsetsToCopy"])
        cli.must("--pause", "--mirror", "incomplete", "--topics", "incomplete")
        cli.wait_state("incomplete", "incomplete", "PAUSED")


def add_loss(source, standby):
    """A deletion looks like a loss while the source claims to keep its tombstones. It no longer
    does so in the end, so only the stored loss prevents a repair."""
    table = add_table(source, standby, "lost")
    table.pause()
    table.delete("bob")
    alter(source, table.name, delete_retention_ms=FOREVER)
    table.resume()
    harness.eventually(lambda: "keys-lost-at-source" in problems(table), 60, "the loss")

    table.pause()
    alter(source, table.name, delete_retention_ms=FORGETFUL["delete.retention.ms"])


def add_kept_tombstone(source, standby):
    table = add_table(source, standby, "kept")
    table.cli.must("--stop", *table.selection, "--wait")
    table.write_locally(bob=None)
    released_protections.assert_keeps_tombstone(table)


def add_groups(source, standby):
    """Both groups are copied at offset 1. Then `moved` is excluded, and commits 2 here."""
    add_mirror(source, standby, "groups", **REPLICATED, **commits.OFTEN)
    for group in "copied", "moved":
        commits.commit(source, group, "groups", 1, "at the source")
        commits.wait_committed(standby, group, "groups", 1, "at the source")

    for key, value in released_protections.GROUPS_SETTINGS.items():
        standby.configure("mirrors", "groups", f"{key}=[{value}]")
    commits.commit(standby, "moved", "groups", 2, "here")
    harness.eventually(lambda: released_protections.GROUPS_FINDINGS
                       <= released_protections.findings(standby, "groups"), 60, "the check")


def add_begun_repair(source, standby, end):
    """Node 3 is away while the others remove `bob`. The source then deletes `cy` too, during a
    pause."""
    table = add_table(source, standby, "repairing")
    table.pause()
    table.delete("bob")
    end(standby, 3)
    harness.eventually(lambda: harness.in_sync(standby, table.name) == {1, 2}, 60)
    table.resume()
    table.wait_repaired()

    table.pause()
    table.delete("cy")


def add_dev(source, directory, is_killed):
    for topic in "selected", "unselected":
        harness.create_topic(source, topic, 1)
        confluent.produce(source, topic, 2, "copied-")
    source.configure("users", "alice", f"SCRAM-SHA-512=[password={PASSWORD}]")

    options = released_protections.mirror_from(source)
    with released_protections.new_dev(source.directory, *options) as dev:
        dev.mirrors().wait_state("source", "selected", "MIRRORING", lag=0)
        if not is_killed:
            assert dev.process.stop() == 0
    directory.mkdir(parents=True)
    dev.data().move(directory / "data")


def add_metadata_snapshot(standby):
    harness.create_topic(standby, "changing", 1, [[1]])
    admin, size = harness.admin(standby.bootstrap), 100_000
    while not all(snapshots(standby.data(node)) for node in standby.processes):
        size += 1
        resource = ConfigResource("topic", "changing", {"max.message.bytes": str(size)})
        admin.alter_configs([resource])[resource].result()


def snapshots(data):
    return list(data.glob("__cluster_metadata/snapshots/*.snapshot"))


class Fields(io.BytesIO):
    """Reads a metadata record from the field after its topic's id on. The layout is that of
    raft/testscripts/record_bytes_v1.txt."""

    def unsigned(self):
        (first,) = self.read(1)
        return first if first < 251 else int.from_bytes(self.read(2 << (first - 251)), "little")

    def signed(self):
        value = self.unsigned()
        return (value >> 1) ^ -(value & 1)

    def optional(self):
        return self.signed() if self.unsigned() else None

    def key_repair(self):
        return {"partition": self.signed(), "number": self.signed(), "is_running": self.unsigned(),
                "repaired": sorted(self.signed() for _ in range(self.unsigned())),
                "holes_from": self.signed(), "lost": self.optional(), "removed": self.signed(),
                "time": self.signed()}

    def source_end(self):
        partition, offset = self.signed(), self.optional()
        if offset is None:
            return {}
        return {"partition": partition, "offset": offset, "time": self.signed(),
                "copy_incomplete": self.unsigned()}

    def offsets_copied(self):
        return {"time": self.optional()}


def topic_ids(cluster):
    admin = harness.admin(cluster.bootstrap)
    topics = TopicCollection(["suspected", "incomplete", "lost", "repairing"])
    ids = {name: found.result().topic_id for name, found in admin.describe_topics(topics).items()}
    return {name: (it.get_most_significant_bits().to_bytes(8, signed=True)
                   + it.get_least_significant_bits().to_bytes(8, signed=True))
            for name, it in ids.items()}


def check_metadata(data, ids, source_end, began_ms):
    """A snapshot has the final records. A log also has the earlier ones, in any order."""
    (file,) = snapshots(data) or [data / "__cluster_metadata" / "raft" / "db"]
    content = file.read_bytes()
    assert b"\x01\x12heliograph.version\x06" in content

    def assert_has(kind, topic, **expected):
        number, read = kind
        parts = content.split(bytes([number, 16]) + ids[topic])[1:]
        records = [read(Fields(part)) for part in parts]
        for record in records:
            if (record.get("time") or 0) > began_ms:
                record["time"] = "recent"
        assert any(expected.items() <= record.items() for record in records), (topic, records)

    repair, end = (47, Fields.key_repair), (80, Fields.source_end)
    copy = 81, Fields.offsets_copied
    assert_has(repair, "suspected", number=0, holes_from=3, lost=None)
    assert_has(repair, "lost", number=0, holes_from=3, lost=1)
    assert_has(repair, "repairing", number=1, is_running=True, repaired=[1, 2], removed=1,
               time="recent")
    assert_has(end, "suspected", offset=source_end, time="recent", copy_incomplete=False)
    assert_has(end, "incomplete", offset=5, time="recent", copy_incomplete=True)
    assert_has(copy, "suspected", time="recent")
    assert_has(copy, "incomplete", time=NO_GROUPS)
    return True


def check_files(directory):
    for node in 1, 2, 3:
        is_repaired = any((directory / f"standby-{node}").glob("repairing-0/*.truncated.log"))
        assert is_repaired == (node != 3), node

    dev = directory / "dev" / "data"
    assert (dev / "mirror-from.login").exists()
    assert "selected" in (dev / "mirror-from.topics").read_text().split(",")


def save(directory, is_killed):
    def end(cluster, *nodes):
        (cluster.kill if is_killed else cluster.stop)(*nodes)

    began_ms = time.time_ns() // 1_000_000
    with released_quorum.new_source() as source, released_quorum.new_standby() as standby:
        listen_on_unused_addresses(source, FIRST_PORT)
        listen_on_unused_addresses(standby, FIRST_PORT + 10)
        source.login_address = f"{HOST}:{FIRST_PORT}"
        source.nodes[1].settings["listeners"] += f",SASL_PLAINTEXT://{source.login_address}"
        released_protections.allow_login(source)
        source.start()
        standby.start()

        add_suspicion(source, standby)
        add_incomplete_copy(source, standby)
        add_loss(source, standby)
        add_kept_tombstone(source, standby)
        add_groups(source, standby)
        add_dev(source, directory / "dev", is_killed)
        add_begun_repair(source, standby, end)

        ids, source_end = topic_ids(standby), source.read("suspected")[-1].offset() + 1
        harness.eventually(lambda: check_metadata(standby.data(1), ids, source_end, began_ms))
        if not is_killed:
            add_metadata_snapshot(standby)
        # Its timestamp is later than all times in the metadata.
        harness.create_topic(source, "newest", 1)
        confluent.produce(source, "newest", 1)

        end(standby)
        end(source)
        copy_directories(source, standby, directory)

    for node in 1, 2:
        assert bool(snapshots(directory / f"standby-{node}")) != is_killed
        check_metadata(directory / f"standby-{node}", ids, source_end, began_ms)
    check_files(directory)


def main():
    path = new_archive("-protections")
    with tempfile.TemporaryDirectory() as directory:
        save(Path(directory, "killed"), is_killed=True)
        save(Path(directory, "stopped"), is_killed=False)
        write_archive(path, Path(directory))
    print(path)


if __name__ == "__main__":
    main()
