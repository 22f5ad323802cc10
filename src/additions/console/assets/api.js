// The HTTP API. A view calls `watch` while it draws, and what it watches is polled until a drawing
// no longer requests it. Nothing is polled while the tab is hidden or the token is refused.

import { redraw } from "./dom.js";
import { sentence } from "./format.js";

const POLL_MS = 1000;
const READ_TIMEOUT_MS = 12_000;
const WRITE_TIMEOUT_MS = 90_000;

/** `kind` is that of the API's errors, or "unreachable". */
class ApiError extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

/** The token lasts as long as the tab, and is sent only in the Authorization header. */
export const session = { token: recall("sessionStorage", "token"), isRefused: false };

const queries = new Map();

/** Reads from "localStorage" or "sessionStorage", which a browser may deny. */
export function recall(storage, key) {
  try {
    return window[storage].getItem(`heliograph.${key}`);
  } catch {
    return null;
  }
}

/** Stores a value, or with null removes it. */
export function remember(storage, key, value) {
  try {
    if (value === null) window[storage].removeItem(`heliograph.${key}`);
    else window[storage].setItem(`heliograph.${key}`, value);
  } catch {
    // Without storage, the value lasts until the page is loaded again.
  }
}

/** Uses this token from now on, and forgets what was read with the previous one. */
export function signIn(token) {
  Object.assign(session, { token, isRefused: false });
  remember("sessionStorage", "token", token);
  queries.forEach(cancel);
  queries.clear();
}

async function request(url, { body, signal, timeoutMs }) {
  const headers = body ? { "Content-Type": "application/json" } : {};
  if (/[^ -~]/.test(session.token ?? "")) throw new ApiError("unauthorized", "Not a token.");
  if (session.token) headers.Authorization = `Bearer ${session.token}`;
  let response, text;
  try {
    response = await fetch(`api/${url}`, {
      method: body ? "POST" : "GET",
      headers,
      body: body && JSON.stringify(body),
      signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), signal].filter(Boolean)),
    });
    text = await response.text();
  } catch {
    const doubt = body ? " The command may or may not have taken effect." : "";
    throw new ApiError("unreachable", `Heliograph does not answer.${doubt}`);
  }
  let result;
  try {
    result = JSON.parse(text);
  } catch {
    throw new ApiError("unreachable", `The response (status ${response.status}) is not JSON.`);
  }
  if (!response.ok) throw new ApiError(result.kind, sentence(result.message ?? text));
  return result;
}

/** Reads a route once. */
export function get(path, parameters, signal) {
  return request(withParameters(path, parameters), { signal, timeoutMs: READ_TIMEOUT_MS });
}

/** Sends a command, and then polls at once, so that its effect shows. */
export async function post(path, body) {
  try {
    return await request(path, { body, timeoutMs: WRITE_TIMEOUT_MS });
  } finally {
    pollIdle();
  }
}

/**
 * The latest `{data, error}` of a route; both are null at first. `subject` says what is read, and
 * `page` which part of it: while another page loads, the previous one stays. `received` is called
 * with each response. With `follow: false` the route is read only when its parameters or the
 * `revision` change. `cursor` returns more parameters for each request. If a route that
 * `isOptional` is denied, its polling ends, and the user stays signed in.
 */
export function watch(path, { subject = {}, page = {}, follow = true, ...options } = {}) {
  const { received, revision, cursor, isOptional } = options;
  const identity = withParameters(path, subject);
  const url = withParameters(path, { ...subject, ...page });
  const nextUrl = () => withParameters(path, { ...subject, ...page, ...cursor?.() });
  if (!queries.has(identity)) queries.set(identity, { data: null, error: null });
  const query = queries.get(identity);
  const isDue = query.url !== url || query.revision !== revision || (follow && !query.follow);
  if (!follow && query.follow && query.data) cancel(query);
  Object.assign(query, { url, nextUrl, received, revision, follow, isOptional, isWatched: true });
  if (isDue) poll(query);
  return query;
}

/** Whether an error says that this token may not use a route. */
export function isDenied(error) {
  return ["unauthorized", "forbidden"].includes(error?.kind);
}

/** Calls `draw`, and ends the polling of what it did not watch. */
export function watching(draw) {
  queries.forEach((query) => (query.isWatched = false));
  const drawing = draw();
  for (const [identity, query] of queries) {
    if (query.isWatched) continue;
    cancel(query);
    queries.delete(identity);
  }
  return drawing;
}

function withParameters(path, parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value != null);
  return given.length ? `${path}?${new URLSearchParams(given)}` : path;
}

function cancel(query) {
  clearTimeout(query.timer);
  query.pending?.abort();
  query.pending = null;
}

async function poll(query) {
  cancel(query);
  if (document.hidden || (query.isOptional && isDenied(query.error))) return;
  const { signal } = (query.pending = new AbortController());
  const started = performance.now();
  const outcome = await request(query.nextUrl(), { signal, timeoutMs: READ_TIMEOUT_MS }).then(
    (data) => ({ data, error: null }),
    (error) => ({ error }),
  );
  if (signal.aborted) return;
  Object.assign(query, outcome, { pending: null });
  if (outcome.error?.kind === "no-match") query.data = null;
  if (outcome.error?.kind === "unauthorized" && !query.isOptional) session.isRefused = true;
  if (outcome.data) query.received?.(outcome.data);
  // A slow route is polled less often, so that the console does not keep a busy cluster busier.
  const pause = Math.min(Math.max(POLL_MS, performance.now() - started), 3 * POLL_MS);
  if (query.follow || query.error) query.timer = setTimeout(poll, pause, query);
  redraw();
}

function pollIdle() {
  for (const query of queries.values()) {
    if (!query.pending && (query.follow || !query.data)) poll(query);
  }
}

document.addEventListener("visibilitychange", pollIdle);
