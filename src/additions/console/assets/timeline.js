// Lists of events, newest first: the timeline of the Actors view, and the rebalances of a group.
// An event is `{time_ms, kind, text}`, as in the journal. Its text can come from any client.

import { h } from "./dom.js";
import { clock, count, words } from "./format.js";
import { past } from "./history.js";
import { followJournal } from "./journal.js";
import { card, empty, loading, name, status } from "./widgets.js";

// What a user has done, what has followed from it, and what follows in large numbers.
const CAUSES = ["fault", "fault-end", "control"];
const EFFECTS = ["restart", "rebalance", "rebalance-end", "topic-created", "topic-deleted"];
const FREQUENT_EFFECTS = ["leader", "isr", "commit", "abort"];

// The kinds that are also marked in the chart.
const MARKED = [...CAUSES, "restart"];

const LABELS = {
  "fault-end": "Fault ended",
  control: "Command",
  leader: "Leader changed",
  isr: "ISR changed",
  rebalance: "Rebalance began",
  "rebalance-end": "Rebalance ended",
};

const TONES = {
  fault: "bad",
  "fault-end": "info",
  control: "info",
  restart: "good",
  rebalance: "warn",
  "rebalance-end": "good",
  abort: "warn",
};

// Similar events share a row if they follow each other within this time.
const BURST_MS = 2000;

/**
 * Returns a function of the cluster, which returns a `card`, and the `marks` for a chart. A viewer
 * who may not read the journal gets the restarts that this page has seen.
 */
export function timeline() {
  const read = followJournal([CAUSES, EFFECTS, FREQUENT_EFFECTS]);
  const subject = ({ kind, text }) => (CAUSES.includes(kind) ? `${kind} ${text}` : kind);
  return (cluster) => {
    const journal = read(cluster);
    const rows = fold(journal?.events ?? past.restarts, subject);
    const nothing = journal
      ? empty("No events", "Kill an actor, and watch it come back.")
      : empty("No restarts", "Faults and other events need access to chaos.");
    return {
      card: eventsCard("Timeline", journal, rows, nothing, name),
      marks: rows.filter(({ kind }) => MARKED.includes(kind)).map(mark).reverse(),
    };
  };
}

/** Draws the journal of one group. */
export function rebalancesCard(journal) {
  // Only the repeated hits of a rule share a row.
  const rows = fold(journal.events, (event) => (event.kind === "fault" ? event.text : event));
  const nothing = empty("No rebalances", "The journal of this process has none for this group.");
  return eventsCard("Rebalances", journal, rows, nothing, (text) => h("bdi.wrapped", text));
}

/**
 * Turns each burst of events with the same `subject` into one row, which is the first event and
 * the number of `others`. A burst ends at the next cause, so that effects stay with their cause.
 */
function fold(events, subject) {
  const rows = [];
  const bursts = new Map();
  for (const event of events.toSorted((left, right) => left.time_ms - right.time_ms)) {
    const burst = bursts.get(subject(event));
    if (burst && event.time_ms - burst.end_ms <= BURST_MS) {
      Object.assign(burst, { others: burst.others + 1, end_ms: event.time_ms });
      // Of several assignments, the last one is in effect.
      if (event.kind === "rebalance-end") burst.text = event.text;
      continue;
    }
    if (CAUSES.includes(event.kind)) bursts.clear();
    rows.push({ ...event, others: 0, end_ms: event.time_ms });
    bursts.set(subject(event), rows.at(-1));
  }
  return rows.reverse();
}

function labelOf(kind) {
  return LABELS[kind] ?? words(kind);
}

function mark({ time_ms, kind, text }) {
  return { time: time_ms, label: `${labelOf(kind)}: ${text}`, tone: TONES[kind] };
}

/** Says why events may be missing, if that is so. */
function caveat({ error, dropped, isCut }) {
  if (error) return "The journal cannot be read now.";
  if (dropped) return "The journal has dropped old events.";
  return isCut && "Only the newest events are shown.";
}

function eventsCard(title, journal, rows, nothing, drawText) {
  const item = ({ time_ms, kind, text, others }) => h("li", { key: `${time_ms} ${kind} ${text}` },
    h("div.inline",
      status(labelOf(kind), TONES[kind]),
      others > 0 && h("span.badge", { title: `And ${count(others)} more` }, `+${count(others)}`),
      h("time.note", clock(time_ms))),
    h("span.mono.muted", drawText(text)));
  const list = rows.length === 0
    ? nothing
    : h("ol.feed.timeline", { tabindex: 0, "aria-label": "Events" }, rows.map(item));
  return card(title, { note: journal && caveat(journal) }, journal?.isLoading ? loading() : list);
}
