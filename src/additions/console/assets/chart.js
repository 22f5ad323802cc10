// A chart of the last minutes. It is laid out in percentages, so it needs no measuring.

import { h } from "./dom.js";
import { clock } from "./format.js";

// The window grows in these steps while the history fills.
const WINDOWS_MS = [60_000, 120_000, 240_000, 360_000, 600_000];

// Points further apart than this are not joined: nothing is known about the time between them.
const GAP_MS = 12_000;

// Where the pointer is, as `{title, share}` with a share of the chart's width.
let pointer = null;

/**
 * `series` are `{label, points}`, with points `[time, value]` in the order of time. `marks` are
 * events `{time, label, tone}`. The axis reaches at least `least`.
 */
export function chart({ title, series, format, now, marks = [], least = 4 }) {
  const oldest = Math.min(now, ...series.map(({ points }) => points[0]?.[0] ?? now));
  const span = WINDOWS_MS.find((span) => now - oldest <= span) ?? WINDOWS_MS.at(-1);
  const start = now - span;
  const shown = series.map(({ points }) => points.filter(([time]) => time >= start));
  const top = roundUp(Math.max(least, ...shown.flat().map(([, value]) => value ?? 0)));
  const x = (time) => (100 * (time - start)) / span;
  const y = (value) => 100 - (100 * value) / top;
  const pointed = pointer?.title === title ? start + pointer.share * span : null;
  const values = shown.map((points) => format(valueAt(points, pointed ?? now)));
  const summary = series.map(({ label }, index) => `${label} ${values[index]}`).join(", ");
  const onpointermove = (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    pointer = { title, share: Math.min(Math.max((event.clientX - left) / width, 0), 1) };
  };
  const onpointerleave = () => (pointer = null);
  return h("figure.chart", { class: format(top).length > 5 && "long-labels" },
    h("figcaption",
      series.map(({ label }, index) =>
        h("span.legend", { class: `series-${index}` }, label, h("b", values[index]))),
      pointed && h("span.note", `at ${clock(pointed)}`)),
    h("svg.plot", { role: "img", "aria-label": `${title}: ${summary}`, onpointermove,
      onpointerleave },
      h("g", [0, top / 2, top].map((value) => gridLine(y(value), format(value)))),
      h("g", [0, 0.5, 1].map((share) => timeLabel(share, span))),
      h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        shown.map((points, index) => curve(points, index, x, y))),
      h("g", marks.filter(({ time }) => time >= start).map((mark) => flag(mark, x))),
      pointed && h("line.pointer", vertical(x(pointed)))));
}

/** The next value that has a round half. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * power >= value);
}

function valueAt(points, time) {
  const point = points.findLast(([at]) => at <= time);
  return point && time - point[0] <= GAP_MS ? point[1] : null;
}

function vertical(x) {
  return { x1: `${x}%`, x2: `${x}%`, y1: 0, y2: "100%" };
}

function gridLine(y, label) {
  return h("g",
    h("line.grid", { x1: 0, x2: "100%", y1: `${y}%`, y2: `${y}%` }),
    h("text", { x: -8, y: `${y}%`, dy: 4, "text-anchor": "end" }, label));
}

function timeLabel(share, span) {
  const seconds = ((1 - share) * span) / 1000;
  const age = seconds < 120 ? `${seconds} s ago` : `${seconds / 60} min ago`;
  const anchor = ["start", "middle", "end"][2 * share];
  const place = { x: `${100 * share}%`, y: "100%", dy: 18, "text-anchor": anchor };
  return h("text", place, seconds === 0 ? "now" : age);
}

function curve(points, index, x, y) {
  const runs = [];
  let previous = -Infinity;
  for (const [time, value] of points) {
    if (value != null && time - previous > GAP_MS) runs.push([]);
    if (value != null) runs.at(-1).push([x(time).toFixed(2), y(value).toFixed(2)]);
    previous = value == null ? -Infinity : time;
  }
  const line = (run) => `M${run.join("L")}h0`;
  const area = (run) => `${line(run)}V100H${run[0][0]}Z`;
  return h("g", { class: `series-${index}` },
    h("path.area", { d: runs.map(area).join("") }),
    h("path.line", { d: runs.map(line).join("") }));
}

function flag({ time, label, tone }, x) {
  const at = Math.min(x(time), 100);
  return h("g.mark", { class: tone },
    h("title", `${clock(time)} ${label}`),
    h("line", vertical(at)),
    h("circle", { cx: `${at}%`, cy: 0, r: 4.5 }));
}
