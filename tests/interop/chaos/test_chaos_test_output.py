"""What `heliograph chaos test` prints while it runs, and what it does not wait for twice."""

import json
import re
import subprocess
import sys
from pathlib import Path

import harness
import pytest
from harness.commands import chaos_test

pytestmark = [pytest.mark.mirroring, pytest.mark.long, pytest.mark.timeout(900)]

NOTIFY = Path(__file__).parent / "services" / "notify.py"
TEST = ["chaos", "test", "--input", "orders", "--stub", "mailer", "--wait", "3s"]


def start(variant, *options):
    command = [harness.heliograph_binary(), *TEST, *options,
               "--", sys.executable, NOTIFY, variant, "http://{mailer}/send"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def read_until(test, beginning):
    """The first line with that beginning."""
    line = next((line for line in test.stdout if line.startswith(beginning)), None)
    assert line, f"no line begins with {beginning}"
    return line


def test_one_bug_has_one_story_and_one_wait(tmp_path):
    with start("swallows_errors", "--only", "call-fails,call-gets-500,tombstone",
               "--report", tmp_path) as test:
        text = " ".join(test.stdout.read().split())
    assert test.returncode == 2 and text.count("Cause: ") == 1, text
    assert "without a wait for late results, by call-gets-500." in text
    assert "tombstone" not in text and "Passed: 1 scenario" in text
    lines = (tmp_path / "events.jsonl").read_text().splitlines()
    events = [json.loads(line)["event"] for line in lines]
    second = events.index({"scenario-began": "call-gets-500"})
    assert "wait-ended" in events[:second] and "wait-skipped" not in events[:second]
    assert "wait-skipped" in events[second:]
    html = (tmp_path / "report.html").read_text()
    assert re.search("Cure: .*<table.*<details><summary>1 scenario passed.*tombstone", html, re.S)
    replay = ["--replay", tmp_path / "events.jsonl"]
    again = chaos_test.run(*replay, command=[])
    assert again.findings == ["call-fails:lost", "call-gets-500:lost"]
    details = subprocess.run([harness.heliograph_binary(), "chaos", "test", "--details", *replay],
                             text=True, capture_output=True).stdout
    assert re.search(r"(?m)^tombstone +ok ", details), details


def test_log_gets_the_story_and_progress_while_a_long_scenario_runs(tmp_path):
    with start("swallows_errors", "--only", "call-fails,cluster-hangs", "--outage", "5m",
               "--report", tmp_path) as test:
        try:
            read_until(test, "Cause: ")
            assert "1 done, 1 failed, 1 to run" in read_until(test, "(")
        finally:
            test.terminate()
            test.communicate()
