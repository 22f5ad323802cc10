// A search through a topic. The page requests one step after another, up to the offsets at which
// the partitions ended when the search began.

import { get } from "./api.js";
import { h, redraw } from "./dom.js";
import { count, plural, sum } from "./format.js";
import { problems } from "./table.js";
import { button, notice, options, search } from "./widgets.js";

const MATCHES_AT_ONCE = 50;
const PARTITIONS_AT_ONCE = 1000;
const PARTS = { "": "Anywhere", key: "In the key", value: "In the value", header: "In a header" };

export class Search {
  records = [];
  /** "running", "stopped", "limited" or "done". */
  state = "stopped";
  #problems = [];
  #searched = 0;
  #undecoded = 0;
  #limit = MATCHES_AT_ONCE;
  #ranges;
  #failure;
  #running;

  /** `terms` are `{topic, partition, text, part}`; a null partition or part stands for all. */
  constructor(terms) {
    this.terms = terms;
    this.#run();
  }

  stop() {
    this.#running.abort();
    if (this.state === "running") this.state = "stopped";
  }

  async #run() {
    const { signal } = (this.#running = new AbortController());
    addEventListener("hashchange", () => this.stop(), { signal });
    if (this.state === "limited") this.#limit += MATCHES_AT_ONCE;
    [this.state, this.#failure] = ["running", null];
    try {
      this.#ranges ??= await this.#readRanges(signal);
      const next = () => this.#ranges.find((range) => range.next < range.end);
      while (next() && this.records.length < this.#limit) await this.#step(next(), signal);
      this.state = next() ? "limited" : "done";
    } catch (error) {
      if (signal.aborted) return;
      this.#failure = error.message;
    }
    this.stop();
    redraw();
  }

  async #readRanges(signal) {
    const { topic, partition } = this.terms;
    const all = [];
    let page;
    do {
      const paging = { offset: all.length, limit: PARTITIONS_AT_ONCE };
      page = await get("topic", { name: topic, ...paging }, signal);
      all.push(...page.partitions);
    } while (all.length < page.total);
    const wanted = all.filter((it) => partition === null || it.partition === partition);
    return wanted.flatMap(({ partition, start_offset: start, end_offset: end }) => {
      if (start !== null && end !== null) return [{ partition, start, next: start, end }];
      this.#problems.push(`Partition ${partition} was not searched, because it is unavailable.`);
      return [];
    });
  }

  async #step(range, signal) {
    const step = await get("search", {
      ...this.terms, partition: range.partition, from_offset: range.next, to_offset: range.end,
      limit: this.#limit - this.records.length,
    }, signal);
    range.next = step.next_offset;
    this.records.push(...step.records);
    this.#problems.push(...step.problems);
    this.#searched += step.searched;
    this.#undecoded += step.undecoded;
    redraw();
  }

  /** Draws how far it is, and what it could not search. */
  progress() {
    const total = sum(this.#ranges ?? [], ({ start, end }) => end - start);
    const passed = sum(this.#ranges ?? [], ({ start, next }) => next - start);
    const value = this.state === "done" ? 1 : passed / Math.max(total, 1);
    const small = (label, onclick) => button(label, onclick, { kind: "small" });
    const [state, control] = {
      running: ["Searching…", small("Stop", () => this.stop())],
      stopped: ["Stopped.", small("Continue", () => this.#run())],
      limited: ["Limit reached.", small("Find more", () => this.#run())],
      done: ["Finished."],
    }[this.state];
    const found = `${count(this.records.length)} found in ${plural(this.#searched, "record")}.`;
    const undecoded = this.#undecoded > 0 && `Decoding failed for ${count(this.#undecoded)} of ` +
      "the keys and values, so the search looked at their bytes instead.";
    return [
      h("div.toolbar",
        h("progress", { value, "aria-label": "Searched" }),
        control,
        h("span", { role: "status" }, h("strong", state), " ", found)),
      this.#failure && notice("bad", "", this.#failure),
      problems([undecoded, ...this.#problems].filter(Boolean)),
    ];
  }
}

/** `input` keeps the `text` and the `part`. `submit` is also called when the text is cleared. */
export function searchForm(input, isActive, submit) {
  const setText = (text) => {
    input.text = text;
    if (text === "") submit();
  };
  const onchange = ({ target }) => {
    input.part = target.value || null;
    if (isActive) submit();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    submit();
  };
  return h("form.toolbar", { role: "search", onsubmit },
    search(input.part === "header" ? "Search for name=value" : "Search for text", input.text,
      setText),
    h("select", { "aria-label": "Where", value: input.part ?? "", onchange }, options(PARTS)),
    h("button.button", "Search"),
    isActive && button("Clear", () => setText("")));
}
