// A producer reports an outage, and recovers from it without a restart.
//
// With Heliograph's npm package (`heliograph guide install`): npm install FILE && npm test
import assert from 'node:assert/strict'
import test from 'node:test'
import { Cluster } from 'heliograph'
import kafkajs from 'kafkajs'

test('a producer recovers from an outage', async t => {
  const cluster = await Cluster.start({ nodes: 1, topics: { orders: 1 } })
  t.after(() => cluster.stop(t))
  const producer = new kafkajs.Kafka({
    ...cluster.clientConfig(),
    connectionTimeout: 10000,
    retry: { retries: 2, initialRetryTime: 50 },
    logLevel: kafkajs.logLevel.NOTHING,
  }).producer()
  const send = value => producer.send({ topic: 'orders', messages: [{ value }] })
  await producer.connect()
  await send('before')

  await cluster.chaos.crash('all')
  await assert.rejects(send('during'))

  await cluster.chaos.undoAll()
  const [{ baseOffset }] = await send('after')
  assert.equal(baseOffset, '1')
  await producer.disconnect()
})
