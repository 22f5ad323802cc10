// What the Actors view can break, and the list of faults in effect.

import { post } from "./api.js";
import { announce, closeDialog, openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { count, duration, words } from "./format.js";
import { button, card, empty, facts, notice } from "./widgets.js";

const CHAOS_HINTS = {
  off: ["Chaos is off.", "You can watch the actors, but not break them. The settings " +
    "chaos.enable and chaos.token turn it on."],
  "needs-token": ["Chaos needs another token.", "You can watch the actors. To break them from " +
    "here, chaos.token must be the token that you signed in with."],
};

/** Says why nothing can be broken, if that is so. */
export function chaosNotice(cluster) {
  if (cluster.read_only) return notice("info", "", "This token can only watch the actors.");
  const hint = CHAOS_HINTS[cluster.chaos];
  return hint && notice("info", ...hint);
}

/** Sends a chaos command, and announces its result. `label` says what it did. */
async function execute(command, label, subject) {
  try {
    await post("chaos", command);
    announce("good", `${label} ${subject}`);
  } catch (error) {
    announce("bad", error.message);
  }
}

function action(label, effect, command, done, subject) {
  return { label, effect, run: () => execute(command, done, subject) };
}

/** What can be done to a node in its present state, the most common first. */
export function nodeActions({ path, uptime_ms, frozen }) {
  const node = path.split("/")[1];
  const simple = (command, effect, done) =>
    action(words(command), effect, { command, node }, done, path);
  const cut = (label, effect, to, subject) =>
    action(label, effect, { command: "cut", from: node, to }, "Cut", subject);
  if (uptime_ms === null) return [simple("start", "Uses the same ports as before.", "Started")];
  const crash = simple("crash", "Like kill -9. It stays down until you start it.", "Crashed");
  if (frozen) return [simple("thaw", "Ends the freeze.", "Thawed"), crash];
  return [
    crash,
    cut("Cut", "Silently drops its traffic with other nodes.", "all", `${path} from its peers`),
    cut("Cut clients", "Silently drops its traffic with clients.", "clients",
      `${path} from its clients`),
    simple("freeze", "Like SIGSTOP: its sockets stay open.", "Froze"),
    simple("stop", "Hands over its leaderships first.", "Stopped"),
  ];
}

function actorActions({ path, paused }, cluster) {
  const simple = (command, effect, done) =>
    action(words(command), effect, { command, actors: path }, done, path);
  const [, , kind, mirror] = path.split("/");
  const cut = { command: "cut", from: `mirror:${mirror}`, to: "source" };
  return [
    simple("kill", "Its supervisor restarts it.", "Killed"),
    simple("panic", "Like Kill, but counts towards restart limits.", "Caused a panic in"),
    paused
      ? simple("resume", "Delivers the messages that were held.", "Resumed")
      : simple("pause", "Holds its messages until you resume it.", "Paused"),
    kind === "mirror" && cluster.mirrors > 0 && action("Cut",
      "Silently drops the mirror's traffic with its source.", cut, "Cut",
      `${mirror} from its source`),
  ].filter(Boolean);
}

/** The schema registry has no parent either, but is an ordinary actor. */
export function isNode(actor) {
  return actor.parent === null && actor.path.startsWith("node/");
}

/** Shows an actor or node. `latest` returns its present state, as long as it is listed. */
export function openActor(actor, cluster, latest) {
  openDialog(() => {
    actor = latest(actor.path) ?? actor;
    const actions = isNode(actor) ? nodeActions(actor) : actorActions(actor, cluster);
    const choice = ({ label, effect, run }) => {
      const onclick = () => {
        closeDialog();
        run();
      };
      return h("li", { key: label }, button(label, onclick), h("span.muted", effect));
    };
    const body = [
      facts(
        actor.role && ["Role", actor.role.replace(",", ", ")],
        ["Uptime", actor.uptime_ms === null ? "Down" : duration(actor.uptime_ms)],
        ["Restarts", count(actor.restarts)],
        actor.parent && ["Supervisor", h("span.mono.wrapped", actor.parent)]),
      chaosNotice(cluster) ?? h("ul.choices", actions.map(choice)),
    ];
    return { title: actor.path, body };
  });
}

/** `faults` are the entries of `undo` in the response of `api/actors`. */
export function faultsCard(faults, cluster) {
  const disabled = cluster.chaos !== "allowed";
  const undoAll = () => execute({ command: "undo-all", timeout_ms: 0 }, "Undid", "all");
  const actions = !cluster.read_only && button("Undo all", undoAll, {
    kind: "small", disabled: disabled || faults.length === 0,
  });
  const item = ({ fault, command }) => h("li", { key: fault },
    h("span.status.bad.wrapped", fault),
    !cluster.read_only && button("Undo", () => execute(command, "Undid", fault), {
      kind: "small", disabled, "aria-label": `Undo ${fault}`,
    }));
  return card("Active faults", { actions }, faults.length === 0
    ? empty("None", "Cuts, pauses and nodes that are down are listed here.")
    : h("ul.feed.faults", faults.map(item)));
}
