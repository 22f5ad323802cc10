// The records of a topic, and the dialog that shows one of them.

import { watch } from "./api.js";
import { openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { bytes, count, dateTime } from "./format.js";
import { now } from "./history.js";
import { loaded, table } from "./table.js";
import { badge, button, card, checkbox, empty, facts, name } from "./widgets.js";

const RECORDS_SHOWN = 25;
const PREVIEW_CHARACTERS = 200;
const INDENT_MAX = 16;
const LOOK_BACK_MS = 3_600_000;
const STARTS = { latest: "Latest", offset: "From an offset", time: "From a time" };

/** Returns a function that draws the card from the response of `api/topic`. */
export function recordsCard(topic) {
  const choice = { start: "latest", partition: null, follow: true, offset: 0, time: null };
  return ({ total }) => {
    const { start, offset, time } = choice;
    const partition = choice.partition ?? (start === "offset" ? 0 : null);
    const from = { offset: { from_offset: offset }, time: { from_ms: time } }[start];
    const query = watch("records", {
      subject: { topic, partition }, page: { limit: RECORDS_SHOWN, ...from },
      follow: !from && choice.follow,
    });
    const read = query.data?.partitions_read;
    const note = partition === null && read < total
      ? `From ${count(read)} of ${count(total)} partitions. Enter a partition to see any other.`
      : `${from ? "Oldest" : "Newest"} first, including records of aborted and open transactions`;
    // New records would push away the one that the user is about to open or select.
    const hold = () => (choice.follow = false);
    const hint = from ? `Try an earlier ${start}.` : "New ones appear here.";
    return card("Records", { actions: controls(choice, total), note }, loaded(query, (data) => [
      data.records.length
        ? h("div.records", { onfocusin: hold, onmousedown: hold }, recordTable(data.records))
        : empty(data.problems.length ? "No readable records" : "No records", hint),
      from && data.records.length > 0 && pager(choice, data, partition === null && total > 1),
    ]));
  };
}

function controls(choice, partitions) {
  const { start } = choice;
  const onchange = ({ target }) => {
    choice.start = target.value;
    choice.time ??= Math.floor((now() - LOOK_BACK_MS) / 1000) * 1000;
  };
  const set = (field, parse) => ({ target }) => {
    if (target.validity.valid) choice[field] = parse(target.value);
  };
  return [
    h("select", { "aria-label": "Start", value: start, onchange },
      Object.entries(STARTS).map(([value, label]) => h("option", { value }, label))),
    start === "offset" && h("input.offset", {
      type: "number", min: 0, required: true, "aria-label": "Offset",
      value: String(choice.offset), oninput: set("offset", Number),
    }),
    start === "time" && h("input", {
      type: "datetime-local", min: "1970-01-02T00:00", step: 1, required: true,
      "aria-label": "Local time", oninput: set("time", Date.parse),
      mounted: (element) => (element.value = dateTime(choice.time)),
    }),
    h("input.partition", {
      type: "number", min: 0, max: partitions - 1, "aria-label": "Partition",
      placeholder: start === "offset" ? "Partition 0" : "All partitions",
      oninput: set("partition", (text) => (text === "" ? null : Number(text))),
      mounted: (element) => (element.value = choice.partition ?? ""),
    }),
    start === "latest" && checkbox("Follow", choice.follow, (on) => (choice.follow = on)),
  ];
}

function pager(choice, { records, next_offset }, isMerged) {
  if (isMerged) return h("p.pager.note", "Enter a partition to page through it.");
  const [first, last] = [records[0].offset, records.at(-1).offset];
  const turn = (label, offset, disabled) => button(label,
    () => Object.assign(choice, { start: "offset", offset }), { kind: "small", disabled });
  const earlier = (choice.start === "offset" ? choice.offset : first) - RECORDS_SHOWN;
  return h("nav.pager", { "aria-label": "Pages" },
    h("span.note", `Offsets ${count(first)}–${count(last)}`),
    turn("Previous", Math.max(earlier, 0), earlier === -RECORDS_SHOWN),
    turn("Next", next_offset, next_offset === null));
}

function recordTable(records) {
  const open = (record) => h("button.link", {
    "aria-label": `Record ${record.offset} of partition ${record.partition}`,
    onclick: () => openDialog(() => recordDialog(record)),
  }, count(record.offset));
  return table(records, (record) => `${record.partition} ${record.offset}`,
    ["Offset", open],
    ["Partition", (record) => record.partition],
    ["Time", (record) => dateTime(record.timestamp_ms)],
    ["Key", (record) => preview(record.key), "long"],
    ["Value", (record) => preview(record.value), "long"]);
}

function preview(field) {
  if (field === null) return h("span.muted", "null");
  if (field.bytes === 0) return h("span.muted", "empty");
  const rest = field.text.length > PREVIEW_CHARACTERS ? "…" : "";
  return h("span.inline",
    field.encoding === "hex" && badge("hex"),
    h("span.mono", name(field.text.slice(0, PREVIEW_CHARACTERS) + rest)));
}

function recordDialog(record) {
  return {
    title: `Record ${record.offset} of partition ${record.partition}`,
    wide: true,
    body: [
      facts(["Time", dateTime(record.timestamp_ms)], ["Timestamp", record.timestamp_ms]),
      field("Key", record.key),
      field("Value", record.value),
      record.headers.map((header) => field(`Header ${header.name}`, header.value)),
    ],
  };
}

function field(label, content) {
  const notes = content === null ? ["null"] : [
    bytes(content.bytes),
    content.encoding === "hex" && "not UTF-8, shown as hex",
    content.truncated && "only the start is shown",
  ];
  const text = content?.encoding === "hex"
    ? content.text.replace(/..(?!$)/g, "$& ")
    : indented(content?.text ?? "");
  return h("section.field",
    h("h3.inline", name(label), h("span.note", notes.filter(Boolean).join(", "))),
    text && h("pre", { tabindex: 0 }, text));
}

/** Indents JSON. It works on the text, because parsing would round large numbers. */
function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + newline();
    if (token === "}" || token === "]") return newline() + token;
    return token === ":" ? ": " : token.trim();
  });
}
