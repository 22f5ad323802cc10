"""A mirror's operations take as many round trips to the source for many topics and groups as for
a few. They are counted, not timed.
"""

import contextlib
import os
import socket
import struct
import threading
import time
from pathlib import Path

import harness
import pytest
from harness.clusters.metrics import Scrape
from harness.hosts.distance import DistantKafka
from harness.hosts.relay import Relay, read_frame
from harness.protocol import wire
from harness.protocol.share_offsets import QUICK, ShareGroup
from harness.standby import many_topics

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(900)]

# With room for polls and for the mirror's own periodic requests.
ROUND_TRIPS_MAX = {"first start": 45, "sync": 20, "status": 20, "--verify": 25, "drain": 60,
                   "plan of the failback": 120, "failback": 245}


def are_children_busy():
    """Whether a thread of the clusters or of the tool wants a processor, or waits for the disk."""
    with contextlib.suppress(OSError):
        children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
        threads = (it for child in children for it in Path(f"/proc/{child}/task").glob("*/stat"))
        return any(it.read_text().rsplit(")", 1)[1][1] in "RD" for it in threads)
    return True


def is_mirror_fetch(frame):
    """Whether it is one of the fetches that a mirror sends all the time. Only they may wait."""
    key, _, _, length = struct.unpack_from(">hhih", frame, 4)
    return (key == wire.FETCH and frame[14:].startswith(b"broker-")
            and any(frame[15 + length:23 + length]))


class CountingRelay(Relay):
    """Holds requests until all have been sent that need no further response. Then it lets them
    through together, which is one round trip."""

    def __init__(self, target, round_trip):
        self.held, self.lock, self.trips, self.frames = [], threading.Lock(), 0, 0
        self.seen, self.held_since = None, 0
        super().__init__(target, round_trip)

    def _carry(self, sender, receiver, *_):
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), sender.makefile("rb") as stream:
            is_client = receiver.getpeername()[1] == self.target
            while frame := read_frame(stream):
                with self.lock:
                    self.frames += 1
                    if is_client:
                        self.held_since = self.held_since if self.held else time.monotonic()
                        self.held.append((receiver, frame))
                        continue
                receiver.sendall(frame)
            receiver.shutdown(socket.SHUT_WR)

    def service_actions(self):
        """Runs every 50 ms. No request is held for so long that it would time out."""
        if not self.held:
            return
        before, self.seen = self.seen, None if are_children_busy() else self.frames
        if before == self.seen == self.frames or time.monotonic() - self.held_since > 1.5:
            with self.lock:
                held, self.held, self.seen = self.held, [], None
            self.trips += not all(is_mirror_fetch(frame) for _, frame in held)
            for broker, frame in held:
                with contextlib.suppress(OSError):
                    broker.sendall(frame)


@pytest.mark.long
def test_round_trips_do_not_grow_with_topics_and_groups():
    with (DistantKafka(0, many_topics.KAFKA, CountingRelay) as kafka,
          harness.Heliograph(nodes=1, overrides=many_topics.STANDBY) as standby):
        counts = {}

        @contextlib.contextmanager
        def counted(name):
            kafka.relay.trips = 0
            yield
            counts[name] = kafka.relay.trips
            print(f"{name}: {counts[name]} round trips")
            assert 0 < counts[name] <= ROUND_TRIPS_MAX[name], name

        many_topics.there_and_back(kafka, standby, 1000, counted)


def test_sync_describes_all_share_groups_together():
    with (harness.Heliograph(nodes=1, overrides=QUICK) as source,
          harness.Heliograph(nodes=1, overrides=many_topics.STANDBY | QUICK) as standby):
        many_topics.write(source, [harness.create_topic(source, "jobs", 1)])
        names, cli = [f"share-{at}" for at in range(150)], standby.mirrors()
        assert not any(ShareGroup(source, name, "jobs").alter(1) for name in names)
        cli.create("far", source.bootstrap, **{"mirror.groups.sync.interval.ms": 3_600_000})
        cli.must("--start", "--wait", "--mirror", "far", "--topics", "jobs")

        def requests():
            counts = Scrape(source).values("requests_total", request="DescribeShareGroupOffsets")
            return sum(counts)

        def requests_of_a_sync():
            before = requests()
            many_topics.sync(standby, "far")
            return requests() - before

        # After a start, the mirror also syncs by itself, at intervals that double. Those syncs
        # can only add to a count, so one sync that has run alone shows the true number.
        harness.eventually(lambda: requests_of_a_sync() == 1, 60, "a sync with a single request")
        assert {ShareGroup(standby, name, "jobs").start() for name in names} == {1}
