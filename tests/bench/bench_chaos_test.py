"""Measures how long `heliograph chaos test` takes for all default scenarios, and how many lines it
prints, with services in Python: three that are correct, and one that is faulty."""

import subprocess
import sys
import tempfile
import time

import harness
from harness.clusters import servers

SERVICES = harness.ROOT / "tests/interop/chaos/services"
SECONDS_MAX = 210
# The goal is about 30, and the length of a story varies.
LINES_MAX = 35
OUTPUT = ["--output", "invoices"]
STUB = ["--stub", "mailer"]
MAILER = "http://{mailer}/send"
PASSED, FAILED = 0, 2
ROWS = [
    ("all scenarios, if each batch is committed", OUTPUT, ["pipeline.py", "correct"], PASSED),
    ("the same, with commits every 5 s", OUTPUT, ["pipeline.py", "correct_with_stored_offsets"],
     PASSED),
    ("all scenarios, with one dependency", STUB, ["notify.py", "correct", MAILER], PASSED),
    ("the same, with one bug", STUB, ["notify.py", "swallows_errors", MAILER], FAILED),
]


def measure(report):
    for name, options, (service, *arguments), code in ROWS:
        began = time.monotonic()
        with tempfile.TemporaryDirectory() as directory:
            command = [harness.heliograph_binary(), "chaos", "test", "--input", "orders", *options,
                       "--report", directory, "--", sys.executable, SERVICES / service, *arguments]
            done = subprocess.run(command, text=True, capture_output=True, timeout=900,
                                  env=servers.environment_with({}))
        assert done.returncode == code, done.stdout + done.stderr
        report.line(name, time.monotonic() - began, "s", None, SECONDS_MAX, True)
        if options == STUB:
            lines = len((done.stdout + done.stderr).splitlines())
            report.line(f"{name}: output", lines, "lines", None, LINES_MAX, True)
