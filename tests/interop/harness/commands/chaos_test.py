"""Runs `heliograph chaos test` against an application, and parses what it prints."""

import contextlib
import dataclasses
import json
import os
import subprocess
import sys

import harness
from harness.clusters import servers


@dataclasses.dataclass(repr=False)
class Run:
    """A run that has ended. `rounds` has the line of each scenario, and `verdict` the last."""

    code: int
    rounds: list
    verdict: dict

    @property
    def causes(self):
        """Those that it has named. A failure without evidence has none."""
        return {failure["cause"] for failure in self.verdict["failures"]} - {None}

    @property
    def findings(self):
        """As `--accept` takes them."""
        return ["{scenario}:{finding}".format(**failure) for failure in self.verdict["failures"]]

    def __str__(self):
        """All that it has printed, as the message of an assertion."""
        return "\n".join(map(json.dumps, [*self.rounds, self.verdict]))


def run(*options, command, timeout=900, cwd=None):
    """Tests the application that the list `command` starts."""
    line = [harness.heliograph_binary().resolve(), "chaos", "test", "--json", *options,
            "--", *command]
    done = subprocess.run([str(word) for word in line], text=True, capture_output=True,
                          timeout=timeout, cwd=cwd, env=servers.environment_with({}))
    values = [json.loads(value) for value in done.stdout.splitlines()]
    assert values and "verdict" in values[-1], done.stdout + done.stderr
    assert "panicked at" not in done.stderr, done.stderr
    return Run(done.returncode, [it for it in values if "scenario" in it], values[-1])


def assert_same_replay(done, directory):
    """The events that a run has saved in `directory` get the same verdict again."""
    again = run("--replay", directory / "events.jsonl", command=[])
    assert (again.code, again.findings, again.causes) == (done.code, done.findings, done.causes)
    assert again.verdict["summary"] == done.verdict["summary"]


@contextlib.contextmanager
def busy_loops(count):
    """Keeps that many processors busy. The loops also end if this process is killed."""
    program = f"import os\nwhile os.getppid() == {os.getpid()}: pass"
    with contextlib.ExitStack() as started:
        for _ in range(count):
            loop = started.enter_context(subprocess.Popen([sys.executable, "-c", program]))
            started.callback(loop.kill)
        yield
