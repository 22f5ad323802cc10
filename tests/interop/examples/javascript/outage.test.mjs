// A producer reports an outage, and recovers from it without a restart.
//
// With heliograph on the PATH: npm ci && npm test
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'

async function start(t) {
  const directory = mkdtempSync(join(tmpdir(), 'example-'))
  const ready = join(directory, 'ready.json')
  const dev = spawn('heliograph', ['dev', '--nodes', '1', '--port', '0', '--topic', 'orders:1',
    '--ready-file', ready, '--until-stdin-closes'], { stdio: ['pipe', 'ignore', 'inherit'] })
  const exited = once(dev, 'exit')
  t.after(async () => {
    dev.stdin.end()
    await exited
    rmSync(directory, { recursive: true })
  })
  while (!existsSync(ready)) {
    assert.equal(dev.exitCode, null, 'heliograph did not start')
    await sleep(10)
  }
  return JSON.parse(readFileSync(ready))
}

async function chaos(cluster, command) {
  const response = await fetch(`${cluster.http}/api/chaos`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(command),
  })
  assert.ok(response.ok, await response.text())
}

test('a producer recovers from an outage', async t => {
  const cluster = await start(t)
  const producer = new kafkajs.Kafka({
    brokers: cluster.bootstrap.split(','),
    connectionTimeout: 10000,
    retry: { retries: 2, initialRetryTime: 50 },
    logLevel: kafkajs.logLevel.NOTHING,
  }).producer()
  const send = value => producer.send({ topic: 'orders', messages: [{ value }] })
  await producer.connect()
  await send('before')

  await chaos(cluster, { command: 'crash', node: 'all' })
  await assert.rejects(send('during'))

  await chaos(cluster, { command: 'undo-all' })
  const [{ baseOffset }] = await send('after')
  assert.equal(baseOffset, '1')
  await producer.disconnect()
})
