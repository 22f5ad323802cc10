"""Adds up what a row costs: the CPU time of processes, and the time that the user waits."""

import contextlib
import resource
import subprocess
import time
from collections.abc import Iterator, Sequence
from typing import Any

import harness
from measure import cpu_seconds

# A broker has come to rest if it uses less than a tenth of a core for this long.
REST_SECONDS = 0.004
REST_TIMEOUT = 0.5


class Meter:
    """As a context manager, it counts the time within as a wait. These can be nested."""

    def __init__(self, processes: list[harness.Process]) -> None:
        self.processes = processes
        self.cpu = self.wait = 0.0
        self._depth = 0

    def __enter__(self) -> None:
        if self._depth == 0:
            self.wait -= time.perf_counter()
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        if self._depth == 0:
            self.wait += time.perf_counter()

    def _clock(self) -> float:
        """Waits for a rest, so that work which follows a response counts too. Besides, Linux adds
        the time of a running thread late."""
        deadline, earlier = time.monotonic() + REST_TIMEOUT, None
        while True:
            seconds = sum(map(cpu_seconds, self.processes))
            is_resting = earlier is not None and seconds - earlier < REST_SECONDS / 10
            if is_resting or time.monotonic() > deadline:
                return seconds
            earlier = seconds
            time.sleep(REST_SECONDS)

    def start(self) -> None:
        self.cpu, self.wait = -self._clock(), 0.0

    def stop(self) -> None:
        self.cpu += self._clock()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Nothing within is counted."""
        self.stop()
        wait = self.wait
        yield
        self.cpu, self.wait = self.cpu - self._clock(), wait

    def run(self, command: Sequence[object], **options: Any) -> bytes:
        """Runs a program, and returns its output. Counts all its CPU time, and its children's."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with self:
            done = subprocess.run(list(map(str, command)), capture_output=True, timeout=180,
                                  **options)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.cpu += after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        assert done.returncode == 0, f"{command[0]} exited {done.returncode}: {done.stderr[-999:]}"
        return done.stdout
