"""Prints the results with the worst ratio first, and converts them for results.json."""

import math
from statistics import median

import measure
import rival

from features.rows import GROWTH, KAFKA
from features.stages import BASELINE, OURS, PEER
from features.turns import Cost, Result

# The peer's cost over ours should be at least this.
TARGET = Cost(cpu=2, wait=1)
LEGEND = f"""\
Times are those of one operation. A ratio is the peer's time over ours, so more is better. BEHIND
marks a ratio below 1, and short one of CPU time below {TARGET.cpu}. Growth is the CPU time at
{GROWTH} times the size over that at the first. With ~, Java's compilers still used more than
{rival.QUIET_PERCENT} % of a core, so Kafka may get faster: raise BENCH_ROW_WARM_UP_SECONDS."""


def medians(result: Result, size: int) -> dict[str, Cost]:
    return {side: Cost(*map(median, zip(*costs))) for side, costs in result.costs[size].items()}


def over(cost: Cost, other: Cost) -> Cost:
    return Cost(*(one / two if two > 0 else math.inf for one, two in zip(cost, other)))


def rank(result: Result) -> tuple[bool, float]:
    """By the worst ratio. The rows without a peer follow, the fastest growing first."""
    small, large = (medians(result, size) for size in result.row.sizes)
    if PEER not in small:
        return True, -over(large[OURS], small[OURS]).cpu
    return False, min(min(over(costs[PEER], costs[OURS])) for costs in (small, large))


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def duration(seconds: float) -> str:
    unit, factor = ("s", 1) if seconds >= 1 else ("ms", 1e3) if seconds >= 1e-3 else ("µs", 1e6)
    return f"{number(seconds * factor)} {unit}"


def line(result: Result, size: int, sides: list[str]) -> list[str]:
    row, costs = result.row, medians(result, size)
    small, large = row.sizes
    ratios = over(costs[PEER], costs[OURS]) if PEER in costs else None
    cells = [row.name if size == small else "", row.what.format(f"{size:,}")]
    for kind in range(len(Cost._fields)):
        cells += [duration(costs[side][kind]) if side in costs else "" for side in sides]
        cells.append(number(ratios[kind]) if ratios else "")
    smaller = medians(result, small) if size == large else {}
    cells += [number(over(costs[side], smaller[side]).cpu)
              if side in costs and side in smaller else "" for side in sides]
    notes = ["~"] * (size in result.still_compiling)
    if ratios:
        if min(ratios) < TARGET.wait:
            notes.append("BEHIND")
        elif ratios.cpu < TARGET.cpu:
            notes.append("short")
        if row.peer != KAFKA:
            notes.append(f"({row.peer})")
    return [*cells, " ".join(notes)]


def show(results: list[Result], runs: int) -> None:
    measured = sorted((result for result in results if not result.failure), key=rank)
    present = {side for result in measured for costs in result.costs.values() for side in costs}
    sides = [side for side in (BASELINE, OURS, PEER) if side in present]
    blank = [""] * len(sides)
    lines = [["", "", "CPU", *blank, "wait", *blank, "growth", *blank],
             ["row", "operation", *sides, "ratio", *sides, "ratio", *sides, ""],
             *(line(result, size, sides) for result in measured for size in result.row.sizes)]
    widths = [max(map(len, column)) for column in zip(*lines)]
    if measured:
        print(f"\nMedians of {runs} runs." if runs > 1 else "\nOne run.", LEGEND, "", sep="\n")
        for name, what, *figures, notes in lines:
            print("  ".join([name.ljust(widths[0]), what.ljust(widths[1]),
                             *map(str.rjust, figures, widths[2:]), notes]).rstrip())
    for result in results:
        if result.failure:
            print(f"FAILED {result.row.name}: {result.failure:.400}")


def saved_rows(results: list[Result], runs: int) -> list[measure.Row]:
    """The rows of one run after another, without the baseline."""
    return [measure.Row(f"{result.row.name}: {result.row.what.format(f'{size:,}')}, {what}",
                        1e6 * costs[OURS][run][kind], "µs",
                        1e6 * costs[PEER][run][kind] if PEER in costs else None)
            for run in range(runs) for result in results for size, costs in result.costs.items()
            for kind, what in enumerate(("CPU time", "wait"))]
