// The Topics view: all topics, and the partitions, records and settings of one.

import { watch } from "./api.js";
import { partitionState, replicaList } from "./cluster.js";
import { h } from "./dom.js";
import { UNKNOWN, bytes, count, plural } from "./format.js";
import { recordsCard } from "./records.js";
import { Paging, loaded, table } from "./table.js";
import {
  address, badge, card, checkbox, empty, heading, link, name, search, status, tabs,
} from "./widgets.js";

export function topicsView(topic) {
  return topic === undefined ? topicList() : topicDetails(topic);
}

/** An address for the commands that empty views suggest. */
export function bootstrap(cluster) {
  return cluster.nodes.find((node) => node.address)?.address ?? "HOST:PORT";
}

function topicList() {
  const paging = new Paging();
  let internal = false;
  return (cluster) => {
    const query = watch("topics", { page: { ...paging.page, internal } });
    const nothing = empty("No topics yet", "Create one, and it appears here.",
      `heliograph kafka-topics --bootstrap-server ${bootstrap(cluster)} --create --topic orders`);
    const actions = [
      checkbox("Internal topics", internal, (checked) => (internal = checked)),
      paging.search("Filter topics"),
    ];
    return [
      heading("Topics", { detail: query.data && plural(query.data.total, "topic"), actions }),
      loaded(query, ({ total, topics }) =>
        h("div.card", paging.list(total, topicTable(topics), nothing))),
    ];
  };
}

function topicState(topic) {
  if (topic.offline > 0) return status(`${count(topic.offline)} offline`, "bad");
  if (topic.under_replicated === 0) return status("In sync", "good");
  return status(`${count(topic.under_replicated)} under-replicated`, "warn");
}

function topicTable(topics) {
  return table(topics, (topic) => topic.name,
    ["Topic", (topic) =>
      h("span.inline", link("topics", topic.name), topic.internal && badge("Internal"))],
    ["State", topicState],
    ["Mirror", (topic) => (topic.mirror === null ? UNKNOWN : link("mirrors", topic.mirror))],
    ["Partitions", (topic) => count(topic.partitions), "number"],
    ["Replicas", (topic) => count(topic.replication_factor), "number"],
    ["Size", (topic) => bytes(topic.size_bytes), "number"]);
}

function topicDetails(topic) {
  const paging = new Paging();
  const sections = new Map([
    ["Partitions", (data) => card("Partitions", {},
      paging.list(data.total, partitionTable(data.partitions)))],
    ["Records", recordsCard(topic)],
    ["Settings", settingsCard()],
  ]);
  return (cluster, section) => {
    const labels = [...sections.keys()].filter((it) => it !== "Records" || !cluster.read_only);
    const links = labels.map((label) => [label, address("topics", topic, label.toLowerCase())]);
    const query = watch("topic", { subject: { name: topic }, page: paging.page });
    const current = labels.find((label) => label.toLowerCase() === section) ?? labels[0];
    return [
      heading(topic, { parent: "Topics", detail: query.data && topicFacts(query.data) }),
      loaded(query, (data) => [tabs(current, ...links), sections.get(current)(data, cluster)]),
    ];
  };
}

function topicFacts(topic) {
  return [
    topic.internal && badge("Internal"),
    h("span", plural(topic.total, "partition")),
    topic.mirror !== null && h("span.inline", "Mirror", link("mirrors", topic.mirror)),
    h("span.mono", { title: "Topic id" }, topic.id),
  ];
}

function partitionTable(partitions) {
  return table(partitions, (row) => row.partition,
    ["Partition", (row) => h("strong", row.partition)],
    ["State", partitionState],
    ["Leader", (row) => (row.leader === null ? UNKNOWN : `Node ${row.leader}`)],
    ["Replicas and ISR", replicaList],
    ["Leader epoch", (row) => count(row.leader_epoch), "number"],
    ["Start offset", (row) => count(row.start_offset), "number"],
    ["End offset", (row) => count(row.end_offset), "number"],
    ["Size", (row) => bytes(row.size_bytes), "number"]);
}

function settingsCard() {
  let filter = "";
  const value = ({ sensitive, value }) => (sensitive || !value
    ? h("span.muted", sensitive ? "hidden" : "empty")
    : h("span.mono.wrapped", value));
  return ({ settings }) => {
    const matching = settings.filter((setting) => setting.name.includes(filter.toLowerCase()));
    matching.sort((left, right) => left.is_default - right.is_default);
    const actions = search("Filter settings", filter, (text) => (filter = text));
    return card("Settings", { actions }, matching.length === 0
      ? empty("Nothing matches", "Try a shorter filter.")
      : table(matching, (setting) => setting.name,
        ["Setting", (setting) => h("span.mono", name(setting.name))],
        ["Value", value, "long"],
        ["Source", (setting) =>
          setting.is_default ? h("span.muted", "Default") : badge("Set", "info")]));
  };
}
