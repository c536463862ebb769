// Tests that cluster clients find the lanes of all nodes of a cluster.
import assert from 'node:assert/strict'
import fs from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { Cluster, Redis } from 'ioredis'
import { createCluster } from 'redis'
import { freePort, start } from './server.js'
import { ADAPTERS, useSocketIo } from './socket-io.js'

let directory, nodes
before(async () => {
  directory = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort(), await freePort()]
  const join = ports.map(port => `127.0.0.1:${port}`).join()
  nodes = await Promise.all(ports.map(port => start({ port, join, dir: directory })))
  await Promise.all(nodes.map(node => asking(node, async redis => {
    const isWhole = /shards_led:[1-9]\d*\r\n[^]*short_of_copies:0\r\n[^]*moving:0\r\n/
    while (!isWhole.test(await redis.info('cluster'))) await setTimeout(50)
  })))
})
after(async () => {
  // Nodes that shut down with the last replicas of keys would exit with an error.
  await Promise.all(nodes.map(node => node.kill()))
  await fs.rm(directory, { recursive: true })
})

async function asking (node, work) {
  const redis = new Redis({ port: node.port })
  try {
    return await work(redis)
  } finally {
    redis.disconnect()
  }
}

const ports = () => nodes.flatMap(node => node.lanePorts).sort()

async function replicaReads () {
  const infos = await Promise.all(nodes.map(node => asking(node, redis => redis.info('nodes'))))
  return [...infos.join().matchAll(/replica_reads=(\d+)/g)].reduce((sum, match) => sum + Number(match[1]), 0)
}

// A cluster client writes on other connections than it reads on, so replicas may lag behind its writes.
async function expectValues (read, expected, usesReplicas) {
  if (!usesReplicas) return assert.deepEqual(await read(), expected)
  const before = await replicaReads()
  while (!isDeepStrictEqual(await read(), expected) || await replicaReads() === before) await setTimeout(50)
}

for (const scaleReads of ['master', 'slave']) {
  test(`ioredis, with reads from each ${scaleReads}`, async () => {
    const cluster = new Cluster([{ host: '127.0.0.1', port: nodes[0].port }], { scaleReads })
    try {
      await Promise.all(Array.from({ length: 500 }, (_, i) => cluster.set(`i:${i}`, i)))
      const read = () => Promise.all(Array.from({ length: 500 }, (_, i) => cluster.get(`i:${i}`)))
      await expectValues(read, Array.from({ length: 500 }, (_, i) => String(i)), scaleReads === 'slave')
      assert.deepEqual(cluster.nodes('master').map(node => node.options.port).sort(), ports())
    } finally {
      cluster.disconnect()
    }
  })
}

for (const useReplicas of [false, true]) {
  test(`node-redis, ${useReplicas ? 'with' : 'without'} replicas`, async () => {
    const cluster = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${nodes[1].port}` }], useReplicas })
    await cluster.connect()
    try {
      await Promise.all(Array.from({ length: 500 }, (_, i) => cluster.set(`n:${i}`, `${i}`)))
      const read = () => Promise.all(Array.from({ length: 500 }, (_, i) => cluster.get(`n:${i}`)))
      await expectValues(read, Array.from({ length: 500 }, (_, i) => String(i)), useReplicas)
      assert.deepEqual(cluster.masters.map(node => node.port).sort(), ports())
    } finally {
      cluster.destroy()
    }
  })
}

for (const [title, kind] of Object.entries(ADAPTERS)) {
  test(`Socket.IO with ${title}`, { timeout: 180_000 }, t => useSocketIo(t, nodes, kind))
}

test('ioredis and a plain client go through a join and a loss', async () => {
  const cluster = new Cluster(nodes.map(({ port }) => ({ host: '127.0.0.1', port })))
  const plain = new Redis({ port: nodes[0].port })
  const numbers = Array.from({ length: 100 }, (_, i) => i)
  const goOn = async () => {
    try {
      for (const client of [cluster, plain]) await Promise.all(numbers.map(i => client.set(`w:${i}`, i)))
      return true
    } catch {
      return false
    }
  }
  const until = async isSo => { while (!await isSo()) await setTimeout(50) }
  const knowsAll = async () =>
    await goOn() && isDeepStrictEqual(cluster.nodes('master').map(node => node.options.port).sort(), ports())
  try {
    const join = nodes.map(({ port }) => `127.0.0.1:${port}`).join()
    nodes.push(await start({ port: await freePort(), join, dir: directory }))
    await until(knowsAll)
    await nodes.splice(1, 1)[0].kill()
    await until(knowsAll)
    for (const client of [cluster, plain]) {
      const values = await Promise.all(numbers.map(i => client.get(`w:${i}`)))
      assert.deepEqual(values, numbers.map(String))
    }
  } finally {
    cluster.disconnect()
    plain.disconnect()
  }
})
