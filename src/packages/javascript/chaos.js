// The faults of a cluster, as commands of its HTTP API.
'use strict'

const { Faults } = require('./commands.js')
const { ChaosError } = require('./errors.js')

// The API refuses unknown fields, so a misspelt option is an error and not ignored.
function snakeCase(fields) {
  if (typeof fields !== 'object' || fields === null) return fields
  const rename = name => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`)
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [rename(name), snakeCase(value)]))
}

class Chaos extends Faults {
  #request

  constructor(request) {
    super()
    this.#request = request
  }

  async command(command, fields = {}) {
    return (await this.#request('/api/chaos', { command, ...snakeCase(fields) })).hit
  }

  status() { return this.#request('/api/chaos') }

  async nodeId(node) {
    const ids = await this.#request(`/api/chaos/resolve?node=${encodeURIComponent(node)}`)
    if (ids.length !== 1) throw new ChaosError('invalid', `'${node}' is not a single node`)
    return ids[0]
  }
}

module.exports = { Chaos }
