// Runs a real server for a test. It picks a free port and prints it, and is stopped by its process id.
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs/promises'
import net from 'node:net'
import os from 'node:os'
import path from 'node:path'
import readline from 'node:readline'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const target = process.env.CARGO_TARGET_DIR ?? path.join(root, 'target')
const binary = process.env.RINGLANE_BINARY ?? path.join(target, 'test-server', 'ringlane')

/** Starts a server with these settings besides a free port and two lanes. */
export async function start (settings = {}) {
  const all = { port: 0, lanes: 2, maxmemory: '256mb', loglevel: 'warning', ...settings }
  const arguments_ = Object.entries(all).flatMap(([name, value]) => [`--${name}`, String(value)])
  // The tests go both ways: by io_uring, and with RINGLANE_IO by epoll.
  const isInherited = ([name]) => name === 'RINGLANE_IO' || !name.startsWith('RINGLANE_')
  const env = Object.fromEntries(Object.entries(process.env).filter(isInherited))
  const child = spawn(binary, arguments_, { env, stdio: ['ignore', 'pipe', 'inherit'] })
  const [line] = await Promise.race([
    once(readline.createInterface({ input: child.stdout }), 'line'),
    once(child, 'exit').then(([code]) => { throw new Error(`the server ended with ${code}`) })
  ])
  const [, port, lanes, http] = line.match(/^ready port=(\d+) lane-ports=([\d,]+)(?: http-port=(\d+))?(?: memcached-port=\d+)?$/)
  return {
    port: Number(port),
    lanePorts: lanes.split(',').map(Number),
    url: `http://127.0.0.1:${http}`,
    freeze: () => child.kill('SIGSTOP'),
    thaw: () => child.kill('SIGCONT'),
    async kill () {
      const exited = once(child, 'exit')
      child.kill('SIGKILL')
      await exited
    },
    async stop () {
      const exited = once(child, 'exit')
      child.kill('SIGTERM')
      const [code] = await exited
      if (code !== 0) throw new Error(`the server ended with ${code}`)
    }
  }
}

/** Whether the tests of a standalone server run at the main port of a replica instead. */
export const atReplica = Boolean(process.env.TEST_AT_REPLICA)

/** Starts a standalone server, or returns a replica of a new cluster with the layout `single`. */
export async function serve (settings = {}) {
  if (!atReplica) return start(settings)
  const dir = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort(), await freePort()]
  const join = ports.map(port => `127.0.0.1:${port}`).join()
  const nodes = await Promise.all(ports.map(port => start({ ...settings, port, join, dir, layout: 'single' })))
  const words = ['cluster', 'status', '--wait=180', '--json', '-p', String(ports[0]), '-a', settings.requirepass ?? '']
  const { address } = JSON.parse(execFileSync(binary, words)).nodes.find(node => !node.leads)
  return {
    ...nodes.find(node => address.endsWith(`:${node.port}`)),
    async stop () {
      await Promise.all(nodes.map(node => node.kill()))
      await fs.rm(dir, { recursive: true })
    }
  }
}

/** Requests that travelled between lanes, and MOVED replies, so far: from the text of INFO. */
export function detours (info) {
  const sum = pattern => [...info.matchAll(pattern)].reduce((total, [, n]) => total + Number(n), 0)
  return { moved: sum(/moved_replies:(\d+)/g), sent: sum(/requests_sent=(\d+)/g) }
}

/** Returns a listener that does not keep the process alive, or null if the address is in use. */
const listen = address => new Promise(resolve => {
  const listener = net.createServer().unref().once('error', () => resolve(null))
  listener.listen(address, () => resolve(listener))
})

async function isFree (port) {
  const listener = await listen({ port, host: '127.0.0.1' })
  if (listener) await once(listener.close(), 'close')
  return Boolean(listener)
}

// The ports and their reservations are shared with tests/python/support/cluster.py, which explains them.
const PORTS = [10000, 13000, 16000].flatMap(first => Array.from({ length: 100 }, (_, index) => first + index * 10))
const RESERVATIONS_MAX = 32
const reservations = []
let nextPortIndex = Math.floor(Math.random() * PORTS.length)

/** Reserves a port that is free, as is the node port that belongs to it. */
export async function freePort () {
  for (let tries = 0; tries < PORTS.length; tries++) {
    const port = PORTS[nextPortIndex++ % PORTS.length]
    const reservation = await listen({ path: `\0ringlane-test-port-${port}`.padEnd(108, '-') })
    if (reservation && await isFree(port) && await isFree(port + 10000)) {
      if (reservations.push(reservation) > RESERVATIONS_MAX) reservations.shift().close()
      return port
    }
    reservation?.close()
  }
  throw new Error('all ports for tests are in use')
}
