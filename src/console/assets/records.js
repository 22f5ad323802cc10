// The latest records of a topic, and the dialog that shows one of them.

import { watch } from "./api.js";
import { openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { bytes, count, dateTime } from "./format.js";
import { loaded, table } from "./table.js";
import { badge, card, checkbox, empty, facts, name } from "./widgets.js";

const RECORDS_SHOWN = 25;
const PREVIEW_CHARACTERS = 200;
const INDENT_MAX = 16;

/** Returns a function that draws the card from the response of `api/topic`. */
export function recordsCard(topic) {
  let partition = null;
  let follow = true;
  return ({ total }) => {
    const query = watch("records", {
      subject: { topic, partition }, page: { limit: RECORDS_SHOWN }, follow,
    });
    const oninput = ({ target }) => {
      if (target.validity.valid) partition = target.value === "" ? null : target.valueAsNumber;
    };
    const actions = [
      checkbox("Follow", follow, (checked) => (follow = checked)),
      h("input.partition", {
        type: "number", min: 0, max: total - 1, oninput,
        placeholder: "All partitions", "aria-label": "Partition",
        mounted: (element) => (element.value = partition ?? ""),
      }),
    ];
    const read = query.data?.partitions_read;
    const note = partition === null && read < total
      ? `From ${count(read)} of ${count(total)} partitions. Enter a number to see another.`
      : "Newest first, including those of aborted and open transactions";
    // New records would push away the one that the user is about to open or select.
    const hold = () => (follow = false);
    return card("Latest records", { actions, note }, loaded(query, ({ records, problems }) =>
      records.length
        ? h("div.records", { onfocusin: hold, onmousedown: hold }, recordTable(records))
        : empty(problems.length ? "No readable records" : "No records", "New ones appear here.")));
  };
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
