// The modal dialog, of which there is at most one, and the messages that report on commands.

import { h, redraw } from "./dom.js";
import { button, icon, name } from "./widgets.js";

const MESSAGE_MS = 5000;
const MESSAGES_MAX = 3;

let current = null;
let messages = [];
let keys = 0;

/** `describe` returns `{title, body, actions, wide}`, and is called for every drawing. */
export function openDialog(describe) {
  current = { key: keys++, describe };
  redraw();
}

export function closeDialog() {
  // Unlike its removal, closing it returns the focus to where it was.
  current?.element?.close();
  current = null;
  redraw();
}

export function dialog() {
  if (!current) return null;
  const shown = current;
  const { title, body, actions, wide } = shown.describe();
  const properties = {
    key: shown.key,
    class: wide && "wide",
    "aria-labelledby": "dialog-title",
    mounted: (element) => (shown.element = element).showModal(),
    onclose: () => current === shown && closeDialog(),
  };
  return h("dialog", properties,
    h("header", h("h2", { id: "dialog-title" }, name(title)),
      button(icon("close"), closeDialog, { kind: "plain", "aria-label": "Close" })),
    h("div.body", body),
    actions && h("footer", actions));
}

/** Shows a message. One with the tone "bad" stays until it is dismissed. */
export function announce(tone, text) {
  const message = { key: keys++, tone, text };
  messages = [...messages, message].slice(-MESSAGES_MAX);
  if (tone !== "bad") setTimeout(dismiss, MESSAGE_MS, message);
  redraw();
}

function dismiss(message) {
  messages = messages.filter((other) => other !== message);
  redraw();
}

export function announcements() {
  return h("div.messages", { "aria-live": "polite" }, messages.map((message) =>
    h("div.message", { key: message.key, class: message.tone },
      icon(message.tone === "bad" ? "alert" : "check"),
      h("span", message.text),
      button(icon("close"), () => dismiss(message), { kind: "plain", "aria-label": "Dismiss" }))));
}
