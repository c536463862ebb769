// Socket.IO's adapters with the cluster client of ioredis.
// The adapters add up the subscribers at all addresses in CLUSTER SLOTS, and wait for as many servers to answer.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { setTimeout } from 'node:timers/promises'
import { createAdapter, createShardedAdapter } from '@socket.io/redis-adapter'
import { createAdapter as createStreamsAdapter } from '@socket.io/redis-streams-adapter'
import { Cluster } from 'ioredis'
import { Server } from 'socket.io'
import { io as connect } from 'socket.io-client'

const host = '127.0.0.1'
const NAMES = ['one', 'two', 'three']
export const ADAPTERS = {
  'the Redis adapter': { make: redis => createAdapter(redis, redis.duplicate()) },
  // Without this option, ioredis does not send SSUBSCRIBE to the channel's node.
  'the sharded adapter': { make: redis => createShardedAdapter(redis, redis.duplicate()), options: { shardedSubscribers: true } },
  'the streams adapter': { make: redis => createStreamsAdapter(redis), blocks: true }
}

async function until ({ signal }, isSo) {
  while (!await isSo()) await setTimeout(10, null, { signal })
}

/** Starts a Socket.IO server with two users, of whom one is in the room. */
async function serve (t, nodes, name, { make, options, blocks }) {
  const redis = new Cluster(nodes.map(({ port }) => ({ host, port })), options)
  const { mock: duplicates } = t.mock.method(redis, 'duplicate')
  const listener = http.createServer()
  const io = new Server(listener, { adapter: make(redis) })
  const users = []
  t.after(async () => {
    for (const { socket } of users) socket.disconnect()
    await io.close()
    // An adapter does not wait for the replies to its last commands, so only a blocked read may be cut off.
    const clients = [redis, ...duplicates.calls.map(call => call.result)]
    await Promise.allSettled(clients.map(client => blocks ? client.disconnect() : client.quit()))
  })
  io.on('connection', socket => {
    socket.data = socket.handshake.auth
    if (socket.data.isMember) socket.join('room')
  })
  io.on('question', (text, answer) => answer(`${name} has ${text}`))
  await Promise.all([once(redis, 'ready'), once(listener.listen(0, host), 'listening')])
  for (const isMember of [true, false]) {
    const auth = { name: `${name}:${isMember ? 'member' : 'guest'}`, isMember }
    const socket = connect(`http://${host}:${listener.address().port}`, { auth })
    const user = { ...auth, socket, news: [], probes: new Set() }
    users.push(user)
    socket.on('news', text => user.news.push(text)).on('probe', text => user.probes.add(text))
    socket.on('roll call', answer => answer(user.name))
    await new Promise(resolve => socket.once('connect', resolve))
  }
  return { name, io, redis, users, adapter: io.of('/').adapter }
}

/** The adapters do not tell when they have subscribed, or have begun to read their stream. */
async function untilListening (t, servers) {
  const [{ io, redis, adapter }] = servers
  await until(t, () => {
    io.emit('probe', 'all')
    io.to('room').emit('probe', 'room')
    return servers.flatMap(it => it.users).every(user => user.probes.size === (user.isMember ? 2 : 1))
  })
  await until(t, async () => await adapter.serverCount() >= servers.length)
  // The sharded adapter gets its answers on a channel in another slot.
  if (!redis.options.shardedSubscribers) return
  await until(t, async () => {
    const channels = await Promise.all(redis.nodes('master').map(node => node.pubsub('SHARDCHANNELS')))
    return servers.every(it => channels.flat().includes(it.adapter.responseChannel))
  })
}

const namesOf = users => users.map(user => user.name).sort()

/** Runs three Socket.IO servers with one of `ADAPTERS` on these nodes. */
export async function useSocketIo (t, nodes, kind) {
  const servers = await Promise.all(NAMES.map(name => serve(t, nodes, name, kind)))
  const users = servers.flatMap(it => it.users)
  await untilListening(t, servers)

  await t.test('fetchSockets() finds the users of all servers', async () => {
    const fetched = async target => namesOf((await target.fetchSockets()).map(socket => socket.data))
    for (const { io } of servers) {
      assert.deepEqual(await fetched(io), namesOf(users))
      assert.deepEqual(await fetched(io.in('room')), namesOf(users.filter(user => user.isMember)))
    }
  })

  await t.test('each other server acknowledges serverSideEmit()', async () => {
    for (const { name, io } of servers) {
      const expected = NAMES.filter(other => other !== name).map(other => `${other} has heard ${name}`)
      assert.deepEqual((await io.serverSideEmitWithAck('question', `heard ${name}`)).sort(), expected.sort())
    }
  })

  await t.test('broadcasts reach everyone once, and those to a room only its members', async () => {
    for (const { name, io } of servers) {
      io.to('room').emit('news', `${name} to the room`)
      io.emit('news', `${name} to all`)
    }
    const expected = ({ isMember }) => NAMES.flatMap(name => [`${name} to all`, ...isMember ? [`${name} to the room`] : []])
    await until(t, () => users.every(user => user.news.length >= expected(user).length))
    // This follows the messages above, so that any which are not expected have arrived too.
    for (const { name, io } of servers) io.emit('probe', `${name} is done`)
    await until(t, () => users.every(user => NAMES.every(name => user.probes.has(`${name} is done`))))
    for (const user of users) assert.deepEqual(user.news.sort(), expected(user).sort(), user.name)
  })

  await t.test('each user acknowledges a broadcast', async t => {
    // The adapters never clear their timers for the time limit, which would keep the process alive.
    const { mock: timers } = t.mock.method(globalThis, 'setTimeout')
    t.after(() => { for (const call of timers.calls) call.result.unref() })
    assert.deepEqual((await servers[0].io.timeout(60_000).emitWithAck('roll call')).sort(), namesOf(users))
  })
}
