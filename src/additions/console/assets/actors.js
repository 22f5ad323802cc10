// The Actors view: the supervision trees of this process, below a timeline of events.

import { watch } from "./api.js";
import { recordsChart, scope } from "./cluster.js";
import { h } from "./dom.js";
import { chaosNotice, faultsCard, isNode, nodeActions, openActor } from "./faults.js";
import { UNKNOWN, compare, count, duration, plural } from "./format.js";
import { recordRestarts } from "./history.js";
import { Paging, loaded, table } from "./table.js";
import { timeline } from "./timeline.js";
import { badge, button, card, empty, heading, icon, name, notice, status } from "./widgets.js";

// The supervisors that start open, and come first: their children are the ones to play with.
const PROMINENT = /^node\/\d+\/(replicas|mirrors)$/;

// How long an actor is highlighted after its restart.
const FRESH_MS = 4000;

/** With a `path`, it begins with that actor opened. */
export function actorsView(path) {
  const view = {
    paging: new Paging(),
    // The supervisor whose children are listed in place of the trees.
    parent: null,
    // The supervisors that the user has opened or closed, and each tree's stop in the tab order.
    toggled: new Set(),
    tabStops: new Map(),
  };
  const drawTimeline = timeline();
  let sought = path;
  view.paging.filter = path ?? "";
  return (cluster) => {
    const { paging, parent } = view;
    const trees = watch("actors", { received: recordRestarts });
    // The limit in the subject keeps this query apart from that of the trees.
    const matches = (paging.filter || parent) &&
      watch("actors", { subject: { parent, limit: paging.page.limit }, page: paging.page });
    const { card: timelineCard, marks } = drawTimeline(cluster);
    const latest = (path) => [trees, matches].flatMap((query) => query?.data?.actors ?? [])
      .find((actor) => actor.path === path);
    const open = (actor) => openActor(actor, cluster, latest);
    if (paging.filter !== sought) sought = null;
    if (sought && latest(sought)) {
      open(latest(sought));
      sought = null;
    }
    const hint = cluster.chaos === "allowed" ? " Choose one to break it." : "";
    const where = scope(cluster) ? " in this process" : "";
    const detail = trees.data && `${plural(trees.data.total, "actor")}${where}.${hint}`;
    return [
      heading("Actors", { detail, actions: paging.search("Filter actors") }),
      chaosNotice(cluster),
      sought && matches.data && notice("info", "This actor does not run in this process.",
        "Open the console of its node."),
      loaded(trees, ({ actors, undo }) => [
        h("div.activity", throughput(cluster, marks), timelineCard, faultsCard(undo, cluster)),
        matches ? matchList(matches, view, open) : nodeCards(actors, { view, cluster, open }),
      ]),
    ];
  };
}

function throughput(cluster, marks) {
  return card("Records per second", { note: scope(cluster) }, recordsChart(cluster, marks));
}

function condition(actor) {
  if (actor.uptime_ms === null) return ["Down", "bad"];
  if (actor.frozen) return ["Frozen", "warn"];
  return actor.paused ? ["Paused", "warn"] : ["Running", "good"];
}

function isFresh(actor) {
  return actor.restarts > 0 && actor.uptime_ms !== null && actor.uptime_ms < FRESH_MS;
}

/** The many partitions of internal topics are left to the list, unless something is wrong. */
function isWorthARow(actor) {
  return !actor.path.includes("/partition/__") || actor.paused || actor.uptime_ms === null;
}

function nodeCards(actors, context) {
  const children = Map.groupBy(actors, (actor) => actor.parent);
  return h("div.nodes", (children.get(null) ?? []).map((node) => {
    if (!isNode(node)) return serviceCard(node, context);
    const title = `Node ${node.path.split("/")[1]}`;
    const shortcuts = context.cluster.chaos === "allowed" ? nodeActions(node).slice(0, 2) : [];
    const small = (key, label, onclick) =>
      button(label, onclick, { kind: "small", key, "aria-label": `${label}: ${title}` });
    const [state, tone] = condition(node);
    return h("section.card", { key: node.path, "aria-label": title },
      h("header",
        h("div", h("h2", title), h("span.note", status(state, tone))),
        h("div.actions",
          shortcuts.map(({ label, run }, index) => small(index, label, run)),
          !context.cluster.read_only && small("more", "More", () => context.open(node)))),
      node.uptime_ms === null
        ? empty("This node is down", "Its actors return when it starts.")
        : tree(title, node, visibleRows(node, 1, children, context.view), context));
  }));
}

function serviceCard(actor, context) {
  const title = "Outside the nodes";
  return h("section.card", { key: actor.path, "aria-label": title },
    h("header", h("h2", title)),
    tree("the cluster", actor, [{ key: actor.path, actor, level: 1, isOpen: null }], context));
}

/** The rows below a supervisor: `{key, actor, level, isOpen}`, or `{key, rest, level}`. */
function visibleRows(supervisor, level, children, view) {
  const listed = (children.get(supervisor.path) ?? []).filter(isWorthARow).sort((left, right) =>
    PROMINENT.test(right.path) - PROMINENT.test(left.path) || compare(left.path, right.path));
  const rows = listed.flatMap((actor) => {
    const opensAtFirst = level > 1 || PROMINENT.test(actor.path);
    const isOpen = actor.children > 0 ? opensAtFirst !== view.toggled.has(actor.path) : null;
    const below = isOpen ? visibleRows(actor, level + 1, children, view) : [];
    return [{ key: actor.path, actor, level, isOpen }, ...below];
  });
  const rest = supervisor.children - listed.length;
  return rest > 0 ? [...rows, { key: `${supervisor.path} rest`, supervisor, rest, level }] : rows;
}

function tree(title, node, rows, { view, open }) {
  const tabStop = rows.find((row) => row.key === view.tabStops.get(node.path)) ?? rows[0];
  const toggle = ({ key }) => view.toggled.delete(key) || view.toggled.add(key);
  const activate = (row) => (row.actor ? open(row.actor) : list(view, row.supervisor.path));
  const onkeydown = (event, row, index) => {
    const focus = (index) => event.currentTarget.parentNode.children[index]?.focus();
    const supervisor = () => rows.slice(0, index).findLastIndex(({ level }) => level < row.level);
    const handler = {
      ArrowDown: () => focus(index + 1),
      ArrowUp: () => focus(index - 1),
      ArrowRight: () => (row.isOpen === false ? toggle(row) : row.isOpen && focus(index + 1)),
      ArrowLeft: () => (row.isOpen ? toggle(row) : focus(supervisor())),
      Home: () => focus(0),
      End: () => focus(rows.length - 1),
      Enter: () => activate(row),
      " ": () => activate(row),
    }[event.key];
    if (!handler || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    handler();
  };
  const item = (row, index) => h("li", {
    key: row.key,
    role: "treeitem",
    class: row.actor && isFresh(row.actor) && "fresh",
    style: { paddingLeft: `${row.level * 14 - 8}px` },
    tabindex: row === tabStop ? 0 : -1,
    "aria-level": row.level,
    "aria-expanded": row.isOpen,
    onfocus: () => view.tabStops.set(node.path, row.key),
    onkeydown: (event) => onkeydown(event, row, index),
    onclick: ({ target }) => (target.closest(".toggle") ? toggle(row) : activate(row)),
  }, row.actor ? actorRow(row) : [h("span.indent"), h("span.link", `${count(row.rest)} more…`)]);
  return h("ul.tree", { role: "tree", "aria-label": `Actors of ${title}` }, rows.map(item));
}

function actorRow({ actor, isOpen }) {
  const [state, tone] = condition(actor);
  const isLeader = actor.role === "leader";
  return [
    isOpen === null ? h("span.indent") : h("span.indent.toggle", icon("chevron")),
    h("span.status", { class: tone }, name(actor.path.split("/").slice(2).join("/") || actor.path)),
    isOpen === false && h("span.note", count(actor.children)),
    h("span.marks",
      actor.restarts > 0 && h("span.badge", { title: plural(actor.restarts, "restart") },
        `↻ ${count(actor.restarts)}`),
      tone !== "good" && !actor.frozen && badge(state.toLowerCase(), tone),
      actor.role && (isLeader ? badge("leader", "info") : h("span.note", actor.role))),
  ];
}

function list(view, parent) {
  view.parent = parent;
  Object.assign(view.paging, { filter: "", offset: 0 });
}

function matchList(query, view, open) {
  const title = view.parent ? `Children of ${view.parent}` : "Matching actors";
  const actions = button("Back to the trees", () => list(view, null), {
    kind: "small",
    // The row that led here is gone. A filter, however, keeps the focus.
    mounted: (element) => view.parent && element.focus(),
  });
  const actorTable = (actors) => table(actors, (actor) => actor.path,
    ["Actor", (actor) => h("button.link.mono", { onclick: () => open(actor) }, name(actor.path))],
    ["State", (actor) => status(...condition(actor))],
    ["Role", (actor) => actor.role ?? UNKNOWN],
    ["Restarts", (actor) => count(actor.restarts), "number"],
    ["Uptime", (actor) => duration(actor.uptime_ms), "number"]);
  return card(title, { actions }, loaded(query, ({ total, actors }) =>
    view.paging.list(total, actorTable(actors), empty("No actors"))));
}
