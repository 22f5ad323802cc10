// Dialogs with a form that changes a development cluster, and their fields.

import { post } from "./api.js";
import { announce, closeDialog, openDialog } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { button, notice } from "./widgets.js";

export function canEdit(cluster) {
  return cluster.development && !cluster.read_only;
}

/**
 * `fields` draws the form, `edit` makes the body of `api/edit` from its values, and `done` makes a
 * sentence from what was changed. After a refusal, the dialog stays open with its input.
 */
export function openForm({ title, verb, isDangerous, fields, edit, done }) {
  let [isBusy, failure] = [false, null];
  const onsubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    [isBusy, failure] = [true, null];
    const form = event.target;
    const values = Object.fromEntries(new FormData(form));
    try {
      const { hit } = await post("edit", edit(values));
      if (form.isConnected) closeDialog();
      announce("good", done(hit, values));
    } catch (error) {
      failure = error.message;
      if (!form.isConnected) announce("bad", failure);
    }
    isBusy = false;
    redraw();
  };
  const reveal = (element) => element.scrollIntoView({ block: "nearest" });
  openDialog(() => ({
    title,
    body: [
      h("form.form", { id: "form", onsubmit }, fields()),
      failure && h("div", { mounted: reveal }, notice("bad", "", failure)),
    ],
    actions: [
      button(isBusy ? "Close" : "Cancel", closeDialog),
      button([isBusy && h("span.spinner"), verb], null, {
        kind: isDangerous ? "primary danger" : "primary", type: "submit", form: "form",
        disabled: isBusy,
      }),
    ],
  }));
}

/** A labelled "input", "textarea" or "select", whose value has the `name` of its properties. */
export function formField(label, selector, { note, ...properties }, ...options) {
  const id = `form-${properties.name}`;
  const common = { id, spellcheck: "false", autocomplete: "off" };
  return h("div.control", { key: id },
    h("div.inline", h("label", { for: id }, label), h("span.note", note)),
    h(selector, { ...common, ...properties }, options));
}

/** The value of a number field, or null if it is empty. */
export function optionalNumber(text) {
  return text === "" ? null : Number(text);
}

/** Parses lines such as `name=value`. `noun` is what an error calls one of them. */
export function pairs(text, noun) {
  const found = new Map();
  for (const line of text.split("\n").filter((line) => line.trim())) {
    const [, name, value] = line.trim().match(/^([^=]+?)\s*=\s*(.*)$/) ?? [];
    if (!name) throw new Error(`Write the ${noun} "${line}" as name=value.`);
    if (found.has(name)) throw new Error(`Give the ${noun} "${name}" only once.`);
    found.set(name, value);
  }
  // A plain object would put names that are numbers first.
  return new Proxy(Object.fromEntries(found), { ownKeys: () => [...found.keys()] });
}
