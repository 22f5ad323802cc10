// Turns each order into an invoice with KafkaJS, which commits a batch once its handler has ended.
import kafkajs from "kafkajs";

const kafka = new kafkajs.Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") });
const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
const consumer = kafka.consumer({ groupId: "billing" });

function invoicesFor({ key, value }) {
  try {
    const { id } = JSON.parse(value);
    return id ? [{ key, value: `invoice for ${id}` }] : [];
  } catch {
    return [];
  }
}

consumer.on(consumer.events.CRASH, ({ payload }) => {
  if (!payload.restart) {
    process.exit(1);
  }
});
process.once("SIGTERM", async () => {
  await consumer.disconnect();
  await producer.disconnect();
  process.exit(0);
});

await producer.connect();
await consumer.connect();
await consumer.subscribe({ topics: ["orders"], fromBeginning: true });
await consumer.run({
  eachBatch: async ({ batch }) => {
    await producer.send({ topic: "invoices", messages: batch.messages.flatMap(invoicesFor) });
  },
});
