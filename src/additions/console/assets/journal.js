// Follows the events in the server's journal. Like chaos, the journal needs `chaos.token`.

import { isDenied, watch } from "./api.js";

// The events that are kept for each list of kinds.
const EVENTS_MAX = 100;

// The newer events do not always show that the journal was emptied, by `reset` or by a restart of
// the process. So all events are read again this often.
const REREAD_MS = 10_000;

/** The newest events that match a filter. */
class Excerpt {
  entries = [];
  dropped = false;
  #filter;
  #next = null;
  #rereadAt = 0;
  // That of the latest request, or null if it asked for all events.
  #after = null;

  constructor(filter) {
    this.#filter = { ...filter, last: EVENTS_MAX };
  }

  watch() {
    const query = watch("events", {
      subject: this.#filter,
      cursor: () => this.#cursor(),
      received: (page) => this.#add(page),
      isOptional: true,
    });
    if (query.error) this.#rereadAt = 0;
    return query;
  }

  #cursor() {
    this.#after = performance.now() < this.#rereadAt ? this.#next : null;
    return { after: this.#after };
  }

  #add({ entries, dropped, next }) {
    if (this.#after === null) {
      Object.assign(this, { entries: [], dropped: false });
      this.#rereadAt = performance.now() + REREAD_MS;
    } else if (next < this.#after || entries.some(({ kind }) => kind === "control")) {
      // The process has started again, or a command may have been a reset.
      this.#rereadAt = 0;
    }
    this.entries = [...this.entries, ...entries].slice(-EVENTS_MAX);
    this.dropped ||= dropped;
    this.#next = next;
  }
}

/**
 * Returns a function that a view calls with the cluster while it draws. That function returns
 * `{events, dropped, isCut, isLoading, error}`, or null if this viewer may not read the journal.
 * Each list of kinds is read by itself, so that its events do not push out those of the others.
 */
export function followJournal(kindLists, filter = {}) {
  const excerpts = kindLists.map((kinds) => new Excerpt({ ...filter, kind: kinds.join(",") }));
  return (cluster) => {
    if (cluster.chaos !== "allowed") return null;
    const queries = excerpts.map((excerpt) => excerpt.watch());
    if (queries.some(({ error }) => isDenied(error))) return null;
    return {
      events: excerpts.flatMap(({ entries }) => entries),
      dropped: excerpts.some(({ dropped }) => dropped),
      isCut: excerpts.some(({ entries }) => entries.length === EVENTS_MAX),
      isLoading: queries.some(({ data, error }) => !data && !error),
      error: queries.find(({ error }) => error)?.error,
    };
  };
}
