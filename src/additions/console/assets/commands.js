// The commands that change a mirror.

import { post } from "./api.js";
import { announce } from "./dialog.js";
import { checkAge } from "./protection.js";

const ALL_TOPICS = ".*";

// The commands that are under way, each as its action and its mirror.
const changing = new Set();

export function isChanging(mirror, ...actions) {
  return actions.some((action) => changing.has(`${action} ${mirror}`));
}

async function send(path, command) {
  const key = `${command.action} ${command.name}`;
  changing.add(key);
  try {
    return await post(path, command);
  } finally {
    changing.delete(key);
  }
}

/** Checks a mirror, or pauses or resumes all its topics. */
export async function changeMirror(name, action) {
  const { ok, output = "", notes = [], errors, check } =
    await send("mirror", { name, action, topics: ALL_TOPICS })
      .catch((error) => ({ ok: false, errors: [error.message] }));
  const remarks = [output.trim(), check && checkAge(check), ...notes, ...errors];
  const isGood = ok && check?.ready !== false && !check?.source_error;
  announce(isGood ? "good" : "bad", remarks.filter(Boolean).join("\n"));
}

/** The result of `api/standby`. A request that fails as a whole gets one of the same shape. */
export function changeStandby(name, action, force = false, apply_deletions = undefined) {
  return send("standby", { name, action, force, apply_deletions })
    .catch((error) => ({ ok: false, headline: error.message, lines: [], notes: [] }));
}
