// The Schemas view: the subjects of the registry, and the versions of one.

import { watch } from "./api.js";
import { h } from "./dom.js";
import { UNKNOWN, indented, plural } from "./format.js";
import { Paging, loaded, table } from "./table.js";
import { address, badge, card, empty, heading, link, name } from "./widgets.js";

export const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

export function schemasView(subject) {
  const draw = subject === undefined ? subjectList() : subjectDetails(subject);
  return (cluster, section) => (cluster.schema_registry ? draw(cluster, section) : [
    heading("Schemas"),
    h("div.card", empty("No schema registry",
      "With a registry, the console decodes Avro, Protobuf and JSON Schema records.",
      "heliograph dev --schema-registry")),
  ]);
}

/** Draws the text in a response of `api/schema`. */
export function schemaText({ text }) {
  return h("pre.schema", { tabindex: 0 }, indented(text));
}

function subjectList() {
  const paging = new Paging();
  return ({ schema_registry: url }) => {
    const query = watch("schemas", { page: paging.page });
    const nothing = empty("No schemas yet",
      "A schema appears here once a producer registers it. Give your clients this setting.",
      `schema.registry.url=${url}`);
    const detail = query.data &&
      [h("span", plural(query.data.total, "subject")), h("span.mono", url)];
    return [
      heading("Schemas", { detail, actions: paging.search("Filter subjects") }),
      loaded(query, ({ total, subjects }) =>
        h("div.card", paging.list(total, subjectTable(subjects), nothing))),
    ];
  };
}

function subjectTable(subjects) {
  return table(subjects, (row) => row.subject,
    ["Subject", (row) => link("schemas", row.subject)],
    ["Format", (row) => FORMATS[row.format]],
    ["Topic", (row) => (row.topic === null ? UNKNOWN : link("topics", row.topic))],
    ["Latest version", (row) => row.version, "number"],
    ["Schema id", (row) => row.id, "number"]);
}

function subjectDetails(subject) {
  return (_, version) => {
    const query = watch("schema", { subject: { subject }, page: { version } });
    const schema = query.data?.schema;
    const detail = schema && [
      badge(FORMATS[schema.format], "info"),
      h("span", `Schema id ${schema.id}`),
      schema.topic !== null && h("span.inline", "Topic", link("topics", schema.topic)),
    ];
    return [
      heading(subject, { parent: "Schemas", detail }),
      loaded(query, (data) => [
        card("Schema", { actions: versionChoice(data) }, schemaText(data)),
        data.references.length > 0 && card("References", {}, referenceTable(data.references)),
      ]),
    ];
  };
}

function versionChoice({ schema, versions }) {
  const onchange = ({ target }) => {
    location.hash = address("schemas", schema.subject, target.value);
  };
  return h("select", { "aria-label": "Version", value: String(schema.version), onchange },
    versions.map((value) => h("option", { key: value, value }, `Version ${value}`)));
}

function referenceTable(references) {
  return table(references, (row) => row.name,
    ["Name", (row) => h("span.mono", name(row.name))],
    ["Subject", ({ subject, version }) =>
      h("a", { href: address("schemas", subject, version) }, name(subject))],
    ["Version", (row) => row.version, "number"]);
}
