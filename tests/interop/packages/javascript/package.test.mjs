// The API of the npm package. test_packages.py runs this.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import test from 'node:test'
import { Cluster, HeliographError, MirroredPair } from 'heliograph'
import kafkajs from 'kafkajs'

function failsWith(promise, message) {
  return assert.rejects(promise, error => error instanceof HeliographError &&
    (assert.match(error.message, message) ?? true))
}

test('a failed start reports the output of the process', async () => {
  await failsWith(Cluster.start({ settings: { 'num.partitions': 'many' } }), /num\.partitions/)
  await assert.rejects(Cluster.start({ topic: 'orders' }), /unknown options of a cluster: topic/)
  await assert.rejects(Cluster.start({ topics: ['orders'] }), /TypeError: topics must be/)
})

test('a binary that is missing or hangs is reported', async t => {
  const binary = process.env.HELIOGRAPH_BIN
  t.after(() => { process.env.HELIOGRAPH_BIN = binary })
  process.env.HELIOGRAPH_BIN = '/no/such/binary'
  await failsWith(Cluster.start(), /cannot run \/no\/such\/binary/)
  process.env.HELIOGRAPH_BIN = './hangs'
  await failsWith(Cluster.start({ timeoutMs: 50 }), /not ready within/)
})

test('a failed tool, a RegExp and a stopped cluster are reported', async t => {
  const cluster = await Cluster.start({ nodes: 1 })
  t.after(() => cluster.stop())
  await failsWith(cluster.run('kafka-mirrors', ['--nonsense']), /exit code 1:\n.*--nonsense/)
  await failsWith(cluster.run('kafka-mirrors', ['--describe', '--watch'], { timeoutMs: 100 }),
    /did not end within/)
  await assert.rejects(cluster.startMirrorTopics('main', /ord.*/), /RegExp .*: give a string/)
  await cluster.stop()
  await failsWith(cluster.chaos.status(), /does not respond/)
})

test('the login of a client can come from the file', async t => {
  const file = new URL('users.yaml', import.meta.url)
  writeFileSync(file, 'nodes: 1\nusers: {zoe: a=b, ada: secret}\n')
  const cluster = await Cluster.start({ file })
  t.after(() => cluster.stop())
  assert.deepEqual(cluster.clientConfig().sasl,
    { mechanism: 'plain', username: 'zoe', password: 'a=b' })
  assert.equal(cluster.clientConfig('ada').sasl.password, 'secret')
})

test('a single name or record is a list of one, and a warning is printed', async t => {
  const cluster = await Cluster.start({ nodes: 1, topics: { orders: 1 } })
  t.after(() => cluster.stop())
  assert.deepEqual(await cluster.produce('orders', 'one'), ['orders-0@0'])
  assert.deepEqual(await cluster.produce('orders', { key: 'gone' }), ['orders-0@1'])
  assert.deepEqual((await cluster.consume('orders')).map(record => record.value), ['one', null])
  assert.deepEqual(await cluster.clear({ topics: 'orders' }), ['topic/orders'])
  await failsWith(cluster.awaitIdle('billing', { timeoutMs: 1 }), /billing/)
  await assert.rejects(cluster.produce('orders', [Buffer.from('bytes')]), /base64: true/)
  const warn = t.mock.method(console, 'warn', () => {})
  await cluster.chaos.inject('Heartbeat', 'count', { group: 'misspelt' })
  assert.match(warn.mock.calls[0].arguments[0], /warning: .*misspelt/)
})

test('a held request is dropped, and found in the journal', async t => {
  const cluster = await Cluster.start({ nodes: 1, topics: { orders: 1 } })
  t.after(() => cluster.stop())
  const { next } = await cluster.requests()
  const rule = await cluster.chaos.inject('Produce', 'hold')
  const producer = cluster.run('kafka-console-producer', ['--topic', 'orders'], { input: 'held' })
  await cluster.chaos.awaitRule(rule, { timeoutMs: 2 ** 32 - 1 })
  await cluster.chaos.dropHeld(rule)
  await producer
  const requests = await cluster.requests({ after: next, api: ['Produce', 'EndTxn'] })
  assert.deepEqual(requests.map(it => [it.rule, it.responded]), [[rule, false], [null, true]])
  assert.deepEqual(await cluster.requests({ clientId: 'nobody', topic: undefined }), [])
  await failsWith(cluster.requests({ client: 'misspelt' }), /client/)
})

test('a secured pair mirrors a new topic and drains', async t => {
  const pair = await MirroredPair.start({
    nodes: 1, tls: true, acls: true, users: { admin: 'a=b:c', alice: 'secret' },
  })
  t.after(() => pair.stop())
  const send = async user => {
    const producer = new kafkajs.Kafka({
      ...pair.source.clientConfig(user),
      connectionTimeout: 10000,
      logLevel: kafkajs.logLevel.NOTHING,
    }).producer()
    await producer.connect()
    await producer.send({ topic: 'later', messages: [{ value: 'one' }] })
      .finally(() => producer.disconnect())
  }
  await send()
  await assert.rejects(send('alice'), /authoriz/i)
  await pair.catchUp()
  assert.deepEqual((await pair.destination.chaos.status()).mirrors, [pair.mirror])
  const { partitions } = await pair.failOver({ drain: true })
  assert.deepEqual(partitions.map(row => [row.topic, row.lastMirroredOffset]), [['later', 0]])
  await failsWith(pair.catchUp(), /has failed over/)
})
