// A process of test_cluster.py. It does with the TypeScript package what worker.py does.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Cache, LockLostError, UnknownOutcomeError } from 'ringlane'
import { open } from './kinds.js'

const CALLERS = 250
const PATIENCE = '180s'
const job = JSON.parse(process.argv[2])
let hasInputEnded = false
const inputEnded = once(process.stdin.resume(), 'end').then(() => { hasInputEnded = true })

async function connect (kind, lease) {
  const { client, connected } = open(kind, job.ports, { password: job.password })
  await connected
  return new Cache(client, { lease, timeout: PATIENCE, fallback: false })
}

async function stampede ([kind]) {
  const cache = await connect(kind, PATIENCE)
  const computed = []
  const calls = Array.from({ length: CALLERS }, () => cache.getOrCompute('node', async () => {
    computed.push(kind)
    await inputEnded
    return kind
  }))
  // This is answered while the callers on its connection wait.
  await cache.getVersioned('node')
  console.log('ready')
  return { values: await Promise.all(calls), computed }
}

const keysOf = kind => Array.from({ length: 12 }, (_, index) => `${kind}:item:${index}`)
const all = value => keys => new Map(keys.map(key => [key, value]))
const allow = type => error => { if (!(error instanceof type)) throw error }

async function oneRound (cache, kind, tokens) {
  const [keys, number] = [keysOf(kind), tokens.length]
  await cache.invalidate(number % 2 ? { tags: [kind] } : { keys })
  assert.deepEqual(await cache.getOrComputeMany(keys, all(number), { tags: [kind] }), all(number)(keys), kind)
  assert.ok((await cache.rateLimit(`${kind}:${number}`, { limit: 5, per: '1m' })).allowed)
  await cache.lock(kind, async token => {
    assert.ok(token > (tokens.at(-1) ?? 0n), `the fencing tokens of ${kind} did not grow`)
    tokens.push(token)
    await cache.setIfVersion(kind, number, (await cache.getVersioned(kind)).version).catch(allow(UnknownOutcomeError))
  }, { ttl: '2s', wait: PATIENCE }).catch(allow(LockLostError))
}

async function rounds (kinds) {
  const users = await Promise.all(kinds.map(async kind => ({ kind, cache: await connect(kind, '2s'), tokens: [] })))
  await Promise.all(users.map(({ cache, kind, tokens }) => oneRound(cache, kind, tokens)))
  console.log('ready')
  return Promise.all(users.map(async ({ cache, kind, tokens }) => {
    for (let isLast = false; !isLast;) {
      isLast = hasInputEnded
      await oneRound(cache, kind, tokens)
    }
    assert.ok(await cache.setIfVersion(kind, 'end', (await cache.getVersioned(kind)).version))
    await cache.getOrComputeMany(keysOf(kind), all(null), { lease: PATIENCE })
    return kind
  }))
}

const result = await { stampede, rounds }[job.task](job.kinds)
process.stdout.write(JSON.stringify(result), () => process.exit())
