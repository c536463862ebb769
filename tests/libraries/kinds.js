// Connects every kind of client of ioredis and node-redis.
import { createRequire } from 'node:module'

const host = '127.0.0.1'
const name = 'mymaster'
// Loading a library takes long, so a process loads only those that it uses.
const require = createRequire(import.meta.url)
const LIBRARIES = { ioredis5: 'ioredis-5', ioredis6: 'ioredis', redis5: 'node-redis-5', redis6: 'node-redis-6' }
export const KINDS = Object.keys(LIBRARIES).flatMap(it => ['standalone', 'sentinel', 'cluster'].map(mode => `${it}-${mode}`))

/** Returns the client at once, with a promise of its connection. `ports` has a port or a list for each mode. */
export function open (kind, ports, { password, ...options } = {}) {
  const [library, mode] = kind.split('-')
  const { Redis, Cluster, createClient, createSentinel, createCluster } = require(LIBRARIES[library])
  const nodes = [ports[mode]].flat().map(port => ({ host, port }))
  const makers = library.startsWith('ioredis')
    ? {
        standalone: () => new Redis({ ...nodes[0], password, ...options }),
        sentinel: () => new Redis({ sentinels: nodes, name, password, ...options }),
        cluster: () => new Cluster(nodes, { redisOptions: { password }, ...options })
      }
    : {
        standalone: () => createClient({ socket: nodes[0], password, ...options }),
        sentinel: () => createSentinel({ sentinelRootNodes: nodes, name, nodeClientOptions: { password }, ...options }),
        cluster: () => createCluster({ rootNodes: nodes.map(socket => ({ socket })), defaults: { password }, ...options })
      }
  // The libraries report each failed attempt to connect.
  const client = makers[mode]().on('error', () => {})
  return library.startsWith('ioredis')
    ? { client, close: () => client.disconnect() }
    : { client, close: () => client.destroy(), connected: client.connect() }
}
