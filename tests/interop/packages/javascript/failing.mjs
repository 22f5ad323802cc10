// Tests that fail on purpose. test_packages.py runs them, and checks what they print.
import test from 'node:test'
import { Cluster, MirroredPair } from 'heliograph'

test('passes', async t => {
  const cluster = await Cluster.start({ nodes: 1 })
  t.after(() => cluster.stop(t))
})

test('fails after a refused write', async t => {
  const cluster = await Cluster.start({ nodes: 1, topics: { orders: 1 } })
  t.after(() => cluster.stop(t))
  await cluster.chaos.inject('Produce', { error: 'NOT_ENOUGH_REPLICAS' })
  await cluster.run('kafka-console-producer', ['--topic', 'orders'], { input: 'retried' })
  throw new Error('on purpose')
})

test('fails after its clusters have ended', async t => {
  const pair = await MirroredPair.start({ nodes: 1 })
  t.after(() => pair.stop(t))
  await pair.stop()
  throw new Error('on purpose')
})
