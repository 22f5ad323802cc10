"""Keeps the published figures in results.json, and draws the main comparisons from that file."""

import json
import statistics
import subprocess
from pathlib import Path
from xml.sax.saxutils import escape

RESULTS = Path(__file__).with_suffix(".json")
CHART = RESULTS.parents[2] / "src" / "guides" / "images" / "benchmarks.svg"

# The title of each panel, the competitor, and the part and the row that it shows.
PANELS = [
    ("Copying from Kafka (more is better)", "MirrorMaker 2", "mirrormaker", "catch-up of 1 GB"),
    ("Memory of that standby (less is better)", "MirrorMaker 2", "mirrormaker",
     "memory of the standby after it"),
    ("Copying back to Kafka (more is better)", "MirrorMaker 2", "mirrormaker", "backfill 1 GB"),
    ("Lag of the copy, 99th percentile (less is better)", "MirrorMaker 2", "mirrormaker",
     "lag at 5 MB/s, 99th percentile"),
    ("Producing to three replicas (more is better)", "Kafka 4.4", "replication",
     "produce 1 KiB, acks=all, RF 3"),
    ("The same, per CPU second of the brokers (more is better)", "Kafka 4.4", "replication",
     "produce, per broker CPU second"),
    ("Fetching, per CPU second of the brokers (more is better)", "Kafka 4.4", "replication",
     "fetch, per broker CPU second"),
    ("Starting three nodes (less is better)", "Kafka 4.4", "start", "the same, seen from outside"),
]
# In pixels.
MARGIN, PANEL_WIDTH, PANEL_HEIGHT, NAME_WIDTH, BAR_WIDTH, BAR_HEIGHT = 16, 460, 84, 100, 125, 16


def combine(rows, runs):
    """Takes the rows of one run after another, and returns rows with the figures of all runs."""
    count = len(rows) // runs
    return [{"what": same[0].what, "unit": same[0].unit,
             "heliograph": [round(row.value, 3) for row in same],
             "other": [round(row.other, 3) for row in same if row.other is not None]}
            for same in (rows[index::count] for index in range(count))]


def summary(figures, unit):
    """The median and the range, such as "120 MB/s (118 to 131)"."""
    median, lowest, highest = (f"{it:,.0f}" if it >= 10 else f"{it:.2g}"
                               for it in (statistics.median(figures), min(figures), max(figures)))
    return f"{median} {unit}" + (f" ({lowest} to {highest})" if len(figures) > 1 else "")


def save(part, rows):
    """Replaces the published figures of a part, and draws the chart if it has all its parts."""
    commit = subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], text=True).strip()
    results = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    results[part] = {"commit": commit, "rows": rows}
    RESULTS.write_text(json.dumps(results, indent=1, ensure_ascii=False) + "\n")
    if all(needed in results for _, _, needed, _ in PANELS):
        CHART.write_text(chart(results))


def panel(title, competitor, row):
    """Two bars on a linear scale that begins at zero."""
    medians = {key: statistics.median(row[key]) for key in ("heliograph", "other")}
    yield f'<text y="14" font-weight="bold">{escape(title)}</text>'
    for name, key, colour, top in (("Heliograph", "heliograph", "#e0a100", 24),
                                   (competitor, "other", "#7d8794", 46)):
        width = max(1, round(BAR_WIDTH * medians[key] / max(medians.values())))
        baseline = top + BAR_HEIGHT - 3
        yield f'<text y="{baseline}">{name}</text>'
        yield (f'<rect x="{NAME_WIDTH}" y="{top}" width="{width}" height="{BAR_HEIGHT}" '
               f'fill="{colour}"/>')
        yield (f'<text x="{NAME_WIDTH + width + 6}" y="{baseline}">'
               f'{summary(row[key], row["unit"])}</text>')


def chart(results):
    """The SVG image, with two panels in each row."""
    width, height = 2 * (MARGIN + PANEL_WIDTH), MARGIN + len(PANELS) // 2 * PANEL_HEIGHT
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}"',
             '     font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">',
             '<rect width="100%" height="100%" fill="white"/>']
    for index, (title, competitor, part, what) in enumerate(PANELS):
        [row] = [row for row in results[part]["rows"] if row["what"] == what]
        left, top = MARGIN + index % 2 * PANEL_WIDTH, MARGIN + index // 2 * PANEL_HEIGHT
        lines += [f'<g transform="translate({left} {top})">', *panel(title, competitor, row),
                  "</g>"]
    return "\n".join([*lines, "</svg>\n"])
