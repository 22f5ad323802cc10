// Encodes and decodes a value in each format, with the registry client of KafkaJS.
// Usage: node round_trip.mjs URL

import assert from "node:assert/strict";
import { SchemaRegistry } from "@kafkajs/confluent-schema-registry";

const fields = [{ name: "id", type: "int" }];
const schemas = {
  AVRO: JSON.stringify({ type: "record", namespace: "shop", name: "Order", fields }),
  JSON: JSON.stringify({ type: "object", properties: { id: { type: "integer" } } }),
  PROTOBUF: 'syntax = "proto3"; package shop; message Order { int32 id = 1; }',
};
const connect = () => new SchemaRegistry({ host: process.argv[2] });

for (const [type, schema] of Object.entries(schemas)) {
  const subject = `javascript-${type}`;
  const { id } = await connect().register({ type, schema }, { subject });
  assert.equal((await connect().register({ type, schema }, { subject })).id, id);
  assert.equal(await connect().getLatestSchemaId(subject), id);
  assert.equal(await connect().getRegistryIdBySchema(subject, { type, schema }), id);
  const record = await connect().encode(id, { id: 7 });
  assert.equal((await connect().decode(record)).id, 7);
}
