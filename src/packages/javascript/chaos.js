// The faults of a cluster, as commands of its HTTP API.
'use strict'

// The API refuses unknown fields, so a misspelt option is an error and not ignored.
function snakeCase(fields) {
  const rename = name => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`)
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [rename(name), value]))
}

class Chaos {
  #request

  constructor(request) {
    this.#request = request
  }

  async command(command, fields = {}) {
    return (await this.#request('/api/chaos', { command, ...snakeCase(fields) })).hit
  }

  status() { return this.#request('/api/chaos') }
  kill(actors) { return this.command('kill', { actors }) }
  crash(node) { return this.command('crash', { node }) }
  stop(node) { return this.command('stop', { node }) }
  start(node) { return this.command('start', { node }) }
  restart(node) { return this.command('restart', { node }) }
  freeze(node) { return this.command('freeze', { node }) }
  thaw(node) { return this.command('thaw', { node }) }
  cut(from, to, options) { return this.command('cut', { from, to, ...options }) }
  slow(from, to, options) { return this.command('slow', { from, to, ...options }) }
  heal(from, to, options) { return this.command('heal', { from, to, ...options }) }
  disk(node, fault, options) { return this.command('disk', { node, fault, ...options }) }
  awaitRule(rule, options) { return this.command('await-rule', { rule, ...options }) }
  undoAll(options) { return this.command('undo-all', options) }

  async inject(api, effect, options) {
    const fields = { api, effect: typeof effect === 'string' ? effect : snakeCase(effect) }
    const [name] = await this.command('inject', { ...fields, ...options })
    return name
  }
}

module.exports = { Chaos }
