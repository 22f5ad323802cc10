// Writes numbered records to the topic that its input names, with KafkaJS.
// harness/clients/steady_producers.py describes its arguments, its input and its output.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import kafkajs from "kafkajs";

const PARTITIONS = 3;

const [bootstrap, name] = process.argv.slice(2);
const logLevel = kafkajs.logLevel.NOTHING;
const producer = new kafkajs.Kafka({ brokers: bootstrap.split(","), logLevel }).producer();
await producer.connect();

async function write(topic, number) {
  const [key, partition] = [`${name}/${number}`, number % PARTITIONS];
  try {
    const [result] = await producer.send({ topic, messages: [{ key, partition, value: "" }] });
    console.log(`${topic} acknowledged ${key} ${partition} ${result.baseOffset}`);
  } catch (error) {
    console.log(`${topic} failed ${key} ${error.message}`);
  }
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
for await (const topic of lines) {
  let [sent, hasEnded] = [0, false];
  lines.next().then(() => (hasEnded = true));
  while (!hasEnded) {
    await write(topic, sent++);
    await sleep(20);
  }
  console.log(`${topic} flushed ${sent}`);
}
await producer.disconnect();
