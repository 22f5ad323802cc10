// The small pieces that all views are made of. A tone is "good", "warn", "bad", "info" or none.

import { h } from "./dom.js";

const ICONS = {
  cluster: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  mirrors: "M4 8h15l-4-4M20 16H5l4 4",
  actors: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
  topics: "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  groups: "M9 4a3.5 3.5 0 100 7 3.5 3.5 0 000-7zM2 20c0-7 14-7 14 0M16 4.5c3 1 3 5 0 6" +
    "M19 15c2 1 3 3 3 5",
  schemas: "M9 4C4 4 9 12 3 12c6 0 1 8 6 8M15 4c5 0 0 8 6 8-6 0-1 8-6 8",
  theme: "M12 3a9 9 0 100 18 9 9 0 000-18zM12 3v18M12 9l5-4M12 14l8-6M12 19l9-7",
  chevron: "M9 6l6 6-6 6",
  alert: "M12 4l9 16H3zM12 10v4M12 17h.01",
  info: "M12 3a9 9 0 100 18 9 9 0 000-18zM12 11v5M12 8h.01",
  check: "M5 12l5 5 9-10",
  close: "M6 6l12 12M18 6L6 18",
  shield: "M12 3l8 3v6c0 4-3 7-8 9-5-2-8-5-8-9V6zM8.5 12l2.5 2.5 4.5-5",
  question: "M8 8c0-5 8-5 8 0 0 3-4 3-4 7M12 20h.01",
  clock: "M12 3a9 9 0 100 18 9 9 0 000-18zM12 7v5l3 2",
  pause: "M9 6v12M15 6v12",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  leave: "M10 4H5v16h5M10 12h10l-4-4M20 12l-4 4",
};

export function icon(name) {
  const properties = { viewBox: "0 0 24 24", "aria-hidden": true };
  return h("svg.icon", properties, h("path", { d: ICONS[name] }));
}

/** The address of a view: `address("topics", name)`. */
export function address(...segments) {
  return `#/${segments.map(encodeURIComponent).join("/")}`;
}

/** A name that someone else chose: of any length, and in any script. */
export function name(text) {
  return h("bdi.name", { title: text }, text);
}

/** A link to a topic, group, mirror, subject or actor. */
export function link(view, text) {
  return h("a", { href: address(view, text) }, name(text));
}

export function badge(text, tone) {
  return h("span.badge", { class: tone }, text);
}

/** A state, as a word with a coloured dot. */
export function status(text, tone) {
  return h("span.status", { class: tone }, text);
}

/** `kind` is "primary", "danger" or "small". A disabled button stays in the tab order. */
export function button(label, onclick, { kind, disabled = false, ...properties } = {}) {
  const state = { class: kind, "aria-disabled": disabled, onclick: disabled ? null : onclick };
  return h("button.button", { type: "button", ...state, ...properties }, label);
}

export function heading(title, { parent, detail, actions } = {}) {
  return h("header.heading",
    h("div.titles",
      parent && h("a.parent", { href: address(parent.toLowerCase()) }, parent, icon("chevron")),
      h("h1", name(title)),
      detail && h("div.detail", detail)),
    actions && h("div.actions", actions));
}

export function card(title, { actions, note } = {}, ...content) {
  return h("section.card", { key: title, "aria-label": title },
    h("header", h("div", h("h2", title), note && h("p.note", note)), h("div.actions", actions)),
    content);
}

/** A row of figures, each `{label, value, note, tone}`. */
export function figures(...items) {
  return h("dl.figures", items.map(({ label, value, note, tone }) =>
    h("div.figure", { class: tone }, h("dt", label), h("dd.value", value), h("dd.note", note))));
}

/** Pairs of a label and a value. */
export function facts(...pairs) {
  return h("dl.facts", pairs.filter(Boolean).map(([label, value]) =>
    h("div", h("dt", label), h("dd", value))));
}

export function notice(tone, title, ...text) {
  return h("div.notice", { class: tone, role: tone === "bad" ? "alert" : "status" },
    icon({ good: "check", info: "info" }[tone] ?? "alert"),
    h("div", h("strong", title), " ", text));
}

/** What a view shows in place of an empty list, perhaps with a command that would fill it. */
export function empty(title, text, command) {
  return h("div.empty", h("strong", title), text && h("p", text), command && h("pre", command));
}

export function loading(text = "Loading…") {
  return h("div.empty.loading", { role: "status" }, h("span.spinner"), text);
}

export function search(label, value, change) {
  const oninput = (event) => change(event.target.value);
  const text = { placeholder: label, "aria-label": label, spellcheck: "false" };
  return h("input.search", { type: "search", ...text, value, oninput });
}

/** The options of a select, from an object with the label of each value. */
export function options(labels) {
  return Object.entries(labels).map(([value, label]) => h("option", { value }, label));
}

export function checkbox(label, checked, change) {
  const onchange = (event) => change(event.target.checked);
  return h("label.checkbox", h("input", { type: "checkbox", checked, onchange }), label);
}

/** Links to the parts of one view, each a pair of a label and an address. */
export function tabs(current, ...links) {
  return h("nav.tabs", { "aria-label": "Sections" }, links.map(([label, href]) =>
    h("a", { href, "aria-current": label === current ? "page" : null }, label)));
}
