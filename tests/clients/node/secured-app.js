// An application with a client certificate and an ACL user, which test_secured_clients.py drives.
// It reads a command from each line, and prints the reply or the error on one line.
import fs from 'node:fs'
import readline from 'node:readline'
import { Cluster, Redis } from 'ioredis'
import { createClient, createCluster } from 'redis'

const { library, isCluster, ports, files, login } = JSON.parse(process.argv[2])
const tls = Object.fromEntries(Object.entries(files).map(([name, path]) => [name, fs.readFileSync(path)]))
const nodes = ports.map(port => ({ host: '127.0.0.1', port }))

function ioredis () {
  const redisOptions = { tls, ...login }
  return isCluster ? new Cluster(nodes, { redisOptions }) : new Redis({ ...nodes[0], ...redisOptions })
}

function nodeRedis () {
  const defaults = { socket: { tls: true, ...tls }, ...login }
  const rootNodes = nodes.map(({ host, port }) => ({ url: `rediss://${host}:${port}` }))
  if (!isCluster) return createClient({ ...rootNodes[0], ...defaults })
  return createCluster({ rootNodes, defaults, topologyRefreshOnReconnectionAttemptStrategy: 100 })
}

const client = library === 'ioredis' ? ioredis() : nodeRedis()
client.on('error', error => console.error(library, error.message))
if (library === 'node-redis') await client.connect()
for await (const line of readline.createInterface({ input: process.stdin })) {
  const [command, ...words] = line.split(' ')
  console.log(String(await client[command](...words).catch(error => error.message)))
}
process.exit()
