// The way back to Kafka. `heliograph standby failback` does the work, because it saves files on the
// operator's machine and uses their login on Kafka. The console shows how far it has come.

import { h } from "./dom.js";
import { count, plural } from "./format.js";
import { standbyCommand } from "./report.js";
import { card, icon } from "./widgets.js";

// The four steps of the command, each with the phase that the cluster records while it runs.
const STEPS = [
  { title: "Save the records that only the source has" },
  { title: "Copy the new records to the source", phase: "writable" },
  { title: "Make the destination read-only, and move the groups", phase: "read-only" },
  { title: "Make the destination follow the source again" },
];

export function failbackCard(mirror) {
  const { failback } = mirror;
  const current = STEPS.findIndex(({ phase }) => phase === failback.phase);
  const step = ({ title, phase }, index) => {
    const isDone = index < current;
    const isCurrent = index === current;
    const tone = isDone ? "good" : isCurrent && "info";
    return h("li", { class: tone, "aria-current": isCurrent ? "step" : null },
      h("span.emblem", isDone ? icon("check") : index + 1),
      h("div", h("strong", title), phase === "writable" && copied(failback)));
  };
  return card("Failback", { note: `Step ${current + 1} of ${STEPS.length}` },
    h("div.prose",
      h("ol.steps", STEPS.map(step)),
      h("p", "The destination keeps its records until it has " +
        "copied them back from the source. If the source fails again, you can fail over."),
      h("p", "The command tells you when to stop and start your applications. If it was " +
        "interrupted, run it again:"),
      standbyCommand(mirror, "failback")));
}

export function restoreCard(mirror) {
  return card("Restore", { note: "Not complete" },
    h("div.prose",
      copied(mirror.restore),
      h("p", "Lost records are being copied back to the source. Keep the applications of " +
        "those topics stopped until the command tells you to start them."),
      h("p", "If the command was interrupted, run it again with the same options:"),
      standbyCommand(mirror, "restore")));
}

function copied({ offsets_copied, offsets_left }) {
  if (offsets_left === null) return h("p.note", `${plural(offsets_copied, "offset")} copied`);
  const total = offsets_copied + offsets_left;
  return total > 0 && [
    h("progress", { max: total, value: offsets_copied, "aria-label": "Copied to the source" }),
    h("p.note", `${count(offsets_copied)} of ${plural(total, "offset")} copied`),
  ];
}
