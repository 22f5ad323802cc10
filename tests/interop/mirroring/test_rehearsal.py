"""The guides "failover", "migrate" and "rolling": their commands work as printed, and
show what the text promises. Only the ports differ, because tests run side by side."""

import base64
import contextlib
import json
import re
import subprocess

import harness
import pytest
from harness import load
from harness.guides import CAUGHT_UP, Shell

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

# What the output of each block shows, in this order.
SHOWN = [
    ["ready in"],
    ["Created mirror from-main", "Started 1 mirror topic", CAUGHT_UP],
    ["Stopped mirroring for 1 topic", "responded at 2", r"orders +0 +999 +\d+ +at least 0\n",
     r"rewind\s+orders-0\s+to\s+1000\s"],
    ["ready in"],
    ["Created mirror from-standby", r"(?s)1 record .*Nothing would be started",
     "Nothing was started, because that would discard these records", "--export FILE"],
    [r"Saved 1 record to late.jsonl", CAUGHT_UP],
    [r"orders 0 +EQUAL +0-1500 +- +0\n", "Stopped mirroring for 1 topic", r"1500 +\d+ +0\n"],
    ["Started 1 mirror topic", CAUGHT_UP],
]

SHOWN_BY_MIGRATION = [
    [],
    ["(?m)^600$"],
    ["Created mirror migration", CAUGHT_UP],
    ["trial-orders 0 +EQUAL +0-999 ", r"writable; 0 records", "trial-orders are as of 2"],
    ["Stopped mirroring for 1 topic", r"trial-orders +0 +999 +\d+ +0\n"],
    ["(?m)^601$"],
]

SHOWN_BY_ROLLING_MIGRATION = [
    [],
    [CAUGHT_UP, "ok +Writes"],
    ["the recovery point is not zero", r"id \d+ \(100 records"],
    [],
    ["Stopped mirroring for 1 topic", r"rolling-orders +0 +\d+ +\d+ +0\n"],
    ["The group has read each record once"],
]


def follow(shell, guide, ports, expected):
    """Runs the blocks of a guide, with `ports` in place of 9092 and 9192."""
    text = subprocess.check_output([harness.heliograph_binary(), "guide", guide], text=True)
    text = re.sub("9([01])92", lambda found: str(ports[int(found[1])]), text)
    blocks = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
    for block, shown in zip(blocks, expected, strict=True):
        shell.run(block)
        for pattern in shown:
            shell.await_output(pattern)


@pytest.mark.promise_stop_never_needs_the_source
def test_failover_guide_runs_through_failover_and_failback(tmp_path):
    main, standby = harness.free_ports(3)[0], harness.free_ports(3)[0]
    shell = Shell(tmp_path)
    try:
        follow(shell, "failover", (main, standby), SHOWN)
        saved = json.loads((tmp_path / "late.jsonl").read_text())
        assert base64.b64decode(saved["value"]) == b"late"
        for port in (main, standby):
            found = load.read_all(f"127.0.0.1:{port}", "orders", 1)
            assert [int(value) for *_, value in found] == [*range(1, 2001)]
    finally:
        shell.close()


def test_commands_of_the_migration_guide_move_a_group_from_kafka(tmp_path, source):
    with contextlib.closing(Shell(tmp_path)) as shell:
        follow(shell, "migrate", (source.ports[0], harness.free_ports(3)[0]), SHOWN_BY_MIGRATION)


def test_rolling_guide_leaves_kafka_under_a_running_producer(tmp_path, source):
    ports = source.ports[0], harness.free_ports(3)[0]
    with contextlib.closing(Shell(tmp_path)) as shell:
        follow(shell, "rolling", ports, SHOWN_BY_ROLLING_MIGRATION)
