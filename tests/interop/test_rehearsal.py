"""The README's section "Rehearse a disaster": its commands work as printed, one block after the
other, and show what the text promises. Only the ports differ, because tests run side by side."""

import base64
import contextlib
import json
import os
import re
import shlex
import signal

import harness
import load
import pytest

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

# What --start --wait prints about the topic: its partitions, those that have caught up or failed,
# and the lag.
CAUGHT_UP = r"orders +1 +1 +0 +0\n"

# What the output of each block shows, in this order.
SHOWN = [
    ["ready in"],
    ["Created mirror from-main", "Started 1 mirror topic", CAUGHT_UP],
    ["Stopped mirroring for 1 topic", "RECORDS-LOST", r"orders +0 +999 +\d+ +0\n"],
    ["ready in"],
    ["Created mirror from-standby", r"(?s)1 record\(s\) .*Nothing would be started",
     "Nothing was started, because that would discard them", "--export FILE"],
    [r"Saved 1 record\(s\) to late.jsonl", CAUGHT_UP],
    [r"orders 0 +EQUAL +0-1500 +- +0\n", "Stopped mirroring for 1 topic", r"1500 +\d+ +0\n"],
    ["Started 1 mirror topic", CAUGHT_UP],
]


def blocks():
    """The code blocks of the section, and the ports of both clusters in them."""
    readme = (harness.ROOT / "README.md").read_text()
    section = readme.split("\n## Rehearse a disaster\n")[1].split("\n## ")[0]
    main, standby = harness.free_ports(3)[0], harness.free_ports(3)[0]
    section = section.replace("9092", str(main)).replace("9192", str(standby))
    return re.findall(r"```\n(.*?)```", section, re.DOTALL), main, standby


class Shell:
    """A shell that a reader pastes one block after the other into."""

    def __init__(self, folder):
        programs = folder / "bin"
        programs.mkdir()
        (programs / "heliograph").symlink_to(harness.heliograph_binary().resolve())
        for name, tool in (("kafka-console-producer.sh", "ConsoleProducer"),
                           ("kafka-console-consumer.sh", "consumer.ConsoleConsumer")):
            command = shlex.join(harness.java_command(harness.TOOLS + tool))
            (programs / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (programs / name).chmod(0o755)
        environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
        # A session of its own, so that everything it started ends with it.
        command = ["setsid", "bash", "-c", f"cd {shlex.quote(str(folder))} && exec bash"]
        self.process = harness.Process(command, folder / "output", environment)

    def run(self, commands, timeout=90):
        """Returns what the commands printed, with the output of the clusters in between."""
        start = self.process.log.stat().st_size
        self.process.child.stdin.write(f"{commands}\necho 'the end of a block'\n".encode())
        self.process.child.stdin.flush()

        def output():
            text = self.process.log.read_bytes()[start:].decode()
            return "the end of a block" in text and text
        return harness.eventually(output, timeout, f"the end of\n{commands}")

    def close(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.kill()


@pytest.mark.promise_stop_never_needs_the_source
def test_a_reader_rehearses_a_disaster_and_comes_home(tmp_path):
    commands, main, standby = blocks()
    assert len(commands) == len(SHOWN)
    shell = Shell(tmp_path)
    try:
        for block, shown in zip(commands, SHOWN, strict=True):
            output = shell.run(block)
            for text in shown:
                assert re.search(text, output), f"{text} is missing in\n{block}\n{output}"
        saved = json.loads((tmp_path / "late.jsonl").read_text())
        assert base64.b64decode(saved["value"]) == b"late"
        for port in (main, standby):
            found = load.read_all(f"127.0.0.1:{port}", "orders", 1)
            assert [int(value) for *_, value in found] == [*range(1, 2001)]
    finally:
        shell.close()
