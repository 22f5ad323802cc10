// A mirror as a picture: its source, the link, and this cluster.

import { h } from "./dom.js";
import { UNKNOWN, ago, compact, count, delay, plural } from "./format.js";
import { pastOf } from "./history.js";
import {
  forwardsWrites, hasFailedOver, hasLostSource, isFailingBack, isReturning, stateOf,
} from "./protection.js";
import { badge, icon, name } from "./widgets.js";

export function diagram(mirror, cluster) {
  const { cause } = mirror.protection ?? {};
  const isOver = hasFailedOver(mirror) && !isFailingBack(mirror);
  const isLost = hasLostSource(mirror);
  const clients = (side) =>
    mirror.port_leads_to === side && badge("Clients are sent here", "info");
  const size = `${plural(mirror.topics, "topic")}, ${plural(mirror.partitions, "partition")}`;
  const brokers = cluster.nodes.filter((node) => node.broker && node.address);
  return h("div.diagram",
    site("Source", mirror.source.split(","),
      mirror.source_cluster_id ? `Cluster ${mirror.source_cluster_id}` : "Never reached",
      isOver ? "retired" : isLost && "bad",
      isLost && badge("Unavailable", "bad"),
      cause === "source-in-use" && badge("Still written to", "warn"),
      clients("source")),
    connection(mirror),
    site("Destination (this cluster)", brokers.map((node) => node.address),
      size, isOver && "good", access(mirror), clients("destination")));
}

function site(title, addresses, detail, look, ...badges) {
  const more = addresses.length > 1 && h("span.note", `+${addresses.length - 1}`);
  return h("div.site", { class: look, role: "group", "aria-label": title },
    h("strong.inline", icon("cluster"), title),
    h("div.inline", { title: addresses.join(", ") },
      h("span.mono", name(addresses[0] ?? UNKNOWN)), more),
    h("p.note", name(detail)),
    badges.some(Boolean) && h("div.actions", badges));
}

function access(mirror) {
  const { protection, states, partitions } = mirror;
  if (isReturning(mirror)) return badge("Read-only");
  if (!protection || partitions === 0) return null;
  if (states.STOPPED === partitions) return badge("Writable", "good");
  if (states.STOPPED) return badge(`${count(states.STOPPED)} writable`, "warn");
  return badge(forwardsWrites(protection) ? "Forwards writes" : "Read-only");
}

function connection(mirror) {
  const { above, below, look, symbol } = flow(mirror);
  const tone = mirror.protection?.state === "failed-over" ? "" : stateOf(mirror).tone;
  return h("div.flow", { class: `${tone} ${look ?? ""}`, role: "group", "aria-label": "Link" },
    h("strong", above),
    h("div.wire", symbol && h("span.emblem", icon(symbol))),
    h("p.note", below));
}

function flow(mirror) {
  const { protection, lag, lag_ms, states } = mirror;
  if (!protection) return { above: "Unknown", look: "broken", symbol: "question" };
  if (isFailingBack(mirror)) {
    const left = mirror.failback.offsets_left;
    const below = left !== null && `${plural(left, "offset")} left to copy`;
    return { above: "Back to the source", below, look: "reversed" };
  }
  if (hasFailedOver(mirror)) {
    return { above: "Stopped", below: "Nothing is copied any more", look: "broken" };
  }
  const rate = pastOf(mirror.name).rate.at(-1)?.[1];
  const behind = lag === null ? "" : `${plural(lag, "record")} behind`;
  if (rate > 0 || (states.MIRRORING && !hasLostSource(mirror))) {
    return {
      above: rate == null ? "Copying" : `${compact(rate)} records/s`,
      below: lag > 0 && lag_ms > 0 ? `${behind} (${delay(lag_ms)})` : behind,
      look: rate > 0 ? "moving" : null,
    };
  }
  const last = protection.behind_ms !== null && `Last copied ${ago(protection.behind_ms)}`;
  const below = [last, lag > 0 && behind].filter(Boolean).join(", ");
  return protection.cause === "paused"
    ? { above: "Paused", below, look: "broken", symbol: "pause" }
    : { above: "Not copying", below, look: "broken", symbol: "close" };
}
