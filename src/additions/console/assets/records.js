// The records of a topic, and the dialog that shows one of them.

import { watch } from "./api.js";
import { openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { optionalNumber } from "./form.js";
import { bytes, count, dateTime, indented, plural, sentence } from "./format.js";
import { now } from "./history.js";
import { FORMATS } from "./schemas.js";
import { Search, searchForm } from "./search.js";
import { loaded, problems, table } from "./table.js";
import { badge, button, card, checkbox, empty, facts, name, notice, options } from "./widgets.js";

const RECORDS_SHOWN = 25;
const PREVIEW_CHARACTERS = 200;
// The list of all partitions has only the first ones, as many as `api/records` reads.
const PARTITIONS_MERGED = 32;
const LOOK_BACK_MS = 3_600_000;
const STARTS = { latest: "Latest", offset: "From an offset", time: "From a time" };

/**
 * `draw` takes the response of `api/topic`. `showLatest` returns to the newest records, including
 * those of a partition if it is given one.
 */
export function recordsCard(topic) {
  const choice = { start: "latest", partition: null, follow: true, offset: 0, time: null };
  const input = { text: "", part: null };
  let search = null;
  let known = null;
  // The list is read again when `revision` changes, even if it does not follow new records.
  const list = { revision: 0, records: [] };
  const begin = (terms) => {
    search?.stop();
    search = terms.text ? new Search({ ...terms, topic, partition: choice.partition }) : null;
  };
  const refresh = () => {
    list.revision += 1;
    list.records = [];
    if (search) begin(search.terms);
  };
  const draw = (latest) => {
    const { total } = latest;
    if (known && known !== latest && hasLost(known, latest, (search ?? list).records)) refresh();
    known = latest;
    if (search && search.terms.partition !== choice.partition) begin(search.terms);

    const rows = (records) => recordTable(records, (record) => openRecord(topic, record, refresh));
    const { note, content } = missingPartition(choice.partition, total) ??
      (search ? matches(search, rows) : listing(topic, choice, total, list, rows));
    return card("Records", { actions: controls(choice, total, search), note },
      searchForm(input, search !== null, () => begin(input)), content);
  };
  const showLatest = (partition = choice.partition) => {
    if (choice.partition !== null || partition >= PARTITIONS_MERGED) choice.partition = partition;
    Object.assign(choice, { start: "latest", follow: true });
    input.text = "";
    begin(input);
  };
  return { draw, showLatest };
}

/** Whether `records` may be gone, judging by two responses of `api/topic`. */
function hasLost(before, after, records) {
  // A topic that was deleted and created again has other records at the same offsets.
  if (before.id !== after.id) return true;
  const hasShrunk = (after.records_at_most ?? Infinity) < before.records_at_most;
  return records.some(({ partition, offset }) => {
    const log = after.partitions.find((row) => row.partition === partition);
    if (!log) return hasShrunk;
    return offset < log.start_offset || (hasShrunk && offset >= log.end_offset);
  });
}

function missingPartition(partition, total) {
  const exists = Number.isInteger(partition) && partition >= 0 && partition < total;
  if (partition === null || exists) return null;
  const hint = `The topic has ${plural(total, "partition")}, and the first is 0.`;
  return { content: empty(`There is no partition ${partition}`, hint) };
}

function matches(search, rows) {
  const { records, state } = search;
  return {
    note: "Oldest first in each partition, including records of aborted and open transactions",
    content: [search.progress(), records.length
      ? h("div.records", rows(records))
      : state === "done" && empty("Nothing matches", "Try a shorter text.")],
  };
}

function listing(topic, choice, total, list, rows) {
  const { start, offset, time } = choice;
  const partition = choice.partition ?? (start === "offset" ? 0 : null);
  const from = { offset: { from_offset: offset }, time: { from_ms: time } }[start];
  const query = watch("records", {
    subject: { topic, partition }, page: { limit: RECORDS_SHOWN, ...from },
    follow: !from && choice.follow, revision: list.revision,
    received: ({ records }) => (list.records = records),
  });
  const read = query.data?.partitions_read;
  const note = partition === null && read < total
    ? `From ${count(read)} of ${count(total)} partitions. Enter a partition to see any other.`
    : `${from ? "Oldest" : "Newest"} first, including records of aborted and open transactions`;
  // New records would push away the one that the user is about to open or select.
  const hold = () => (choice.follow = false);
  const hint = from ? `Try an earlier ${start}.` : "New ones appear here.";
  const content = loaded(query, (data) => [
    data.records.length
      ? h("div.records", { onfocusin: hold, onmousedown: hold }, rows(data.records))
      : empty(data.problems.length ? "No readable records" : "No records", hint),
    from && data.records.length > 0 && pager(choice, data, partition === null && total > 1),
  ]);
  return { note, content };
}

function controls(choice, partitions, search) {
  const start = search ? null : choice.start;
  const onchange = ({ target }) => {
    choice.start = target.value;
    choice.time ??= Math.floor((now() - LOOK_BACK_MS) / 1000) * 1000;
  };
  const set = (field, parse) => ({ target }) => {
    if (target.validity.valid) choice[field] = parse(target.value);
  };
  return [
    start && h("select", { "aria-label": "Start", value: start, onchange }, options(STARTS)),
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
      oninput: ({ target }) => (choice.partition = optionalNumber(target.value)),
      value: String(choice.partition ?? ""),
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

function recordTable(records, open) {
  const opener = (record) => h("button.link", {
    "aria-label": `Record ${record.offset} of partition ${record.partition}`,
    onclick: () => open(record),
  }, count(record.offset));
  return table(records, (record) => `${record.partition} ${record.offset}`,
    ["Offset", opener],
    ["Partition", (record) => record.partition],
    ["Time", (record) => dateTime(record.timestamp_ms)],
    ["Key", (record) => preview(record.key), "long"],
    ["Value", (record) => preview(record.value), "long"]);
}

function preview(field) {
  if (field === null) return h("span.muted", "null");
  if (field.bytes === 0) return h("span.muted", "empty");
  const rest = field.text.length > PREVIEW_CHARACTERS ? "…" : "";
  const start = field.text.slice(0, PREVIEW_CHARACTERS).replace(/\p{Surrogate}$/u, "");
  return h("span.inline", encodingBadge(field), h("span.mono", name(start + rest)));
}

function encodingBadge({ encoding, schema }) {
  if (!schema?.failure) return encoding === "hex" && badge("hex");
  return h("span.badge.warn", { title: sentence(schema.failure) }, "Not decoded");
}

/**
 * The list has only the start of a record, which is shown until the whole one has arrived. `gone`
 * is called if it no longer exists.
 */
function openRecord(topic, listed, gone) {
  const { partition, offset } = listed;
  // Indenting a large value takes too long to repeat it for each drawing.
  let body = recordBody(listed);
  const received = ({ records: [whole], problems: obstacles }) => {
    // Retention or compaction may have removed it, or the topic may have been replaced.
    const isSame = whole?.offset === offset && whole.timestamp_ms === listed.timestamp_ms;
    if (isSame) {
      body = recordBody(whole);
    } else if (obstacles.length === 0) {
      body = empty("This record no longer exists", "It was deleted after the list was read.");
      gone();
    }
  };
  openDialog(() => {
    const subject = { topic, partition, from_offset: offset, whole: true };
    const { data, error } = watch("records", { subject, follow: false, received });
    return {
      title: `Record ${offset} of partition ${partition}`,
      wide: true,
      body: [problems(error ? [error.message] : data?.problems), body],
    };
  });
}

function recordBody(record) {
  return [
    facts(["Time", dateTime(record.timestamp_ms)], ["Timestamp", record.timestamp_ms]),
    field("Key", record.key),
    field("Value", record.value),
    record.headers.map((header) => field(`Header ${header.name}`, header.value)),
  ];
}

function field(label, content) {
  const schema = content?.schema;
  const notes = content === null ? ["null"] : [
    bytes(content.bytes),
    content.encoding === "json" && `${FORMATS[schema.format]}, schema id ${schema.id}`,
    content.encoding === "hex" && "not text, shown as hex",
    content.truncated && "only the start is shown",
  ];
  const text = content?.encoding === "hex"
    ? content.text.replace(/..(?!$)/g, "$& ")
    : indented(content?.text ?? "");
  return h("section.field",
    h("h3.inline", name(label), h("span.note", notes.filter(Boolean).join(", "))),
    schema?.failure && notice("warn", `Cannot decode it with schema id ${schema.id}.`,
      sentence(schema.failure)),
    text && h("pre", { tabindex: 0 }, text));
}
