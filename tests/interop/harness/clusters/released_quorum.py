"""The data directories of three voters that each release leaves for all later builds to open.

The archive VERSION-quorum.tar.xz has the directories `killed` and `stopped`. The first is what
kill -9 left, and the second what a clean stop left after one more start. Each has a `source` of
one node, and `standby-1` to `standby-3`. save_released_quorum.py writes the archive, and
server/test_released_quorum.py checks it.
"""

import contextlib
import re
import shutil
import time
import types
from pathlib import Path

import harness
from harness.clusters import released_data, segments
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.protocol.streams_group import StreamsGroup

HOUR_MS = 3_600_000
# The time in the name of a file or directory that a node removes after some days.
TIME = re.compile(r"\.\d{13}(?=$|-stray)")
# A failback refuses to run while it has to assume that these topics belong to its applications.
LEAVE_BEHIND = ("--leave-behind", "damaged,newest")

SETTINGS = {
    **released_data.SETTINGS,
    **QUICK,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.streams.initial.rebalance.delay.ms": 0,
    # The stored members send no heartbeats, and must outlast a slow test.
    "group.share.session.timeout.ms": HOUR_MS,
    "group.share.max.session.timeout.ms": HOUR_MS,
    "group.streams.session.timeout.ms": HOUR_MS,
    "group.streams.max.session.timeout.ms": HOUR_MS,
    # A failback produces stored records, and this machine's clock may be behind their times.
    "log.message.timestamp.after.max.ms": 2**62,
    # Raw requests do not follow a leader that moves.
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": 9000,
}


def new_source():
    return released_data.Cluster(1, SETTINGS)


def new_standby():
    return released_data.Cluster(3, SETTINGS)


def nodes_by_directory(source, standby):
    """Each node, by the name of its directory in the archive."""
    voters = {f"standby-{node.id}": node for node in standby.nodes.values()}
    return {"source": source.nodes[1], **voters}


@contextlib.contextmanager
def unpacked(archive, end, to):
    """The source and the standby of an archive, not started yet. Their directories look as if the
    release had ended a moment ago, on this machine. The archive's others stay in `to / end`."""
    shutil.unpack_archive(released_data.ARCHIVES / f"{archive}.tar.xz", to)
    directory = to / end
    if end == "rebooted":
        (to / "killed").rename(directory)

    now = f".{time.time_ns() // 1_000_000}"
    for path in segments.find(directory, "*"):
        if TIME.search(path.name):
            path.rename(path.with_name(TIME.sub(now, path.name)))

    # A node tells a kill from a power cut by the boot id in the first line of this file.
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    for lock in segments.find(directory, ".lock"):
        _, rest = lock.read_text().split("\n", 1)
        lock.write_text(("an earlier boot\n" if end == "rebooted" else boot) + rest)

    with new_source() as source, new_standby() as standby:
        for name, node in nodes_by_directory(source, standby).items():
            node.directory.mkdir()
            shutil.move(directory / name, node.data)
        yield source, standby


def connect(source, standby, mirror):
    """The stored address is that of the machine which wrote the archive."""
    standby.configure("mirrors", mirror, f"bootstrap.servers={source.bootstrap}")


def wait_keys(cluster, topic, expected):
    def has_them():
        assert cluster.keys(topic) == expected
        return True
    harness.eventually(has_them, 60, f"the records of {topic}")


def share_group(cluster):
    """Its members connect to the leader of its only partition."""
    leader = cluster.address(harness.leader(cluster, "jobs"))
    return ShareGroup(types.SimpleNamespace(bootstrap=leader), "workers", "jobs")


def streams_group(cluster):
    return StreamsGroup(cluster, "counter", "words")


def acquire(worker, count):
    """Fetches until a share group's worker holds that many records, and returns them."""
    held = []

    def holds_enough():
        held.extend(worker.fetch())
        return len(held) >= count
    harness.eventually(holds_enough, what=f"{count} acquired records", retry_on=())
    return sorted(held)
