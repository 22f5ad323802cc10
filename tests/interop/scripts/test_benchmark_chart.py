"""The README's chart is the one that `scripts/bench.sh --runs 3 --save` draws, and its figures
are those of the page of benchmarks."""

import json
import re
import runpy
from pathlib import Path
from statistics import median
from types import SimpleNamespace

results = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[2] / "bench/results.py")))


def test_chart_shows_the_saved_figures_of_three_runs():
    saved = json.loads(results.RESULTS.read_text())
    assert results.CHART.read_text() == results.chart(saved)
    for _, _, part, _ in results.PANELS:
        assert {len(row["heliograph"]) for row in saved[part]["rows"]} == {3}, part


def test_figures_of_the_readme_are_rows_of_the_benchmarks():
    root = Path(__file__).parents[3]
    figures = re.findall(r"\| \d[^|]*\| \d[^|]*\|", (root / "README.md").read_text())
    page = " ".join((root / "src/guides/reference/benchmarks.md").read_text().split())
    assert figures
    assert [pair for pair in figures if pair not in page] == []


def test_page_names_the_rows_that_need_more_cpu_time_than_their_peer():
    behind = {}
    for row in json.loads(results.RESULTS.read_text())["features"]["rows"]:
        if row["other"] and row["what"].endswith("CPU time"):
            name = row["what"].partition(":")[0]
            ratio = median(row["other"]) / median(row["heliograph"])
            if ratio < behind.get(name, 1):
                behind[name] = ratio

    page = (Path(__file__).parents[3] / "src/guides/reference/benchmarks.md").read_text()
    named = dict(re.findall(r"^\| `([\w-]+)` .*\| +([\d.]+) \|$", page, re.MULTILINE))
    assert named == {name: f"{ratio:.2f}" for name, ratio in behind.items()}
