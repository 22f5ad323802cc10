"""A standby is not removed on the strength of a check that could not run."""

import subprocess

import harness
import pytest

pytestmark = pytest.mark.mirroring

REFUSED = 3


def test_removal_needs_force_if_a_copy_cannot_be_checked(single, unique):
    topic = harness.create_topic(single, unique("orders"), 3)
    with harness.Heliograph(nodes=3) as standby:
        cli = standby.mirrors()
        cli.create("m", single.bootstrap, **{"mirror.replication.factor": 1})
        cli.must("--start", "--mirror", "m", "--topics", topic, "--wait")

        def partitions():
            found = harness.admin(standby.bootstrap).list_topics(topic, 5).topics[topic]
            return found.partitions.values()
        leaders = {partition.leader for partition in partitions()}
        standby.chaos("stop", node=min(leaders - {standby.resolve("controller")}))
        harness.eventually(lambda: any(partition.leader < 0 for partition in partitions()))

        def remove(*options):
            command = cli.standby_command("remove", "m", "--dry-run", *options)
            return subprocess.run(command, text=True, capture_output=True, timeout=60)
        refused = remove()
        assert refused.returncode == REFUSED, refused
        message = " ".join((refused.stdout + refused.stderr).split())
        assert "could not find out what retention would delete" in message and topic in message
        assert remove("--force").returncode == 0
