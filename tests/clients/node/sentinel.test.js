// Tests that Sentinel clients find the primary of a cluster with the layout `single`, also after a failover.
import assert from 'node:assert/strict'
import fs from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createSentinel } from 'redis'
import { freePort, start } from './server.js'

test('node-redis finds the primary, and ioredis keeps working when it is killed', async () => {
  const dir = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort(), await freePort()]
  const join = ports.map(port => `127.0.0.1:${port}`).join()
  const nodes = await Promise.all(ports.map(port => start({ port, join, dir, layout: 'single', 'sentinel-port': port + 9 })))
  const sentinels = () => ports.map(port => ({ host: '127.0.0.1', port: port + 9 }))
  const redis = new Redis({ sentinels: sentinels(), name: 'mymaster', maxRetriesPerRequest: null })
  // It reports each attempt to connect while there is no primary.
  redis.on('error', () => {})
  try {
    await redis.multi().set('a', 1).set('b', 2).exec()
    // The cluster survives a failure once all nodes are voters and have the keys.
    const isSettled = status => status['is-settled'] && status.shards.whole === status.shards.total
    while (!isSettled(await (await fetch(`${nodes[0].url}/api/v1/cluster`)).json())) await setTimeout(50)
    while (await redis.wait(2, 1000) < 2) await setTimeout(50)

    const other = await createSentinel({ name: 'mymaster', sentinelRootNodes: sentinels() }).connect()
    assert.equal(await other.get('a').finally(() => other.destroy()), '1')

    const [primary] = nodes.splice(ports.indexOf(redis.stream.remotePort), 1)
    await primary.kill()
    assert.deepEqual(await redis.mget('a', 'b'), ['1', '2'])
    assert.equal(await redis.set('c', 3), 'OK')
    assert.notEqual(redis.stream.remotePort, primary.port)
  } finally {
    redis.disconnect()
    await Promise.all(nodes.map(node => node.kill()))
    await fs.rm(dir, { recursive: true })
  }
})
