"""`heliograph demo`, with its own primary and a real Kafka: keeps every promise, cleans up."""

import contextlib
import fcntl
import os
import pty
import re
import signal
import struct
import subprocess
import termios
import time

import harness
import pytest

pytestmark = pytest.mark.mirroring


def demo(tmp_path, *arguments):
    command = [str(harness.heliograph_binary()), "demo", *arguments]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    done = subprocess.run(command, text=True, capture_output=True, timeout=120, env=environment)
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    assert "BROKEN" not in done.stdout and done.stdout.count("kept ") == 6, done.stdout
    check_clients(done.stdout)
    assert done.stdout.count("back after") == 3, done.stdout
    assert done.stderr == "", done.stderr
    assert os.listdir(tmp_path) == []
    return done.stdout


def number(text, before):
    return int(re.search(rf"{before}\s+([\d,]+)", text).group(1).replace(",", ""))


def check_clients(text):
    assert "work on the standby, without a restart" in text, text
    for client in ("producer", "consumer"):
        assert number(text, f"pause of the running {client}") > 0, text


def test_demo_with_its_own_primary_reports_the_loss_within_80_columns(tmp_path):
    """The report separates records missing at the loss of the source from those written later."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    environment = {**os.environ, "TMPDIR": str(tmp_path), "TERM": "xterm"}
    environment.pop("COLUMNS", None)
    running = subprocess.Popen([str(harness.heliograph_binary()), "demo"], env=environment,
                               stdin=theirs, stdout=theirs, stderr=theirs)
    os.close(theirs)
    shown = b""
    with contextlib.suppress(OSError):  # the terminal is gone with its last user
        while part := os.read(ours, 65536):
            shown += part
    os.close(ours)
    assert running.wait(60) == 0, shown
    text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", shown.decode()).replace("\r", "")
    assert "All nodes of the primary crashed" in text and text.count("kept ") == 6, text
    check_clients(text)
    # The progress bar returns to the start of its line to draw itself again.
    lines = re.split(r"[\r\n]", re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", shown.decode()))
    assert not [line for line in lines if len(line) > 80], text
    missing = number(text, "lag when the source was lost") + number(
        text, "written to the source after that")
    # The last word of the first column may come between the lines of the second.
    found = rf"are present, (missing )?{missing} (missing )?are missing"
    assert re.search(found, " ".join(text.replace("│", " ").split())), text


@pytest.mark.long
def test_demo_with_a_real_kafka_cuts_the_link_to_it(tmp_path, source):
    assert "The link to the source is cut" in demo(tmp_path, "--source", source.bootstrap)
    assert source.alive()
    topics = harness.admin(source.bootstrap).list_topics(timeout=5).topics
    assert not [name for name in topics if name.startswith("heliograph-demo-")], topics


def test_demo_with_an_unreachable_source_fails_and_leaves_no_files(tmp_path):
    """Repeated, to catch a node that still writes while the directory is removed."""
    port = harness.free_ports(1)[0]
    command = [str(harness.heliograph_binary()), "demo", "--source", f"127.0.0.1:{port}"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    for _ in range(6):
        done = subprocess.run(command, text=True, capture_output=True, timeout=60,
                              env=environment)
        assert done.returncode == 1
        lines = done.stderr.splitlines()
        assert len(lines) == 1 and str(port) in lines[0], done.stderr
        assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("after_s", [0.2, 3])
def test_interrupted_demo_fails_and_leaves_no_files(tmp_path, after_s):
    command = [str(harness.heliograph_binary()), "demo"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          env=environment) as running:
        harness.eventually(lambda: os.listdir(tmp_path), 10, "the directory")
        time.sleep(after_s)
        running.send_signal(signal.SIGINT)
        _, errors = running.communicate(timeout=60)
    assert running.returncode == 1
    assert errors == "heliograph demo: interrupted\n"
    assert os.listdir(tmp_path) == []
