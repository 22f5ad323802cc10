// The Cluster view: nodes, the controller, throughput, and the partitions that need attention.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { UNKNOWN, byteRate, compact, count, duration, plural, words } from "./format.js";
import { past } from "./history.js";
import { mirrorStates, statesCard } from "./protection.js";
import { problems, table } from "./table.js";
import { badge, card, figures, heading, link, name, status } from "./widgets.js";

const NODE_TONES = { running: "good", frozen: "warn", fenced: "warn", down: "bad" };

export function clusterView() {
  return (cluster) => [
    heading("Cluster", {
      detail: [health(cluster), h("span.mono", cluster.cluster_id), `Version ${cluster.version}`],
    }),
    problems(cluster.problems),
    statesCard(mirrorStates(cluster)),
    summary(cluster),
    h("div.columns",
      card("Records per second", { note: scope(cluster) }, recordsChart(cluster)),
      card("Client traffic", { note: scope(cluster) }, trafficChart(cluster))),
    card("Nodes", {}, nodes(cluster)),
    cluster.unhealthy.length > 0 && unhealthy(cluster),
  ];
}

/** A broker that runs but is fenced serves no partition. */
function stateOf(node) {
  return node.state === "running" && node.broker && node.fenced ? "fenced" : node.state;
}

function health(cluster) {
  if (cluster.controller === null) return badge("No controller", "bad");
  if (cluster.offline > 0) return badge("Partitions offline", "bad");
  const isImpaired = (node) => !["running", "unknown"].includes(stateOf(node));
  const isDegraded = cluster.under_replicated > 0 || cluster.nodes.some(isImpaired);
  if (isDegraded) return badge("Degraded", "warn");
  // Healthy nodes are not enough for a standby.
  const [worst] = mirrorStates(cluster);
  const isFine = ["good", "info"].includes(worst?.tone);
  if (cluster.mirrors === 0 || isFine) return badge("Healthy", "good");
  return worst && badge("A mirror needs attention", worst.tone);
}

/** What the throughput covers, if not the whole cluster. */
export function scope(cluster) {
  return cluster.nodes.some((node) => !node.local) ? "Of the nodes in this process" : null;
}

/** A count from the metadata, which is not known while no node of this process has any. */
function counted(cluster, number) {
  return cluster.cluster_id === null ? UNKNOWN : count(number);
}

function summary(cluster) {
  const running = cluster.nodes.filter((node) => stateOf(node) === "running").length;
  const unknown = cluster.nodes.filter((node) => node.state === "unknown").length;
  const hasController = cluster.controller !== null;
  const partitions = (label, number, tone) => ({
    label, value: counted(cluster, number), note: number === 1 ? "partition" : "partitions",
    tone: number > 0 && tone,
  });
  return figures(
    { label: "Nodes", value: `${running} of ${cluster.nodes.length}`,
      note: unknown ? `running, ${unknown} unknown` : "running",
      tone: running + unknown < cluster.nodes.length && "warn" },
    { label: "Controller", value: hasController ? `Node ${cluster.controller}` : "None",
      note: plural(cluster.nodes.filter((node) => node.voter).length, "voter"),
      tone: !hasController && "bad" },
    { label: "Topics", value: counted(cluster, cluster.topics),
      note: cluster.mirrors > 0 && plural(cluster.mirrors, "mirror") },
    { label: "Partitions", value: counted(cluster, cluster.partitions),
      note: "including internal" },
    partitions("Under-replicated", cluster.under_replicated, "warn"),
    partitions("Offline", cluster.offline, "bad"));
}

export function recordsChart(cluster, marks) {
  const series = [{ label: "Written or mirrored", points: past.records }];
  const now = cluster.now_ms;
  return chart({ title: "Records per second", series, format: compact, now, marks });
}

function trafficChart(cluster) {
  const series = [
    { label: "Produced", points: past.bytes_in },
    { label: "Fetched", points: past.bytes_out },
  ];
  const now = cluster.now_ms;
  return chart({ title: "Client traffic", series, format: byteRate, now, least: 1000 });
}

function nodes(cluster) {
  const roles = (node) => [node.broker && "broker", node.voter && "voter"].filter(Boolean);
  return table(cluster.nodes, (node) => node.id,
    ["Node", (node) => h("span.inline", h("strong", `Node ${node.id}`),
      node.id === cluster.controller && badge("Controller", "info"))],
    ["State", (node) => [status(words(stateOf(node)), NODE_TONES[stateOf(node)]),
      node.failure && h("p.note.wrapped", node.failure)]],
    ["Roles", (node) => words(roles(node).join(", "))],
    ["Address", (node) => [h("span.mono", name(node.address ?? UNKNOWN)),
      node.rack && h("p.note", name(`Rack ${node.rack}`))], "long"],
    ["Leaders", (node) => counted(cluster, node.leaders), "number"],
    ["Replicas", (node) => counted(cluster, node.replicas), "number"],
    ["Restarts", (node) => count(node.restarts), "number"],
    ["Uptime", (node) => duration(node.uptime_ms), "number"]);
}

/** The state of a partition with `leader`, `replicas` and `isr`. */
export function partitionState({ leader, replicas, isr }) {
  if (leader === null) return status("Offline", "bad");
  const isComplete = isr.length >= replicas.length;
  return isComplete ? status("In sync", "good") : status("Under-replicated", "warn");
}

/** The replicas of a partition, with those outside the ISR struck out. */
export function replicaList({ leader, replicas, isr }) {
  return h("span.replicas", replicas.map((id) => {
    if (!isr.includes(id)) {
      return h("s.replica.warn", { title: "Not in sync" }, id, h("span.unseen", " not in sync"));
    }
    const isLeader = id === leader;
    const title = isLeader ? "Leader" : "In sync";
    return h("span.replica", { class: isLeader && "info", title }, id);
  }));
}

function unhealthy(cluster) {
  const listed = cluster.unhealthy.length;
  const isCut = listed < Math.max(cluster.offline, cluster.under_replicated);
  return card("Partitions that need attention", { note: isCut && `The first ${listed}` },
    table(cluster.unhealthy, (row) => `${row.topic} ${row.partition}`,
      ["Topic", (row) => link("topics", row.topic)],
      ["Partition", (row) => row.partition, "number"],
      ["State", partitionState],
      ["Leader", (row) => row.leader ?? UNKNOWN, "number"],
      ["Replicas and ISR", replicaList]));
}
