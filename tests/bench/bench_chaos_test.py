"""Measures how long `heliograph chaos test` takes for all default scenarios, with two correct
services in Python."""

import sys
import tempfile
import time

import harness
from harness.commands import chaos_test

PIPELINE = harness.ROOT / "tests/interop/chaos/services/pipeline.py"
SECONDS_MAX = 180


def measure(report):
    for variant, name in [("correct", "all scenarios, if each batch is committed"),
                          ("correct_with_stored_offsets", "the same, with commits every 5 s")]:
        began = time.monotonic()
        with tempfile.TemporaryDirectory() as directory:
            run = chaos_test.run("--input", "orders", "--output", "invoices", "--report",
                                 directory, command=[sys.executable, PIPELINE, variant])
        assert run.code == 0, str(run)
        report.line(name, time.monotonic() - began, "s", None, SECONDS_MAX, True)
