// A standby refuses writes while it mirrors, and accepts them once its source is lost.
//
// With Heliograph's npm package (`heliograph guide install`): npm install FILE && npm test
import assert from 'node:assert/strict'
import test from 'node:test'
import { MirroredPair } from 'heliograph'
import kafkajs from 'kafkajs'

async function send(cluster, value) {
  const producer = new kafkajs.Kafka({
    ...cluster.clientConfig(),
    connectionTimeout: 10000,
    retry: { retries: 2, initialRetryTime: 50 },
    logLevel: kafkajs.logLevel.NOTHING,
  }).producer()
  await producer.connect()
  try {
    const [{ baseOffset }] = await producer.send({ topic: 'orders', messages: [{ value }] })
    return Number(baseOffset)
  } finally {
    await producer.disconnect()
  }
}

test('a standby takes over behind the records of its source', async t => {
  const pair = await MirroredPair.start({ nodes: 1, topics: { orders: 1 } })
  t.after(() => pair.stop(t))
  const before = await send(pair.source, 'before')
  await pair.catchUp()
  await assert.rejects(send(pair.destination, 'too early'))

  await pair.source.chaos.crash('all')
  const { partitions } = await pair.failOver()

  assert.equal(partitions[0].lastMirroredOffset, before)
  assert.ok(await send(pair.destination, 'after') > before)
})
