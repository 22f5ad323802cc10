"""A server that is killed during its start starts again, and has lost nothing."""

import os
import random
import signal
import time

import harness
import pytest
from harness.clusters import servers

DIRECTORIES, ROUNDS, KILLS = 25, 4, 10


def test_server_starts_with_the_files_that_a_killed_start_left():
    with servers.Cluster([servers.COMBINED]) as cluster:
        topic = harness.create_topic(cluster, "orders", 1)
        cluster.kill()
        (settings,) = cluster.data(1).rglob("raft/conf")
        settings.write_bytes(settings.read_bytes()[:-4])
        (settings.parent / "snap.0000000000001000.generating").write_bytes(bytes(40))

        cluster.start()

        assert harness.knows_topic(cluster.address(1), topic, 1)


def timed_start(cluster):
    began = time.monotonic()
    cluster.start()
    return time.monotonic() - began


def kill_start(cluster, after):
    cluster.start(wait=False)
    time.sleep(after)
    cluster.signal(signal.SIGKILL)
    assert cluster.wait_exit() == [-signal.SIGKILL], "the server had ended by itself"


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_thousand_starts_that_are_killed_at_random_moments_lose_nothing():
    seed = int(os.environ.get("CHAOS_SEED") or random.randrange(1 << 32))
    print(f"CHAOS_SEED={seed}")
    moments = random.Random(seed)
    with servers.Cluster([servers.COMBINED], start=False) as cluster:
        duration = timed_start(cluster)

    for _ in range(DIRECTORIES):
        with servers.Cluster([servers.COMBINED], start=False) as cluster:
            for number in range(ROUNDS):
                # Squares prefer the early moments, in which the stores are opened. In ascending
                # order, each kill of the first round meets a later step of the first start.
                for share in sorted(moments.random() ** 2 for _ in range(KILLS)):
                    kill_start(cluster, share * duration)

                duration = min(duration, timed_start(cluster))
                for earlier in range(number):
                    assert harness.knows_topic(cluster.address(1), f"topic-{earlier}", 1)
                harness.create_topic(cluster, f"topic-{number}", 1)
                cluster.kill()
