"""`heliograph demo`, with its own primary and a real Kafka: keeps every promise, cleans up."""

import os
import re
import signal
import subprocess

import harness
import pytest
from harness.commands.dev_tool import assert_one_sentence, error_lines
from harness.commands.terminal import Terminal, too_wide

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]


def demo(tmp_path, *arguments):
    """Runs it on a terminal, as `heliograph` on the PATH."""
    binary = harness.heliograph_binary()
    directories = dict.fromkeys(["TMPDIR", "HOME", "XDG_CONFIG_HOME"], str(tmp_path))
    text = Terminal("bash", "-c", 'exec -a heliograph "$@"', "bash", binary, "demo", *arguments,
                    **directories).finish(timeout=240)
    assert not too_wide(text) and os.listdir(tmp_path) == [], text
    check_story(text)
    return text


def number(text, pattern):
    """The number at the # of the pattern, or 0 if the text does not match."""
    found = re.search(pattern.replace("#", r"(\d[\d,]*)"), text)
    return int(found[1].replace(",", "")) if found else 0


def check_story(text):
    assert re.findall(r"(?m)^(\d)\. ", text) == list("123456"), text
    assert text.count("is back after") == 3 and "without a restart" in text, text
    acknowledged = number(text, "It has acknowledged # orders")
    copied, missing = number(text, "It has (?:all )?# orders"), number(text, "The newest # were")
    assert copied > 0 and copied + missing == acknowledged == number(text, "its own #, and"), text
    new = number(text, "accepts # new orders")
    assert new > 0 and acknowledged + new == number(text, "Kafka has all # orders"), text
    verdict, suggestion = text.strip().splitlines()[-2:]
    assert verdict.startswith("PASSED all 10 checks") and suggestion.endswith(": heliograph dev")


def check_details(text):
    commands = re.findall(r"^\$ heliograph standby (\w+)", text, re.MULTILINE)
    assert commands == ["create", "status", "failover", "failback"], text
    # On an overloaded machine, an election can make the standby NOT READY for a moment.
    assert "│ READY" in text, text
    verdicts = re.findall(r"^│ (?:NOT )?(READY|FAILED OVER)", text, re.MULTILINE)
    assert verdicts == ["READY", "READY", "FAILED OVER", "READY"], text
    assert "BROKEN" not in text and text.count("│ kept ") == 10, text
    for client in ("producer", "consumer"):
        assert number(text, f"pause of the running {client} +#") > 0, text
    missing = (number(text, "lag when Kafka was lost +#")
               + number(text, "written to Kafka after that +#"))
    assert missing == number(text, "The newest # were"), text
    assert number(text, "acknowledged by Kafka +#") == number(text, "It has acknowledged #"), text
    # The failback's own count of what only Kafka had is the one that the checks explain.
    prose = " ".join(text.replace("│", " ").split())
    assert number(prose, "# records? that the standby never got") == number(prose, "# records: ")


def test_demo_tells_its_story_in_30_lines_of_80_columns(tmp_path):
    text = demo(tmp_path)
    assert "All nodes of Kafka crash" in text and len(text.strip().splitlines()) <= 30, text


def test_verbose_demo_shows_the_commands_and_figures_that_agree_with_the_story(tmp_path):
    check_details(demo(tmp_path, "--verbose"))


@pytest.mark.long
def test_demo_with_a_real_kafka_cuts_the_link_to_it(tmp_path, source):
    text = demo(tmp_path, "--verbose", "--source", source.bootstrap)
    check_details(text)
    assert "The link to Kafka is cut" in text and source.alive()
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
        assert_one_sentence(done, str(port))
        assert os.listdir(tmp_path) == []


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
