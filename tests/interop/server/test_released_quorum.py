"""This build opens the three voters of every release, as save_released_quorum.py wrote them, and
continues their work.

If this fails, users could not upgrade. Fix the code, and never write an archive again.
"""

import json
import re

import harness
import pytest
from harness.clients import confluent
from harness.clusters import released_quorum, segments, servers
from harness.clusters.metrics import Scrape
from harness.clusters.released_quorum import connect, wait_keys
from harness.commands import dump_log
from harness.mirroring.mirrors import assert_refuses_writes
from harness.protocol.group_offsets import stored_offsets
from harness.protocol.share_offsets import ACCEPT, NON_EMPTY_GROUP
from harness.standby import backfill

pytestmark = pytest.mark.mirroring

RELEASES = ["0.1.0"]

COPIED = ["copied-0", "copied-1"]
FIRST = ["first-0", "first-1", "first-2"]
SET_ASIDE = ["truncated-0/*.truncated.log", "damaged-0/*.damaged", "torn-0/*.torn.*",
             "stray-0.*-stray/*.log"]


@pytest.mark.parametrize("end", ["stopped", "killed",
                                 pytest.param("rebooted", marks=pytest.mark.long)])
@pytest.mark.parametrize("release", RELEASES)
def test_quorum_of_a_release_is_opened_and_continues_its_work(release, end, tmp_path):
    with released_quorum.unpacked(f"{release}-quorum", end, tmp_path) as (source, standby):
        set_aside = read_set_aside_files(standby.data(1))
        source.start(wait=False)
        standby.start()
        source.start()

        check_metadata(standby)
        check_failed_partition(standby)
        check_paused_mirror(source, standby)
        check_forwarding_mirror(source, standby)
        check_finished_failback(source, standby)
        check_begun_failback(source, standby, tmp_path / "only-on-source.jsonl")
        check_share_group(standby)
        check_streams_group(standby)
        check_set_aside_files(standby, set_aside)
        check_damaged_partition(standby)
        check_failed_partition_recovers(source, standby)


def read_set_aside_files(data):
    found = {}
    for pattern in SET_ASIDE:
        (path,) = data.glob(pattern)
        found[path] = path.read_bytes()
    return found


def check_metadata(standby):
    """The topic `newest` and this setting are only in the log, and the rest is in the snapshot."""
    for node in standby.nodes:
        assert any(standby.data(node).glob("__cluster_metadata/snapshots/*.snapshot"))
        harness.eventually(lambda: ("newest", 0) in servers.metadata(
            standby.address(node)).partitions, what=f"the newest topic on node {node}")

    quorum = standby.tool("kafka-metadata-quorum", "describe", "--status")
    voters = json.loads(re.search(r"CurrentVoters: +(.*)", quorum)[1])
    assert [voter["id"] for voter in voters] == [1, 2, 3]

    assert "max.message.bytes=54321" in standby.tool(
        "kafka-configs", "--describe", "--topic", "words")
    wait_keys(standby, "newest", ["first-0", "first-1"])


def check_failed_partition(standby):
    """The source is not connected yet, so the reason comes from the archive."""
    (row,) = standby.mirrors().wait_state("failed", "failed", "FAILED")
    assert row["reason"]["code"] == "diverged"
    assert {"offset": 2, "records": 2}.items() <= row["reason"]["fields"].items()
    wait_keys(standby, "failed", [*COPIED, "lost-0", "lost-1"])


def check_failed_partition_recovers(source, standby):
    confluent.produce(source, "failed", 1, "new-")
    connect(source, standby, "failed")
    standby.mirrors().start("failed", "failed", discard=True)
    wait_keys(standby, "failed", [*COPIED, "new-0"])


def check_paused_mirror(source, standby):
    connect(source, standby, "paused")
    standby.mirrors().wait_state("paused", "paused", "PAUSED")
    wait_keys(standby, "paused", COPIED)

    standby.mirrors().must("--resume", "--mirror", "paused", "--topics", "paused")
    wait_keys(standby, "paused", [*COPIED, "waiting-0", "waiting-1"])


def check_forwarding_mirror(source, standby):
    earlier = [*COPIED, "forwarded-0", "forwarded-1"]
    wait_keys(standby, "forwarding", earlier)
    for cluster in source, standby:
        assert stored_offsets(cluster, "shipping", "forwarding") == {0: 3}

    connect(source, standby, "forwarding")
    confluent.produce(standby, "forwarding", 1, "new-", **{"enable.idempotence": True})
    confluent.commit(standby, "shipping", "forwarding", [5])
    for cluster in source, standby:
        assert cluster.keys("forwarding") == [*earlier, "new-0"]
        assert stored_offsets(cluster, "shipping", "forwarding") == {0: 5}


def check_finished_failback(source, standby):
    """The standby's log is the one that the failback has swapped in."""
    wait_keys(standby, "returned", [*COPIED, "local-0"])

    connect(source, standby, "returned")
    confluent.produce(source, "returned", 1, "new-")
    wait_keys(standby, "returned", [*COPIED, "local-0", "new-0"])


def check_begun_failback(source, standby, file):
    """The interrupted run has saved the source's own records, and copied the early ones. The next
    run repeats neither."""
    own = ["only-on-source-0", "only-on-source-1"]
    early, late = ["early-0", "early-1", "early-2"], ["late-0", "late-1"]
    standby.mirrors().wait_state("failback", "failback", "STOPPED")
    status = standby.mirrors().status("failback", "--json")
    assert json.loads(status.stdout)["verdict"] == "failing-back"
    wait_keys(standby, "failback", COPIED + early + late)
    assert source.keys("failback") == COPIED + own + early
    # The standby's second copy has followed the source that far.
    (staging,) = standby.data(1).glob("failback+*-0")
    assert sum(batch.count for batch in segments.read(staging)) == len(COPIED + own + early)

    done = standby.mirrors().fail_back(
        "failback", source.bootstrap, "--quiet-period", "200ms", "--json", "--export", file,
        *released_quorum.LEAVE_BEHIND)
    assert json.loads(done.stdout)["recordsCopied"] == len(late)
    assert not file.exists()

    confluent.produce(source, "failback", 1, "new-")
    for cluster in source, standby:
        wait_keys(cluster, "failback", COPIED + own + early + late + ["new-0"])
        offsets = {record.key(): record.offset() for record in cluster.read("failback")}
        assert stored_offsets(cluster, "billing", "failback") == {0: offsets[b"early-1"]}
    assert_refuses_writes(standby, "failback")


def check_share_group(standby):
    confluent.produce(standby, "jobs", 1)
    group = released_quorum.share_group(standby)
    group.wait_start(2)
    assert group.delete() == NON_EMPTY_GROUP

    with group.worker(1) as worker:
        records = released_quorum.acquire(worker, 3)
        # The partition, the offset, and the number of deliveries.
        assert records == [(0, 2, 2), (0, 5, 2), (0, 6, 1)]
        worker.acknowledge(records, ACCEPT)
    group.wait_start(7)


def check_streams_group(standby):
    group = released_quorum.streams_group(standby)
    description = group.describe()
    assert description.state == "Stable"
    assert (description.sources, description.changelogs) == (["words"], [group.changelog])
    (member,) = description.members
    assert (member.process, member.active_tasks) == ("process", [("0", [0, 1])])
    assert stored_offsets(standby, group.name, "words") == {0: 1}
    state = backfill.read(standby, group.changelog, 2)
    assert sorted(record.key for record in state) == [b"count-0", b"count-1"]

    epoch = group.heartbeat(member.epoch)
    assert group.commit(epoch, 2) == 0
    assert stored_offsets(standby, group.name, "words") == {0: 2}


def check_set_aside_files(standby, saved):
    assert read_set_aside_files(standby.data(1)) == saved
    truncated, _, _, stray = saved
    assert dumped_keys(truncated) == ["only-on-1-0", "only-on-1-1"]
    assert dumped_keys(stray) == FIRST

    # No log has taken these records back.
    wait_keys(standby, "truncated", [*FIRST, "later-0"])
    wait_keys(standby, "torn", FIRST)
    assert ("stray", 0) not in servers.metadata(standby.address(1)).partitions


def dumped_keys(file):
    return re.findall(r" key: (\S+)", dump_log.must([file], "--print-data-log"))


def check_damaged_partition(standby):
    """It is offline until a repair takes its records from the file that was set aside."""
    assert harness.leader(standby, "damaged") == -1
    assert Scrape(standby).values("offline_partitions") == [1]
    assert "repair-partition" in standby.processes[1].logged()

    standby.tool("repair-partition", "--topic", "damaged", "--partition", "0", "--execute")
    wait_keys(standby, "damaged", FIRST)
