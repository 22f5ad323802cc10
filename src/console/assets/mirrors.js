// The Mirrors view: each mirror with its lag, problems and syncs, and the partitions of one.

import { watch } from "./api.js";
import { chart } from "./chart.js";
import { h } from "./dom.js";
import { changeMirror, isChanging, openFailover } from "./failover.js";
import { UNKNOWN, ago, compact, count, duration, plural, sum, words } from "./format.js";
import { lagOf, recordMirrors } from "./history.js";
import { Paging, loaded, problems, table } from "./table.js";
import {
  address, badge, button, card, empty, facts, heading, link, status,
} from "./widgets.js";

const TONES = { MIRRORING: "good", PAUSING: "warn", PAUSED: "warn", FAILED: "bad", STOPPED: null };

/** All other states are steps on the way to one of these. */
function toneOf(state) {
  return state in TONES ? TONES[state] : "info";
}

export function watchMirrors() {
  return watch("mirrors", { received: recordMirrors });
}

export function mirrorsView(mirror) {
  return mirror === undefined ? mirrorList : mirrorDetails(mirror);
}

function mirrorList() {
  const query = watchMirrors();
  const nothing = h("div.card", empty("No mirrors",
    "A mirror copies topics from another cluster into this one, until you fail over. " +
    "This guide sets one up:", "heliograph guide failover"));
  const item = (mirror, now) =>
    h("section.card", { key: mirror.name, "aria-label": `Mirror ${mirror.name}` },
      h("header",
        h("div.detail", h("h2", link("mirrors", mirror.name)), states(mirror)),
        h("div.actions", actions(mirror))),
      overview(mirror, now));
  return [
    heading("Mirrors", { detail: query.data && plural(query.data.mirrors.length, "mirror") }),
    loaded(query, ({ mirrors, now_ms }) =>
      mirrors.length ? mirrors.map((mirror) => item(mirror, now_ms)) : nothing),
  ];
}

function mirrorDetails(mirrorName) {
  const paging = new Paging();
  return () => {
    const all = watchMirrors();
    const mirror = all.data?.mirrors.find((mirror) => mirror.name === mirrorName);
    const query = watch("mirror", { subject: { name: mirrorName }, page: paging.page });
    const nothing = empty("No topics", "Start some with kafka-mirrors --start.");
    return [
      heading(mirrorName, {
        parent: "Mirrors", detail: mirror && states(mirror), actions: mirror && actions(mirror),
      }),
      mirror && loaded(all, ({ now_ms }) => card("Overview", {}, overview(mirror, now_ms))),
      card("Partitions", { actions: paging.search("Filter topics") },
        loaded(query, ({ total, partitions }) =>
          paging.list(total, partitionTable(partitions), nothing))),
    ];
  };
}

/** The states are missing while no broker describes the mirror in time. */
function isUnknown(mirror) {
  return mirror.partitions > 0 && Object.keys(mirror.states).length === 0;
}

function states(mirror) {
  if (isUnknown(mirror)) return badge("State unknown", "warn");
  const counts = Object.entries(mirror.states).map(([state, partitions]) =>
    badge(`${count(partitions)} ${words(state).toLowerCase()}`, toneOf(state)));
  // A partition stays in its state while the source is silent.
  return [counts, mirror.problems.length > 0 && badge("Needs attention", "warn")];
}

function actions(mirror) {
  const partitionsIn = (...states) => sum(states, (state) => mirror.states[state]);
  const paused = partitionsIn("PAUSING", "PAUSED");
  const unstopped = mirror.partitions - partitionsIn("STOPPING", "STOPPED");
  const action = (label, isPossible, onclick, kind) =>
    button(label, onclick, { kind, disabled: !isPossible || isChanging(mirror.name) });
  return [
    action("Pause", unstopped > paused, () => changeMirror(mirror.name, "pause")),
    action("Resume", paused > 0 || isUnknown(mirror), () => changeMirror(mirror.name, "resume")),
    action("Fail over…", unstopped > 0, () => openFailover(mirror.name), "danger"),
  ];
}

function delay(millis) {
  return millis !== null && millis < 2000 ? `${count(millis)} ms` : duration(millis);
}

function lag(mirror) {
  if (mirror.lag === null) return mirror.lag_unknown > 0 ? "Unknown" : UNKNOWN;
  const unknown = mirror.lag_unknown > 0 &&
    h("p.note", `Unknown for ${plural(mirror.lag_unknown, "partition")}`);
  const time = mirror.lag_ms === null ? "" : `, ${delay(mirror.lag_ms)}`;
  return [plural(mirror.lag, "record") + time, unknown];
}

function lastSync({ name, last_success_ms, last_error }, now) {
  const age = last_success_ms === null ? "Not yet" : ago(now - last_success_ms);
  return [name.charAt(0).toUpperCase() + name.slice(1),
    [age, last_error && h("p.note.wrapped.toned.bad", last_error)]];
}

function overview(mirror, now) {
  const series = [{ label: "Lag in records", points: lagOf(mirror.name) }];
  const size = `${plural(mirror.topics, "topic")}, ${plural(mirror.partitions, "partition")}`;
  const source = (text) => h("span.mono.wrapped", text?.replaceAll(",", ", ") ?? UNKNOWN);
  return [
    problems(mirror.problems),
    h("div.overview",
      chart({ title: `Lag of ${mirror.name}`, series, format: compact, now }),
      h("div.summary",
        facts(
          ["Source", source(mirror.source)],
          ["Source cluster", source(mirror.source_cluster_id)],
          ["Size", h("a", { href: address("mirrors", mirror.name) }, size)],
          ["Lag", lag(mirror)]),
        mirror.syncs?.length > 0 &&
          [h("h3", "Last syncs"), facts(...mirror.syncs.map((sync) => lastSync(sync, now)))])),
  ];
}

function partitionTable(partitions) {
  // The source may have got further since it was last heard.
  const isLowerBound = (row) => row.lag !== null && row.state.startsWith("STOP");
  return table(partitions, (row) => `${row.topic} ${row.partition}`,
    ["Topic", (row) => link("topics", row.topic)],
    ["Partition", (row) => row.partition, "number"],
    ["State", (row) => [status(words(row.state), toneOf(row.state)),
      row.reason && h("p.note.wrapped", row.reason)]],
    ["Source offset", (row) => count(row.source_offset), "number"],
    ["Offset here", (row) => count(row.destination_offset), "number"],
    ["Lag", (row) => (isLowerBound(row) ? "at least " : "") + count(row.lag), "number"],
    ["Behind by", (row) => delay(row.lag_ms), "number"]);
}
