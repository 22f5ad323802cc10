// The Groups view: all groups, and the members, lag and rebalances of one.

import { watch } from "./api.js";
import { h } from "./dom.js";
import { resetOffsets } from "./edits.js";
import { canEdit } from "./form.js";
import { UNKNOWN, count, duration, plural, words } from "./format.js";
import { now } from "./history.js";
import { followJournal } from "./journal.js";
import { Paging, loaded, table } from "./table.js";
import { rebalancesCard } from "./timeline.js";
import { bootstrap } from "./topics.js";
import {
  badge, button, card, empty, figures, heading, link, name, notice, status,
} from "./widgets.js";

const TONES = { Stable: "good", Empty: null, Dead: null };
const REBALANCES = ["rebalance", "rebalance-end"];

// A group keeps rebalancing if it has this many rebalances within this time.
const REBALANCES_MIN = 6;
const RECENT_MS = 120_000;

export function groupsView(group) {
  return group === undefined ? groupList() : groupDetails(group);
}

/** If a group keeps rebalancing, returns why each recent rebalance began, oldest first. */
function loopReasons(journal, group) {
  const reasons = (journal?.events ?? [])
    .filter((event) => event.group === group && event.time_ms > now() - RECENT_MS)
    // Members that start or stop together share one rebalance.
    .filter(({ kind }, index, all) => kind === "rebalance" && all[index - 1]?.kind !== kind)
    .map(({ text }) => text);
  return reasons.length >= REBALANCES_MIN ? reasons : null;
}

/** All other states are steps of a rebalance, or wait for topics. */
function groupState({ state, waiting }, reasons) {
  if (reasons) return status("Keeps rebalancing", "warn");
  return status(words(state), state in TONES && !waiting ? TONES[state] : "warn");
}

function groupList() {
  const [paging, readJournal] = [new Paging(), followJournal([REBALANCES])];
  return (cluster) => {
    const query = watch("groups", { page: paging.page });
    const nothing = empty("No consumer groups", "A group appears once a consumer joins it.",
      `heliograph kafka-console-consumer --bootstrap-server ${bootstrap(cluster)} ` +
      "--topic orders --group billing");
    const detail = query.data && plural(query.data.total, "group");
    return [
      heading("Groups", { detail, actions: paging.search("Filter groups") }),
      loaded(query, ({ total, groups }) =>
        h("div.card", paging.list(total, groupTable(groups, readJournal(cluster)), nothing))),
    ];
  };
}

/** Returns a function that draws the groups that read a topic. */
export function consumersCard(topic) {
  const [paging, readJournal] = [new Paging(), followJournal([REBALANCES])];
  return (_, cluster) => {
    const query = watch("groups", { subject: { topic }, page: paging.page });
    const note = "The groups that read this topic or have offsets in it, with their lag in it";
    const nothing = empty("No groups found", "Consumers without a group are not listed.");
    return card("Consumers", { note, actions: paging.search("Filter groups") },
      loaded(query, ({ total, groups }) =>
        paging.list(total, groupTable(groups, readJournal(cluster)), nothing)));
  };
}

function groupTable(groups, journal) {
  const lagCell = ({ lag, waiting }) => (waiting === null
    ? count(lag)
    : [badge("Nothing committed", waiting > 0 && "warn"), " ", count(waiting)]);
  return table(groups, (group) => group.name,
    ["Group", (group) => link("groups", group.name)],
    ["State", (group) => groupState(group, loopReasons(journal, group.name))],
    ["Protocol", (group) => words(group.type)],
    ["Members", (group) => count(group.members), "number"],
    ["Lag", lagCell, "number"]);
}

function groupDetails(group) {
  const [offsets, members] = [new Paging(), new Paging()];
  const readJournal = followJournal([["fault"], REBALANCES], { group });
  return (cluster) => {
    const query = watch("group", { subject: { name: group }, page: offsets.page });
    const actions = canEdit(cluster) && query.data &&
      button("Reset offsets…", () => resetOffsets(query));
    const journal = readJournal(cluster);
    const reasons = loopReasons(journal, group);
    const detail = query.data && groupState(query.data, reasons);
    return [
      heading(group, { parent: "Groups", detail, actions }),
      reasons && notice("warn", "This group keeps rebalancing.",
        `It had ${reasons.length} rebalances within ${duration(RECENT_MS)}. The latest reasons:`,
        [...new Set(reasons.slice(-REBALANCES_MIN))].map((text) => h("bdi.wrapped", text))),
      loaded(query, (data) => [
        summary(data),
        card("Members", {}, members.list(data.members.length, memberTable(data, members.page),
          empty("No members", "No consumer of this group is running."))),
        card("Offsets", {}, offsets.list(data.total, offsetTable(data),
          empty("No offsets", "The group has no partitions, and has committed nothing."))),
      ]),
      journal && rebalancesCard(journal),
    ];
  };
}

function summary(group) {
  const { lag, waiting, total, coordinator, coordinator_actor: actor } = group;
  const progress = waiting === null
    ? { label: "Lag", value: count(lag), note: `in ${plural(total, "partition")}` }
    : { label: "Records waiting, at most", value: count(waiting), note: "Nothing committed" };
  return figures(
    { ...progress, tone: waiting > 0 && "warn" },
    { label: "Members", value: count(group.members.length) },
    { label: "Protocol", value: words(group.type), note: name(group.assignor ?? "") },
    { label: "Coordinator", value: `Node ${coordinator}`, note: actor && link("actors", actor) });
}

function memberTable({ members }, { offset, limit }) {
  return table(members.slice(offset, offset + limit), (member) => member.id,
    ["Member", (member) => h("span.mono", name(member.id))],
    ["Client", (member) => name(member.client_id)],
    ["Instance", (member) => name(member.instance_id ?? UNKNOWN)],
    ["Host", (member) => name(member.host.replace(/^\//, ""))],
    ["Partitions", (member) => count(member.partitions), "number"]);
}

/** The partitions of a share group have no owner, and records may be done out of order. */
function offsetTable({ type, partitions }) {
  const isShared = type === "share";
  const owner = ["Member", (row) => h("span.mono", name(row.member ?? UNKNOWN)), "long"];
  return table(partitions, (row) => `${row.topic} ${row.partition}`,
    ["Topic", (row) => link("topics", row.topic)],
    ["Partition", (row) => row.partition, "number"],
    ...(isShared ? [] : [owner]),
    [isShared ? "Start offset" : "Committed", (row) => count(row.committed), "number"],
    ["End offset", (row) => count(row.end_offset), "number"],
    [isShared ? "Lag, at most" : "Lag", (row) => count(row.lag), "number"]);
}
