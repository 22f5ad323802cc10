"""Rows of the test libraries. They have no peer here: the part `spring` has one.

A test is a program in programs/, which starts three nodes, writes records, reads them, and stops
the nodes. Its CPU time includes that of the nodes and of the language's runtime.
"""

import functools
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import harness
from harness.packages import java_packages, package_sources

from features import data, stages
from features.client import expect
from features.rows import Operation, Row, Trial
from features.web import Web

PROGRAMS = Path(__file__).with_name("programs")


@functools.cache
def builds() -> tempfile.TemporaryDirectory[str]:
    """It is deleted when the benchmark ends."""
    return tempfile.TemporaryDirectory(prefix="bench-libraries-")


def python() -> list[object]:
    return [sys.executable, PROGRAMS / "round_trip.py"]


@functools.cache
def javascript() -> list[object]:
    program = PROGRAMS / "round_trip.mjs"
    project = package_sources.javascript_project(Path(builds().name), [program])
    return ["node", project / program.name]


@functools.cache
def go() -> list[object]:
    return [package_sources.build_go(Path(builds().name, "go"), PROGRAMS / "round_trip.go")]


@functools.cache
def java() -> list[object]:
    *command, classes = java_packages.compile_sources(builds().name)
    subprocess.run(["javac", "-cp", classes, "-d", builds().name, PROGRAMS / "RoundTrip.java"],
                   check=True)
    return [*command, classes, "RoundTrip"]


@functools.cache
def rust() -> list[object]:
    """It contains the nodes of this checkout, and is as unoptimised as a user's `cargo test`."""
    command = ["cargo", "build", "--locked", "--bench", "round_trip", "--message-format", "json"]
    messages = map(json.loads, subprocess.check_output(command, cwd=harness.ROOT).splitlines())
    return [message["executable"] for message in messages
            if message.get("target", {}).get("name") == "round_trip"]


def one_test(trial: Trial, build: Callable[[], list[object]]) -> Operation:
    assert build is not rust or trial.side.name == stages.OURS, "Rust runs no other binary"
    command = [*build(), trial.size]
    environment = package_sources.environment() | {"HELIOGRAPH_BIN": str(trial.side.binary)}
    return lambda: expect(int(trial.meter.run(command, env=environment)), trial.size)


def clear(trial: Trial) -> Operation:
    """The command that each library's `clear` sends between two tests."""
    web, topic = Web(trial, trial.side.cluster.http), data.new_topic(trial, trial.size)
    write, end = topic.produce(data.plain_batch()), 0

    def operation() -> None:
        nonlocal end
        with trial.meter.paused():
            written = trial.client.ask("Produce", **write)
            expect(set(data.of_partitions(written, "LogStartOffset")), {end})
        web.call("/api/chaos", {"command": "clear", "topics": [topic.name]})
        end += 1
    return operation


ROWS = [
    Row("library-clear", "clear a topic of {} partitions", 10, clear, stage=stages.dev, peer=None),
    *(Row(f"library-{build.__name__}", "a test with its own cluster and {} records", 500,
          functools.partial(one_test, build=build), stage=stages.bare, peer=None, is_program=True)
      for build in (python, javascript, go, java, rust)),
]
