"""`heliograph demo`, with its own primary and a real Kafka: keeps every promise, cleans up."""

import os
import re
import signal
import subprocess

import harness
import pytest
from harness.commands.terminal import Terminal, too_wide

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]


def demo(tmp_path, *arguments):
    command = [str(harness.heliograph_binary()), "demo", *arguments]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    done = subprocess.run(command, text=True, capture_output=True, timeout=240, env=environment)
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    check_story(done.stdout)
    assert re.fullmatch(r"(This build is unoptimised.*\n)?", done.stderr), done.stderr
    assert os.listdir(tmp_path) == []
    return done.stdout


def number(text, before):
    return int(re.search(rf"{before}\s+([\d,]+)", text).group(1).replace(",", ""))


def check_story(text):
    commands = re.findall(r"^\$ heliograph standby (\w+)", text, re.MULTILINE)
    assert commands == ["create", "status", "failover", "failback"], text
    # On an overloaded machine, an election can make the standby NOT READY for a moment.
    assert "│ READY" in text, text
    verdicts = re.findall(r"^│ (?:NOT )?(READY|FAILED OVER)", text, re.MULTILINE)
    assert verdicts == ["READY", "READY", "FAILED OVER", "READY"], text
    assert "BROKEN" not in text and text.count("│ kept ") == 10, text
    assert text.count("back after") == 3, text
    assert "work on the standby, without a restart" in text, text
    for client in ("producer", "consumer"):
        assert number(text, f"pause of the running {client}") > 0, text


def test_demo_with_its_own_primary_reports_the_loss_within_80_columns(tmp_path):
    """The report separates records missing at the loss of the source from those written later."""
    text = Terminal(harness.heliograph_binary(), "demo", TMPDIR=str(tmp_path), HOME=str(tmp_path),
                    XDG_CONFIG_HOME=str(tmp_path)).finish(timeout=240)
    assert "all nodes of Kafka have crashed" in text and not too_wide(text), text
    check_story(text)
    assert os.listdir(tmp_path) == []
    missing = number(text, "lag when Kafka was lost") + number(text, "written to Kafka after that")
    # The last word of the first column may come between the lines of the second.
    found = rf"are present, (missing )?{missing} (missing )?are missing"
    assert re.search(found, " ".join(text.replace("│", " ").split())), text


@pytest.mark.long
def test_demo_with_a_real_kafka_cuts_the_link_to_it(tmp_path, source):
    assert "the link to Kafka is cut" in demo(tmp_path, "--source", source.bootstrap)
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


@pytest.mark.parametrize("moment", ["ready", "$ heliograph standby create"])
def test_interrupted_demo_fails_and_leaves_no_files(tmp_path, moment):
    command = [str(harness.heliograph_binary()), "demo"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          env=environment) as running:
        assert any(line.startswith(moment) for line in running.stdout)
        running.send_signal(signal.SIGINT)
        _, errors = running.communicate(timeout=60)
    assert running.returncode == 1
    assert errors == "heliograph demo: interrupted\n"
    assert os.listdir(tmp_path) == []
