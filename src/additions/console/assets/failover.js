// The dialogs of a failover and a switchover. Each shows its dry run, with the most important fact
// first, and then asks. The server applies the rules of `heliograph standby`, and has the words.

import { watch } from "./api.js";
import { changeStandby } from "./commands.js";
import { announce, closeDialog, openDialog } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { clock, sentence } from "./format.js";
import {
  banner, checkAge, findings, hasFailedOver, hasLostSource, watchMirror,
} from "./protection.js";
import { lossDetails, lossFigures } from "./report.js";
import { address, button, card, checkbox, loading, notice } from "./widgets.js";

// After this, the lag or the topics may be quite different from those shown.
const DRY_RUN_VALID_MS = 30_000;

const FAILOVER = {
  action: "failover",
  verb: "Fail over",
  preparing: "Trying to reach the source…",
  executing: "Failing over. Closing this dialog does not stop it.",
  consent: "Fail over even though the source still works",
  forecast: failoverForecast,
};

const SWITCHOVER = {
  action: "switchover",
  verb: "Switch over",
  preparing: "Checking the mirror…",
  executing: "Beginning the switchover. Closing this dialog does not stop it.",
  consent: "Move even though the mirror is NOT READY",
  forecast: switchoverForecast,
};

export function openFailover(mirror) {
  openMove({ kind: FAILOVER, mirror });
}

export function openSwitchover(mirror) {
  openMove({ kind: SWITCHOVER, mirror });
}

/** Turns the bootstrap port of a mirror that has failed over without that. */
export function openRedirect(mirror) {
  const redirect = async () => {
    closeDialog();
    const { ok, headline, lines } = await changeStandby(mirror, "redirect-clients");
    const texts = lines.map(({ text }) => text);
    announce(ok ? "good" : "bad", ok ? headline : [headline, ...texts].join("\n"));
  };
  openDialog(() => ({
    title: `Redirect the clients of ${mirror}`,
    body: h("p", "The bootstrap port will send clients to the destination. Clients that are " +
      "still connected to the source stay there until you restart them."),
    actions: [button("Cancel", closeDialog), button("Redirect", redirect, { kind: "primary" })],
  }));
}

/** A move is a failover or a switchover: `{kind, mirror}`, and the state of its dialog. */
function openMove(move) {
  show(move, questionDialog);
  dryRun(move);
}

/** Opens a new dialog, because the user may have closed the last, but must learn the result. */
function show(move, describe) {
  closeDialog();
  openDialog(() => ({ title: `${move.kind.verb} ${move.mirror}`, wide: true, ...describe(move) }));
}

async function dryRun(move, isRepeated = false) {
  move.waiting = move.kind.preparing;
  setPlan(move, await changeStandby(move.mirror, `${move.kind.action}-dry-run`), isRepeated);
}

function setPlan(move, plan, isRepeated) {
  Object.assign(move, { plan, plannedAt: Date.now(), isRepeated, isForced: false, waiting: null });
  move.appliesDeletions = plan.needs_choice ? false : undefined;
  redraw();
}

async function execute(move) {
  if (Date.now() - move.plannedAt > DRY_RUN_VALID_MS) return dryRun(move, true);
  move.waiting = move.kind.executing;
  const { mirror, kind, isForced, appliesDeletions } = move;
  const outcome = await changeStandby(mirror, kind.action, isForced, appliesDeletions);
  if (outcome.question) {
    // It was refused, because things have changed since the dry run.
    setPlan(move, outcome, true);
    show(move, questionDialog);
  } else if (outcome.switchover_began_ms) {
    followSwitchover(move.mirror, outcome.switchover_began_ms);
  } else {
    show(move, () => resultDialog(move.mirror, outcome));
  }
}

function questionDialog(move) {
  const { kind, mirror, plan, isForced } = move;
  if (move.waiting) return { body: loading(move.waiting) };
  const body = [
    move.isRepeated && notice("warn", "Nothing was changed yet.",
      "The dry run was out of date. Read this new one, and then confirm again."),
    kind.forecast(mirror, plan),
  ];
  if (!plan.ok && !plan.needs_force) {
    const actions = [button("Cancel", closeDialog), button("Try again", () => dryRun(move))];
    return { body, actions };
  }
  const actions = [
    h("p.question", plan.question),
    plan.needs_force && checkbox(kind.consent, isForced, (checked) => (move.isForced = checked)),
    plan.needs_choice && checkbox("Apply the deletions of groups and the settings",
      move.appliesDeletions, (checked) => (move.appliesDeletions = checked)),
    button("Cancel", closeDialog),
    button(kind.verb, () => execute(move), {
      kind: kind === FAILOVER || plan.needs_force ? "primary danger" : "primary",
      disabled: !plan.ok && !isForced,
    }),
  ];
  return { body, actions };
}

function failoverForecast(mirror, { ok, needs_force, headline, lines, report }) {
  const alternative = watchMirror(mirror)?.protection?.state === "failing-back"
    ? ["A failback has begun. To finish it, run ", h("code.chip", "heliograph standby failback")]
    : ["For a planned move, which loses nothing: ",
      button("Switch over instead…", () => openSwitchover(mirror), { kind: "small" })];
  const text = needs_force && alternative;
  return [
    banner({ label: headline, text, tone: ok ? "warn" : "bad", symbol: "alert" }),
    paragraphs(lines),
    applicationsCard(mirror, isAboutApplications),
    report && h("div.card.bare", lossDetails(report, [])),
  ];
}

/** The forecast covers the copy, and it is too late for advice on the standby's own settings. */
function isAboutApplications({ subject, severity }) {
  return subject !== "copy" && (subject !== "standby" || severity === "blocker");
}

/** The latest check is read separately, so that it cannot delay a failover. */
function applicationsCard(mirror, matters) {
  const check = watch("mirror/check", { subject: { name: mirror } }).data;
  const shown = check?.findings.filter(matters) ?? [];
  return shown.length > 0 &&
    card("Will applications work on the destination?", { note: checkAge(check) }, findings(shown));
}

function switchoverForecast(mirror, { ok, headline, lines, check }) {
  const look = ok ? { tone: "good", symbol: "shield" } : { tone: "bad", symbol: "alert" };
  const shown = check?.findings.filter(mattersBeforeSwitchover) ?? [];
  return [
    kafkaDownBanner(mirror) || banner({ label: headline, ...look }),
    shown.length > 0 && h("div.card.bare", findings(shown)),
    paragraphs(lines),
    check && h("p", "The switchover cannot detect an idle producer, or a consumer that does " +
      "not join a group, such as a Flink job. Stop such applications before you begin."),
  ];
}

/** Topics and groups that stay behind do not block a switchover, but may be an oversight. */
function mattersBeforeSwitchover({ subject, severity }) {
  return severity === "blocker" || (severity !== "ok" && ["topics", "groups"].includes(subject));
}

/** If Kafka is down, that matters more than anything else about a switchover. */
function kafkaDownBanner(mirror) {
  const label = "The destination cannot read from the source, so a switchover cannot finish.";
  const text = ["If the source is lost: ",
    button("Fail over instead…", () => openFailover(mirror), { kind: "small" })];
  return hasLostSource(watchMirror(mirror)) &&
    banner({ label, text, tone: "bad", symbol: "alert" });
}

function followSwitchover(mirror, beganMs) {
  let hasAppeared = false;
  show({ kind: SWITCHOVER, mirror }, () => {
    const switchover = watchMirror(mirror)?.switchover;
    if (switchover?.began_ms !== beganMs) {
      const gone = "This switchover is not running any more. The mirror's page has its state.";
      return { body: hasAppeared ? h("p", gone) : loading(SWITCHOVER.executing) };
    }
    hasAppeared = true;
    const { outcome } = switchover;
    return outcome ? resultDialog(mirror, outcome) : progressDialog(mirror, switchover);
  });
}

function progressDialog(mirror, { headline, lines, deadline_ms }) {
  const text = `The switchover gives up at ${clock(deadline_ms)}, and leaves the source in ` +
    "charge. Closing this page does not cancel it.";
  const instruction = banner({ label: headline, text, tone: "info", symbol: "clock" });
  return {
    body: [kafkaDownBanner(mirror) || instruction, paragraphs(lines)],
    actions: button("Cancel the switchover", () => cancelSwitchover(mirror), { key: "cancel" }),
  };
}

async function cancelSwitchover(mirror) {
  const { ok, headline } = await changeStandby(mirror, "cancel-switchover");
  if (!ok) announce("bad", headline);
}

/** Tells everybody who opens the console that a switchover is waiting, or has not succeeded. */
export function switchoverNotice(mirror, cluster) {
  if (!mirror.switchover) return null;
  const { began_ms, headline, outcome } = mirror.switchover;
  const control = (label, onclick) =>
    !cluster.read_only && [" ", button(label, onclick, { kind: "small" })];
  const follow = () => followSwitchover(mirror.name, began_ms);
  if (!outcome) {
    return notice("info", "A switchover is waiting.", headline, control("Show progress", follow));
  }
  // Only a switchover that has stopped the topics has a report.
  const isOutdated = hasLostSource(mirror) || hasFailedOver(mirror) !== Boolean(outcome.report);
  return !outcome.ok && !isOutdated &&
    notice("warn", `The switchover of ${clock(began_ms)} did not succeed.`,
      control("Show why", follow), control("Dismiss", () => cancelSwitchover(mirror.name)));
}

function resultDialog(mirror, { ok, headline, lines, report, notes }) {
  const leave = () => {
    closeDialog();
    location.hash = address("mirrors", mirror);
  };
  // The other problems would be fixed on Kafka, or by copying more.
  const blocksLogins = ({ subject, severity }) => subject === "logins" && severity === "blocker";
  const body = [
    banner(ok
      ? { label: "FAILED OVER", text: headline, tone: "info", symbol: "check" }
      : { label: headline, tone: "bad", symbol: "alert" }),
    paragraphs(lines),
    ok && applicationsCard(mirror, blocksLogins),
    report && h("div.card", lossFigures(report), lossDetails(report, notes)),
  ];
  const focus = (element) => element.focus();
  const label = ok ? "Continue" : "Back to the mirror";
  return { body, actions: button(label, leave, { kind: "primary", mounted: focus }) };
}

/** Lays out the lines that the commands print: sentences, warnings, and the items of lists. */
function paragraphs(lines) {
  const paragraph = ({ kind, text }) => {
    if (kind === "warning") return notice("warn", "", sentence(text));
    return h(kind === "item" ? "p.item" : "p", text);
  };
  return lines.length > 0 && h("div.paragraphs", lines.map(paragraph));
}
