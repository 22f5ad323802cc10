// The commands that change a mirror. A failover is offered only for topics whose dry run is shown.

import { post } from "./api.js";
import { announce, closeDialog, openDialog } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { button, loading, notice } from "./widgets.js";

const ALL_TOPICS = ".*";

// After this, the lag or the topics may be quite different from those shown.
const DRY_RUN_VALID_MS = 30_000;

// The mirrors for which a command is under way.
const changing = new Set();

export function isChanging(mirror) {
  return changing.has(mirror);
}

/** The report of `api/mirror`; a request that fails as a whole gets one of the same shape. */
async function send(mirror, action, topics) {
  changing.add(mirror);
  try {
    return await post("mirror", { name: mirror, action, topics });
  } catch (error) {
    return { ok: false, output: "", notes: [], errors: [error.message] };
  } finally {
    changing.delete(mirror);
  }
}

function report({ output, notes, errors }) {
  return [
    output.trim() && h("pre", { tabindex: 0 }, output.trimEnd()),
    notes.map((text) => notice("warn", "", text)),
    errors.map((text) => notice("bad", "", text)),
  ];
}

/** Pauses or resumes all topics of a mirror. */
export async function changeMirror(mirror, action) {
  const result = await send(mirror, action, ALL_TOPICS);
  const remarks = [result.output.trim(), ...result.notes, ...result.errors];
  announce(result.ok ? "good" : "bad", remarks.filter(Boolean).join("\n"));
}

export function openFailover(mirror) {
  const failover = { mirror, topics: ALL_TOPICS, dryRun: null, result: null, pending: null };
  openDialog(() => failoverDialog(failover));
  dryRun(failover);
}

async function dryRun(failover, repeated = false) {
  const { mirror, topics } = failover;
  Object.assign(failover, { dryRun: null, pending: "Working out what would happen…" });
  const result = await send(mirror, "failover-dry-run", topics);
  const dryRun = { ...result, topics, repeated, time: Date.now() };
  Object.assign(failover, { dryRun, pending: null });
  redraw();
}

async function execute(failover) {
  if (Date.now() - failover.dryRun.time > DRY_RUN_VALID_MS) return dryRun(failover, true);
  failover.pending = "Failing over. Closing this dialog does not stop it.";
  const result = await send(failover.mirror, "failover", failover.dryRun.topics);
  Object.assign(failover, { result, pending: null });
  // A new dialog: the user may have closed the first, but must still learn what was lost.
  closeDialog();
  openDialog(() => failoverDialog(failover));
}

function failoverDialog(failover) {
  const { mirror, topics, result, pending } = failover;
  const title = `Fail over ${mirror}`;
  if (result) {
    const outcome = result.ok
      ? notice("good", "Failed over.", "Clients can now write to these topics here.")
      : notice("bad", "The failover is not complete.", "Check the states of the partitions.");
    const focus = (element) => element.focus();
    const done = button("Done", closeDialog, { kind: "primary", mounted: focus });
    return { title, wide: true, body: [outcome, report(result)], actions: done };
  }
  const shown = failover.dryRun?.topics === topics ? failover.dryRun : null;
  const onsubmit = (event) => {
    event.preventDefault();
    if (!pending) dryRun(failover);
  };
  const oninput = (event) => (failover.topics = event.target.value);
  const body = [
    h("p", "Mirroring stops at once, and the topics become writable here. Records that were not " +
      "copied yet stay behind at the source."),
    h("form.failover", { onsubmit },
      h("label", { for: "topics" }, "Topics"),
      h("input.mono", { id: "topics", value: topics, oninput, spellcheck: "false" }),
      h("button.button", { "aria-disabled": Boolean(pending) }, "Dry run")),
    h("p.note", "Names or regular expressions, separated by commas."),
    pending && loading(pending),
    !pending && shown?.repeated && notice("warn", "Not failed over yet.",
      "The dry run was out of date. Read this new one, then confirm again."),
    !pending && (shown
      ? [h("h3", "Dry run"), report(shown)]
      : notice("info", "", "See the dry run for these topics before you fail over.")),
  ];
  const disabled = Boolean(pending) || !shown?.ok;
  const actions = [
    button(pending && failover.dryRun ? "Close" : "Cancel", closeDialog),
    button("Fail over", () => execute(failover), { kind: "primary danger", disabled }),
  ];
  return { title, wide: true, body, actions };
}
