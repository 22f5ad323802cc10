// The commands that change a mirror. A failover is offered only for topics whose dry run is shown.

import { post } from "./api.js";
import { announce, closeDialog, openDialog } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { ago, plural } from "./format.js";
import { now } from "./history.js";
import {
  banner, checkAge, findings, forwardsWrites, hasFailedOver, isReturning, watchMirrors,
} from "./protection.js";
import { lossDetails, lossFigures } from "./report.js";
import { address, button, card, checkbox, loading, notice } from "./widgets.js";

const ALL_TOPICS = ".*";

// After this, the lag or the topics may be quite different from those shown.
const DRY_RUN_VALID_MS = 30_000;

// The commands that are under way, each as its action and its mirror.
const changing = new Set();

export function isChanging(mirror, ...actions) {
  return actions.some((action) => changing.has(`${action} ${mirror}`));
}

/** The result of `api/mirror`; a request that fails as a whole gets one of the same shape. */
async function send(mirror, action, topics, redirect_clients) {
  changing.add(`${action} ${mirror}`);
  try {
    return await post("mirror", { name: mirror, action, topics, redirect_clients });
  } catch (error) {
    return { ok: false, output: "", notes: [], errors: [error.message] };
  } finally {
    changing.delete(`${action} ${mirror}`);
  }
}

/** Checks a mirror, or pauses or resumes all its topics. */
export async function changeMirror(mirror, action) {
  const { ok, output, notes, errors, check } = await send(mirror, action, ALL_TOPICS);
  const remarks = [output.trim(), check && checkAge(check), ...notes, ...errors];
  const isGood = ok && check?.ready !== false && !check?.source_error;
  announce(isGood ? "good" : "bad", remarks.filter(Boolean).join("\n"));
}

/** Turns the bootstrap port of a mirror that has failed over without that. */
export function openRedirect(mirror) {
  const redirect = async () => {
    closeDialog();
    const { ok, notes, errors } = await send(mirror, "failover", ALL_TOPICS, true);
    announce(ok ? "good" : "bad", [...errors, ...notes].join("\n"));
  };
  // The command is a stop, which would undo a start or a push-back that came in the meantime.
  const isStopped = () => watchMirrors().data?.mirrors
    .some((it) => it.name === mirror && hasFailedOver(it) && !isReturning(it));
  openDialog(() => ({
    title: `Redirect the clients of ${mirror}`,
    body: h("p", "The bootstrap port will lead to this cluster. A source that is still alive " +
      "keeps the clients that are connected to it."),
    actions: [button("Cancel", closeDialog),
      button("Redirect", redirect, { kind: "primary", disabled: !isStopped() })],
  }));
}

export function openFailover({ name, port_leads_to }) {
  const canRedirect = port_leads_to !== null && port_leads_to !== "here";
  const failover = { mirror: name, topics: ALL_TOPICS, canRedirect, redirect: false };
  openDialog(() => failoverDialog(failover));
  dryRun(failover);
}

async function dryRun(failover, repeated = false) {
  const { mirror, topics, redirect } = failover;
  const run = { topics, redirect, repeated };
  failover.dryRun = run;
  run.result = await send(mirror, "failover-dry-run", topics, redirect);
  Object.assign(run, { time: Date.now(), serverTime: now() });
  if (failover.dryRun === run) failover.shown = run;
  redraw();
}

async function execute(failover) {
  const { mirror, dryRun: { time, topics, redirect } } = failover;
  if (Date.now() - time > DRY_RUN_VALID_MS) return dryRun(failover, true);
  failover.isRunning = true;
  const result = await send(mirror, "failover", topics, redirect);
  // A new dialog: the user may have closed the first, but must still learn what was lost.
  closeDialog();
  openDialog(() => resultDialog(mirror, result));
}

function losses({ report, notes, errors }) {
  return [
    errors.map((text) => notice("bad", "", text)),
    report
      ? h("div.card", lossFigures(report), lossDetails(report, notes))
      : notes.map((text) => notice("warn", "", text)),
  ];
}

function resultDialog(mirror, result) {
  const outcome = result.ok
    ? { label: "FAILED OVER", tone: "good", symbol: "check",
      text: `Clients can now write to ${plural(result.report?.total ?? 0, "topic")} here.` }
    : { label: "The failover is not complete", tone: "bad", symbol: "alert",
      text: "Check the states of the partitions." };
  const show = () => {
    closeDialog();
    location.hash = address("mirrors", mirror);
  };
  const focus = (element) => element.focus();
  const actions = button("Continue", show, { kind: "primary", mounted: focus });
  const body = [banner(outcome), losses(result)];
  return { title: `Fail over ${mirror}`, wide: true, body, actions };
}

/** What the user must know first: how old the copy is. */
function recoveryPoint({ result: { check, report }, serverTime }) {
  if (report.total === 0) return notice("info", "", "These topics have failed over already.");
  const { cause, behind_ms = null } = check?.protection ?? {};
  // A copy that has ended gets older while the dialog is open. One that still counts as running
  // is no newer than the last contact with its source.
  const age = cause === null && behind_ms !== null
    ? Math.max(behind_ms, check.source_error ? now() - (report.source_heard_ms ?? serverTime) : 0)
    : behind_ms + now() - serverTime;
  // The age of a partly stopped mirror is that of the topics which have failed over already.
  const label = behind_ms === null || cause === "partly-stopped"
    ? "The copy may be incomplete; whatever it lacks stays behind"
    : `Last copied ${ago(age)}; anything newer stays behind`;
  const text = `A failover stops mirroring at once, and makes ${plural(report.total, "topic")} ` +
    "writable here." + (forwardsWrites(check?.protection)
      ? " Every forwarded write that was acknowledged with acks=all is here."
      : "");
  return banner({ label, text, tone: behind_ms === null ? "bad" : "warn", symbol: "clock" });
}

/** The recovery point covers the copy, and it is too late for advice on a standby's settings. */
function applicationFindings(run) {
  const matters = ({ subject, severity }) =>
    subject !== "Copy" && (subject !== "Standby" || severity === "blocker");
  return run?.result.check?.findings.filter(matters) ?? [];
}

function forecast(run) {
  const { check, report } = run.result;
  return [
    run.repeated && notice("warn", "Not failed over yet.",
      "The dry run was out of date. Read this new one, then confirm again."),
    report && recoveryPoint(run),
    check && card("Will applications work here?", { note: checkAge(check) },
      findings(applicationFindings(run))),
    losses(run.result),
  ];
}

function topicsForm(failover) {
  const onsubmit = (event) => {
    event.preventDefault();
    dryRun(failover);
  };
  const oninput = (event) => (failover.topics = event.target.value);
  return [
    h("form.failover", { key: "topics", onsubmit },
      h("label", { for: "topics" }, "Topics"),
      h("input.mono", { id: "topics", value: failover.topics, oninput, spellcheck: "false" }),
      h("button.button", "Dry run")),
    failover.topics === failover.dryRun.topics
      ? h("p.note", "Names or regular expressions, separated by commas.")
      : h("p.note.toned.warn", "See the dry run for these topics before you fail over."),
  ];
}

function failoverDialog(failover) {
  const { mirror, topics, dryRun: run, shown } = failover;
  const frame = { title: `Fail over ${mirror}`, wide: true };
  if (failover.isRunning) {
    return { ...frame, body: loading("Failing over. Closing this dialog does not stop it.") };
  }
  const body = [
    // The previous dry run stays until the next has ended, so that the buttons do not move.
    shown
      ? h("div.forecast", { class: shown !== run && "stale" }, forecast(shown))
      : loading("Working out what would happen…"),
    topicsForm(failover),
  ];
  const setRedirect = (redirect) => dryRun(Object.assign(failover, { redirect }));
  const hasBlocker = applicationFindings(shown).some(({ severity }) => severity === "blocker");
  const disabled = run.topics !== topics || !run.result?.ok;
  const actions = [
    failover.canRedirect &&
      checkbox("Redirect the bootstrap port's clients here", failover.redirect, setRedirect),
    button("Cancel", closeDialog),
    button(hasBlocker ? "Fail over anyway" : "Fail over", () => execute(failover),
      { kind: "primary danger", disabled }),
  ];
  return { ...frame, body, actions };
}
