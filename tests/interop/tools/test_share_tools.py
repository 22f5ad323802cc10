"""Kafka's tools for share groups. With INTEROP_SUT=kafka, the same holds for Kafka."""

import pytest
from harness.clusters.topics import create_topic, produce
from harness.commands.tools import Tools
from harness.protocol.share_offsets import ShareGroup


@pytest.mark.long
def test_kafkas_tools_reset_consume_describe_and_delete(sut, unique):
    tools, topic = Tools(sut, java=True), create_topic(sut, unique("jobs"), 1)
    group = ShareGroup(sut, unique("workers"), topic)

    def share_groups(options):
        return tools("share-groups", f"--group {group.name} {options}")

    produce(sut, topic, 10)
    share_groups(f"--reset-offsets --topic {topic} --to-earliest --execute")
    assert group.start() == 0
    options = f"--group {group.name} --topic {topic} --max-messages 10"
    assert len(tools("console-share-consumer", options).splitlines()) == 10
    produce(sut, topic, 3)
    *place, _start, lag = share_groups("--describe").split()[-5:]
    assert (place, lag) == ([group.name, topic, "0"], "3")
    assert tools("groups", "--list --share").split()[-3:] == [group.name, "Share", "share"]
    with group.member():
        assert "idle" in share_groups("--describe --members")
    assert "Successful" in share_groups(f"--delete-offsets --topic {topic}")
    assert group.start() == -1
    assert "successful" in share_groups("--delete")
    assert group.name not in tools("share-groups", "--list")
