"""Keeps the published figures in results.json, and draws the main comparisons from that file."""

import json
import statistics
import subprocess
from itertools import batched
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
# A further competitor in the panel of a row, and its own row. That is of the same part, so all
# bars of a panel are from the same runs.
FURTHER_BARS = {"catch-up of 1 GB": ("Kafka replica", "catch-up of 1 GB, beside a new replica")}
# In pixels.
MARGIN, PANEL_WIDTH, NAME_WIDTH, BAR_WIDTH = 16, 460, 100, 125
TITLE_HEIGHT, LINE_HEIGHT, BAR_HEIGHT = 24, 22, 16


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


def bars(competitor, rows, what):
    """The name, the figures and the unit of each bar of a panel. Ours is the first."""
    row = next(row for row in rows if row["what"] == what)
    name, further = FURTHER_BARS.get(what, (None, None))
    return [("Heliograph", row["heliograph"], row["unit"]),
            *((name, row["other"], row["unit"]) for row in rows if row["what"] == further),
            (competitor, row["other"], row["unit"])]


def panel(title, bars):
    """Draws the bars on a linear scale that begins at zero."""
    longest = max(statistics.median(figures) for _, figures, _ in bars)
    yield f'<text y="14" font-weight="bold">{escape(title)}</text>'

    for index, (name, figures, unit) in enumerate(bars):
        width = max(1, round(BAR_WIDTH * statistics.median(figures) / longest))
        top = TITLE_HEIGHT + index * LINE_HEIGHT
        baseline = top + BAR_HEIGHT - 3
        colour = "#7d8794" if index else "#e0a100"
        yield f'<text y="{baseline}">{name}</text>'
        yield (f'<rect x="{NAME_WIDTH}" y="{top}" width="{width}" height="{BAR_HEIGHT}" '
               f'fill="{colour}"/>')
        yield f'<text x="{NAME_WIDTH + width + 6}" y="{baseline}">{summary(figures, unit)}</text>'


def chart(results):
    """The SVG image, with two panels in each row."""
    panels = [(title, bars(competitor, results[part]["rows"], what))
              for title, competitor, part, what in PANELS]

    lines, top = [], MARGIN
    for pair in batched(panels, 2, strict=True):
        for column, (title, shown) in enumerate(pair):
            lines += [f'<g transform="translate({MARGIN + column * PANEL_WIDTH} {top})">',
                      *panel(title, shown), "</g>"]
        top += TITLE_HEIGHT + max(len(shown) for _, shown in pair) * LINE_HEIGHT + MARGIN

    width = 2 * (MARGIN + PANEL_WIDTH)
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {top}"',
        '     font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">',
        '<rect width="100%" height="100%" fill="white"/>', *lines, "</svg>\n"])
