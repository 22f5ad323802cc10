// The Topics view: all topics, and the partitions, records, consumers and settings of one.

import { watch } from "./api.js";
import { partitionState, replicaList } from "./cluster.js";
import { h } from "./dom.js";
import { createTopic, emptyTopic, writeRecord } from "./edits.js";
import { canEdit } from "./form.js";
import { UNKNOWN, bytes, count, plural } from "./format.js";
import { consumersCard } from "./groups.js";
import { recordsCard } from "./records.js";
import { Paging, loaded, table } from "./table.js";
import {
  address, badge, button, card, checkbox, empty, heading, link, name, search, status, tabs,
} from "./widgets.js";

const AT_MOST = "Records are counted by their offsets. A topic that is compacted or written in " +
  "transactions can have fewer.";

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
      canEdit(cluster) && button("Create topic…", createTopic, { kind: "primary" }),
    ];
    return [
      heading("Topics", { detail: query.data && plural(query.data.total, "topic"), actions }),
      loaded(query, ({ total, topics }) =>
        h("div.card", paging.list(total, topicTable(topics), nothing))),
      query.data?.total > 0 && h("p.note", AT_MOST),
    ];
  };
}

function topicState(topic) {
  if (topic.offline > 0) return status(`${count(topic.offline)} offline`, "bad");
  if (topic.under_replicated === 0) return status("In sync", "good");
  return status(`${count(topic.under_replicated)} under-replicated`, "warn");
}

function consumers({ name: topic, consumers: groups }) {
  if (groups === null) return UNKNOWN;
  if (groups.length === 0) return h("span.muted", "No groups");
  return h("a", { href: address("topics", topic, "consumers"), title: groups.join(", ") },
    plural(groups.length, "group"));
}

function topicTable(topics) {
  const mirror = (topic) => (topic.mirror === null ? UNKNOWN : link("mirrors", topic.mirror));
  return table(topics, (topic) => topic.name,
    ["Topic", (topic) =>
      h("span.inline", link("topics", topic.name), topic.internal && badge("Internal"))],
    ["State", topicState],
    ...(topics.some((topic) => topic.mirror !== null) ? [["Mirror", mirror]] : []),
    ["Consumers", consumers],
    ["Partitions", (topic) => count(topic.partitions), "number"],
    ["Replicas", (topic) => count(topic.replication_factor), "number"],
    ["Records, at most", (topic) => count(topic.records_at_most), "number"],
    ["Size", (topic) => bytes(topic.size_bytes), "number"]);
}

function topicDetails(topic) {
  const paging = new Paging();
  const records = recordsCard(topic);
  const sections = new Map([
    ["Partitions", (data) => card("Partitions", {},
      paging.list(data.total, partitionTable(data.partitions)))],
    ["Records", records.draw],
    ["Consumers", consumersCard(topic)],
    ["Settings", settingsCard()],
  ]);
  return (cluster, section) => {
    const labels = [...sections.keys()].filter((it) => it !== "Records" || !cluster.read_only);
    const links = labels.map((label) => [label, address("topics", topic, label.toLowerCase())]);
    const query = watch("topic", { subject: { name: topic }, page: paging.page });
    const current = labels.find((label) => label.toLowerCase() === section) ?? labels[0];
    const actions = query.data && topicActions(query.data, cluster, records.showLatest);
    return [
      heading(topic, { parent: "Topics", detail: query.data && topicFacts(query.data), actions }),
      loaded(query, (data) => [tabs(current, ...links), sections.get(current)(data, cluster)]),
    ];
  };
}

function topicActions(topic, cluster, changed) {
  return canEdit(cluster) && !topic.internal && !topic.read_only && [
    button("Empty…", () => emptyTopic(topic.name, changed), { kind: "danger" }),
    button("Write a record…", () => writeRecord(topic, cluster, changed), { kind: "primary" }),
  ];
}

function topicFacts(topic) {
  const records = topic.records_at_most;
  return [
    topic.internal && badge("Internal"),
    h("span", plural(topic.total, "partition")),
    records !== null &&
      h("span", { title: AT_MOST }, records > 0 && "At most ", plural(records, "record")),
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
