"""The wide benchmark: every feature, on a small input and on one ten times as large.

Each subject's file has a list of rows. `rows.py` says what a row is, `stages.py` starts the
brokers, `turns.py` measures, and `table.py` prints.
"""

import argparse
from fnmatch import fnmatch
from pathlib import Path

from measure import Report

from features import (
    codecs,
    console,
    groups,
    libraries,
    members,
    mirrors,
    records,
    registry,
    scram,
    security,
    table,
    tools,
    topics,
    transactions,
    turns,
)
from features.rows import Row

# The rows that create and delete many files come late, because the disk stays busy after them.
ROWS = [row for subject in (records, codecs, transactions, members, groups, topics, tools,
                            scram, security, registry, console, libraries, mirrors)
        for row in subject.ROWS]


def select(names: str) -> list[Row]:
    """Takes names or patterns, separated by commas."""
    patterns = names.split(",")
    for pattern in patterns:
        if not any(fnmatch(row.name, pattern) for row in ROWS):
            known = "".join(f"\n  {row.name:<26}{row.what.format('N')}" for row in ROWS)
            raise argparse.ArgumentTypeError(f"no row matches {pattern}. The rows are:{known}")
    return [row for row in ROWS if any(fnmatch(row.name, pattern) for pattern in patterns)]


def measure(report: Report, runs: int, rows: list[Row], baseline: Path | None) -> None:
    """Leaves the figures in the report, unless a row has failed."""
    results = turns.measure(rows, runs, baseline, report.alone)
    table.show(results, runs)
    if any(result.failure for result in results):
        report.broken = True
    else:
        report.rows = table.saved_rows(results, runs)
