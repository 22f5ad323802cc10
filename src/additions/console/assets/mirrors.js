// The Mirrors view: the state of each mirror, and the check, report and partitions of one.

import { watch } from "./api.js";
import { chart } from "./chart.js";
import { changeMirror, isChanging } from "./commands.js";
import { diagram } from "./diagram.js";
import { h } from "./dom.js";
import { failbackCard, restoreCard } from "./failback.js";
import { openFailover, openRedirect, openSwitchover, switchoverNotice } from "./failover.js";
import { ago, compact, count, delay, plural, sum, words } from "./format.js";
import { pastOf } from "./history.js";
import {
  banner, checkAge, findings, hasFailedOver, hasLostSource, hasProblems, isFailingBack, stateOf,
  watchMirrors,
} from "./protection.js";
import { failoverCards, standbyCommand } from "./report.js";
import { Paging, loaded, problems, table } from "./table.js";
import {
  address, badge, button, card, empty, facts, heading, link, notice, status,
} from "./widgets.js";

const TONES = { MIRRORING: "good", PAUSING: "warn", PAUSED: "warn", FAILED: "bad", STOPPED: null };

/** All other states are steps on the way to one of these. */
function toneOf(state) {
  return state in TONES ? TONES[state] : "info";
}

export function mirrorsView(mirror) {
  return mirror === undefined ? mirrorList : mirrorDetails(mirror);
}

function mirrorList(cluster) {
  const query = watchMirrors();
  const nothing = h("div.card", empty("No mirrors",
    "A mirror copies topics from another cluster into this one, until you fail over. " +
    "To learn how to set one up, run:", "heliograph guide mirror-a-cluster"));
  const item = (mirror) =>
    h("section.card", { key: mirror.name, "aria-label": `Mirror ${mirror.name}` },
      h("header",
        h("div.detail", h("h2", link("mirrors", mirror.name)), states(mirror)),
        h("div.actions", actions(mirror, cluster),
          h("a.button", { href: address("mirrors", mirror.name) },
            hasFailedOver(mirror) ? "Report and next step" : "Details"))),
      overview(mirror, cluster));
  return [
    heading("Mirrors", { detail: query.data && plural(query.data.mirrors.length, "mirror") }),
    loaded(query, ({ mirrors }) => (mirrors.length ? mirrors.map(item) : nothing)),
  ];
}

function mirrorDetails(mirrorName) {
  const paging = new Paging();
  return (cluster) => {
    const all = watchMirrors();
    const mirror = all.data?.mirrors.find((mirror) => mirror.name === mirrorName);
    const query = watch("mirror", { subject: { name: mirrorName }, page: paging.page });
    const nothing = empty("No topics", "Add some with kafka-mirrors --start.");
    return [
      heading(mirrorName, {
        parent: "Mirrors", detail: mirror && states(mirror),
        actions: mirror && actions(mirror, cluster),
      }),
      mirror && loaded(all, ({ now_ms }) => cards(mirror, cluster, now_ms)),
      card("Partitions", { actions: paging.search("Filter topics") },
        loaded(query, ({ total, partitions }) =>
          paging.list(total, partitionTable(partitions, mirror), nothing))),
    ];
  };
}

/** The states are missing while no broker describes the mirror in time. */
function isUnknown(mirror) {
  return mirror.partitions > 0 && Object.keys(mirror.states).length === 0;
}

/** Unless partitions differ, the mirror's own state says enough. */
function states(mirror) {
  const counts = Object.entries(mirror.states);
  return counts.length > 1 && counts.map(([state, partitions]) =>
    badge(`${plural(partitions, "partition")} ${words(state).toLowerCase()}`));
}

function actions(mirror, cluster) {
  if (cluster.read_only || mirror.protection?.state === "failed-over") return null;
  const partitionsIn = (...states) => sum(states, (state) => mirror.states[state]);
  const paused = partitionsIn("PAUSING", "PAUSED");
  const unstopped = mirror.partitions - partitionsIn("STOPPING", "STOPPED");
  const isBusy = isChanging(mirror.name, "pause", "resume", "failover", "switchover") ||
    mirror.switchover?.outcome === null;
  const action = (label, isPossible, onclick) =>
    button(label, onclick, { disabled: !isPossible || isBusy });
  // No other command may hold up a failover. Kafka can also be lost during a failback.
  const failOver = button("Fail over…", () => openFailover(mirror.name),
    { kind: "danger", disabled: mirror.partitions === 0 || isChanging(mirror.name, "failover") });
  if (isFailingBack(mirror)) return failOver;
  return [
    action("Pause", unstopped > paused, () => changeMirror(mirror.name, "pause")),
    action("Resume", paused > 0 || isUnknown(mirror), () => changeMirror(mirror.name, "resume")),
    action("Switch over…", unstopped > 0, () => openSwitchover(mirror.name)),
    failOver,
  ];
}

function lastSync({ name, last_success_ms, last_error }, now) {
  const age = last_success_ms === null ? "Not yet" : ago(now - last_success_ms);
  return [name.charAt(0).toUpperCase() + name.slice(1),
    [age, last_error && h("p.note.wrapped.toned.bad", last_error)]];
}

function overview(mirror, cluster) {
  // Without its source, everything else fails too, and the banner has said why.
  const isExplained = mirror.protection?.cause === "source-down";
  return [banner(stateOf(mirror)), outageNotice(mirror), switchoverNotice(mirror, cluster),
    diagram(mirror, cluster), !isExplained && problems(mirror.problems)];
}

function outageNotice(mirror) {
  const isUnavailable = hasLostSource(mirror) || mirror.protection?.state === "kafka-unavailable";
  return isUnavailable && notice("info", "Is the source down?", "To see what to do, run ",
    h("code.chip", "heliograph guide kafka-is-down"));
}

function cards(mirror, cluster, now) {
  const { lag, rate } = pastOf(mirror.name);
  const plot = (title, label, points) =>
    card(title, {}, chart({ title, series: [{ label, points }], format: compact, now }));
  const redirect = !cluster.read_only &&
    button("Redirect clients…", () => openRedirect(mirror.name), { kind: "small" });
  const charts = h("div.columns", { key: "charts" },
    plot("Throughput", "Records per second", rate), plot("Lag", "Lag in records", lag));
  return [
    h("section.card", { "aria-label": "Overview" }, overview(mirror, cluster)),
    isFailingBack(mirror) && failbackCard(mirror),
    mirror.restore !== null && restoreCard(mirror),
    mirror.states.STOPPED > 0 && !mirror.states.STOPPING && failoverCards(mirror, redirect),
    !hasFailedOver(mirror) && [
      hasProblems(mirror)
        ? [checkCard(mirror, cluster), charts]
        : [charts, checkCard(mirror, cluster)],
      mirror.syncs.length > 0 && card("Last syncs", {},
        h("div.prose.syncs", facts(...mirror.syncs.map((sync) => lastSync(sync, now))))),
    ],
  ];
}

/** It has no verdict of its own: that comes from another query, and could differ for a moment. */
function checkCard(mirror, cluster) {
  const { name } = mirror;
  const query = watch("mirror/check", { subject: { name } });
  const actions = !cluster.read_only && button("Check now", () => changeMirror(name, "check"),
    { kind: "small", disabled: isChanging(name, "check") });
  return card("Could we fail over now?", { actions, note: query.data && checkAge(query.data) },
    loaded(query, (check) => findings(check.findings)),
    hasProblems(mirror) && !hasLostSource(mirror) && h("div.checks", h("div.prose",
      h("p", "To see the commands that fix these problems, run:"),
      standbyCommand(mirror, "status"))));
}

function partitionTable(partitions, mirror) {
  // A partition stays in its state while the source is silent.
  const isWaiting = (row) => row.state === "MIRRORING" && hasLostSource(mirror) &&
    (row.lag === null || mirror.protection.cause === "source-down");
  const state = (row) => (isWaiting(row)
    ? status("Waiting for the source", "warn")
    : status(words(row.state), toneOf(row.state)));
  // The source may have got further since it was last heard.
  const isLowerBound = (row) =>
    row.lag !== null && (row.state.startsWith("STOP") || isWaiting(row));
  return table(partitions, (row) => `${row.topic} ${row.partition}`,
    ["Topic", (row) => link("topics", row.topic)],
    ["Partition", (row) => row.partition, "number"],
    ["State", (row) => [state(row), row.reason && h("p.note.wrapped", row.reason)]],
    ["Source offset", (row) => count(row.source_offset), "number"],
    ["Destination offset", (row) => count(row.destination_offset), "number"],
    ["Lag", (row) => (isLowerBound(row) ? "at least " : "") + count(row.lag), "number"],
    ["Behind by", (row) => delay(isLowerBound(row) ? null : row.lag_ms), "number"]);
}
