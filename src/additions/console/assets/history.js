// The last ten minutes, as this page saw them: the server keeps no history of its figures. All
// times are by the server's clock.

const KEPT_MS = 600_000;
const RESTARTS_MAX = 200;

// A rate is an average over at least and at most this long.
const INTERVAL_MS_MIN = 500;
const INTERVAL_MS_MAX = 8000;

/** Points `[time, value]` per second, and restarts as events `{time_ms, kind, text}`. */
export const past = { records: [], bytes_in: [], bytes_out: [], restarts: [] };

const mirrorPasts = new Map();
let restartsSeen = new Map();
let previous = null;
let clusterId = null;
let clockOffset = 0;

function append(points, time, value) {
  if (points.at(-1)?.[0] > time) points.length = 0;
  points.push([time, value]);
  while (points[0][0] < time - KEPT_MS) points.shift();
}

/** Per second, if it is known. Counters fall when the process was started again. */
function rate(added, elapsed) {
  return added >= 0 && elapsed > 0 && elapsed <= INTERVAL_MS_MAX ? (1000 * added) / elapsed : null;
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
    mirrorPasts.clear();
    previous = null;
  }
  clusterId = cluster.cluster_id ?? clusterId;
  const elapsed = cluster.now_ms - (previous?.now_ms ?? -Infinity);
  if (elapsed >= 0 && elapsed < INTERVAL_MS_MIN) return;
  for (const counter of ["records", "bytes_in", "bytes_out"]) {
    const added = cluster.throughput[counter] - previous?.throughput[counter];
    append(past[counter], cluster.now_ms, rate(added, elapsed));
  }
  previous = cluster;
}

/** Keeps the lags of `api/mirrors`, and derives how many records each mirror copies. */
export function recordMirrors({ now_ms, mirrors }) {
  for (const { name, lag, offset_sum, states } of mirrors) {
    const kept = pastOf(name);
    mirrorPasts.set(name, kept);
    append(kept.lag, now_ms, lag);
    const elapsed = now_ms - kept.sample?.time;
    if (elapsed >= 0 && elapsed < INTERVAL_MS_MIN) continue;
    // The sum jumps when partitions are started or stopped.
    const sample = { time: now_ms, sum: offset_sum ?? Number.NaN, states: JSON.stringify(states) };
    const added = sample.states === kept.sample?.states ? sample.sum - kept.sample.sum : -1;
    append(kept.rate, now_ms, rate(added, elapsed));
    kept.sample = sample;
  }
  for (const [name, { lag }] of mirrorPasts) {
    if (lag.at(-1)[0] < now_ms - KEPT_MS) mirrorPasts.delete(name);
  }
}

/** The points of a mirror's `lag` and `rate`. */
export function pastOf(mirror) {
  return mirrorPasts.get(mirror) ?? { lag: [], rate: [] };
}

/** Adds the restarts of `api/actors` that the previous response did not list. */
export function recordRestarts({ restarts }) {
  const seen = new Map();
  for (const { path, at_ms, restarts: number } of restarts) {
    const identity = `${number} ${path}`;
    // The actors of a restarted node count from zero again, so the time has to match, too.
    const isOld = Math.abs(restartsSeen.get(identity) - at_ms) < 250;
    if (!isOld) past.restarts.push({ time_ms: at_ms, kind: "restart", text: path });
    seen.set(identity, at_ms);
  }
  restartsSeen = seen;
  past.restarts.sort((left, right) => right.time_ms - left.time_ms).splice(RESTARTS_MAX);
}
