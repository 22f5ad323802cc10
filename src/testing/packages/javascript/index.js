// Kafka-compatible clusters for tests. index.d.ts documents the API. It is CommonJS, so that both
// `import` and `require` can load it.
'use strict'

const { Cluster } = require('./cluster.js')
const { ChaosError, HeliographError } = require('./errors.js')
const { MirroredPair } = require('./pair.js')
const { binary } = require('./program.js')

module.exports = { ChaosError, Cluster, HeliographError, MirroredPair, binary }
