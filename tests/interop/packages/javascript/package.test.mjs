// The API of the npm package. test_packages.py runs this.
import assert from 'node:assert/strict'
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

test('a failed tool and a stopped cluster are reported', async t => {
  const cluster = await Cluster.start({ nodes: 1 })
  t.after(() => cluster.stop())
  await failsWith(cluster.run('kafka-mirrors', ['--nonsense']), /exit code 1:\n.*--nonsense/)
  await failsWith(cluster.run('kafka-mirrors', ['--describe', '--watch'], { timeoutMs: 100 }),
    /did not end within/)
  await cluster.stop()
  await failsWith(cluster.chaos.status(), /does not respond/)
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
