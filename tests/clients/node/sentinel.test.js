// Tests that Sentinel clients, with their default settings, follow a failover of a cluster with the layout `single`.
import assert from 'node:assert/strict'
import fs from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createSentinel as createSentinel6 } from 'redis'
import { createSentinel as createSentinel5 } from 'node-redis-5'
import { freePort, start } from './server.js'

const ROLE = 8
const SENTINEL = 9
// Only what never comes takes so long.
const patience = { timeout: 180_000 }

let dir, nodes
before(async () => {
  dir = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort(), await freePort()]
  const common = { join: ports.map(port => `127.0.0.1:${port}`).join(), dir, layout: 'single' }
  nodes = await Promise.all(ports.map(port => start({ ...common, port, 'role-port': port + ROLE, 'sentinel-port': port + SENTINEL })))
})
after(async () => {
  await Promise.all(nodes.map(node => node.kill()))
  await fs.rm(dir, { recursive: true })
})

async function until ({ signal }, isSo) {
  while (!await isSo()) await setTimeout(50, null, { signal })
}

/** Waits until the cluster would survive a failure. Returns the primary, and then the replicas. */
async function roles (t) {
  let status
  await until(t, async () => {
    status = await (await fetch(`${nodes[0].url}/api/v1/cluster`)).json()
    return status['is-settled'] && status.health === 'OK'
  })
  const { address } = status.nodes.find(node => node.leads)
  const primary = nodes.find(node => address.endsWith(`:${node.port}`))
  return [primary, ...nodes.filter(node => node !== primary)]
}

const sentinelsOf = order => order.map(({ port }) => ({ host: '127.0.0.1', port: port + SENTINEL }))
// The libraries report each failed attempt to connect.
const ignore = () => {}

// Each of these functions returns a client, and the set of the messages that its subscriber gets.
const nodeRedis = create => async (t, order) => {
  const client = create({ name: 'mymaster', sentinelRootNodes: sentinelsOf(order) }).on('error', ignore)
  t.after(() => client.destroy())
  await client.connect()
  const heard = new Set()
  await client.subscribe('news', message => heard.add(message))
  return { client, heard, port: () => client.getMasterNode().port }
}

async function ioredis (t, order) {
  const [client, subscriber] = [0, 1].map(() => new Redis({ name: 'mymaster', sentinels: sentinelsOf(order) }).on('error', ignore))
  t.after(() => [client, subscriber].forEach(it => it.disconnect()))
  const heard = new Set()
  await subscriber.on('message', (_, message) => heard.add(message)).subscribe('news')
  return { client, heard, port: () => client.stream.remotePort }
}

/** Checks that commands and subscribers of these libraries move to the new primary after the fault. */
async function expectFailover (t, libraries, order, primary, fault) {
  const users = await Promise.all(libraries.map(connect => connect(t, order)))
  for (const { client, port } of users) {
    await client.set('written', t.name)
    assert.equal(port(), primary.port + ROLE)
  }
  const direct = new Redis({ port: primary.port })
  assert.equal(await direct.wait(2, 0).finally(() => direct.disconnect()), 2)

  // These commands meet the fault before their clients know of it, and must not wait for good.
  const inFlight = Promise.allSettled(users.map(({ client }) => client.get('written')))
  await fault()
  await inFlight
  await Promise.all(users.map(async ({ client, heard, port }, number) => {
    // A message that is published before the subscriber has moved is lost, as with Redis.
    const message = `from client ${number}`
    await until(t, async () => await client.publish('news', message).then(() => heard.has(message), () => false))
    assert.equal(await client.get('written'), t.name)
    assert.ok(nodes.some(node => node !== primary && port() === node.port + ROLE))
  }))
}

const bothNodeRedis = [nodeRedis(createSentinel5), nodeRedis(createSentinel6)]

// A client stays with the first Sentinel that answers, and has no timeout for it, so the frozen one is listed last.
// ioredis listens for no events by default, so it waits for a frozen primary with any server.
test('node-redis leaves a frozen primary', patience, async t => {
  const [primary, ...replicas] = await roles(t)
  await expectFailover(t, bothNodeRedis, [...replicas, primary], primary, primary.freeze).finally(primary.thaw)
})

test('node-redis and ioredis leave a primary that is killed with their Sentinel', patience, async t => {
  const [primary, ...replicas] = await roles(t)
  await expectFailover(t, [...bothNodeRedis, ioredis], [primary, ...replicas], primary, () => {
    nodes = replicas
    return primary.kill()
  })
})
