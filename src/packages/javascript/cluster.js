// Runs `heliograph dev` as a child process.
'use strict'

const { spawn } = require('node:child_process')
const fs = require('node:fs')
const { tmpdir } = require('node:os')
const { join } = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { Chaos } = require('./chaos.js')
const { Controls } = require('./commands.js')
const { ChaosError, HeliographError } = require('./errors.js')
const { binary, cannotRun, describeExit, runTool } = require('./program.js')

const OUTPUT_BYTES_MAX = 64 * 1024
const STOP_MS = 30_000
// Longer than a chaos command waits by default.
const REQUEST_MS = 120_000

function commandLine({ nodes = 3, topics = {}, settings = {}, tls, users = {}, acls, args = [],
  kafkaVersion, ...unknown }) {
  if (Object.keys(unknown).length > 0) {
    throw new TypeError(`unknown options of a cluster: ${Object.keys(unknown).join(', ')}`)
  }
  if (typeof topics !== 'object' || topics === null || Symbol.iterator in topics) {
    throw new TypeError(
      'topics must be an object of names and numbers of partitions, such as { orders: 1 }')
  }
  const each = (option, pairs, separator) =>
    Object.entries(pairs).map(pair => `--${option}=${pair.join(separator)}`)
  return [
    `--nodes=${nodes}`, '--port=0', '--until-stdin-closes',
    ...each('topic', topics, ':'), ...each('override', settings, '='), ...each('user', users, ':'),
    ...(kafkaVersion ? [`--kafka-version=${kafkaVersion}`] : []),
    ...(tls ? ['--tls'] : []), ...(acls ? ['--acls'] : []), ...args,
  ]
}

class Cluster extends Controls {
  #child
  #exited
  // How the process has ended: { code, signal }, or { error } if it could not be run.
  #exit
  #log
  #lastOutput
  #ready
  #users
  #stopped

  static async start({ timeoutMs = 60_000, ...options } = {}) {
    const args = commandLine(options)
    const cluster = new Cluster()
    // Neither the log nor the ready file is left behind if this process is killed later.
    const directory = fs.mkdtempSync(join(tmpdir(), 'cluster-start-'))
    try {
      await cluster.#start(args, directory, timeoutMs)
    } finally {
      fs.rmSync(directory, { recursive: true, force: true })
    }
    const ready = cluster.#ready
    cluster.#users = new Map(Object.entries(options.users ?? {}))
    return Object.assign(cluster, {
      bootstrap: ready.bootstrap,
      brokers: ready.bootstrap.split(','),
      clusterId: ready.cluster_id,
      http: ready.http,
      nodes: ready.nodes,
      caCertificate: ready.ca_certificate ?? undefined,
      chaos: new Chaos((path, body) => cluster.#request(path, body)),
    })
  }

  clientConfig(user = [...this.#users.keys()][0]) {
    const config = { brokers: this.brokers }
    if (this.caCertificate) config.ssl = { ca: [fs.readFileSync(this.caCertificate, 'utf8')] }
    if (user !== undefined) {
      this.#checkUser(user)
      config.sasl = { mechanism: 'plain', username: user, password: this.#users.get(user) }
    }
    return config
  }

  clientFile(client = 'java', user) {
    if (user === undefined) return this.#ready.client_config?.[client]
    this.#checkUser(user)
    return this.#ready.users[user][client]
  }

  run(tool, args = [], options = {}) {
    const login = this.clientFile() ? ['--command-config', this.clientFile()] : []
    return runTool(tool, ['--bootstrap-server', this.bootstrap, ...login, ...args], options)
  }

  get output() {
    if (this.#lastOutput !== undefined) return this.#lastOutput
    const bytes = Buffer.alloc(OUTPUT_BYTES_MAX)
    const start = Math.max(0, fs.fstatSync(this.#log).size - bytes.length)
    return bytes.toString('utf8', 0, fs.readSync(this.#log, bytes, 0, bytes.length, start))
  }

  async stop() {
    const isFirst = !this.#stopped
    this.#stopped ??= this.#end('SIGTERM')
    await this.#stopped
    const { code, signal } = this.#exit
    if (isFirst && code !== 0) throw this.#error(`ended with ${describeExit(code, signal)}`)
  }

  async #start(args, directory, timeoutMs) {
    const file = join(directory, 'ready.json')
    this.#log = fs.openSync(join(directory, 'output'), 'a+')
    this.#child = spawn(binary(), ['dev', `--ready-file=${file}`, ...args],
      { stdio: ['pipe', this.#log, this.#log] })
    this.#exited = new Promise(resolve => {
      this.#child.on('error', error => resolve(this.#exit ??= { error }))
      this.#child.on('exit', (code, signal) => resolve(this.#exit = { code, signal }))
    })
    try {
      this.#ready = await this.#waitFor(file, timeoutMs)
    } catch (error) {
      await this.#end('SIGKILL')
      throw error
    }
    // A cluster that nobody stops must not keep this process alive.
    this.#child.unref()
    this.#child.stdin.unref()
  }

  async #waitFor(file, timeoutMs) {
    const deadline = performance.now() + timeoutMs
    while (!this.#exit) {
      if (fs.existsSync(file)) return JSON.parse(fs.readFileSync(file, 'utf8'))
      if (performance.now() > deadline) throw this.#error(`was not ready within ${timeoutMs} ms`)
      await sleep(5)
    }
    const { code, signal, error } = this.#exit
    throw error ? cannotRun(error) : this.#error(`did not start (${describeExit(code, signal)})`)
  }

  async #end(signal) {
    this.#child.ref()
    if (!this.#exit) this.#child.kill(signal)
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), STOP_MS)
    await this.#exited
    clearTimeout(timer)
    this.#lastOutput = this.output
    fs.closeSync(this.#log)
  }

  #checkUser(user) {
    if (this.#users.has(user)) return
    const known = [...this.#users.keys()].join(', ')
    throw new HeliographError(`'${user}' is not among the cluster's users: [${known}]`)
  }

  #error(what, cause) {
    return new HeliographError(`heliograph dev ${what}:\n${this.output}`, cause && { cause })
  }

  async #request(path, body) {
    const token = this.#ready.http_token
    const response = await fetch(this.http + path, {
      method: body ? 'POST' : 'GET',
      headers: {
        'Content-Type': 'application/json',
        ...(token && { Authorization: `Bearer ${token}` }),
      },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(REQUEST_MS + (body?.timeout_ms ?? 0)),
    }).catch(cause => { throw this.#error(`does not respond at ${this.http}`, cause) })
    const result = await response.json()
    if (!response.ok) throw new ChaosError(result.kind, result.message)
    return result
  }
}

module.exports = { Cluster }
