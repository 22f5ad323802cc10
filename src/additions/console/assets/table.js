// Tables, and lists that the server filters and pages, so that their size does not matter here.

import { h } from "./dom.js";
import { count } from "./format.js";
import { button, empty, loading, notice, search } from "./widgets.js";

const PAGE_ROWS = 50;
const PROBLEMS_SHOWN = 5;

/** A column is `[title, cell, kind]`: `cell` draws it for a row; `kind` is "number" or "long". */
export function table(rows, key, ...columns) {
  const head = columns.map(([title, , kind]) => h("th", { scope: "col", class: kind }, title));
  const cells = (row) => columns.map(([title, cell, kind]) =>
    h("td", { class: kind, "data-label": title }, cell(row)));
  return h("div.table", h("table",
    h("thead", h("tr", head)),
    h("tbody", rows.map((row) => h("tr", { key: key(row) }, cells(row))))));
}

/** The filter and the page that the user has chosen for one list. */
export class Paging {
  filter = "";
  offset = 0;

  /** The parameters of the request. */
  get page() {
    return { filter: this.filter || null, offset: this.offset, limit: PAGE_ROWS };
  }

  search(label) {
    return search(label, this.filter, (filter) => Object.assign(this, { filter, offset: 0 }));
  }

  /** `content` and the buttons that turn its pages, or `nothing` if the list is empty. */
  list(total, content, nothing) {
    // The list may have become shorter.
    const lastPage = Math.max(Math.ceil(total / PAGE_ROWS) - 1, 0) * PAGE_ROWS;
    this.offset = Math.min(this.offset, lastPage);
    if (total === 0) {
      return this.filter ? empty("Nothing matches", "Try a shorter filter.") : nothing;
    }
    const turn = (label, offset) => button(label, () => (this.offset = offset), {
      kind: "small",
      disabled: offset < 0 || offset > lastPage || offset === this.offset,
    });
    const end = Math.min(this.offset + PAGE_ROWS, total);
    return [content, total > PAGE_ROWS && h("nav.pager", { "aria-label": "Pages" },
      h("span.note", `${count(this.offset + 1)}–${count(end)} of ${count(total)}`),
      turn("First", 0),
      turn("Previous", this.offset - PAGE_ROWS),
      turn("Next", this.offset + PAGE_ROWS),
      turn("Last", lastPage))];
  }
}

/** The sentences in which the server says what it could not find out. */
export function problems(sentences) {
  if (!sentences?.length) return null;
  const hidden = sentences.length - PROBLEMS_SHOWN;
  return notice("warn", "", sentences.slice(0, PROBLEMS_SHOWN).map((text) => h("p", text)),
    hidden > 0 && h("p", `And ${count(hidden)} more.`));
}

/** Draws the data of a query, below whatever is wrong with it. */
export function loaded({ data, error }, draw) {
  if (!data && !error) return loading();
  if (!data) {
    return empty(error.kind === "no-match" ? "Not found" : "Not available", error.message);
  }
  const stale = error && notice("warn outdated", "This is out of date.", error.message);
  return [stale || problems(data.problems), draw(data)];
}
