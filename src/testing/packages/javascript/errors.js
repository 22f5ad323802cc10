// The errors of this package.
'use strict'

class HeliographError extends Error {
  name = 'HeliographError'
}

class ChaosError extends HeliographError {
  name = 'ChaosError'

  constructor(kind, message, code) {
    super(message)
    this.kind = kind
    this.code = code ?? undefined
  }
}

module.exports = { ChaosError, HeliographError }
