"""This build opens what the protections of mirrors have stored in every release, as
save_released_protections.py wrote it, and goes on protecting.

If this fails, users could not upgrade. Fix the code, and never write an archive again.
"""

import contextlib
import json
import re
import socket

import harness
import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from harness.clients import confluent, load
from harness.clusters import released_protections, released_quorum, servers
from harness.clusters.released_protections import problems
from harness.clusters.released_quorum import connect
from harness.mirroring import commits
from harness.mirroring.tombstones import Table

pytestmark = pytest.mark.mirroring

# Each with the level of `heliograph.version` in its archive.
RELEASES = {"0.1.0": 2}


@pytest.mark.parametrize("end", ["stopped", "killed",
                                 pytest.param("rebooted", marks=pytest.mark.long)])
@pytest.mark.parametrize("release", list(RELEASES))
def test_protections_of_a_release_are_opened_and_go_on(release, end, tmp_path):
    with released_quorum.unpacked(f"{release}-protections", end, tmp_path) as (source, standby):
        released_protections.allow_login(source)
        source.start(wait=False)
        standby.start(1, 2)
        source.start()
        repairing, suspected, lost, kept = (
            Table(source, standby, name, exists=True)
            for name in ("repairing", "suspected", "lost", "kept"))

        # No mirror is connected yet, so all that these find comes from the archive.
        check_level(standby, RELEASES[release])
        check_begun_repair(repairing)
        check_suspicion(suspected)
        check_last_known_source(source, standby)
        check_stored_comparison(standby)
        check_incomplete_copy_reports_its_loss(standby)

        for table in suspected, lost, repairing:
            connect(source, standby, table.name)
            table.cli.must("--resume", *table.selection)
        check_groups(source, standby)
        check_kept_tombstone(kept)
        wait_removed(suspected, "bob")
        check_loss(lost)
        check_next_repair(repairing)
        check_dev(source, tmp_path / end / "dev")


def wait_removed(table, *keys):
    """Waits until every replica has set these keys aside, and the copy has the source's others."""
    def is_repaired():
        assert table.set_aside() == [set(keys)] * 3
        assert "may-lack-tombstones" not in problems(table)
        return True
    harness.eventually(is_repaired, 60, f"the repair of {table.name}", interval=0.2)

    copied = set(table.destination.keys(table.name))
    assert copied == set(table.source.keys(table.name)) and copied.isdisjoint(keys)


def wait_stored(table, expected):
    """A compaction may replace a file while it is read."""
    harness.eventually(lambda: table.stored() == expected, what=f"the stored keys {expected}")


def paused_row(standby, mirror):
    (row,) = standby.mirrors().wait_state(mirror, mirror, "PAUSED")
    return row


def check_level(standby, level):
    described = standby.tool("kafka-features", "describe")
    assert re.search(rf"heliograph.version\s.*FinalizedVersionLevel: {level}\s", described)


def check_begun_repair(table):
    """Only the stored repair tells node 3 to compare its log with the leader's."""
    standby = table.destination
    paused_row(standby, table.name)
    assert "may-lack-tombstones" not in problems(table)
    assert table.set_aside() == [{"bob"}, {"bob"}, set()]
    wait_stored(table, [{"ann", "cy"}, {"ann", "cy"}, {"ann", "bob", "cy"}])

    standby.start(3)
    standby.wait_in_sync()
    assert table.set_aside() == [{"bob"}] * 3
    wait_stored(table, [{"ann", "cy"}] * 3)


def check_next_repair(table):
    """A description shows the stored count of removed records only for a week after a repair."""
    wait_removed(table, "bob", "cy")
    harness.eventually(lambda: problems(table)["keys-removed"] == {"records": 2}, what="the count")


def check_last_known_source(source, standby):
    records = source.read("suspected")
    first, last = (record.timestamp()[1] for record in (records[0], *source.read("newest")))

    row = paused_row(standby, "suspected")
    assert row["sourceOffset"] == records[-1].offset() + 1 > row["destinationOffset"], row
    assert not row["copyIncomplete"]
    assert first < row["sourceHeardMs"] < last and first < row["offsetsCopiedMs"] < last, row

    row = paused_row(standby, "incomplete")
    assert (row["sourceOffset"], row["copyIncomplete"], row["noOffsetsToCopy"]) == (5, True, True)


def check_stored_comparison(standby):
    harness.eventually(lambda: released_protections.GROUPS_FINDINGS
                       <= released_protections.findings(standby, "groups"), what="the findings")


def check_incomplete_copy_reports_its_loss(standby):
    missing = 5 - len(standby.keys("incomplete"))
    report = standby.mirrors().must(
        "--stop", "--mirror", "incomplete", "--topics", "incomplete", "--wait", "--json")
    (row,) = json.loads(report)["partitions"]
    assert missing > 0 and row["recordsLost"] == {"exact": None, "atLeast": missing}, row


def check_kept_tombstone(table):
    standby = table.destination
    table.cli.wait_state(table.name, table.name, "STOPPED")
    released_protections.assert_keeps_tombstone(table)

    standby.configure("mirrors", table.name, "mirror.keep.tombstones=false")
    released_protections.compact_until(table, lambda keys: "bob" not in keys)


def check_suspicion(table):
    row = paused_row(table.destination, table.name)
    assert "may-lack-tombstones" in problems(table)
    assert "bob" in table.destination.keys(table.name)
    # The rest of the source's log has no hole that could raise a new suspicion.
    offsets = {record.offset() for record in table.source.read(table.name)}
    assert offsets >= set(range(row["destinationOffset"], row["sourceOffset"]))


def check_loss(table):
    """A new comparison takes the missing record for a deletion, but must not remove it yet."""
    loss = harness.eventually(lambda: problems(table)["keys-lost-at-source"], 60, "the loss")
    assert loss == {"offset": 1}
    assert "bob" in table.destination.keys(table.name)

    table.destination.configure("mirrors", table.name, "mirror.follow.truncation=true")
    wait_removed(table, "bob")


def check_groups(source, standby):
    """The mirror copies the group `copied`, and leaves the excluded group `moved` alone."""
    settings = standby.tool("kafka-configs", "--describe", "--entity-type", "mirrors",
                            "--entity-name", "groups")
    for key, value in released_protections.GROUPS_SETTINGS.items():
        assert f"{key}={value} " in settings
    assert "mirror.groups.sync.after.records=" not in settings
    assert commits.committed(standby, "copied", "groups") == (1, "at the source")
    assert commits.committed(standby, "moved", "groups") == (2, "here")

    connect(source, standby, "groups")
    confluent.produce(source, "groups", 3, "new-")
    commits.commit(source, "moved", "groups", 3, "at the source")
    # The copy of the second commit begins after that of the first has ended.
    for offset in 3, 4:
        commits.commit(source, "copied", "groups", offset, "at the source")
        commits.wait_committed(standby, "copied", "groups", offset, "at the source")
    assert commits.committed(standby, "moved", "groups") == (2, "here")

    commits.commit(standby, "moved", "groups", 5, "here")
    assert commits.committed(standby, "moved", "groups") == (5, "here")
    with contextlib.closing(confluent.consumer(standby, "copied")) as client:
        harness.eventually(lambda: is_refused(client), what="the refusal of a copied group")


def is_refused(client):
    """A source that is slow to respond causes another error first."""
    with pytest.raises(KafkaException) as error:
        client.commit(offsets=[TopicPartition("groups", 0, 5)], asynchronous=False)
    return error.value.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED


def check_dev(source, directory):
    """The directory remembers its mirror's login and topics without `--mirror-from`."""
    dev = released_protections.new_dev(
        directory, "--listen", "0.0.0.0", "--advertise", "127.0.0.1")
    # With the port taken, a start that binds anything fails for another reason.
    with socket.create_server(("127.0.0.1", dev.ports[0])):
        refused = servers.run(*dev.command(directory / "ready.json")[1:])
    assert refused.returncode == 1 and "mirror.allow.open.listeners" in refused.stderr, refused

    with released_protections.new_dev(directory) as dev:
        assert len(load.read_all(dev.bootstrap, "selected", 1)) == 2
        refused = dev.mirrors().run("--start", "--mirror", "source", "--topics", "unselected")
        assert "copies only its --topics" in " ".join(refused.stderr.split()), refused
        for action in "--pause", "--resume":
            dev.mirrors().must(action, "--mirror", "source", "--topics", "selected")

    confluent.produce(source, "selected", 1, "new-")
    with released_protections.new_dev(directory, *released_protections.mirror_from(source)) as dev:
        harness.eventually(lambda: len(load.read_all(dev.bootstrap, "selected", 1)) == 3)
