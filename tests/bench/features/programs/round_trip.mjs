// Starts a cluster, writes this many records, and prints how many it reads back.

import { Cluster } from 'heliograph'

const cluster = await Cluster.start({ topics: { orders: 1 } })
await cluster.produce('orders', Array(Number(process.argv[2])).fill('one book'))
console.log((await cluster.consume('orders')).length)
await cluster.stop()
