"""`heliograph demo`: fits a terminal, prints commands that a shell can run, and cleans up.

tests/it/demo.rs has the story itself, and a check that fails.
"""

import os
import re
import shlex
import signal
import subprocess

import harness
import pytest
from harness.commands.dev_tool import error_lines
from harness.commands.terminal import Terminal, too_wide

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]


def demo(tmp_path, *arguments):
    """Runs it on a terminal, as `heliograph` on the PATH."""
    binary = harness.heliograph_binary()
    directories = dict.fromkeys(["TMPDIR", "HOME", "XDG_CONFIG_HOME"], str(tmp_path))
    text = Terminal("bash", "-c", 'exec -a heliograph "$@"', "bash", binary, "demo", *arguments,
                    **directories).finish(timeout=240)
    assert not too_wide(text) and os.listdir(tmp_path) == [], text
    assert re.findall(r"(?m)^(\d)\. ", text) == list("1234"), text
    assert text.count("✓") == 7, text
    assert text.strip().endswith("PASSED all 7 checks. Next: heliograph guide mirror-a-cluster")
    return text


@pytest.mark.core
def test_demo_tells_its_story_in_30_lines_of_80_columns(tmp_path):
    text = demo(tmp_path)
    assert len(text.strip().splitlines()) <= 30, text


def test_verbose_demo_shows_what_the_commands_print(tmp_path):
    text = demo(tmp_path, "--verbose")
    for line in ["Created mirror a-to-b",
                 "Started 1 mirror topic(s) in mirror a-to-b: [orders]",
                 "Stopped mirroring for 1 topic(s) in mirror a-to-b: [orders]",
                 "Created mirror b-to-a",
                 "Started 1 mirror topic(s) in mirror b-to-a: [orders]"]:
        assert f"\n  │ {line}\n" in text, text


@pytest.mark.long
def test_commands_of_the_demo_work_in_a_shell_with_other_ports(tmp_path):
    text = demo(tmp_path)
    commands = re.findall(r"(?m)^  \$ ((?:.*\\\n)*.*)", text)
    assert len(commands) == 11, text
    with harness.Heliograph(nodes=1) as a, harness.Heliograph(nodes=1) as b:
        harness.create_topic(a, "orders", 1)
        addresses = {"A=[^:]*": a.bootstrap, "B=[^:]*": b.bootstrap, r"--http [\d.]*": b.http}
        ports = {re.search(rf"{before}:(\d+)", text)[1]: address.rsplit(":", 1)[1]
                 for before, address in addresses.items()}
        script = [f'heliograph() {{ {shlex.quote(str(harness.heliograph_binary()))} "$@"; }}']
        for printed in commands:
            command = re.sub(r"(?<=:)\d+", lambda port: ports[port[0]], printed)
            # An actor may still be starting, which takes less time than a reader's typing.
            is_kill = " kill " in command
            script.append(f"until {command}; do sleep 0.1; done" if is_kill else command)
        done = subprocess.run(["sh", "-ec", "\n".join(script)], cwd=tmp_path, text=True,
                              capture_output=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Started 1 mirror topic(s) in mirror b-to-a: [orders]" in done.stdout


@pytest.mark.parametrize("moment", ["1. ", "2. "])
def test_interrupted_demo_fails_and_leaves_no_files(tmp_path, moment):
    command = [str(harness.heliograph_binary()), "demo"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          env=environment) as running:
        assert any(line.startswith(moment) for line in running.stdout)
        running.send_signal(signal.SIGINT)
        _, errors = running.communicate(timeout=60)
    assert running.returncode == 1
    assert error_lines(errors) == ["heliograph demo: interrupted"]
    assert os.listdir(tmp_path) == []
