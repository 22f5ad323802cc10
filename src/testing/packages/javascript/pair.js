// Two clusters, one of which mirrors the other.
'use strict'

const fs = require('node:fs')
const { tmpdir } = require('node:os')
const { join } = require('node:path')
const { Cluster } = require('./cluster.js')
const { HeliographError } = require('./errors.js')
const { reportIfFailed } = require('./failure-report.js')

class MirroredPair {
  mirror = 'standby'
  source
  destination
  #hasFailedOver = false

  /** @param {import('./index.js').ClusterOptions} options */
  static async start({ topics, args = [], ...options } = {}) {
    const pair = new MirroredPair()
    try {
      pair.source = await Cluster.start({ topics, args, ...options })
      pair.destination = await Cluster.start({
        args: [...args, '--without-contents', '--port=0'], ...options,
      })
      await pair.#createMirror()
      await pair.catchUp()
    } catch (error) {
      await pair.stop()
      throw error
    }
    return pair
  }

  /** @param {{ timeoutMs?: number }} options */
  async catchUp({ timeoutMs } = {}) {
    if (this.#hasFailedOver) {
      throw new HeliographError('the pair has failed over, and mirrors nothing any more')
    }
    await this.#run(['--start', '--topics', '.*', '--wait'], timeoutMs)
  }

  /** @param {{ drain?: boolean, timeoutMs?: number }} options */
  async failOver({ drain = false, timeoutMs } = {}) {
    const how = drain ? ['--drain', '--deletions=apply'] : ['--wait']
    const report = await this.#run(['--stop', '--topics', '.*', ...how, '--json'], timeoutMs)
    this.#hasFailedOver = true
    return JSON.parse(report)
  }

  async stop(test) {
    await reportIfFailed(test, 'source', this.source)
    await reportIfFailed(test, 'destination', this.destination)
    try {
      await this.destination?.stop()
    } finally {
      await this.source?.stop()
    }
  }

  async #createMirror() {
    const directory = fs.mkdtempSync(join(tmpdir(), 'mirror-config-'))
    try {
      const plain = join(directory, 'source.properties')
      fs.writeFileSync(plain, `bootstrap.servers=${this.source.bootstrap}\n`)
      await this.#run(['--create', '--mirror-config', this.source.clientFile() ?? plain])
    } finally {
      fs.rmSync(directory, { recursive: true })
    }
  }

  #run(args, timeoutMs) {
    return this.destination.run('kafka-mirrors', ['--mirror', this.mirror, ...args], { timeoutMs })
  }
}

module.exports = { MirroredPair }
