// The steady programs of ioredis and node-redis. tests/python/support/steady.py says what they do.
// The first argument is the package: ioredis, ioredis-5, redis or node-redis-5.
import assert from 'node:assert/strict'
import { setTimeout } from 'node:timers/promises'

const KEYS = 10
const PAUSE_MS = 200
const [name, mode, list, password] = process.argv.slice(2)
const addresses = list.split(',').map(text => text.split(':')).map(([host, port]) => ({ host, port: Number(port) }))
const library = await import(name)
const isIoredis = name.startsWith('ioredis')

function ioredis () {
  if (mode === 'plain') return new library.Redis({ ...addresses[0], password })
  if (mode === 'cluster') return new library.Cluster(addresses, { redisOptions: { password } })
  return new library.Redis({ name: 'mymaster', sentinels: addresses, password, role: mode === 'replica' ? 'slave' : 'master' })
}

function nodeRedis () {
  if (mode === 'plain') return library.createClient({ socket: addresses[0], password })
  if (mode === 'cluster') return library.createCluster({ rootNodes: addresses.map(socket => ({ socket })), defaults: { password } })
  const replicaPoolSize = mode === 'replica' ? 1 : 0
  return library.createSentinel({ name: 'mymaster', sentinelRootNodes: addresses, nodeClientOptions: { password }, replicaPoolSize })
}

async function write () {
  for (let number = 0; number < KEYS; number++) await client.set(`key:${number}`, 'value')
  await client.publish('news', 'written')
}

const read = async () => assert.equal(await client.get('key:0'), 'value')
const succeed = () => console.log('ok')

const client = isIoredis ? ioredis() : nodeRedis()
// Both libraries report each failed attempt to connect, and require a listener for that.
client.on('error', error => console.error(String(error)))
if (!isIoredis) await client.connect()

if (mode !== 'subscriber') {
  for (;; await setTimeout(PAUSE_MS)) {
    await (mode === 'replica' ? read() : write()).then(succeed, error => console.log(`error ${error}`))
  }
} else if (isIoredis) {
  await client.on('message', succeed).subscribe('news')
} else {
  await client.subscribe('news', succeed)
}
