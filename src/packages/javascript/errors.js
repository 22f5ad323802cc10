// The errors of this package.
'use strict'

class HeliographError extends Error {
  name = 'HeliographError'
}

class ChaosError extends HeliographError {
  name = 'ChaosError'

  constructor(kind, message) {
    super(message)
    this.kind = kind
  }
}

module.exports = { ChaosError, HeliographError }
