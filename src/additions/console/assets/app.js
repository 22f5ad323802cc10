// The frame of the console: navigation, the theme, the token, and the state of the connection.

import { actorsView } from "./actors.js";
import { recall, remember, session, signIn, watch, watching } from "./api.js";
import { clusterView } from "./cluster.js";
import { announcements, closeDialog, dialog } from "./dialog.js";
import { h, mount, redraw } from "./dom.js";
import { clock, words } from "./format.js";
import { groupsView } from "./groups.js";
import { recordCluster } from "./history.js";
import { mirrorsView } from "./mirrors.js";
import { mirrorStates } from "./protection.js";
import { schemasView } from "./schemas.js";
import { topicsView } from "./topics.js";
import { address, badge, button, empty, icon, loading, notice, status } from "./widgets.js";

// A view is called with the name in its address, if any. It returns a function that draws it from
// the cluster and the rest of the address, and that keeps its filters until the user leaves.
const VIEWS = new Map([
  ["cluster", clusterView],
  ["mirrors", mirrorsView],
  ["actors", actorsView],
  ["topics", topicsView],
  ["groups", groupsView],
  ["schemas", schemasView],
]);

const THEMES = ["system", "light", "dark"];

let route = {};
let theme = THEMES.find((name) => name === recall("localStorage", "theme")) ?? "system";

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function navigate() {
  if (location.hash.startsWith("#token=")) {
    signIn(decode(location.hash.slice("#token=".length)));
    history.replaceState(null, "", address("cluster"));
  }
  const [view = "cluster", name, section] = location.hash.split("/").slice(1).map(decode);
  if (view !== route.view || name !== route.name) {
    const notFound = () => empty("There is no such page", "Choose one from the navigation.");
    route = { view, name, draw: VIEWS.get(view)?.(name) ?? notFound };
    closeDialog();
    scrollTo(0, 0);
  }
  route.section = section;
  document.title = `${VIEWS.has(view) ? words(view) : "Not found"} · Heliograph`;
  redraw();
}

function nextTheme() {
  theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
  remember("localStorage", "theme", theme);
}

function brand() {
  return h("div.brand", h("img", { src: "assets/icon.svg", alt: "" }), "Heliograph");
}

function tokenForm() {
  const onsubmit = (event) => {
    event.preventDefault();
    signIn(event.target.elements.token.value.trim());
  };
  const input = { id: "token", type: "password", required: true, autocomplete: "off" };
  return h("main.entrance", { key: "entrance" }, h("form.card", { onsubmit },
    brand(),
    h("h1", "Sign in"),
    h("p.muted", "Enter the server's ", h("code", "console.token"), " or ",
      h("code", "console.readonly.token"), ", or open the address that ",
      h("code", "heliograph dev"), " printed. The token is kept until you close this tab."),
    session.token && notice("bad", "Wrong token.", "Check it, and try again."),
    h("label", { for: "token" }, "Token"),
    h("input", { ...input, mounted: (element) => element.focus() }),
    h("button.button.primary", "Sign in")));
}

function otherClusters(cluster) {
  return cluster?.name && h("div.clusters",
    h("span.note", "Clusters"),
    h("strong", words(cluster.name)),
    cluster.others.map(({ name, url }) => h("a", { href: url }, words(name))));
}

function sidebar({ data, error }) {
  const [worst] = mirrorStates(data);
  const item = (view) => {
    const state = view === "mirrors" && worst;
    return h("a", {
      href: address(view), "aria-current": view === route.view ? "page" : null,
      "aria-label": words(view), "aria-describedby": state ? "worst-state" : null,
    }, icon(view), words(view), state &&
      h("span.badge", { id: "worst-state", class: state.tone }, state.label));
  };
  const tool = (symbol, label, onclick) =>
    button([icon(symbol), h("span", label)], onclick, { kind: "plain", "aria-label": label });
  const connection = data ? status("Live", "good") : status("Connecting");
  const views = [...VIEWS.keys()].filter((view) => view !== "schemas" || data?.development);
  return h("aside.sidebar",
    brand(),
    h("nav", { "aria-label": "Views" }, views.map(item)),
    otherClusters(data),
    h("div.tools",
      data?.read_only && badge("Read-only"),
      h("div.connection", error ? status("Disconnected", "bad") : connection),
      tool("theme", `Theme: ${theme}`, nextTheme),
      session.token && tool("leave", "Sign out", () => signIn(null))));
}

function disconnected({ data, error }) {
  const age = data ? ` What you see is from ${clock(data.now_ms)}.` : "";
  const title = error.kind === "unreachable" ? "Disconnected." : "Refused.";
  return notice("bad", title, `${error.message}${age} Trying again…`);
}

function page() {
  document.documentElement.dataset.theme = theme;
  if (session.isRefused) return tokenForm();
  const query = watch("cluster", { received: recordCluster });
  const { data: cluster, error } = query;
  const skip = () => document.querySelector("main").focus();
  const key = address(route.view, route.name ?? "");
  return [
    button("Skip to the content", skip, { kind: "skip" }),
    sidebar(query),
    h("main", { tabindex: -1 },
      error && disconnected(query),
      cluster
        ? h("div.view", { key, class: error && "stale" }, route.draw(cluster, route.section))
        : !error && loading("Connecting…")),
    dialog(),
    announcements(),
  ];
}

addEventListener("hashchange", () => {
  navigate();
  // The link that was followed may be gone.
  queueMicrotask(() => {
    if (document.activeElement !== document.body) return;
    document.querySelector("main").focus({ preventScroll: true });
  });
});
navigate();
mount(document.getElementById("app"), () => watching(page));
