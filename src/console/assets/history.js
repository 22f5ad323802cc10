// The last ten minutes, as this page saw them: the server keeps no history. All times are by the
// server's clock.

const KEPT_MS = 600_000;
const EVENTS_MAX = 200;

// A rate is an average over at least and at most this long.
const INTERVAL_MS_MIN = 500;
const INTERVAL_MS_MAX = 8000;

/** Points `[time, value]` per second, and events `{key, time, label, subject, tone}`. */
export const past = { records: [], bytes_in: [], bytes_out: [], events: [] };

const lags = new Map();
let restartsSeen = new Map();
let previous = null;
let clusterId = null;
let clockOffset = 0;
let eventCount = 0;

function append(points, time, value) {
  if (points.at(-1)?.[0] > time) points.length = 0;
  points.push([time, value]);
  while (points[0][0] < time - KEPT_MS) points.shift();
}

/** The server's time. */
export function now() {
  return Date.now() + clockOffset;
}

/** Derives rates from the counters of `api/cluster`. */
export function recordCluster(cluster) {
  clockOffset = cluster.now_ms - Date.now();
  if (cluster.cluster_id && clusterId && cluster.cluster_id !== clusterId) {
    Object.values(past).forEach((list) => (list.length = 0));
    lags.clear();
    previous = null;
  }
  clusterId = cluster.cluster_id ?? clusterId;
  const elapsed = cluster.now_ms - (previous?.now_ms ?? -Infinity);
  if (elapsed >= 0 && elapsed < INTERVAL_MS_MIN) return;
  for (const counter of ["records", "bytes_in", "bytes_out"]) {
    const added = cluster.throughput[counter] - previous?.throughput[counter];
    // Counters fall when the process was started again.
    const isKnown = added >= 0 && elapsed > 0 && elapsed <= INTERVAL_MS_MAX;
    append(past[counter], cluster.now_ms, isKnown ? (1000 * added) / elapsed : null);
  }
  previous = cluster;
}

/** Keeps the lags of `api/mirrors`. */
export function recordMirrors({ now_ms, mirrors }) {
  for (const mirror of mirrors) {
    if (!lags.has(mirror.name)) lags.set(mirror.name, []);
    append(lags.get(mirror.name), now_ms, mirror.lag);
  }
  for (const [name, points] of lags) {
    if (points.at(-1)[0] < now_ms - KEPT_MS) lags.delete(name);
  }
}

export function lagOf(mirror) {
  return lags.get(mirror) ?? [];
}

/** Adds the restarts of `api/actors` that the previous response did not list. */
export function recordRestarts({ restarts }) {
  const seen = new Map();
  for (const { path, at_ms, restarts: number } of restarts) {
    const identity = `${number} ${path}`;
    // The actors of a restarted node count from zero again, so the time has to match, too.
    const isOld = Math.abs(restartsSeen.get(identity) - at_ms) < 250;
    if (!isOld) recordEvent({ time: at_ms, label: "Restarted", subject: path, tone: "good" });
    seen.set(identity, at_ms);
  }
  restartsSeen = seen;
}

/** Adds an event to the timeline, which is ordered newest first. */
export function recordEvent(event) {
  past.events.unshift({ key: eventCount++, ...event });
  past.events.sort((left, right) => right.time - left.time);
  past.events.splice(EVENTS_MAX);
}
