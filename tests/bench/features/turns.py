"""Measures rows: warms up each side, and then lets the sides take turns of a fixed length."""

import contextlib
import os
import resource
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import harness
import rival

from features.rows import Operation, Row, Trial, nothing
from features.stages import BASELINE, OURS, PEER, Side, blamed_on, set_up, summary

TURN_SECONDS = float(os.environ.get("BENCH_TURN_SECONDS", 0.1))
# For each size of each row. A new JVM, which has compiled nothing yet, gets ten times as long.
WARM_UP_SECONDS = float(os.environ.get("BENCH_ROW_WARM_UP_SECONDS", 1.5))
NEW_JVM_FACTOR = 10


class Cost(NamedTuple):
    """The mean seconds of one operation in a turn."""

    cpu: float
    wait: float


@dataclass
class Result:
    row: Row
    # By size and side, the cost in each run.
    costs: dict[int, dict[str, list[Cost]]] = field(default_factory=dict)
    # The sizes at which Java's compilers were not quiet during the runs.
    still_compiling: set[int] = field(default_factory=set)
    failure: str | None = None


def repeat(operation: Operation, seconds: float) -> int:
    """Returns how often the operation has run, which is at least once."""
    deadline, count = time.monotonic() + seconds, 0
    while count == 0 or time.monotonic() < deadline:
        operation()
        count += 1
    return count


def take_turn(trial: Trial, operation: Operation) -> Cost:
    trial.meter.start()
    count = repeat(operation, TURN_SECONDS)
    trial.meter.stop()
    return Cost(trial.meter.cpu / count, trial.meter.wait / count)


def warm_up(row: Row, side: Side, operation: Operation) -> None:
    if side.name != PEER:
        repeat(operation, TURN_SECONDS / 3)
    elif not row.is_program:
        timeout = WARM_UP_SECONDS * (1 if side.is_warm else NEW_JVM_FACTOR)
        rival.repeat_until_quiet(lambda: repeat(operation, min(timeout, 0.5)), side.processes,
                                 timeout)
        side.is_warm = True
        # Kafka deletes the files of earlier rows late, which must not count for this one.
        harness.eventually(lambda: not any(side.cluster.data().glob("*-delete")), 120,
                           "the removal of deleted topics")


def measure_size(result: Result, size: int, runs: int, shared: list[tuple[Side, Any]]) -> None:
    row, costs, prepared, turns, compiling = result.row, defaultdict(list), [], [], []
    with contextlib.ExitStack() as stack:
        for side, state in shared:
            if side.name == PEER and not row.peer:
                continue
            with blamed_on(side.name):
                trial = set_up(stack, side.name, Trial(side, size, state))
                if row.is_program:
                    trial.meter.processes = []
                prepared.append((trial, row.prepare(trial)))

        for trial, operation in prepared:
            with blamed_on(trial.side.name):
                warm_up(row, trial.side, operation)
                turns.append((trial, operation))

        for run in range(runs):
            # Each run begins with another side, so that none always follows the same one.
            first = run % len(turns)
            for trial, operation in turns[first:] + turns[:first]:
                def turn() -> None:
                    costs[trial.side.name].append(take_turn(trial, operation))
                with blamed_on(trial.side.name):
                    if trial.side.name == PEER and not row.is_program:
                        compiling.append(rival.compiler_percent(turn, trial.side.processes))
                    else:
                        turn()

    result.costs[size] = {side: taken for side, taken in costs.items() if len(taken) == runs}
    if sum(compiling) > rival.QUIET_PERCENT * len(compiling):
        result.still_compiling.add(size)


@contextlib.contextmanager
def failing(results: list[Result]) -> Iterator[None]:
    """Reports an exception as the failure of these rows, and goes on."""
    try:
        yield
    except Exception as error:
        traceback.print_exc()
        for result in results:
            result.failure = result.failure or summary(error)


def grouped(results: list[Result], key: Callable[[Row], Hashable]) -> list[list[Result]]:
    groups = defaultdict(list)
    for result in results:
        groups[key(result.row)].append(result)
    return list(groups.values())


def set_up_of(row: Row) -> Hashable:
    """Rows with the same fixture and sizes run together, so that it is set up once."""
    return row if row.fixture is nothing else (row.fixture, row.sizes)


class Session:
    def __init__(self, runs: int, binaries: dict[str, Path], alone: bool, steps: int) -> None:
        self.runs, self.binaries, self.alone, self.steps = runs, binaries, alone, steps
        self.began, self.step = time.monotonic(), 0

    def show_progress(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        print(f"{minutes:2}:{seconds:02} {self.step:3}/{self.steps} {text}", file=sys.stderr)

    def measure_stage(self, results: list[Result]) -> None:
        stage, sides = results[0].row.stage, []
        has_peer = not self.alone and any(result.row.peer for result in results)
        with failing(results), contextlib.ExitStack() as stack:
            for group in grouped(results, set_up_of):
                for size in group[0].row.sizes:
                    # A broker that has ended must not fail the remaining rows.
                    if not sides or not all(it.alive() for one in sides for it in one.processes):
                        stack.close()
                        self.show_progress(f"starting the stage {stage.__name__}")
                        sides = stage(stack, self.binaries, has_peer)
                    self.measure_group(group, size, sides)

    def measure_group(self, results: list[Result], size: int, sides: list[Side]) -> None:
        has_peer = any(result.row.peer for result in results)
        with failing(results), contextlib.ExitStack() as stack:
            shared = []
            for side in sides:
                if has_peer or side.name != PEER:
                    with blamed_on(side.name):
                        fixture = results[0].row.fixture(side, size)
                        shared.append((side, set_up(stack, side.name, fixture)))
            for result in results:
                self.step += 1
                if not result.failure:
                    self.show_progress(f"{result.row.name} {size:,}")
                    with failing([result]):
                        measure_size(result, size, self.runs, shared)


def measure(rows: list[Row], runs: int, baseline: Path | None, alone: bool) -> list[Result]:
    # Each member of a group has a connection.
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    binaries = {OURS: harness.heliograph_binary().resolve()}
    if baseline:
        binaries[BASELINE] = baseline.resolve()
    results = [Result(row) for row in rows]
    session = Session(runs, binaries, alone, 2 * len(rows))
    for of_stage in grouped(results, lambda row: row.stage):
        session.measure_stage(of_stage)
    session.show_progress("done")
    return results
